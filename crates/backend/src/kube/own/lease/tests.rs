//! Tests for acquiring, renewing, losing, releasing and adopting the maintenance lease.

use super::*;
use crate::kube::client::testing::{RecordedRequest, error_response, json_response, mock_cluster, permit};
use axum::response::Response;
use pitstop_domain::Kind;
use std::sync::{Arc, Mutex};
use std::time::Duration;

fn lease_server() -> (Cluster, Arc<Mutex<Value>>) {
    let state = Arc::new(Mutex::new(Value::Null));
    let shared = state.clone();
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let state = shared.clone();
        async move { serve(&mut state.lock().unwrap(), &request) }
    });
    (api, state)
}

fn serve(lease: &mut Value, request: &RecordedRequest) -> Response {
    let version = lease["metadata"]["resourceVersion"].clone();
    let next =
        json!((version.as_str().and_then(|text| text.parse::<u64>().ok()).unwrap_or(0) + 1).to_string());

    match (request.method.as_str(), lease.is_null()) {
        ("GET", true) => return error_response(404, "NotFound", "leases \"pitstop\" not found"),
        ("POST", true) => {
            *lease = request.body.clone();
            lease["metadata"]["uid"] = json!("lease-uid");
        }
        ("POST", false) => return error_response(409, "AlreadyExists", "exists"),
        ("GET", false) => return json_response(200, lease),
        _ if request.body["metadata"]["resourceVersion"] != version => {
            return error_response(409, "Conflict", "modified");
        }
        ("PUT", _) => *lease = request.body.clone(),
        _ => json_patch::merge(lease, &request.body),
    }

    lease["metadata"]["uid"] = json!("lease-uid");
    lease["metadata"]["resourceVersion"] = next;
    json_response(200, lease)
}

fn claim(run: &str, adopt: bool) -> LeaseClaim {
    LeaseClaim {
        namespace: "kube-system".into(),
        holder: format!("{run}@desk"),
        run: run.into(),
        step: "lock".into(),
        node: Some("cp-1".into()),
        duration: Duration::from_secs(30),
        adopt,
        observed: None,
    }
}

fn holder(refused: LeaseError) -> String {
    match refused {
        LeaseError::Held(row) => row.holder,
        LeaseError::Failed(error) => panic!("{error}"),
    }
}

