//! Tests for requests to a server that is slow or throttles its clients.

use super::super::*;
use crate::kube::client::testing::{
    RecordedRequest, RequestLog, error_response, json_response, mock_cluster,
};
use axum::body::Body as MockBody;
use axum::response::Response as MockResponse;
use futures::StreamExt as _;
use serde_json::{Value, json};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::time::sleep;

/// Returns a cluster that passes each request for nodes to `handler` with its index, and responds to
/// `/readyz` with `readyz`.
fn scripted<F, Fut>(readyz: u16, handler: F) -> (Cluster, RequestLog)
where
    F: Fn(usize) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = MockResponse> + Send + 'static,
{
    let count = Arc::new(AtomicUsize::new(0));
    mock_cluster(move |request: RecordedRequest| {
        let response = request.uri.contains("/nodes").then(|| handler(count.fetch_add(1, Ordering::Relaxed)));
        async move {
            match response {
                Some(response) => response.await,
                None => json_response(readyz, &json!("")),
            }
        }
    })
}

fn list() -> ApiRequest {
    ApiRequest::list("list nodes", "/api/v1/nodes".into())
}

fn patch() -> ApiRequest {
    ApiRequest::merge_patch("taint", "n", "/api/v1/nodes/n".into(), &json!({}))
}

/// Returns the status code of the result, the number of requests and the elapsed seconds.
async fn run((cluster, log): (Cluster, RequestLog), request: ApiRequest) -> (Option<u16>, usize, u64) {
    let started = Instant::now();
    let code = cluster.inner.execute(&request).await.map_or_else(|error| error.code, |_| Some(200));
    (code, log.count(request.to_http().unwrap().method().as_str(), "/nodes"), started.elapsed().as_secs())
}

async fn respond_after(seconds: u64, code: u16) -> MockResponse {
    sleep(Duration::from_secs(seconds)).await;
    error_response(code, "", "scripted")
}

#[tokio::test(start_paused = true)]
async fn honors_retry_after() {
    let refusing = |code: u16, seconds: u64, times: usize| {
        scripted(200, move |index| async move {
            let response = MockResponse::builder().status(if index < times { code } else { 200 });
            response.header("retry-after", seconds).body(MockBody::empty()).unwrap()
        })
    };
    assert_eq!(run(refusing(429, 5, 10), list()).await, (Some(200), 11, 50));
    assert_eq!(run(refusing(429, 1, 11), list()).await, (Some(429), 11, 10));
    assert_eq!(run(refusing(503, 0, 1), list()).await, (Some(200), 2, 0));
    assert_eq!(run(refusing(429, 2, 1), patch()).await, (Some(200), 2, 2));
    assert_eq!(run(refusing(504, 1, 1), patch()).await, (Some(504), 1, 0), "it may have taken effect");
    let limited = list().with_fixed_timeout(Duration::from_secs(5));
    assert_eq!(run(refusing(429, 3, 9), limited).await, (Some(429), 2, 3));
}

#[tokio::test(start_paused = true)]
async fn repeats_slow_request_only_if_server_is_unhealthy() {
    for request in [list, patch] {
        assert_eq!(run(scripted(200, |_| respond_after(20, 200)), request()).await, (Some(200), 1, 20));
        let stalled = scripted(500, |index| respond_after(if index == 0 { 600 } else { 0 }, 200));
        assert!(matches!(run(stalled, request()).await, (Some(200), 2, ..=8)));
    }
}

#[tokio::test(start_paused = true)]
async fn rejected_duplicate_is_not_the_result_of_a_write() {
    for code in [404, 409] {
        let original_wins =
            scripted(
                500,
                move |index| if index == 0 { respond_after(12, 200) } else { respond_after(0, code) },
            );
        assert_eq!(run(original_wins, patch()).await, (Some(200), 2, 12));

        let duplicate_wins =
            scripted(
                500,
                move |index| if index == 0 { respond_after(9, code) } else { respond_after(2, 200) },
            );
        assert_eq!(run(duplicate_wins, patch()).await.0, Some(200));

        let unanswered = scripted(500, move |index| respond_after(if index == 0 { 600 } else { 0 }, code));
        assert_eq!(run(unanswered, patch()).await, (None, 2, 40), "the outcome is unknown");
        assert_eq!(run(scripted(500, move |_| respond_after(9, code)), patch()).await.0, Some(code));
    }
}

#[tokio::test(start_paused = true)]
async fn list_times_out_on_silence_not_on_length() {
    let dripping = |gap: u64| {
        scripted(200, move |_| async move {
            let chunks = futures::stream::iter(0..6).then(move |_| async move {
                sleep(Duration::from_secs(gap)).await;
                Ok::<_, std::io::Error>(" ")
            });
            MockResponse::new(MockBody::from_stream(chunks))
        })
    };
    assert_eq!(run(dripping(20), list()).await, (Some(200), 1, 120));
    assert_eq!(run(dripping(31), list()).await, (None, 1, 30));
}

#[tokio::test(start_paused = true)]
async fn reads_long_compressed_list_after_expired_token() {
    use std::io::Write as _;

    let (cluster, _) = scripted(200, |index| async move {
        if index == 0 {
            return error_response(410, "Expired", "the continue parameter is too old");
        }

        let node = |number| json!({"metadata": {"name": format!("n{number}"), "uid": "u"}, "padding": "x".repeat(9_000)});
        let list =
            json!({"metadata": {"resourceVersion": "7"}, "items": (0..70).map(node).collect::<Value>()});
        let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        encoder.write_all(list.to_string().as_bytes()).unwrap();

        let chunks: Vec<Vec<u8>> = encoder.finish().unwrap().chunks(100).map(<[u8]>::to_vec).collect();
        let chunks = futures::stream::iter(chunks).then(|chunk| async {
            sleep(Duration::from_secs(20)).await;
            Ok::<_, std::io::Error>(chunk)
        });
        MockResponse::builder()
            .header("content-encoding", "gzip")
            .body(MockBody::from_stream(chunks))
            .unwrap()
    });
    let listed = cluster.inner.list::<pitstop_rows::NodeWire>(&crate::kube::nodes_scope()).await;
    assert_eq!(listed.map(|(rows, version)| (rows.len(), version)), Ok((70, "7".to_owned())));
}
