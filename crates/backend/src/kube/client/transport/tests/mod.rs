//! Tests for the transport.

mod slow_server;

use super::*;
use crate::kube::client::testing;

#[test]
fn retry_after_ignores_zero_and_is_capped() {
    let parse = |value: &str| {
        let mut headers = HeaderMap::new();
        headers.insert(http::header::RETRY_AFTER, value.parse().expect("a header"));
        retry_after(&headers)
    };
    assert_eq!(parse("0"), None);
    assert_eq!(parse(" 7 "), Some(Duration::from_secs(7)));
    assert_eq!(parse("3600"), Some(Duration::from_mins(1)));
    assert_eq!(parse("Fri, 20 Nov 2026 18:00:00 GMT"), None);
}

#[tokio::test(start_paused = true)]
async fn retries_interrupted_reads_but_not_writes() {
    let broken = || Err::<String, _>(std::io::Error::other("reset"));
    let (cluster, log) = testing::mock_cluster(move |_| async move {
        axum::response::Response::new(axum::body::Body::from_stream(futures::stream::iter([broken()])))
    });
    let change = ApiRequest::merge_patch("cordon", "n", "/api/v1/nodes/n".into(), &serde_json::json!({}));
    for (method, request, expected) in [
        ("GET", ApiRequest::list("list nodes", "/api/v1/nodes".into()), 1 + MAX_READ_RETRIES),
        ("PATCH", change, 1),
    ] {
        assert!(cluster.inner.execute(&request).await.is_err_and(|error| error.is_connection_lost));
        assert_eq!(log.count(method, "nodes"), expected, "{method}");
    }
}
