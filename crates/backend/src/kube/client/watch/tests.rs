//! Tests for list and watch against a mock API server: pagination, bookmarks, 410 and 403 responses, and lost
//! or idle connections.

use super::*;
use crate::kube::client::testing::{RecordedRequest, error_response, json_response, mock_cluster};
use crate::kube::rows::NodeWire;
use crate::kube::{Cluster, nodes_scope};
use axum::body::Body;
use axum::response::Response;
use futures::StreamExt as _;
use pitstop_domain::NodeRow;
use serde_json::{Value, json};
use std::sync::atomic::{AtomicUsize, Ordering};

fn node(name: &str, version: u32) -> Value {
    json!({"metadata": {"name": name, "uid": name, "resourceVersion": version.to_string()}})
}

fn page(names: &[&str], version: &str, token: &str) -> Response {
    let items: Value = names.iter().map(|name| node(name, 1)).collect();
    let metadata = json!({"resourceVersion": version, "continue": token});
    // Use the API server's key order.
    Response::new(Body::from(format!(r#"{{"kind":"NodeList","metadata":{metadata},"items":{items}}}"#)))
}

fn event_line(kind: &str, object: &Value) -> String {
    format!("{}\n", json!({"type": kind, "object": object}))
}

fn watch_response(lines: &[String], stays_open: bool) -> Response {
    let events = futures::stream::iter(lines.to_vec()).map(Ok::<_, std::convert::Infallible>);
    let body = if stays_open {
        Body::from_stream(events.chain(futures::stream::pending()))
    } else {
        Body::from_stream(events)
    };
    Response::new(body)
}

fn format_delta(delta: &Delta<NodeRow>) -> String {
    let name = |row: &NodeRow| row.name.0.clone();
    match delta {
        Delta::Reset(rows) => format!("={}", rows.iter().map(name).collect::<Vec<_>>().join(",")),
        Delta::Upsert(row) => format!("+{}", name(row)),
        Delta::Remove(row) => format!("-{}", name(row)),
    }
}

/// Formats the next `count` items of a stream. Errors are shown by kind.
async fn next_items(stream: &mut WatchStream<NodeRow>, count: usize) -> Vec<String> {
    stream
        .take(count)
        .map(|item| item.map_or_else(|error| format!("!{:?}", error.kind), |delta| format_delta(&delta)))
        .collect()
        .await
}

fn watch_nodes(api: &Cluster) -> WatchStream<NodeRow> {
    spawn_watcher::<NodeWire>(&api.inner, nodes_scope(), None)
}

fn is_watch(request: &RecordedRequest) -> bool {
    request.uri.contains("watch=true")
}

#[tokio::test]
async fn finds_continue_token_after_items() {
    let (api, _) = mock_cluster(|request: RecordedRequest| async move {
        // The keys of this value are sorted, which puts `metadata` after `items`.
        let metadata_last = |name: &str, token: &str| {
            json_response(
                200,
                &json!({"metadata": {"resourceVersion": "7", "continue": token}, "items": [node(name, 1)]}),
            )
        };

        match request.uri.split("continue=").nth(1) {
            None => metadata_last("a", "two"),
            Some("two") => page(&["b"], "7", "three"),
            Some("three") => metadata_last("c", "four"),
            Some(_) => page(&["d"], "7", ""),
        }
    });
    let (rows, version) = api.inner.list::<NodeWire>(&nodes_scope()).await.unwrap();
    assert_eq!((format_delta(&Delta::Reset(rows)), version.as_str()), ("=a,b,c,d".to_owned(), "7"));
}

/// An API server that is starting briefly rejects valid users. Its response also has a `metadata` field,
/// which is empty.
#[tokio::test(start_paused = true)]
async fn retried_page_does_not_end_list() {
    let refused = Arc::new(AtomicUsize::new(0));
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let refused = refused.clone();
        async move {
            match request.uri.split("continue=").nth(1) {
                None if request.uri.contains("readyz") => json_response(500, &json!("starting")),
                None => page(&["a"], "7", "two"),
                Some("two") if refused.fetch_add(1, Ordering::Relaxed) == 0 => json_response(
                    401,
                    &json!({"kind": "Status", "metadata": {}, "status": "Failure", "code": 401}),
                ),
                Some("two") => page(&["b"], "7", "three"),
                Some(_) => page(&["c"], "7", ""),
            }
        }
    });
    let (rows, _) = api.inner.list::<NodeWire>(&nodes_scope()).await.unwrap();
    assert_eq!(format_delta(&Delta::Reset(rows)), "=a,b,c");
}

#[tokio::test(start_paused = true)]
async fn emits_reset_for_pages_then_changes() {
    let (api, log) = mock_cluster(|request: RecordedRequest| async move {
        if is_watch(&request) {
            let bookmark =
                json!({"kind": "Node", "metadata": {"resourceVersion": "20"}, "spec": {}, "status": {}});
            return watch_response(
                &[
                    event_line("ADDED", &node("c", 11)),
                    event_line("BOOKMARK", &bookmark),
                    event_line("DELETED", &node("a", 21)),
                ],
                true,
            );
        }

        if request.uri.contains("continue=more") {
            page(&["b"], "10", "")
        } else {
            page(&["a"], "10", "more")
        }
    });
    assert_eq!(next_items(&mut watch_nodes(&api), 3).await, ["=a,b", "+c", "-a"]);

    let requests = log.all();
    assert!(requests[0].uri.contains("limit=500") && requests[1].uri.contains("continue=more"));
    assert!(
        requests[2].uri.contains("resourceVersion=10")
            && requests[2].uri.contains("allowWatchBookmarks=true")
    );
}

#[tokio::test(start_paused = true)]
async fn resumes_from_bookmark_after_close() {
    let watches = std::sync::Arc::new(AtomicUsize::new(0));
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let watches = watches.clone();
        async move {
            if !is_watch(&request) {
                return page(&["a"], "10", "");
            }

            match watches.fetch_add(1, Ordering::SeqCst) {
                0 => watch_response(
                    &[event_line("BOOKMARK", &json!({"metadata": {"resourceVersion": "40"}}))],
                    false,
                ),
                _ if request.uri.contains("resourceVersion=40") => {
                    watch_response(&[event_line("MODIFIED", &node("a", 41))], true)
                }
                _ => error_response(500, "", "resumed elsewhere"),
            }
        }
    });
    assert_eq!(next_items(&mut watch_nodes(&api), 2).await, ["=a", "+a"]);
}

