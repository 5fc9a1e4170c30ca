//! Tests for evictions: the request body, retries, and the interpretation of each response.

use super::*;
use crate::kube::client::testing::{
    error_response, failure_status, json_response, mock_cluster, permit, pod_key,
};
use axum::response::Response;
use pitstop_domain::Kind;
use serde_json::json;
use std::time::Duration;

#[test]
fn eviction_body_includes_delete_options() {
    let key = pod_key("web-1", "0b0c");
    let bytes = eviction_body(&key, Some(7)).to_string();
    let expected = r#"{"apiVersion":"policy/v1","kind":"Eviction","metadata":{"name":"web-1","namespace":"shop"},"deleteOptions":{"apiVersion":"v1","kind":"DeleteOptions","gracePeriodSeconds":7,"preconditions":{"uid":"0b0c"}}}"#;
    assert_eq!(bytes.parse::<Value>().unwrap(), expected.parse::<Value>().unwrap());
    let typed: k8s_openapi::api::policy::v1::Eviction = serde_json::from_str(&bytes).unwrap();
    let options = typed.delete_options.unwrap();
    assert_eq!(options.grace_period_seconds, Some(7));
    assert_eq!(options.preconditions.unwrap().uid.as_deref(), Some("0b0c"));
    let default_grace = eviction_body(&key, Some(-1));
    assert!(default_grace["deleteOptions"].get("gracePeriodSeconds").is_none());
}

#[tokio::test]
async fn accepts_200_and_201() {
    for code in [200, 201] {
        let (api, log) = mock_cluster(move |_| async move {
            json_response(code, &json!({"kind": "Status", "status": "Success"}))
        });
        let result = api.evict(&pod_key("web-1", "u"), &"w".into(), None, &permit(Kind::Drain, "w")).await;
        assert_eq!(result, Ok(Eviction::Accepted), "{code}");
        assert_eq!(log.count("POST", "/api/v1/namespaces/shop/pods/web-1/eviction"), 1);
    }
}

#[tokio::test]
async fn sends_nothing_without_permit() {
    let (api, log) = mock_cluster(|_| async { json_response(201, &json!({})) });
    for permit in [permit(Kind::Cordon, "w"), permit(Kind::Drain, "other")] {
        let error = api.evict(&pod_key("web-1", "u"), &"w".into(), None, &permit).await.unwrap_err();
        assert_eq!(error.kind, FailureKind::Denied);
        assert!(api.delete_pod(&pod_key("web-1", "u"), &"w".into(), None, &permit).await.is_err());
    }
    assert!(log.all().is_empty());
}

#[tokio::test(start_paused = true)]
async fn reports_429_without_retrying() {
    let (api, log) = mock_cluster(|_| async {
        Response::builder()
            .status(429)
            .header("Retry-After", "10")
            .body("Too many requests, please try again later.".into())
            .unwrap()
    });

    let started = tokio::time::Instant::now();
    let error =
        api.evict(&pod_key("web-1", "u"), &"w".into(), None, &permit(Kind::Drain, "w")).await.unwrap_err();
    assert_eq!(
        (error.refusal, error.retry_after),
        (Some(RefusalClass::Throttled), Some(Duration::from_secs(10)))
    );
    assert!(started.elapsed() < Duration::from_secs(1));
    assert_eq!(log.all().len(), 1);
}

#[tokio::test]
async fn distinguishes_gone_from_replaced_pod() {
    let evict = |code: u16, current_uid: Option<&'static str>| async move {
        let (api, _) = mock_cluster(move |request| async move {
            match (request.method.as_str(), current_uid) {
                ("GET", Some(uid)) => json_response(200, &json!({"metadata": {"uid": uid}})),
                ("GET", None) => error_response(404, "NotFound", "pods \"web-1\" not found"),
                _ => error_response(code, if code == 409 { "Conflict" } else { "NotFound" }, "no"),
            }
        });
        api.evict(&pod_key("web-1", "u"), &"w".into(), None, &permit(Kind::Drain, "w")).await
    };

    assert_eq!(evict(404, None).await, Ok(Eviction::Gone));
    assert_eq!(evict(409, None).await, Ok(Eviction::Gone));
    assert_eq!(evict(409, Some("another")).await.unwrap_err().refusal, Some(RefusalClass::Replaced));
    assert_eq!(evict(409, Some("u")).await.unwrap_err().refusal, Some(RefusalClass::Conflict));
    // A server without the eviction subresource returns 404 for an existing pod.
    assert_eq!(evict(404, Some("u")).await.unwrap_err().kind, FailureKind::NotFound);
}

#[tokio::test(start_paused = true)]
async fn times_out_on_unresponsive_server() {
    let (api, log) = mock_cluster(|_| std::future::pending());
    let error =
        api.evict(&pod_key("web-1", "u"), &"w".into(), None, &permit(Kind::Drain, "w")).await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Timeout);
    assert!(error.to_string().contains("may still have taken effect"), "{error}");
    // The request was hedged over new connections. The UID precondition keeps a duplicate from evicting
    // another pod.
    assert_eq!(log.count("POST", "eviction"), 4);
}

#[tokio::test]
async fn classifies_read_errors() {
    let (api, _) = mock_cluster(|_| async { error_response(401, "Unauthorized", "Unauthorized") });
    let error = api.list_nodes().await.unwrap_err();
    assert_eq!((error.kind, error.code), (FailureKind::Unauthorized, Some(401)));

    let (api, _) = mock_cluster(|_| async {
        error_response(403, "Forbidden", "nodes is forbidden: User \"ann\" cannot list")
    });
    let error = api.list_nodes().await.unwrap_err();
    assert_eq!(error.kind, FailureKind::Forbidden);
    assert!(error.to_string().contains("ann") && error.hint.is_some());

    let (api, _) = mock_cluster(|_| async { Response::new("<html>login</html>".into()) });
    assert_eq!(api.list_nodes().await.unwrap_err().kind, FailureKind::Unexpected);

    let (api, _) = mock_cluster(|_| async {
        json_response(500, &failure_status(500, "", "etcdserver: leader changed"))
    });
    assert!(api.list_nodes().await.unwrap_err().kind.is_transient());
}

#[tokio::test]
async fn deletion_includes_uid_precondition() {
    let (api, log) = mock_cluster(|_| async { json_response(200, &json!({})) });
    let result =
        api.delete_pod(&pod_key("web-1", "u"), &"w".into(), Some(0), &permit(Kind::Drain, "w")).await;
    assert_eq!(result, Ok(Eviction::Accepted));
    let sent = &log.all()[0];
    assert_eq!((sent.method.as_str(), sent.uri.as_str()), ("DELETE", "/api/v1/namespaces/shop/pods/web-1"));
    assert_eq!(
        (&sent.body["preconditions"]["uid"], &sent.body["gracePeriodSeconds"]),
        (&json!("u"), &json!(0))
    );
}

#[tokio::test(start_paused = true)]
async fn forbidden_deletion_names_missing_permission() {
    let (api, _) = mock_cluster(|_| async { error_response(403, "Forbidden", "pods is forbidden") });
    let permit = permit(Kind::Drain, "w");
    let error = api.delete_pod(&pod_key("web-1", "u"), &"w".into(), None, &permit).await.unwrap_err();
    assert_eq!(error.refusal, Some(RefusalClass::Forbidden("delete pods in namespace shop".into())));
    assert!(error.hint.is_some_and(|hint| hint.contains("verbs: [\"delete\"]")));
}
