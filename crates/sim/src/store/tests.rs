//! Tests for the store: revisions, conflicts, deletion, garbage collection and subscriptions.

use serde_json::json;

use super::resources::{DEPLOYMENTS, EVENTS, NAMESPACES, NODES, PODS, REPLICA_SETS};
use super::*;

fn pod(name: &str) -> Value {
    json!({
        "metadata": { "name": name, "namespace": "a" },
        "spec": { "nodeName": "n", "terminationGracePeriodSeconds": 30 },
        "status": { "phase": "Running" },
    })
}

fn owned_pod(name: &str, owner: &Object) -> Value {
    let mut object = pod(name);
    object["metadata"]["ownerReferences"] =
        json!([{ "kind": owner["kind"], "name": meta::name(owner), "uid": meta::uid(owner) }]);
    object
}

#[test]
fn field_index_follows_changes() {
    let store = Store::new();
    let on = |node, namespace| -> Vec<String> {
        let (_, pods) = store.list_by_field(&PODS, namespace, node);
        pods.iter().map(|pod| meta::name(pod).to_owned()).collect()
    };
    for name in ["z", "y", "x"] {
        store.create(&PODS, pod(name)).unwrap();
    }
    assert_eq!(on("n", Some("a")), ["x", "y", "z"]);
    assert!(on("n", Some("b")).is_empty());

    store.modify(&PODS, "a", "x", |pod| pod["spec"]["nodeName"] = Value::Null).unwrap();
    store.remove(&PODS, "a", "y");
    let mut successor = pod("y");
    successor["spec"]["nodeName"] = json!("m");
    store.create(&PODS, successor).unwrap();
    assert_eq!([on("", None), on("m", None), on("n", None)], [["x"], ["y"], ["z"]]);
}

#[test]
fn create_sets_identity_and_rejects_duplicates() {
    let store = Store::new();
    let created = store.create(&PODS, pod("x")).unwrap();
    assert_eq!(created["metadata"]["resourceVersion"], "2");
    assert_eq!(created["apiVersion"], "v1");
    assert_eq!(meta::uid(&created).len(), 36);
    let duplicate = store.create(&PODS, pod("x")).unwrap_err();
    assert_eq!((duplicate.code, duplicate.reason), (409, "AlreadyExists"));
    assert_eq!(duplicate.message, "pods \"x\" already exists");
    let named = json!({ "metadata": { "generateName": "x-", "namespace": "a" } });
    assert_eq!(meta::name(&store.create(&PODS, named).unwrap()).len(), 7);
}

#[test]
fn replace_checks_version_and_increments_generation() {
    let store = Store::new();
    let object = json!({ "metadata": { "name": "d", "namespace": "a" }, "spec": { "replicas": 1 } });
    let first = store.create(&DEPLOYMENTS, object).unwrap();
    assert_eq!(first["metadata"]["generation"], 1);

    let mut next = Value::clone(&first);
    next["spec"]["replicas"] = json!(2);
    let second = store.replace(&DEPLOYMENTS, next.clone()).unwrap();
    assert_eq!(second["metadata"]["generation"], 2);

    let stale = store.replace(&DEPLOYMENTS, next).unwrap_err();
    assert_eq!((stale.code, stale.reason), (409, "Conflict"));
    let status = store.modify(&DEPLOYMENTS, "a", "d", |d| d["status"] = json!({ "replicas": 2 })).unwrap();
    assert_eq!(status["metadata"]["generation"], 2);

    let before = store.revision();
    store.modify(&DEPLOYMENTS, "a", "d", |_| {}).unwrap();
    assert_eq!(store.revision(), before);
}

#[test]
fn pod_grace_period_can_only_shrink() {
    let store = Store::new();
    store.create(&PODS, pod("x")).unwrap();
    let (marked, is_removed) = store.delete_with_outcome(&PODS, "a", "x", &DeleteOptions::default()).unwrap();
    assert!(!is_removed);
    assert_eq!(marked["metadata"]["deletionGracePeriodSeconds"], 30);
    let longer = DeleteOptions { grace: Some(60), ..DeleteOptions::default() };
    let same = store.delete(&PODS, "a", "x", &longer).unwrap();
    assert_eq!(same["metadata"]["deletionGracePeriodSeconds"], 30);
    let shorter = DeleteOptions { grace: Some(5), ..DeleteOptions::default() };
    let shortened = store.delete(&PODS, "a", "x", &shorter).unwrap();
    assert_eq!(shortened["metadata"]["deletionGracePeriodSeconds"], 5);
    assert!(store.delete_with_outcome(&PODS, "a", "x", &DeleteOptions::now()).unwrap().1);
    assert!(store.get(&PODS, "a", "x").is_none());
}

#[test]
fn unscheduled_pod_is_removed_immediately() {
    let store = Store::new();
    let mut pending = pod("x");
    pending["spec"]["nodeName"] = json!("");
    store.create(&PODS, pending).unwrap();
    assert!(store.delete_with_outcome(&PODS, "a", "x", &DeleteOptions::default()).unwrap().1);
}

