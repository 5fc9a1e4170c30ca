//! Tests for pod placement and for the scheduler's failure messages.

use super::*;
use crate::Action;
use crate::world::read::{condition, node_of};

#[tokio::test(start_paused = true)]
async fn spreads_pods_across_workers_and_avoids_control_plane() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\nreplicas = 6\n",
    );
    let count = |node: &str| harness.pods("a", "web").iter().filter(|pod| node_of(pod) == node).count();
    assert_eq!((count("cp-1"), count("worker-1"), count("worker-2")), (0, 3, 3));
}

#[tokio::test(start_paused = true)]
async fn spreads_replicas_across_zones() {
    let text = "[size]\ncontrol_planes = 1\nworkers = 7\nzones = 3\n[[workload]]\nkind = \"Deployment\"\n\
                namespace = \"a\"\nname = \"web\"\nreplicas = 6\n";
    let harness = start_cluster(&Scenario::parse(text).unwrap(), 1.0);
    let mut zones = std::collections::BTreeMap::<String, usize>::new();
    for pod in harness.pods("a", "web") {
        let zone = harness.node(node_of(&pod))["metadata"]["labels"]["topology.kubernetes.io/zone"].clone();
        *zones.entry(zone.as_str().unwrap().to_owned()).or_default() += 1;
    }
    assert_eq!(zones.into_values().collect::<Vec<_>>(), [2, 2, 2]);
}

#[tokio::test(start_paused = true)]
async fn flapping_node_recovers_and_restarts_containers() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\nreplicas = 2\n",
    );
    let every = crate::scenario::Span(Duration::from_secs(30));
    harness.world.act(Action::Unsteady { node: "worker-1".into(), every, times: Some(2) }).await;

    for _ in 0..2 {
        harness.wait_until("not ready", |h| ready_status(&h.node("worker-1")) == "False").await;
        assert_eq!(harness.ready_count("a", "web"), 1);
        harness.wait_until("ready", |h| ready_status(&h.node("worker-1")) == "True").await;
        harness.wait_until("its pod too", |h| h.ready_count("a", "web") == 2).await;
    }
    harness.sleep_secs(120).await;
    assert_eq!(ready_status(&harness.node("worker-1")), "True");

    let pods = harness.pods("a", "web");
    let restarts: Vec<i64> = pods.iter().map(|pod| crate::world::pods::restart_count(pod)).collect();
    assert_eq!(restarts.iter().sum::<i64>(), 2);
    assert!(harness.machine("worker-1").reboots() == 0);
}

#[tokio::test(start_paused = true)]
async fn unschedulable_pod_reports_reason_and_binds_after_uncordon() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\nreplicas = 2\n",
    );
    for node in ["worker-1", "worker-2"] {
        harness.world.act(Action::Cordon { node: node.into() }).await;
    }
    harness.wait_until("tainted", |h| h.node("worker-2")["spec"]["taints"].is_array()).await;
    harness.world.act(Action::Scale { namespace: "a".into(), name: "web".into(), replicas: 3 }).await;

    let pending = |h: &Harness| {
        let pods = h.pods("a", "web");
        pods.iter()
            .find(|pod| node_of(pod).is_empty())
            .and_then(|pod| condition(pod, "PodScheduled").cloned())
    };
    harness.wait_until("refused", |h| pending(h).is_some()).await;

    let state = pending(&harness).unwrap();
    assert_eq!((&state["status"], &state["reason"]), (&"False".into(), &"Unschedulable".into()));
    assert_eq!(
        state["message"],
        "0/3 nodes are available: 1 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }, \
         2 node(s) were unschedulable. preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling."
    );
    assert_eq!(harness.events("FailedScheduling").len(), 1);

    harness.world.act(Action::Uncordon { node: "worker-2".into() }).await;
    harness.wait_until("bound", |h| h.ready_count("a", "web") == 3).await;
}