#[tokio::test(start_paused = true)]
async fn second_claim_reports_current_holder() {
    let (api, _) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    let mut ann = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    assert_eq!(ann.adopted, None);
    assert_eq!(holder(api.acquire_lease(&claim("bob", true), &permit).await.unwrap_err()), "ann@desk");

    tokio::time::advance(Duration::from_secs(25)).await;
    api.renew_lease(&mut ann, "drain", &permit).await.unwrap();
    tokio::time::advance(Duration::from_secs(25)).await;
    assert!(api.acquire_lease(&claim("bob", true), &permit).await.is_err(), "renewed in time");

    let row = api.fetch_lease("kube-system").await.unwrap().unwrap();
    assert_eq!((row.step.map(String::from).as_deref(), row.node), (Some("drain"), Some("cp-1".into())));
    api.release_lease(&ann, None, &permit).await.unwrap();
    assert_eq!(api.fetch_lease("kube-system").await.unwrap(), None);
    assert!(api.acquire_lease(&claim("bob", false), &permit).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn adopts_stale_lease_only_if_requested_and_observed() {
    let (api, _) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    let mut ann = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    tokio::time::advance(Duration::from_secs(31)).await;
    assert_eq!(holder(api.acquire_lease(&claim("bob", false), &permit).await.unwrap_err()), "ann@desk");
    let unwatched = api.acquire_lease(&claim("bob", true), &permit).await.unwrap_err();
    assert_eq!(holder(unwatched), "ann@desk", "the wall clock alone proves nothing");
    let row = api.fetch_lease("kube-system").await.unwrap().map(Box::new);
    let bob = api.acquire_lease(&LeaseClaim { observed: row, ..claim("bob", true) }, &permit).await.unwrap();
    assert_eq!(bob.adopted.map(|row| row.holder).as_deref(), Some("ann@desk"));
    assert_eq!(holder(api.renew_lease(&mut ann, "drain", &permit).await.unwrap_err()), "bob@desk");
    assert_eq!(holder(api.release_lease(&ann, None, &permit).await.unwrap_err()), "bob@desk");
}

#[tokio::test(start_paused = true)]
async fn does_not_adopt_lease_renewed_after_observation() {
    let (api, _) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    tokio::time::advance(Duration::from_secs(31)).await;
    let row = api.fetch_lease("kube-system").await.unwrap().unwrap();
    let watched = |renewed: Stamp| LeaseClaim {
        observed: Some(Box::new(LeaseRow { renewed: Some(renewed), ..row.clone() })),
        ..claim("bob", true)
    };
    let renewed_at = row.renewed.unwrap();
    let error = api.acquire_lease(&watched(Stamp(renewed_at.0 - 10_000)), &permit).await.unwrap_err();
    assert_eq!(holder(error), "ann@desk");
    assert!(api.acquire_lease(&watched(renewed_at), &permit).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn clears_lease_only_if_unchanged() {
    let (api, _) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    let mut ann = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    let observed = api.fetch_lease("kube-system").await.unwrap().unwrap();
    tokio::time::advance(Duration::from_secs(10)).await;
    api.renew_lease(&mut ann, "drain", &permit).await.unwrap();
    let error = api.clear_lease("kube-system", &observed, &permit).await.unwrap_err();
    assert_eq!(holder(error), "ann@desk", "it was renewed");
    api.release_lease(&ann, Some("drain failed"), &permit).await.unwrap();
    let observed = api.fetch_lease("kube-system").await.unwrap().unwrap();
    api.clear_lease("kube-system", &observed, &permit).await.unwrap();
    assert_eq!(api.fetch_lease("kube-system").await.unwrap(), None);
    api.clear_lease("kube-system", &observed, &permit).await.expect("nothing is left to clear");
}

#[tokio::test(start_paused = true)]
async fn tombstone_remains_until_adopted() {
    let (api, state) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    let ann = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    api.release_lease(&ann, Some("drain failed"), &permit).await.unwrap();
    let Err(LeaseError::Held(row)) = api.acquire_lease(&claim("ann", false), &permit).await else {
        panic!("taken")
    };
    assert_eq!(row.failure_note.as_deref(), Some("drain failed"));
    let adopted = api.acquire_lease(&claim("ann", true), &permit).await.unwrap();
    assert!(adopted.adopted.is_some());
    assert!(state.lock().unwrap()["metadata"]["annotations"].get("pitstop.dev/tombstone").is_none());
}

#[tokio::test(start_paused = true)]
async fn renewal_survives_unrelated_update() {
    let (api, state) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    let mut ann = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    state.lock().unwrap()["metadata"]["resourceVersion"] = json!("77");
    api.renew_lease(&mut ann, "drain", &permit).await.unwrap();
    api.renew_lease(&mut ann, "reboot", &permit).await.unwrap();
    *state.lock().unwrap() = Value::Null;
    assert!(matches!(api.renew_lease(&mut ann, "x", &permit).await, Err(LeaseError::Failed(_))));
}

#[tokio::test(start_paused = true)]
async fn lost_race_reports_winner() {
    let raced = Arc::new(Mutex::new(false));
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let raced = raced.clone();
        async move {
            let mut raced = raced.lock().unwrap();
            match (request.method.as_str(), *raced) {
                ("GET", false) => error_response(404, "NotFound", "no"),
                ("GET", true) => {
                    json_response(200, &json!({"metadata": {}, "spec": {"holderIdentity": "eve@desk"}}))
                }
                _ => {
                    *raced = true;
                    error_response(409, "AlreadyExists", "exists")
                }
            }
        }
    });
    let permit = permit(Kind::Reboot, "cp-1");
    assert_eq!(holder(api.acquire_lease(&claim("ann", false), &permit).await.unwrap_err()), "eve@desk");
}

#[tokio::test(start_paused = true)]
async fn release_is_idempotent() {
    let (api, state) = lease_server();
    let permit = permit(Kind::Reboot, "cp-1");
    let ann = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    api.release_lease(&ann, None, &permit).await.unwrap();
    api.release_lease(&ann, None, &permit).await.expect("already released");
    assert!(api.release_lease(&ann, Some("drain failed"), &permit).await.is_err(), "nothing can be marked");
    *state.lock().unwrap() = Value::Null;
    api.release_lease(&ann, None, &permit).await.expect("it is not there any more");
}

#[tokio::test]
async fn handover_request_retries_a_limited_number_of_conflicts() {
    for (conflicts, patches) in [(3, 4), (4, 4), (100, 4)] {
        let lease = lease_body(&claim("a", false), clock::now(), 0);
        let remaining = Arc::new(Mutex::new(0..conflicts));
        let (api, log) = mock_cluster(move |request: RecordedRequest| {
            let is_conflict = request.method == "PATCH" && remaining.lock().unwrap().next().is_some();
            let response = if is_conflict {
                error_response(409, "Conflict", "modified")
            } else {
                json_response(200, &lease)
            };
            async move { response }
        });

        match api.request_handover(&"a".into(), "ann@desk", &permit(Kind::Reboot, "cp-1")).await {
            Ok(()) => assert_eq!(conflicts, 3),
            Err(LeaseError::Failed(error)) => assert!(conflicts > 3 && error.kind == FailureKind::Conflict),
            Err(other) => panic!("{other:?}"),
        }
        assert_eq!(log.count("PATCH", "/leases/pitstop"), patches);
    }
}

#[tokio::test(start_paused = true)]
async fn renewal_after_a_conflict_needs_the_same_run_and_the_same_acquisition() {
    let permit = permit(Kind::Reboot, "cp-1");
    for (from, to, is_renewed) in
        [("\"lock\"", "\"other step\"", true), ("\"ann\"", "\"bob\"", false), ("lease-uid", "new-uid", false)]
    {
        let (api, lease) = lease_server();
        let mut held = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
        let edited = lease.lock().unwrap().to_string().replace(from, to);
        *lease.lock().unwrap() = serde_json::from_str(&edited).unwrap();
        lease.lock().unwrap()["metadata"]["resourceVersion"] = json!("99");
        assert_eq!(api.renew_lease(&mut held, "drain", &permit).await.is_ok(), is_renewed, "{to}");
    }

    // Another process has resumed the same run.
    let (api, lease) = lease_server();
    let mut held = api.acquire_lease(&claim("ann", false), &permit).await.unwrap();
    let resumed = json!({"metadata": {"resourceVersion": "99"}, "spec": {"acquireTime": "2099-01-01T00:00:00.000000Z"}});
    json_patch::merge(&mut lease.lock().unwrap(), &resumed);
    assert!(matches!(api.renew_lease(&mut held, "drain", &permit).await, Err(LeaseError::Held(_))));
}
