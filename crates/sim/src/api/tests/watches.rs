//! Tests for watches: initial state, changes, selectors, bookmarks, expiry and termination.

use std::time::Duration;

use axum::body::Body;
use http::Request;
use serde_json::json;
use tokio::time::Instant;
use tower::ServiceExt;

use super::{TestServer, pod};
use crate::api::Options;
use crate::api::faults::Connection;
use crate::store::resources::PODS;

const PATH: &str = "/api/v1/namespaces/a/pods?watch=1";

fn event(kind: &str, name: &str) -> (String, String) {
    (kind.to_owned(), name.to_owned())
}

#[tokio::test(start_paused = true)]
async fn sends_initial_state_then_changes_in_order() {
    let server = TestServer::new();
    server.add_pod("x");
    let mut watch = server.watch(PATH).await;
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "x"));
    server.add_pod("y");
    server.store.modify(&PODS, "a", "x", |p| p["status"]["phase"] = json!("Failed")).unwrap();
    server.store.remove(&PODS, "a", "x");
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "y"));
    assert_eq!(watch.next_type_and_name().await, event("MODIFIED", "x"));
    let deleted = watch.next().await.unwrap();
    assert_eq!(deleted["type"], "DELETED");
    assert_eq!(deleted["object"]["status"]["phase"], "Failed");
    assert_eq!(deleted["object"]["metadata"]["resourceVersion"], server.store.revision().to_string());
}

#[tokio::test(start_paused = true)]
async fn resumes_from_resource_version_until_compacted() {
    let server = TestServer::new();
    server.add_pod("x");
    let revision = server.store.revision();
    server.add_pod("y");
    let path = format!("{PATH}&resourceVersion={revision}");
    assert_eq!(server.watch(&path).await.next_type_and_name().await, event("ADDED", "y"));
    server.store.compact();
    let mut old = server.watch(&path).await;
    let error = old.next().await.unwrap();
    assert_eq!(error["type"], "ERROR");
    assert_eq!((&error["object"]["code"], &error["object"]["reason"]), (&json!(410), &json!("Expired")));
    assert!(error["object"]["message"].as_str().unwrap().starts_with("too old resource version"));
    assert!(old.next().await.is_none());
}

#[tokio::test(start_paused = true)]
async fn selector_transitions_emit_added_and_deleted() {
    let server = TestServer::new();
    server.add_pod("x");
    let mut watch =
        server.watch(&format!("{PATH}&labelSelector=app%3Dweb&fieldSelector=spec.nodeName%3Dn")).await;
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "x"));

    server.store.modify(&PODS, "a", "x", |p| p["metadata"]["labels"]["app"] = json!("db")).unwrap();
    let deleted = watch.next().await.unwrap();
    assert_eq!(deleted["type"], "DELETED");
    assert_eq!(deleted["object"]["metadata"]["labels"]["app"], "web", "the last state that was selected");

    server.store.modify(&PODS, "a", "x", |p| p["metadata"]["labels"]["app"] = json!("web")).unwrap();
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "x"));

    let mut other = pod("z");
    other["spec"]["nodeName"] = json!("m");
    server.store.create(&PODS, other).unwrap();
    server.add_pod("w");
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "w"));
}

#[tokio::test(start_paused = true)]
async fn initial_events_end_with_annotated_bookmark() {
    let server = TestServer::new();
    server.add_pod("x");

    let path =
        format!("{PATH}&sendInitialEvents=true&resourceVersionMatch=NotOlderThan&allowWatchBookmarks=true");
    let mut watch = server.watch(&path).await;
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "x"));

    let bookmark = watch.next().await.unwrap();
    assert_eq!(bookmark["type"], "BOOKMARK");
    assert_eq!(bookmark["object"]["kind"], "Pod");
    assert_eq!(bookmark["object"]["metadata"]["annotations"]["k8s.io/initial-events-end"], "true");

    server.add_pod("y");
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "y"));

    for bad in [
        "sendInitialEvents=true",
        "resourceVersionMatch=NotOlderThan",
        "sendInitialEvents=true&resourceVersionMatch=Exact",
    ] {
        assert_eq!(server.get(&format!("{PATH}&{bad}")).await.code, 422, "{bad}");
    }
}

#[tokio::test(start_paused = true)]
async fn sends_periodic_bookmarks_until_timeout() {
    let server = TestServer::new();
    let mut watch = server.watch(&format!("{PATH}&allowWatchBookmarks=true&timeoutSeconds=90")).await;
    let started = Instant::now();
    let first = watch.next().await.unwrap();
    assert_eq!(first["type"], "BOOKMARK");
    assert_eq!(started.elapsed().as_secs(), 60);
    assert_eq!(watch.next().await.unwrap()["type"], "BOOKMARK");
    assert!(watch.next().await.is_none());
    assert_eq!(started.elapsed().as_secs(), 90);
}

#[tokio::test(start_paused = true)]
async fn stalls_without_quorum_and_ends_when_server_is_down() {
    let (quorum, receiver) = tokio::sync::watch::channel(true);
    let server = TestServer::with_options(Options { quorum: Some(receiver), ..Options::default() });
    let mut watch = server.watch(PATH).await;
    quorum.send(false).unwrap();
    server.add_pod("x");
    assert!(tokio::time::timeout(Duration::from_secs(30), watch.next()).await.is_err(), "silent");
    quorum.send(true).unwrap();
    assert_eq!(watch.next_type_and_name().await, event("ADDED", "x"));
    server.api.faults().set_connection(Connection::Down);
    assert!(watch.next().await.is_none());
    let down =
        server.api.endpoint().oneshot(Request::get(PATH).body(Body::empty()).unwrap()).await.unwrap_err();
    assert_eq!(down.kind(), std::io::ErrorKind::ConnectionRefused);
}

#[tokio::test(start_paused = true)]
async fn table_watch_sends_column_definitions_once() {
    let server = TestServer::new();
    for name in ["x", "y"] {
        server.add_pod(name);
    }

    let accept = "application/json;as=Table;v=v1;g=meta.k8s.io";
    let request = Request::get(format!("{PATH}&timeoutSeconds=1"))
        .header("accept", accept)
        .body(Body::empty())
        .unwrap();
    let text = server.send(request).await.text;
    let events: Vec<serde_json::Value> =
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(events.len(), 2);
    assert_eq!(events[0]["object"]["kind"], "Table");
    assert_eq!(events[0]["object"]["rows"][0]["cells"][0], "x");
    assert!(!events[0]["object"]["columnDefinitions"].as_array().unwrap().is_empty());
    assert!(events[1]["object"]["columnDefinitions"].as_array().unwrap().is_empty());
}
