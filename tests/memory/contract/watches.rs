//! Contract tests for watches: ordering, resumption, bookmarks, expired versions and pitstop's streams built
//! on them.

use super::fixture::{WAIT_TIMEOUT, report_unchecked, with_fixture};
use futures::StreamExt as _;
use pitstop::backend::kube::Eviction;
use pitstop::backend::kube::observe;
use pitstop::domain::base::ids::Generation;
use pitstop::domain::cluster::feed::{Delta, Liveness, Observation};
use pitstop::domain::run::kinds::Kind;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap()
}

#[test]
fn watch_delivers_later_changes_in_order() {
    with_fixture(|fixture| async move {
        fixture.create_pod("before", "Pending", false).await;
        let list = fixture.get(&fixture.core_path("pods")).await.expect_status(200);
        let version = list.body["metadata"]["resourceVersion"].as_str().unwrap().to_owned();
        fixture.create_pod("a", "Running", true).await;
        fixture
            .delete(&format!("{}/a", fixture.core_path("pods")), &json!({"gracePeriodSeconds": 0}))
            .await
            .expect_status(200);

        let query =
            format!("{}?watch=true&resourceVersion={version}&timeoutSeconds=30", fixture.core_path("pods"));
        let mut events = fixture.watch(&query).await;
        let mut kinds = Vec::new();
        let mut last_version = version.parse::<u64>().unwrap();
        loop {
            let (kind, object) = timeout(WAIT_TIMEOUT, events.next()).await.unwrap().unwrap();
            assert_eq!(name(&object), "a", "the pod that was there before is not reported again");
            let next = object["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().unwrap();
            assert!(next > last_version, "{next} after {last_version}");
            last_version = next;
            kinds.push(kind.clone());
            if kind == "DELETED" {
                break;
            }
        }

        assert_eq!(kinds.first().map(String::as_str), Some("ADDED"));
        assert!(kinds.iter().any(|kind| kind == "MODIFIED"), "{kinds:?}");
    });
}

#[test]
fn watch_sends_deleted_when_object_leaves_selector() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Pending", false).await;
        let list = fixture.get(&fixture.core_path("pods")).await.expect_status(200);
        let version = list.body["metadata"]["resourceVersion"].as_str().unwrap();
        let query = format!(
            "{}?watch=true&labelSelector=name%3Da&resourceVersion={version}&timeoutSeconds=30",
            fixture.core_path("pods")
        );
        let mut events = fixture.watch(&query).await;
        let relabel = json!({"metadata": {"labels": {"name": "z"}}});
        fixture.merge_patch(&format!("{}/a", fixture.core_path("pods")), &relabel).await.expect_status(200);
        let (kind, object) = timeout(WAIT_TIMEOUT, events.next()).await.unwrap().unwrap();
        assert_eq!((kind.as_str(), name(&object)), ("DELETED", "a"));
    });
}

#[test]
fn watch_ends_at_timeout_and_bookmarks_carry_version() {
    with_fixture(|fixture| async move {
        let list = fixture.get(&fixture.core_path("pods")).await.expect_status(200);
        let version = list.body["metadata"]["resourceVersion"].as_str().unwrap();
        let query = format!(
            "{}?watch=true&allowWatchBookmarks=true&resourceVersion={version}&timeoutSeconds=4",
            fixture.core_path("pods")
        );

        let events = fixture.watch(&query).await;
        let received: Vec<(String, Value)> =
            timeout(Duration::from_secs(30), events.collect()).await.unwrap();
        for (kind, object) in &received {
            assert_eq!(kind, "BOOKMARK", "nothing happened meanwhile");
            assert!(object["metadata"]["resourceVersion"].as_str().unwrap().parse::<u64>().is_ok());
        }
        if received.is_empty() {
            report_unchecked("a bookmark (none received within 4s)");
        }
    });
}

#[test]
fn old_resource_version_is_served_or_expired() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Pending", false).await;
        let path = format!("{}?watch=true&resourceVersion=1&timeoutSeconds=2", fixture.core_path("pods"));
        let request = http::Request::get(&path).body(kube::client::Body::empty()).unwrap();
        let status = fixture.client.send(request).await.unwrap().status().as_u16();
        if status == 410 {
            fixture.get(&path).await.assert_failure(410, "Expired");
            return;
        }

        assert_eq!(status, 200);
        let mut events = fixture.watch(&path).await;
        match timeout(WAIT_TIMEOUT, events.next()).await.unwrap() {
            Some((kind, object)) if kind == "ERROR" => assert_eq!(object["code"], 410, "{object}"),
            Some((kind, object)) => assert_eq!((kind.as_str(), name(&object)), ("ADDED", "a")),
            None => panic!("neither an event nor a refusal"),
        }
    });
}

#[test]
fn node_pod_watch_tracks_pod_until_deleted() {
    with_fixture(|fixture| async move {
        let key = fixture.create_pod("a", "Running", true).await;
        let node = fixture.node_name();
        let mut feed = fixture.cluster.watch_node_pods(&node);
        let first = timeout(WAIT_TIMEOUT, feed.next()).await.unwrap().unwrap().unwrap();
        let Delta::Reset(pods) = first else { panic!("{first:?}") };
        assert_eq!(fixture.own_pods(pods).len(), 1);

        let updates = feed.filter_map(async |delta| match delta.unwrap() {
            Delta::Upsert(pod) => (pod.key == key).then_some((pod, true)),
            Delta::Remove(pod) => (pod.key == key).then_some((pod, false)),
            Delta::Reset(_) => None,
        });
        let mut updates = std::pin::pin!(updates);
        let result = fixture.cluster.evict(&key, &node, Some(5), &fixture.permit(Kind::Drain)).await;
        assert_eq!(result, Ok(Eviction::Accepted));

        loop {
            let (pod, exists) = timeout(WAIT_TIMEOUT, updates.next()).await.unwrap().unwrap();
            assert!(exists, "nothing terminated it");
            if pod.deleting.is_some() {
                assert_eq!(pod.grace_secs, 5);
                break;
            }
        }

        fixture.delete(&format!("{}/a", fixture.core_path("pods")), &json!({"gracePeriodSeconds": 0})).await;
        while timeout(WAIT_TIMEOUT, updates.next()).await.unwrap().unwrap().1 {}
    });
}

#[test]
fn observer_sends_initial_state_of_every_resource() {
    with_fixture(|fixture| async move {
        fixture.create_pod("a", "Running", true).await;
        let mut observations = observe(&fixture.cluster, Generation(1), CancellationToken::new());
        let mut nodes = false;
        let mut pods = false;
        let mut budgets = false;
        let mut lock = false;
        let mut version = false;
        let mut live = false;
        let receive_all = async {
            while !(nodes && pods && budgets && lock && version && live) {
                match observations.recv().await.unwrap() {
                    Observation::Nodes(Delta::Reset(rows)) => {
                        nodes = rows.iter().any(|row| row.name.0 == fixture.node);
                    }
                    Observation::Pods(batch) => {
                        pods |= batch.iter().any(|delta| match delta {
                            Delta::Reset(rows) => {
                                rows.iter().any(|row| row.key.namespace == fixture.namespace)
                            }
                            _ => false,
                        });
                    }
                    Observation::Budgets(Delta::Reset(_)) => budgets = true,
                    Observation::Lock(_) => lock = true,
                    Observation::Version(_) => version = true,
                    Observation::Liveness(Liveness::Live(_)) => live = true,
                    _ => {}
                }
            }
        };
        timeout(WAIT_TIMEOUT, receive_all).await.unwrap();
    });
}
