//! Tests replacing a lost control-plane node: removing its etcd member, deleting its Node, and provisioning a
//! machine with the same name.

use std::time::Duration;

use serde_json::Value;
use tokio::time::{Instant, sleep, timeout};

use crate::store::DeleteOptions;
use crate::store::resources::{LEASES, NODES, PODS};
use crate::world::read::{condition, is_ready, node_of, text, uid};
use crate::{Cluster, Object, Pace, Scenario};

const MINUTE: Duration = Duration::from_mins(1);

fn cluster_with_lost_node() -> Cluster {
    Cluster::start(Scenario::built_in("lost-master").unwrap(), Pace::default()).unwrap()
}

fn get_node(cluster: &Cluster) -> Option<Object> {
    cluster.store().get(&NODES, "", "cp-2")
}

/// Removes the lost node's etcd member and Node, as an operator does before replacing it.
async fn remove_lost_node(cluster: &Cluster) {
    let id = cluster.ensemble().member_id("cp-2").unwrap();
    cluster.ensemble().remove(id).await.unwrap();
    cluster.store().delete(&NODES, "", "cp-2", &DeleteOptions::default()).unwrap();
}

async fn wait_until(cluster: &Cluster, description: &str, predicate: impl Fn(&Cluster) -> bool) -> Duration {
    let start = Instant::now();
    let wait = async {
        while !predicate(cluster) {
            sleep(Duration::from_millis(100)).await;
        }
    };
    assert!(timeout(10 * MINUTE, wait).await.is_ok(), "never: {description}");
    start.elapsed()
}

#[tokio::test(start_paused = true)]
async fn lost_node_starts_unknown_and_stays_down() {
    let cluster = cluster_with_lost_node();
    let age = |time: &Value| {
        let then: jiff::Timestamp = time.as_str().unwrap().parse().unwrap();
        cluster.store().clock().timestamp().duration_since(then).as_secs()
    };

    let lost_node = get_node(&cluster).unwrap();
    let ready = condition(&lost_node, "Ready").unwrap();
    assert_eq!(text(ready, "/status"), "Unknown");
    assert!((419..=421).contains(&age(&ready["lastTransitionTime"])), "{ready}");
    assert!(age(&ready["lastHeartbeatTime"]) >= 419, "{ready}");

    let lease = cluster.store().get(&LEASES, "kube-node-lease", "cp-2").unwrap();
    assert!((419..=421).contains(&age(&lease["spec"]["renewTime"])), "{lease}");
    sleep(10 * MINUTE).await;
    assert!(!cluster.machine("cp-2").unwrap().is_on() && !cluster.ensemble().is_up("cp-2"));
    assert!(cluster.dial("cp-2:22").await.is_err());

    let pods = cluster.store().list(&PODS, None);
    assert!(pods.iter().filter(|pod| node_of(pod) == "cp-2").all(|pod| !is_ready(pod)));
}

#[tokio::test(start_paused = true)]
async fn replacement_requires_removing_node_and_member() {
    let cluster = cluster_with_lost_node();
    let old = get_node(&cluster).unwrap();
    let member = cluster.ensemble().member_id("cp-2").unwrap();
    let machine = cluster.machine("cp-2").unwrap();
    let boot = machine.boot_id();
    let id = machine.machine_id();
    assert!(cluster.replace("cp-2").unwrap_err().contains("the Node cp-2"));
    assert!(cluster.replace("nobody").unwrap_err().contains("no machine"));
    cluster.store().delete(&NODES, "", "cp-2", &DeleteOptions::default()).unwrap();
    assert!(cluster.replace("cp-2").unwrap_err().contains(&format!("{member:x}")));
    cluster.ensemble().remove(member).await.unwrap();
    sleep(10 * MINUTE).await;
    assert!(get_node(&cluster).is_none(), "a lost machine does not re-register automatically");

    cluster.replace("cp-2").unwrap();
    wait_until(&cluster, "registered", |cluster| get_node(cluster).is_some()).await;

    let new = get_node(&cluster).unwrap();
    assert!(!is_ready(&new), "it has no network yet");
    assert_ne!(uid(&new), uid(&old));
    assert_eq!(new["metadata"]["labels"], old["metadata"]["labels"]);
    assert_ne!((machine.boot_id(), machine.machine_id()), (boot, id));
    assert_eq!(text(&new, "/status/nodeInfo/bootID"), machine.boot_id());
    wait_until(&cluster, "ready", |cluster| get_node(cluster).is_some_and(|node| is_ready(&node))).await;

    let is_pod_ready = |cluster: &Cluster, name: &str| {
        cluster.store().get(&PODS, "kube-system", name).is_some_and(|pod| is_ready(&pod))
    };
    wait_until(&cluster, "its static pods", |c| {
        is_pod_ready(c, "etcd-cp-2") && is_pod_ready(c, "kube-apiserver-cp-2")
    })
    .await;

    let proxies = |cluster: &Cluster| {
        let pods = cluster.store().list(&PODS, Some("kube-system"));
        pods.iter()
            .filter(|pod| text(pod, "/metadata/name").starts_with("kube-proxy") && is_ready(pod))
            .count()
    };

    wait_until(&cluster, "its kube-proxy", |cluster| proxies(cluster) == 6).await;
    assert_ne!(cluster.ensemble().member_id("cp-2").unwrap(), member);
    assert!(cluster.dial("cp-2:22").await.is_ok() && cluster.dial("cp-2:2379").await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn repeated_replace_creates_one_machine() {
    let cluster = cluster_with_lost_node();
    remove_lost_node(&cluster).await;
    cluster.replace("cp-2").unwrap();
    sleep(Duration::from_secs(5)).await;
    cluster.replace("cp-2").unwrap();
    wait_until(&cluster, "ready", |cluster| get_node(cluster).is_some_and(|node| is_ready(&node))).await;
    let first_uid = uid(&get_node(&cluster).unwrap()).to_owned();
    let boots = cluster.machine("cp-2").unwrap().reboots();
    sleep(5 * MINUTE).await;
    assert_eq!(uid(&get_node(&cluster).unwrap()), first_uid);
    assert_eq!((boots, cluster.machine("cp-2").unwrap().reboots()), (1, 1));
    assert!(cluster.replace("cp-2").is_err(), "it is there now");
}