#[test]
fn finalizer_blocks_removal() {
    let store = Store::new();
    let mut held = pod("x");
    held["metadata"]["finalizers"] = json!(["keep"]);
    store.create(&PODS, held).unwrap();
    assert!(!store.delete_with_outcome(&PODS, "a", "x", &DeleteOptions::now()).unwrap().1);
    store.modify(&PODS, "a", "x", |p| meta::remove_finalizer(p, "keep")).unwrap();
    assert!(store.get(&PODS, "a", "x").is_none());
}

#[test]
fn delete_rejects_uid_mismatch() {
    let store = Store::new();
    store.create(&PODS, pod("x")).unwrap();
    let other = DeleteOptions { uid: Some("u".into()), ..DeleteOptions::default() };
    let error = store.delete(&PODS, "a", "x", &other).unwrap_err();
    assert_eq!(error.code, 409);
    assert!(error.message.contains("the UID in the precondition (u) does not match"), "{}", error.message);
}

#[test]
fn deleting_owner_deletes_dependents() {
    let store = Store::new();
    let set = store.create(&REPLICA_SETS, json!({ "metadata": { "name": "r", "namespace": "a" } })).unwrap();
    store.create(&PODS, owned_pod("x", &set)).unwrap();
    store.delete(&REPLICA_SETS, "a", "r", &DeleteOptions::default()).unwrap();
    assert!(meta::is_deleting(&store.get(&PODS, "a", "x").unwrap()));
}

#[test]
fn honors_foreground_and_orphan_propagation() {
    let store = Store::new();
    let set = store.create(&REPLICA_SETS, json!({ "metadata": { "name": "r", "namespace": "a" } })).unwrap();
    store.create(&PODS, owned_pod("x", &set)).unwrap();
    let foreground = DeleteOptions { propagation: Propagation::Foreground, ..DeleteOptions::default() };
    assert!(!store.delete_with_outcome(&REPLICA_SETS, "a", "r", &foreground).unwrap().1);
    store.remove(&PODS, "a", "x");
    assert!(store.get(&REPLICA_SETS, "a", "r").is_none());

    let set = store.create(&REPLICA_SETS, json!({ "metadata": { "name": "s", "namespace": "a" } })).unwrap();
    store.create(&PODS, owned_pod("y", &set)).unwrap();
    let orphan = DeleteOptions { propagation: Propagation::Orphan, ..DeleteOptions::default() };
    store.delete(&REPLICA_SETS, "a", "s", &orphan).unwrap();
    let orphaned = store.get(&PODS, "a", "y").unwrap();
    assert!(!meta::is_deleting(&orphaned) && meta::owner_uids(&orphaned).is_empty());
}

#[test]
fn terminating_namespace_is_removed_when_empty() {
    let store = Store::new();
    store.create(&NAMESPACES, json!({ "metadata": { "name": "a" } })).unwrap();
    store.create(&PODS, pod("x")).unwrap();
    let (namespace, is_removed) =
        store.delete_with_outcome(&NAMESPACES, "", "a", &DeleteOptions::default()).unwrap();
    assert!(!is_removed);
    assert_eq!(namespace["status"]["phase"], "Terminating");
    // An event emitted while the pod stops must not keep the namespace alive.
    store.create(&EVENTS, json!({ "metadata": { "name": "killing", "namespace": "a" } })).unwrap();
    store.remove(&PODS, "a", "x");
    assert!(store.get(&NAMESPACES, "", "a").is_none());
    assert!(store.get(&EVENTS, "a", "killing").is_none());
}

#[tokio::test]
async fn subscription_receives_changes_in_order() {
    let store = Store::new();
    let mut subscription = store.subscribe(None).unwrap();
    store.create(&NODES, json!({ "metadata": { "name": "n" } })).unwrap();
    store.modify(&NODES, "", "n", |n| n["spec"]["unschedulable"] = json!(true)).unwrap();
    store.remove(&NODES, "", "n");

    let mut seen = Vec::new();
    for _ in 0..3 {
        seen.push(subscription.next().await.unwrap());
    }

    let kinds: Vec<ChangeKind> = seen.iter().map(|c| c.kind).collect();
    assert_eq!(kinds, [ChangeKind::Added, ChangeKind::Modified, ChangeKind::Deleted]);
    assert!(seen[1].previous.as_ref().unwrap()["spec"]["unschedulable"].is_null());
    assert_eq!(seen[2].object["metadata"]["resourceVersion"], seen[2].revision.to_string());

    let mut replay = store.subscribe(Some(seen[0].revision)).unwrap();
    assert_eq!(replay.next().await.unwrap().revision, seen[1].revision);
    store.compact();
    assert!(store.subscribe(Some(seen[0].revision)).is_err());
}

#[tokio::test(start_paused = true)]
async fn write_wakes_waiting_subscription() {
    let store = Store::new();
    let mut subscription = store.subscribe(None).unwrap();
    let waiting = tokio::spawn(async move { subscription.next().await.map(|c| c.kind) });
    tokio::task::yield_now().await;
    store.create(&NODES, json!({ "metadata": { "name": "n" } })).unwrap();
    assert_eq!(waiting.await.unwrap(), Some(ChangeKind::Added));
}
