//! Tests for the `pods/log` subresource, which serves `kubectl logs`.

use serde_json::json;

use super::TestServer;
use crate::store::clock::{add_seconds, format_seconds};
use crate::store::resources::PODS;
use crate::world::pods::LOG;

const PATH: &str = "/api/v1/namespaces/a/pods/x/log";

/// Returns a server with one pod whose container has been logging `one` and `two` alternately for a minute.
fn server_with_logging_pod() -> TestServer {
    let server = TestServer::new();
    server.add_pod("x");
    let started = format_seconds(add_seconds(server.store.clock().timestamp(), -60));
    server
        .store
        .modify(&PODS, "a", "x", |pod| {
            pod["metadata"]["annotations"][LOG] = "one\ntwo".into();
            pod["status"]["containerStatuses"] =
                json!([{ "name": "c", "state": { "running": { "startedAt": started } }, "lastState": {} }]);
        })
        .unwrap();
    server
}

#[tokio::test(start_paused = true)]
async fn applies_tail_since_limit_and_timestamp_options() {
    let server = server_with_logging_pod();
    let all = server.get(PATH).await;
    assert_eq!(all.headers["content-type"], "text/plain; charset=utf-8");
    assert_eq!(all.text.lines().count(), 31);
    assert_eq!(all.text.lines().take(3).collect::<Vec<_>>(), ["one", "two", "one"]);

    for (query, lines) in
        [("tailLines=3", 3), ("tailLines=0", 0), ("sinceSeconds=9", 5), ("container=c&tailLines=1", 1)]
    {
        let part = server.get(&format!("{PATH}?{query}")).await.text;
        assert_eq!(part.lines().count(), lines, "{query}: {part}");
        assert!(all.text.ends_with(&part), "{query}");
    }

    assert_eq!(server.get(&format!("{PATH}?limitBytes=5")).await.text, "one\nt");
    let timestamped = server.get(&format!("{PATH}?timestamps=true&tailLines=1")).await.text;
    assert!(timestamped.starts_with("20") && timestamped.ends_with("Z one\n"), "{timestamped}");
}

#[tokio::test(start_paused = true)]
async fn follows_log_until_pod_is_removed() {
    use futures::StreamExt;
    use tower::ServiceExt;
    let server = server_with_logging_pod();
    let request =
        http::Request::get(format!("{PATH}?follow=true&tailLines=1")).body(axum::body::Body::empty());
    let response = server.api.router().oneshot(request.unwrap()).await.unwrap();
    let mut lines = response.into_body().into_data_stream();
    for expected in ["one\n", "two\n", "one\n"] {
        assert_eq!(lines.next().await.unwrap().unwrap(), expected);
    }
    server.store.remove(&PODS, "a", "x");
    assert!(lines.next().await.is_none());
}

#[tokio::test]
async fn matches_kubelet_errors_and_previous_logs() {
    let server = server_with_logging_pod();
    for (query, expected) in [
        ("container=d", "container d is not valid for pod x"),
        ("previous=true", "previous terminated container \"c\" in pod \"x\" not found"),
    ] {
        let response = server.get(&format!("{PATH}?{query}")).await;
        assert_eq!((response.code, response.body["message"].as_str()), (400, Some(expected)));
    }

    let change = |change: fn(&mut serde_json::Value)| server.store.modify(&PODS, "a", "x", change).unwrap();
    change(|pod| {
        pod["status"]["containerStatuses"][0] = json!({
            "name": "c", "state": { "waiting": { "reason": "CrashLoopBackOff" } }, "lastState": { "terminated": {
                "exitCode": 1, "startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:04Z" } },
        });
    });

    for query in ["", "?previous=true"] {
        let last = server.get(&format!("{PATH}{query}")).await.text;
        assert_eq!(last, "one\ntwo\nlevel=fatal msg=\"c ends\" code=1\n", "{query}");
    }

    change(|pod| {
        pod["spec"]["containers"].as_array_mut().unwrap().push(json!({ "name": "d", "image": "i" }));
    });

    let ambiguous = server.get(PATH).await;
    assert_eq!(
        ambiguous.body["message"],
        "a container name must be specified for pod x, choose one of: [c d]"
    );
    assert_eq!(server.get("/api/v1/namespaces/a/pods/y/log").await.code, 404);
}
