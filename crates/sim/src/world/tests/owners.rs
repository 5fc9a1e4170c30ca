//! Tests for how the workload controllers recreate, update and scale their pods.

use super::*;
use crate::Action;
use crate::store::resources::{
    DAEMON_SETS, DEPLOYMENTS, ENDPOINT_SLICES, HORIZONTAL_POD_AUTOSCALERS, JOBS, REPLICA_SETS, STATEFUL_SETS,
};
use crate::world::read::{is_deleting, items, node_of, phase, uid};

const WEB: &str =
    "[[workload]]\nkind = \"Deployment\"\nnamespace = \"a\"\nname = \"web\"\nreplicas = 3\nport = 80\n";
const DB: &str =
    "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nreplicas = 2\nclaim = true\n";

#[tokio::test(start_paused = true)]
async fn deployment_replaces_deleted_pod_immediately() {
    let harness = small_cluster(WEB);
    let before = names(&harness.pods("a", "web"));
    let victim = harness.pods("a", "web")[0].clone();
    harness.delete_pod(&victim);
    harness.wait_until("a fourth pod beside the ending one", |h| h.pods("a", "web").len() == 4).await;
    assert!(is_deleting(&harness.get(&PODS, "a", super::name(&victim))));
    let elapsed = harness
        .wait_until("three ready", |h| h.pods("a", "web").len() == 3 && h.ready_count("a", "web") == 3)
        .await;
    assert!(elapsed >= Duration::from_secs(4) && elapsed <= Duration::from_secs(6), "{elapsed:?}");
    let after = names(&harness.pods("a", "web"));
    assert_eq!(after.iter().filter(|name| before.contains(name)).count(), 2);
}

#[tokio::test(start_paused = true)]
async fn statefulset_recreates_pod_only_after_deletion_completes() {
    let harness = small_cluster(DB);
    let old = harness.get(&PODS, "a", "db-0");
    harness.delete_pod(&old);
    let elapsed = harness
        .wait_until("db-0 anew", |h| h.store.get(&PODS, "a", "db-0").is_some_and(|p| uid(&p) != uid(&old)))
        .await;
    assert!(elapsed >= Duration::from_secs(3), "{elapsed:?}");
    harness.wait_until("both ready", |h| h.ready_count("a", "db") == 2).await;
    let status = harness.get(&STATEFUL_SETS, "a", "db")["status"].clone();
    assert_eq!((&status["replicas"], &status["readyReplicas"]), (&2.into(), &2.into()));
}

#[tokio::test(start_paused = true)]
async fn rollout_restart_replaces_all_pods_within_max_unavailable() {
    let harness = small_cluster(WEB);
    let before = names(&harness.pods("a", "web"));
    harness.world.act(Action::Restart { namespace: "a".into(), name: "web".into() }).await;

    let is_done = |h: &Harness| {
        let deployment = h.get(&DEPLOYMENTS, "a", "web");
        let status = &deployment["status"];
        status["observedGeneration"] == deployment["metadata"]["generation"]
            && status["updatedReplicas"] == 3
            && status["replicas"] == 3
            && status["availableReplicas"] == 3
    };

    let mut changes = harness.store.subscribe(None).unwrap();
    harness.wait_until("the rollout has begun", |h| h.store.list(&REPLICA_SETS, Some("a")).len() == 2).await;
    while !is_done(&harness) {
        assert!(harness.ready_count("a", "web") >= 3, "25 % of 3, rounded down, may be unavailable: none");
        changes.next().await;
    }
    assert!(harness.active_pods("a", "web").iter().all(|pod| !before.contains(&super::name(pod).to_owned())));
}

