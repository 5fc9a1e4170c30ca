//! Tests for the lease renewer and the watch before a takeover, against a single in-memory lease.

use super::*;
use axum::body::Body;
use axum::response::Response;
use pitstop_backend::clock;
use pitstop_backend::kube::LeaseClaim;
use pitstop_domain::run::guard::grant;
use pitstop_domain::{Confirmation, GuardInput, Kind, Policy, Request};
use serde_json::{Value, json};

/// A fake API server that stores one lease.
#[derive(Default)]
struct FakeServer {
    lease: Value,
    /// If set, writes are rejected with this status code.
    write_error: Option<u16>,
    /// The number of reads that fail before one succeeds.
    failing_reads: u32,
}

type SharedLease = Arc<std::sync::Mutex<FakeServer>>;

fn respond(code: u16, body: &Value) -> Response {
    Response::builder().status(code).body(Body::from(body.to_string())).unwrap()
}

fn error_response(code: u16) -> Response {
    let body =
        json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "code": code, "message": "no"});
    respond(code, &body)
}

fn serve(server: &mut FakeServer, method: &str, body: &Value) -> Response {
    match method {
        "GET" if server.failing_reads > 0 => {
            server.failing_reads -= 1;
            return error_response(500);
        }
        "GET" if server.lease.is_null() => return error_response(404),
        "GET" => return respond(200, &server.lease),
        _ => {}
    }

    if let Some(code) = server.write_error {
        return error_response(code);
    }

    if method == "PATCH" {
        json_patch::merge(&mut server.lease, body);
    } else {
        server.lease = body.clone();
    }

    server.lease["metadata"]["uid"] = json!("u");
    server.lease["metadata"]["resourceVersion"] = json!("1");
    respond(200, &server.lease)
}

fn cluster() -> (Cluster, SharedLease) {
    let state = SharedLease::default();
    let shared = state.clone();
    let router = axum::Router::new().fallback(move |request: axum::extract::Request| {
        let shared = shared.clone();
        async move {
            let (parts, body) = request.into_parts();
            let bytes = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            let body = serde_json::from_slice(&bytes).unwrap_or(Value::Null);
            serve(&mut shared.lock().unwrap(), parts.method.as_str(), &body)
        }
    });
    (Cluster::from_client(::kube::Client::new(router, "default"), "test"), state)
}

fn permit() -> Permit {
    let request = Request::new(Kind::Reboot, vec!["cp-1".into()]);
    let input = GuardInput::default();
    grant(&Policy::default(), &request, input, Confirmation::Flag { context: None }).unwrap()
}

async fn acquire_lease(api: &Cluster) -> HeldLease {
    let claim = LeaseClaim {
        namespace: "kube-system".into(),
        holder: "ann@desk".into(),
        run: "r1".into(),
        step: "lock".into(),
        node: None,
        duration: Duration::from_secs(30),
        adopt: false,
        observed: None,
    };
    api.acquire_lease(&claim, &permit()).await.unwrap()
}

async fn sleep_secs(secs: u64) {
    tokio::time::sleep(Duration::from_secs(secs)).await;
}

#[tokio::test(start_paused = true)]
async fn lock_is_lost_during_api_outage_and_regained_after() {
    let (api, server) = cluster();
    let renewer = LeaseRenewer::start(api.clone(), acquire_lease(&api).await, permit());
    sleep_secs(65).await;
    assert_eq!(renewer.loss_reason(), None, "renewed");

    server.lock().unwrap().write_error = Some(503);
    sleep_secs(45).await;

    let reason = renewer.loss_reason().expect("lost");
    assert!(reason.contains("not renewed for"), "{reason}");
    assert_eq!(renewer.permanent_loss_reason(), None);
    assert!(
        renewer.ensure_held().await.unwrap_err().kind.is_transient(),
        "the lock state is unknown while the API is down"
    );

    server.lock().unwrap().write_error = None;
    renewer.ensure_held().await.expect("renewed at once");
    assert_eq!(renewer.loss_reason(), None);
}