#[tokio::test(start_paused = true)]
async fn relists_after_watch_error() {
    let watches = std::sync::Arc::new(AtomicUsize::new(0));
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let watches = watches.clone();
        async move {
            match (is_watch(&request), watches.load(Ordering::SeqCst)) {
                (false, 0) => page(&["a"], "90", ""),
                // The server's data was restored, so its resource versions went backwards.
                (false, _) => page(&["b"], "10", ""),
                (true, 0) => {
                    watches.fetch_add(1, Ordering::SeqCst);
                    error_response(500, "", "etcdserver: request timed out")
                }
                (true, _) => watch_response(&[], true),
            }
        }
    });
    let items = next_items(&mut watch_nodes(&api), 3).await;
    assert_eq!((items[0].as_str(), items[2].as_str()), ("=a", "=b"), "{items:?}");
}

#[tokio::test(start_paused = true)]
async fn resumes_throttled_watch_at_same_version() {
    // After a long time the rows are reported as stale, and are listed once when the server has recovered.
    for (refusals, lists, last) in
        [(12, 1, vec!["+b"]), (77, 2, vec!["!Throttled", "!Throttled", "=a", "+b"])]
    {
        let watches = Arc::new(AtomicUsize::new(0));
        let (api, log) = mock_cluster(move |request: RecordedRequest| {
            let is_refused = is_watch(&request) && watches.fetch_add(1, Ordering::SeqCst) < refusals;
            async move {
                if is_refused {
                    Response::builder().status(429).header("retry-after", "1").body(Body::empty()).unwrap()
                } else if request.uri.contains("resourceVersion=10") {
                    watch_response(&[event_line("ADDED", &node("b", 11))], true)
                } else {
                    page(&["a"], "10", "")
                }
            }
        });
        assert_eq!(next_items(&mut watch_nodes(&api), 1 + last.len()).await[1..], last[..]);
        assert_eq!(log.count("GET", "limit="), lists);
    }
}