#[tokio::test(start_paused = true)]
async fn respects_pod_capacity_and_anti_affinity() {
    let harness = small_cluster(
        "[[node]]\nname = \"worker-1\"\npods = 2\n[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\n\
         replicas = 4\n[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nreplicas = 1\nspread = true\n",
    );
    let on_first = harness.store.list(&PODS, None).iter().filter(|pod| node_of(pod) == "worker-1").count();
    assert_eq!(on_first, 2);

    harness.world.act(Action::Scale { namespace: "a".into(), name: "db".into(), replicas: 2 }).await;
    harness
        .wait_until("refused", |h| {
            h.store.get(&PODS, "a", "db-1").is_some_and(|p| condition(&p, "PodScheduled").is_some())
        })
        .await;

    let message = condition(&harness.get(&PODS, "a", "db-1"), "PodScheduled").unwrap()["message"].clone();
    let message = message.as_str().unwrap();
    assert!(
        message.contains("1 Too many pods") && message.contains("didn't match pod anti-affinity rules"),
        "{message}"
    );
}

/// Waits for a pod of `a/web` to become unschedulable and returns the scheduler's message.
async fn wait_for_scheduling_failure(harness: &Harness) -> String {
    let pending = |h: &Harness| {
        let pods = h.pods("a", "web");
        let pod = pods.into_iter().find(|pod| node_of(pod).is_empty())?;
        Some(condition(&pod, "PodScheduled")?["message"].as_str()?.to_owned())
    };
    harness.wait_until("refused", |h| pending(h).is_some()).await;
    pending(harness).unwrap()
}

const WEB: &str = "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\n";

#[tokio::test(start_paused = true)]
async fn respects_resource_requests() {
    let nodes =
        "[[node]]\nname = \"worker-1\"\ncpu = \"1\"\n[[node]]\nname = \"worker-2\"\nmemory = \"1Gi\"\n";
    let harness = small_cluster(&format!("{nodes}{WEB}replicas = 3\ncpu = \"600m\"\nmemory = \"700Mi\"\n"));
    let message = wait_for_scheduling_failure(&harness).await;
    assert!(message.contains("1 Insufficient cpu") && message.contains("1 Insufficient memory"), "{message}");
    assert_eq!(harness.ready_count("a", "web"), 2);
}

#[tokio::test(start_paused = true)]
async fn respects_node_affinity_topology_spread_and_tolerations() {
    let label =
        |node: &str, zone: &str| format!("[[node]]\nname = \"{node}\"\nlabels = {{ zone = \"{zone}\" }}\n");
    let nodes = format!("{}{}", label("worker-1", "1"), label("worker-2", "2"));
    let harness =
        small_cluster(&format!("{nodes}{WEB}replicas = 2\naffinity = {{ zone = [\"2\", \"3\"] }}\n"));
    assert!(harness.pods("a", "web").iter().all(|pod| node_of(pod) == "worker-2"));

    let harness = small_cluster(&format!("{nodes}{WEB}replicas = 2\nspread_over = \"zone\"\n"));
    harness.world.act(Action::Cordon { node: "worker-2".into() }).await;
    harness.wait_until("tainted", |h| h.node("worker-2")["spec"]["taints"].is_array()).await;
    let victim = harness.pods("a", "web").into_iter().find(|pod| node_of(pod) == "worker-2").unwrap();
    harness.delete_pod(&victim);

    let message = wait_for_scheduling_failure(&harness).await;
    assert!(message.contains("1 node(s) didn't match pod topology spread constraints"), "{message}");
    let harness = small_cluster(&format!("{WEB}replicas = 3\nspread = true\ntolerates = [\"*\"]\n"));
    assert_eq!(harness.ready_count("a", "web"), 3, "the control plane is open to it");
}

#[tokio::test(start_paused = true)]
async fn local_volume_pins_pod_to_node() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"web\"\nclaim = true\nlocal = true\n",
    );
    let node = node_of(&harness.get(&PODS, "a", "web-0")).to_owned();
    harness.world.act(Action::Cordon { node: node.clone() }).await;
    harness.wait_until("tainted", |h| h.node(&node)["spec"]["taints"].is_array()).await;
    harness.delete_pod(&harness.get(&PODS, "a", "web-0"));
    let message = wait_for_scheduling_failure(&harness).await;
    assert!(message.contains("1 node(s) had volume node affinity conflict"), "{message}");
    harness.world.act(Action::Uncordon { node: node.clone() }).await;
    harness.wait_until("back", |h| h.ready_count("a", "web") == 1).await;
    assert_eq!(node_of(&harness.get(&PODS, "a", "web-0")), node);
}