#[tokio::test(start_paused = true)]
async fn forbidden_renewal_loses_lock_immediately() {
    let (api, server) = cluster();
    let renewer = LeaseRenewer::start(api.clone(), acquire_lease(&api).await, permit());
    server.lock().unwrap().write_error = Some(403);
    sleep_secs(11).await;
    assert!(renewer.loss_reason().is_some() && renewer.permanent_loss_reason().is_none());
    assert_eq!(renewer.ensure_held().await.unwrap_err().kind, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn deleted_lease_is_lost_permanently() {
    let (api, server) = cluster();
    let renewer = LeaseRenewer::start(api.clone(), acquire_lease(&api).await, permit());
    server.lock().unwrap().write_error = Some(404);
    sleep_secs(11).await;
    assert!(renewer.permanent_loss_reason().is_some());
    server.lock().unwrap().write_error = None;
    assert_eq!(renewer.ensure_held().await.unwrap_err().kind, FailureKind::Denied);
}

#[tokio::test(start_paused = true)]
async fn does_not_take_lease_that_only_appears_expired() {
    let (api, server) = cluster();
    acquire_lease(&api).await;

    let renew = |at: Stamp| {
        server.lock().unwrap().lease["spec"]["renewTime"] = json!(clock::rfc3339_micro(at));
    };
    // The holder's clock is an hour behind, so the renewal appears to be an hour old.
    renew(Stamp(now().0 - 3_600_000));

    let row = api.fetch_lease("kube-system").await.unwrap().unwrap();
    assert!(row.is_expired(now()));

    let poll = Duration::from_secs(1);
    let cancel = CancellationToken::new();
    let started = Instant::now();
    assert!(
        watch_idle(&api, &row, "kube-system", poll, &cancel)
            .await
            .expect("the lock is not renewed")
            .is_some()
    );
    assert_eq!(started.elapsed().as_secs(), 30);

    let renewal = async {
        sleep_secs(20).await;
        renew(Stamp(now().0 - 3_600_000));
    };
    let (watched, ()) = tokio::join!(watch_idle(&api, &row, "kube-system", poll, &cancel), renewal);
    let error = watched.unwrap_err();
    assert_eq!(error.kind, FailureKind::Denied);
    assert!(error.to_string().contains("ann@desk"), "{error}");

    let row = api.fetch_lease("kube-system").await.unwrap().unwrap();
    cancel.cancel();
    let error = watch_idle(&api, &row, "kube-system", poll, &cancel).await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Cancelled);
}

/// Watches a 30-second lease that is not renewed. After 20 seconds, the next `failing_reads` reads fail.
async fn watch_during_outage(failing_reads: u32) -> (Result<Option<LeaseRow>, Error>, Duration) {
    let (api, server) = cluster();
    acquire_lease(&api).await;
    let row = api.fetch_lease("kube-system").await.unwrap().unwrap();
    let poll = Duration::from_secs(1);
    let cancel = CancellationToken::new();
    let started = Instant::now();
    let outage = async {
        sleep_secs(20).await;
        server.lock().unwrap().failing_reads = failing_reads;
    };
    let (watched, ()) = tokio::join!(watch_idle(&api, &row, "kube-system", poll, &cancel), outage);
    (watched, started.elapsed())
}

#[tokio::test(start_paused = true)]
async fn brief_outage_restarts_the_watch() {
    for failing_reads in 1..=3 {
        let (watched, elapsed) = watch_during_outage(failing_reads).await;
        assert!(watched.expect("the read is retried").is_some());
        assert!(elapsed >= Duration::from_secs(50), "the holder had no full period to renew: {elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn lasting_outage_fails_the_watch() {
    let (watched, elapsed) = watch_during_outage(u32::MAX).await;
    assert!(watched.unwrap_err().kind.is_transient());
    assert!(elapsed < Duration::from_mins(1), "{elapsed:?}");
}