#[tokio::test(start_paused = true)]
async fn statefulset_rolls_out_in_reverse_ordinal_order() {
    let harness = small_cluster(DB);
    let first = harness.get(&PODS, "a", "db-0");
    let second = harness.get(&PODS, "a", "db-1");
    harness.world.act(Action::Restart { namespace: "a".into(), name: "db".into() }).await;

    let is_replaced = |h: &Harness, old: &Object| {
        h.store.get(&PODS, "a", super::name(old)).is_some_and(|pod| uid(&pod) != uid(old) && is_ready(&pod))
    };
    harness.wait_until("db-1 anew", |h| is_replaced(h, &second)).await;
    assert_eq!(uid(&harness.get(&PODS, "a", "db-0")), uid(&first));

    harness.wait_until("db-0 anew", |h| is_replaced(h, &first)).await;
    harness
        .wait_until("the revision is current", |h| {
            let status = h.get(&STATEFUL_SETS, "a", "db")["status"].clone();
            status["currentRevision"] == status["updateRevision"] && status["updatedReplicas"] == 2
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn autoscaler_overrides_manual_scaling() {
    let harness = small_cluster(&format!("{WEB}autoscale = {{ min = 2, max = 4 }}"));
    let scale = |replicas| Action::Scale { namespace: "a".into(), name: "web".into(), replicas };
    harness.world.act(scale(4)).await;
    harness.wait_until("four", |h| h.ready_count("a", "web") == 4).await;
    harness.world.act(scale(1)).await;
    harness.wait_until("one", |h| h.active_pods("a", "web").len() == 1).await;
    harness.wait_until("as many as the load asks for", |h| h.ready_count("a", "web") == 3).await;
    harness
        .wait_until("the scaler says so", |h| {
            h.get(&HORIZONTAL_POD_AUTOSCALERS, "a", "web")["status"]["desiredReplicas"] == 3
        })
        .await;
}

#[tokio::test(start_paused = true)]
async fn daemonset_recreates_pod_on_cordoned_node() {
    let harness = small_cluster("");
    let daemons = |h: &Harness| h.active_pods("kube-system", "kube-proxy");
    assert_eq!(daemons(&harness).len(), 3);
    harness.world.act(Action::Cordon { node: "worker-1".into() }).await;

    let victim = daemons(&harness).into_iter().find(|pod| node_of(pod) == "worker-1").unwrap();
    harness.delete_pod(&victim);
    harness
        .wait_until("it is back", |h| {
            daemons(h)
                .iter()
                .any(|pod| node_of(pod) == "worker-1" && is_ready(pod) && uid(pod) != uid(&victim))
        })
        .await;
    assert_eq!(harness.get(&DAEMON_SETS, "kube-system", "kube-proxy")["status"]["desiredNumberScheduled"], 3);
}

#[tokio::test(start_paused = true)]
async fn job_completes_when_its_pod_succeeds() {
    let harness = small_cluster("");
    harness
        .store
        .create(
            &JOBS,
            serde_json::json!({
            "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": "once", "namespace": "default" },
            "spec": { "template": {
                "metadata": { "labels": { "app": "once" }, "annotations": { "sim.pitstop.dev/runs": "20s" } },
                "spec": { "containers": [{ "name": "c", "image": "i" }], "restartPolicy": "Never" } } } }),
        )
        .unwrap();
    harness
        .wait_until("complete", |h| {
            super::super::read::has_condition(&h.get(&JOBS, "default", "once"), "Complete")
        })
        .await;

    let pods = harness.pods("default", "once");
    assert_eq!((pods.len(), phase(&pods[0])), (1, "Succeeded"));
}

#[tokio::test(start_paused = true)]
async fn endpoint_slices_track_ready_pods() {
    let harness = small_cluster(WEB);
    let serving = |h: &Harness| {
        let slices = h.store.list(&ENDPOINT_SLICES, Some("a"));
        items(&slices[0], "/endpoints").iter().filter(|e| e["conditions"]["ready"] == true).count()
    };
    assert_eq!(serving(&harness), 3);
    let victim = harness.pods("a", "web")[0].clone();
    harness.delete_pod(&victim);
    harness.wait_until("two serve", |h| serving(h) == 2).await;
    harness.wait_until("three serve", |h| serving(h) == 3).await;
}

#[tokio::test(start_paused = true)]
async fn deleting_owner_deletes_dependents() {
    let harness = small_cluster(WEB);
    harness.store.delete(&DEPLOYMENTS, "a", "web", &crate::store::DeleteOptions::default()).unwrap();
    harness.wait_until("all gone", |h| h.pods("a", "web").is_empty()).await;
    assert!(harness.store.list(&REPLICA_SETS, Some("a")).is_empty());
}

#[tokio::test(start_paused = true)]
async fn finalizer_blocks_removal_of_terminated_pod() {
    let harness = small_cluster(&format!("{WEB}finalizer = \"example.net/hold\""));
    let victim = harness.pods("a", "web")[0].clone();
    let name = super::name(&victim).to_owned();
    harness.delete_pod(&victim);
    harness.sleep_secs(60).await;
    let retained = harness.get(&PODS, "a", &name);
    assert!(is_deleting(&retained) && phase(&retained) == "Succeeded", "{}", retained["status"]);
    assert_eq!(harness.ready_count("a", "web"), 3);
}