#[tokio::test(start_paused = true)]
async fn relists_after_expired_version() {
    for in_stream in [true, false] {
        let watches = std::sync::Arc::new(AtomicUsize::new(0));
        let (api, _) = mock_cluster(move |request: RecordedRequest| {
            let watches = watches.clone();
            async move {
                match (is_watch(&request), watches.load(Ordering::SeqCst)) {
                    (false, 0) => page(&["a"], "10", ""),
                    (false, _) => page(&["b"], "50", ""),
                    (true, _) => {
                        watches.fetch_add(1, Ordering::SeqCst);
                        let gone = crate::kube::client::testing::failure_status(
                            410,
                            "Expired",
                            "too old resource version",
                        );
                        if in_stream {
                            watch_response(&[event_line("ERROR", &gone)], false)
                        } else {
                            json_response(410, &gone)
                        }
                    }
                }
            }
        });
        assert_eq!(next_items(&mut watch_nodes(&api), 2).await, ["=a", "=b"], "{in_stream}");
    }
}

#[tokio::test(start_paused = true)]
async fn lists_without_pagination_after_expired_token() {
    let (api, _) = mock_cluster(|request: RecordedRequest| async move {
        match (request.uri.contains("limit="), request.uri.contains("continue=")) {
            (true, false) => page(&["a"], "10", "more"),
            (true, true) => error_response(410, "Expired", "the continue parameter is too old"),
            (false, _) => page(&["a", "b"], "12", ""),
        }
    });
    assert_eq!(api.list_nodes().await.unwrap().len(), 2);
}

#[tokio::test(start_paused = true)]
async fn reopens_idle_watch() {
    let watches = std::sync::Arc::new(AtomicUsize::new(0));
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let watches = watches.clone();
        async move {
            match (is_watch(&request), watches.load(Ordering::SeqCst)) {
                (false, _) => page(&["a"], "10", ""),
                (true, 0) => {
                    watches.fetch_add(1, Ordering::SeqCst);
                    watch_response(&[], true)
                }
                (true, _) => watch_response(&[event_line("MODIFIED", &node("a", 11))], true),
            }
        }
    });

    let started = Instant::now();
    assert_eq!(next_items(&mut watch_nodes(&api), 2).await, ["=a", "+a"]);
    assert!((75..80).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn polls_if_watch_is_forbidden() {
    let (api, log) = mock_cluster(|request: RecordedRequest| async move {
        if is_watch(&request) {
            error_response(403, "Forbidden", "cannot watch")
        } else {
            page(&["a"], "10", "")
        }
    });
    let started = Instant::now();
    assert_eq!(next_items(&mut watch_nodes(&api), 4).await, ["=a", "!Forbidden", "=a", "=a"]);
    assert_eq!(started.elapsed().as_secs(), 10);
    assert_eq!(log.all().iter().filter(|request| is_watch(request)).count(), 1);
}

#[tokio::test(start_paused = true)]
async fn reports_errors_and_backs_off() {
    let tries = std::sync::Arc::new(AtomicUsize::new(0));
    let (api, _) = mock_cluster(move |request: RecordedRequest| {
        let tries = tries.clone();
        async move {
            if is_watch(&request) {
                return watch_response(&[], true);
            }
            if tries.fetch_add(1, Ordering::SeqCst) < 6 {
                error_response(503, "ServiceUnavailable", "no")
            } else {
                page(&[], "1", "")
            }
        }
    });

    let started = Instant::now();
    let items = next_items(&mut watch_nodes(&api), 7).await;
    assert_eq!(items[..6], vec!["!Unreachable"; 6][..]);
    assert_eq!(items[6], "=");
    // The delays are 0.5 + 1 + 2 + 4 + 8 + 15 seconds, each with 25% jitter.
    assert!((22..39).contains(&started.elapsed().as_secs()), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn stops_when_stream_is_dropped() {
    let (api, log) = mock_cluster(|request: RecordedRequest| async move {
        if is_watch(&request) { watch_response(&[], true) } else { page(&["a"], "10", "") }
    });
    let mut stream = watch_nodes(&api);
    next_items(&mut stream, 1).await;
    drop(stream);
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert!(log.all().len() <= 2, "{:?}", log.all());
}

#[test]
fn splits_lines_across_chunks() {
    let mut lines = LineBuffer::default();
    let mut found = Vec::new();
    for chunk in ["{\"a\"", ":1}", "\n\n{", "}\n{}", "\n"] {
        lines.push(chunk.as_bytes());
        while let Some(line) = lines.next_line() {
            found.push(String::from_utf8(line).unwrap().trim().to_owned());
        }
    }
    assert_eq!(found, ["{\"a\":1}", "{}", "{}"]);
    assert_eq!(lines.buffered_len(), 0);
}
