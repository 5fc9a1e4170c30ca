//! Tests for operators that handle evictions themselves, for volume limits and for Job failures.

use super::*;
use crate::Action;
use crate::store::resources::{CSI_NODES, JOBS};
use crate::world::pods::{MOVE, MOVE_DURATION};
use crate::world::read::{condition, is_deleting, node_of, phase, uid};

/// Annotates a pod as the API server does when a webhook starts a move.
fn request_move(harness: &Harness, name: &str, strategy: &str) {
    harness.modify(&PODS, "a", name, |pod| {
        pod["metadata"]["annotations"][MOVE] = strategy.into();
        pod["metadata"]["annotations"][MOVE_DURATION] = "20s".into();
    });
}

#[tokio::test(start_paused = true)]
async fn migration_keeps_one_pod_ready() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"Pod\"\nnamespace = \"a\"\nname = \"vm-1\"\n\
         owned_by = \"kubevirt.io/v1 VirtualMachineInstance vm\"\nbudget = { min_available = 1 }\n",
    );
    let old = harness.get(&PODS, "a", "vm-1");
    request_move(&harness, "vm-1", "migrate");

    let elapsed = harness
        .wait_until("the old one is gone", |h| {
            let serving = h.active_pods("a", "vm-1").iter().filter(|pod| is_ready(pod)).count();
            assert!(serving > 0, "at least one pod is always serving");
            h.store.get(&PODS, "a", "vm-1").is_none()
        })
        .await;
    assert_eq!(elapsed.as_secs(), 25, "start, ready, move");

    let successors = harness.pods("a", "vm-1");
    assert_eq!(successors.len(), 1);
    assert_ne!(node_of(&successors[0]), node_of(&old));
    assert_eq!(successors[0]["metadata"]["ownerReferences"], old["metadata"]["ownerReferences"]);

    harness.sleep_secs(60).await;
    assert_eq!(names(&harness.pods("a", "vm-1")), names(&successors), "it stays");
}

#[tokio::test(start_paused = true)]
async fn restart_waits_until_other_pods_are_ready() {
    let harness = small_cluster(
        "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"kafka\"\nreplicas = 2\nparallel = true\n\
         ready = \"40s\"\nbudget = { max_unavailable = 0 }\n",
    );
    let old = uid(&harness.get(&PODS, "a", "kafka-0")).to_owned();
    harness.delete_pod(&harness.get(&PODS, "a", "kafka-1"));
    request_move(&harness, "kafka-0", "restart");
    let elapsed = harness.wait_until("deletion", |h| is_deleting(&h.get(&PODS, "a", "kafka-0"))).await;
    assert!(harness.ready_count("a", "kafka") == 1 && (44..=46).contains(&elapsed.as_secs()), "{elapsed:?}");
    harness
        .wait_until("anew", |h| h.ready_count("a", "kafka") == 2 && uid(&h.get(&PODS, "a", "kafka-0")) != old)
        .await;
}

#[tokio::test(start_paused = true)]
async fn operator_deletes_pdb_after_cordon_and_volume_detach() {
    let text = "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nclaim = true\n\
                node_selector = { \"kubernetes.io/hostname\" = \"worker-1\" }\n\
                [[workload]]\nkind = \"Pod\"\nnamespace = \"a\"\nname = \"disks\"\n\
                node_selector = { \"kubernetes.io/hostname\" = \"worker-1\" }\n\
                budget = { min_available = 1, release = \"detached\" }\n";
    let harness = small_cluster(text);
    let has_pdb = |h: &Harness| h.store.get(&POD_DISRUPTION_BUDGETS, "a", "disks").is_some();
    assert!(has_pdb(&harness));

    harness.world.act(Action::Cordon { node: "worker-1".into() }).await;
    harness.sleep_secs(30).await;
    assert!(has_pdb(&harness), "a volume is still attached");
    harness.delete_pod(&harness.get(&PODS, "a", "db-0"));

    let elapsed = harness.wait_until("released", |h| !has_pdb(h)).await;
    assert_eq!(elapsed.as_secs(), 5, "stop, detach");
    harness.world.act(Action::Uncordon { node: "worker-1".into() }).await;
    harness.wait_until("held again", has_pdb).await;
}

#[tokio::test(start_paused = true)]
async fn scheduler_respects_csi_volume_limit() {
    let harness = small_cluster(
        "[[node]]\nname = \"worker-1\"\nvolumes = 1\n[[node]]\nname = \"worker-2\"\nvolumes = 1\n\
         [[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nreplicas = 2\nclaim = true\n",
    );
    let limit = &harness.get(&CSI_NODES, "", "worker-1")["spec"]["drivers"][0]["allocatable"]["count"];
    assert_eq!(limit, 1);
    harness.world.act(Action::Scale { namespace: "a".into(), name: "db".into(), replicas: 3 }).await;

    let scheduling_message = |h: &Harness| {
        let pod = h.store.get(&PODS, "a", "db-2")?;
        Some(condition(&pod, "PodScheduled")?["message"].as_str()?.to_owned())
    };
    harness.wait_until("refused", |h| scheduling_message(h).is_some()).await;

    let message = scheduling_message(&harness).unwrap();
    assert!(message.contains("2 node(s) exceed max volume count"), "{message}");

    harness.modify(&CSI_NODES, "", "worker-2", |node| {
        node["spec"]["drivers"][0]["allocatable"]["count"] = 2.into();
    });
    harness.wait_until("bound", |h| h.ready_count("a", "db") == 3).await;
}

#[tokio::test(start_paused = true)]
async fn job_fails_when_deleted_pods_exceed_backoff_limit() {
    for (limit, is_replaced) in [(0, false), (1, true)] {
        let harness = small_cluster(&format!(
            "[[workload]]\nkind = \"Job\"\nnamespace = \"a\"\nname = \"backup\"\nbackoff_limit = {limit}\n"
        ));
        let pod = harness.pods("a", "backup")[0].clone();
        harness.delete_pod(&pod);
        harness.wait_until("gone", |h| h.store.get(&PODS, "a", super::name(&pod)).is_none()).await;
        harness.sleep_secs(30).await;

        let job = harness.get(&JOBS, "a", "backup");
        assert_eq!(job["status"]["failed"], 1);

        let reason = condition(&job, "Failed").map(|failed| text(failed, "/reason"));
        assert_eq!(reason, (!is_replaced).then_some("BackoffLimitExceeded"));
        assert_eq!(harness.active_pods("a", "backup").len(), usize::from(is_replaced));
        assert!(harness.pods("a", "backup").iter().all(|pod| phase(pod) == "Running"));
    }
}
