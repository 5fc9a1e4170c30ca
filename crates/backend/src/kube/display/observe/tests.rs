//! Tests for the observer's output and error reporting, against a mock API server.

use super::*;
use crate::kube::client::testing::{RecordedRequest, error_response, json_response, mock_cluster};
use axum::body::Body;
use axum::response::Response;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

fn list_response(items: &Value) -> Response {
    json_response(200, &json!({"metadata": {"resourceVersion": "5"}, "items": items}))
}

fn idle_watch() -> Response {
    Response::new(Body::from_stream(futures::stream::pending::<Result<String, std::convert::Infallible>>()))
}

fn serve(request: &RecordedRequest) -> Response {
    let path = request.uri.split('?').next().unwrap_or_default();
    if request.uri.contains("watch=true") {
        return idle_watch();
    }

    match path {
        "/readyz" => json_response(200, &json!("ok")),
        "/version" => json_response(200, &json!({"gitVersion": "v1.34.2"})),
        "/api/v1/nodes" => list_response(&json!([{"metadata": {"name": "w"}, "status": {"conditions": [
            {"type": "Ready", "status": "True", "lastHeartbeatTime": "2026-01-02T03:00:00Z"}]}}])),
        "/api/v1/pods" => {
            list_response(&json!([{"metadata": {"name": "p", "namespace": "shop", "uid": "u"}}]))
        }
        "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases" => list_response(
            &json!([{"metadata": {"name": "w"}, "spec": {"renewTime": "2026-01-02T03:05:00.000000Z"}}]),
        ),
        "/apis/policy/v1/poddisruptionbudgets" => error_response(403, "Forbidden", "no budgets for you"),
        _ => list_response(&json!([])),
    }
}

async fn collect_for(rx: &mut mpsc::Receiver<Observation>, secs: u64) -> Vec<Observation> {
    let mut observations = Vec::new();
    let deadline = tokio::time::Instant::now() + Duration::from_secs(secs);
    while let Ok(Some(observation)) = tokio::time::timeout_at(deadline, rx.recv()).await {
        observations.push(observation);
    }
    observations
}

#[tokio::test(start_paused = true)]
async fn emits_all_kinds_of_observations() {
    let (api, _) = mock_cluster(|request: RecordedRequest| async move { serve(&request) });
    let mut rx = observe(&api, Generation(1), CancellationToken::new());
    let observations = collect_for(&mut rx, 60).await;
    assert_eq!(observations[0], Observation::Liveness(Liveness::Connecting));

    let has = |test: &dyn Fn(&Observation) -> bool| observations.iter().any(test);
    assert!(has(&|observation| *observation == Observation::Version("v1.34.2".into())));
    assert!(has(
        &|observation| matches!(observation, Observation::Nodes(Delta::Reset(rows)) if rows.len() == 1)
    ));
    assert!(has(&|observation| matches!(observation, Observation::Pods(batch) if batch.len() == 1)));
    assert!(has(&|observation| *observation == Observation::Lock(None)));
    assert!(has(&|observation| matches!(observation, Observation::Liveness(Liveness::Live(_)))));

    let heartbeat = Stamp::parse("2026-01-02T03:05:00Z").unwrap();
    assert!(has(&|observation| *observation == Observation::Heartbeats(vec![("w".into(), heartbeat)])));

    let errors: Vec<&LogLine> = observations
        .iter()
        .filter_map(|observation| match observation {
            Observation::Event(line) if line.text.contains("no budgets for you") => Some(line),
            _ => None,
        })
        .collect();
    assert_eq!(errors.len(), 1, "reported once, not at each attempt");
}

#[tokio::test(start_paused = true)]
async fn detects_version_change_without_outage() {
    let is_new = Arc::new(AtomicBool::new(false));
    let new = is_new.clone();
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let version = if new.load(Ordering::SeqCst) { "v1.35.1" } else { "v1.34.2" };
        async move {
            match request.uri.as_str() {
                "/version" => json_response(200, &json!({"gitVersion": version})),
                _ => serve(&request),
            }
        }
    });

    let mut rx = observe(&api, Generation(1), CancellationToken::new());
    let versions = |observations: Vec<Observation>| -> Vec<String> {
        let version =
            |observation| if let Observation::Version(version) = observation { Some(version) } else { None };
        observations.into_iter().filter_map(version).collect()
    };
    assert_eq!(versions(collect_for(&mut rx, 130).await), ["v1.34.2"], "reported once");

    is_new.store(true, Ordering::SeqCst);
    assert_eq!(versions(collect_for(&mut rx, 130).await), ["v1.35.1"]);
}

#[tokio::test(start_paused = true)]
async fn reports_outage_and_restarts_watches_on_recovery() {
    let is_down = Arc::new(AtomicBool::new(false));
    let down = is_down.clone();
    let (api, log) = mock_cluster(move |request: RecordedRequest| {
        let down = down.clone();
        async move {
            if down.load(Ordering::SeqCst) {
                std::future::pending::<()>().await;
            }
            serve(&request)
        }
    });

    let mut rx = observe(&api, Generation(1), CancellationToken::new());
    collect_for(&mut rx, 12).await;
    is_down.store(true, Ordering::SeqCst);

    let observations = collect_for(&mut rx, 12).await;
    assert!(observations.iter().any(|observation| matches!(
        observation,
        Observation::Liveness(Liveness::Failing { last: Some(_), report }) if report.to_string().contains("did not respond")
    )));

    let watches = log.count("GET", "pods?watch=true");
    is_down.store(false, Ordering::SeqCst);

    let observations = collect_for(&mut rx, 12).await;
    assert!(
        observations
            .iter()
            .any(|observation| matches!(observation, Observation::Liveness(Liveness::Live(_))))
    );
    assert!(log.count("GET", "pods?watch=true") > watches);
}

#[tokio::test(start_paused = true)]
async fn stops_when_cancelled_or_receiver_is_dropped() {
    let (api, log) = mock_cluster(|request: RecordedRequest| async move { serve(&request) });
    let cancel = CancellationToken::new();
    let mut rx = observe(&api, Generation(1), cancel.clone());
    collect_for(&mut rx, 1).await;
    cancel.cancel();
    collect_for(&mut rx, 1).await;
    assert_eq!(rx.recv().await, None);

    let rx = observe(&api, Generation(2), CancellationToken::new());
    tokio::time::sleep(Duration::from_secs(1)).await;
    drop(rx);
    tokio::time::sleep(Duration::from_secs(1)).await;

    let request_count = log.all().len();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert_eq!(log.all().len(), request_count);
}

#[tokio::test(start_paused = true)]
async fn records_time_of_observed_reboot() {
    let mut state = ObserverState::default();
    let row = |boot: &str| {
        use crate::kube::rows::Wire as _;
        let wire: NodeWire = serde_json::from_value(
            json!({"metadata": {"name": "w"}, "status": {"nodeInfo": {"bootID": boot}}}),
        )
        .unwrap();
        wire.into_row().unwrap()
    };
    assert_eq!(state.enrich_node(row("")).booted, None);
    assert_eq!(state.enrich_node(row("a")).booted, None, "the first boot ID seen is not a reboot");

    let booted_at = state.enrich_node(row("b")).booted;
    assert!(booted_at.is_some());
    tokio::time::advance(Duration::from_mins(1)).await;
    assert_eq!(state.enrich_node(row("b")).booted, booted_at);
}
