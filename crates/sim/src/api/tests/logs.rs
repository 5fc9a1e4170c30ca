//! Tests for the `pods/log` subresource, which serves `kubectl logs`.

use serde_json::json;

use super::Bench;
use crate::store::clock::{seconds, shifted};
use crate::store::resources::PODS;
use crate::world::pods::LOG;

const PATH: &str = "/api/v1/namespaces/a/pods/x/log";

/// Returns a server with one pod whose container has been logging `one` and `two` alternately for a minute.
fn speaking() -> Bench {
    let bench = Bench::new();
    bench.pod("x");
    let started = seconds(shifted(bench.store.clock().timestamp(), -60));
    bench
        .store
        .modify(&PODS, "a", "x", |pod| {
            pod["metadata"]["annotations"][LOG] = "one\ntwo".into();
            pod["status"]["containerStatuses"] =
                json!([{ "name": "c", "state": { "running": { "startedAt": started } }, "lastState": {} }]);
        })
        .unwrap();
    bench
}

#[tokio::test(start_paused = true)]
async fn the_log_is_cut_as_asked_for() {
    let bench = speaking();
    let all = bench.get(PATH).await;
    assert_eq!(all.headers["content-type"], "text/plain; charset=utf-8");
    assert_eq!(all.text.lines().count(), 31);
    assert_eq!(all.text.lines().take(3).collect::<Vec<_>>(), ["one", "two", "one"]);
    for (query, lines) in
        [("tailLines=3", 3), ("tailLines=0", 0), ("sinceSeconds=9", 5), ("container=c&tailLines=1", 1)]
    {
        let part = bench.get(&format!("{PATH}?{query}")).await.text;
        assert_eq!(part.lines().count(), lines, "{query}: {part}");
        assert!(all.text.ends_with(&part), "{query}");
    }
    assert_eq!(bench.get(&format!("{PATH}?limitBytes=5")).await.text, "one\nt");
    let dated = bench.get(&format!("{PATH}?timestamps=true&tailLines=1")).await.text;
    assert!(dated.starts_with("20") && dated.ends_with("Z one\n"), "{dated}");
}

#[tokio::test(start_paused = true)]
async fn further_lines_follow_until_the_container_ends() {
    use futures::StreamExt;
    use tower::ServiceExt;
    let bench = speaking();
    let request =
        http::Request::get(format!("{PATH}?follow=true&tailLines=1")).body(axum::body::Body::empty());
    let response = bench.api.router().oneshot(request.unwrap()).await.unwrap();
    let mut lines = response.into_body().into_data_stream();
    for expected in ["one\n", "two\n", "one\n"] {
        assert_eq!(lines.next().await.unwrap().unwrap(), expected);
    }
    bench.store.remove(&PODS, "a", "x");
    assert!(lines.next().await.is_none());
}

#[tokio::test]
async fn refusals_are_worded_as_the_kubelets() {
    let bench = speaking();
    for (query, expected) in [
        ("container=d", "container d is not valid for pod x"),
        ("previous=true", "previous terminated container \"c\" in pod \"x\" not found"),
    ] {
        let answer = bench.get(&format!("{PATH}?{query}")).await;
        assert_eq!((answer.code, answer.body["message"].as_str()), (400, Some(expected)));
    }
    let change = |change: fn(&mut serde_json::Value)| bench.store.modify(&PODS, "a", "x", change).unwrap();
    change(|pod| {
        pod["status"]["containerStatuses"][0] = json!({
            "name": "c", "state": { "waiting": { "reason": "CrashLoopBackOff" } }, "lastState": { "terminated": {
                "exitCode": 1, "startedAt": "2026-01-01T00:00:00Z", "finishedAt": "2026-01-01T00:00:04Z" } },
        });
    });
    for query in ["", "?previous=true"] {
        let last = bench.get(&format!("{PATH}{query}")).await.text;
        assert_eq!(last, "one\ntwo\nlevel=fatal msg=\"c ends\" code=1\n", "{query}");
    }
    change(|pod| {
        pod["spec"]["containers"].as_array_mut().unwrap().push(json!({ "name": "d", "image": "i" }));
    });
    let unclear = bench.get(PATH).await;
    assert_eq!(unclear.body["message"], "a container name must be specified for pod x, choose one of: [c d]");
    assert_eq!(bench.get("/api/v1/namespaces/a/pods/y/log").await.code, 404);
}
