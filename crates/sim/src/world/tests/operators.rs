//! Tests for operators that handle evictions themselves, for volume limits and for Job failures.

use super::*;
use crate::scenario::Action;
use crate::store::resources::{CSI_NODES, JOBS};
use crate::world::pods::{MOVE, TAKES};
use crate::world::read::{condition, is_deleting, node_of, phase, uid};

/// Annotates a pod as the API server does when a webhook starts a move.
fn ask(bench: &Bench, name: &str, way: &str) {
    bench.change(&PODS, "a", name, |pod| {
        pod["metadata"]["annotations"][MOVE] = way.into();
        pod["metadata"]["annotations"][TAKES] = "20s".into();
    });
}

#[tokio::test(start_paused = true)]
async fn a_pod_migrates_and_its_budget_is_kept_throughout() {
    let bench = small(
        "[[workload]]\nkind = \"Pod\"\nnamespace = \"a\"\nname = \"vm-1\"\n\
         owned_by = \"kubevirt.io/v1 VirtualMachineInstance vm\"\nbudget = { min_available = 1 }\n",
    );
    let old = bench.get(&PODS, "a", "vm-1");
    ask(&bench, "vm-1", "migrate");
    let took = bench
        .until("the old one is gone", |b| {
            let serving = b.active("a", "vm-1").iter().filter(|pod| is_ready(pod)).count();
            assert!(serving > 0, "somebody serves at every moment");
            b.store.get(&PODS, "a", "vm-1").is_none()
        })
        .await;
    assert_eq!(took.as_secs(), 25, "start, ready, move");
    let successors = bench.pods("a", "vm-1");
    assert_eq!(successors.len(), 1);
    assert_ne!(node_of(&successors[0]), node_of(&old));
    assert_eq!(successors[0]["metadata"]["ownerReferences"], old["metadata"]["ownerReferences"]);
    bench.pass(60).await;
    assert_eq!(names(&bench.pods("a", "vm-1")), names(&successors), "it stays");
}

#[tokio::test(start_paused = true)]
async fn a_pod_is_restarted_only_when_the_others_are_ready() {
    let bench = small(
        "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"kafka\"\nreplicas = 2\nparallel = true\n\
         ready = \"40s\"\nbudget = { max_unavailable = 0 }\n",
    );
    let old = uid(&bench.get(&PODS, "a", "kafka-0")).to_owned();
    bench.delete_pod(&bench.get(&PODS, "a", "kafka-1"));
    ask(&bench, "kafka-0", "restart");
    let took = bench.until("its turn", |b| is_deleting(&b.get(&PODS, "a", "kafka-0"))).await;
    assert!(bench.ready("a", "kafka") == 1 && (44..=46).contains(&took.as_secs()), "{took:?}");
    bench.until("anew", |b| b.ready("a", "kafka") == 2 && uid(&b.get(&PODS, "a", "kafka-0")) != old).await;
}

#[tokio::test(start_paused = true)]
async fn a_budget_is_released_by_a_cordon_once_volumes_are_detached() {
    let text = "[[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nclaim = true\n\
                node_selector = { \"kubernetes.io/hostname\" = \"worker-1\" }\n\
                [[workload]]\nkind = \"Pod\"\nnamespace = \"a\"\nname = \"disks\"\n\
                node_selector = { \"kubernetes.io/hostname\" = \"worker-1\" }\n\
                budget = { min_available = 1, release = \"detached\" }\n";
    let bench = small(text);
    let is_held = |b: &Bench| b.store.get(&POD_DISRUPTION_BUDGETS, "a", "disks").is_some();
    assert!(is_held(&bench));
    bench.world.act(Action::Cordon { node: "worker-1".into() }).await;
    bench.pass(30).await;
    assert!(is_held(&bench), "a volume is still attached");
    bench.delete_pod(&bench.get(&PODS, "a", "db-0"));
    let took = bench.until("released", |b| !is_held(b)).await;
    assert_eq!(took.as_secs(), 5, "stop, detach");
    bench.world.act(Action::Uncordon { node: "worker-1".into() }).await;
    bench.until("held again", is_held).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_takes_no_more_volumes_than_its_driver_says() {
    let bench = small(
        "[[node]]\nname = \"worker-1\"\nvolumes = 1\n[[node]]\nname = \"worker-2\"\nvolumes = 1\n\
         [[workload]]\nkind = \"StatefulSet\"\nnamespace = \"a\"\nname = \"db\"\nreplicas = 2\nclaim = true\n",
    );
    let limit = &bench.get(&CSI_NODES, "", "worker-1")["spec"]["drivers"][0]["allocatable"]["count"];
    assert_eq!(limit, 1);
    bench.world.act(Action::Scale { namespace: "a".into(), name: "db".into(), replicas: 3 }).await;
    let refusal = |b: &Bench| {
        let pod = b.store.get(&PODS, "a", "db-2")?;
        Some(condition(&pod, "PodScheduled")?["message"].as_str()?.to_owned())
    };
    bench.until("refused", |b| refusal(b).is_some()).await;
    let message = refusal(&bench).unwrap();
    assert!(message.contains("2 node(s) exceed max volume count"), "{message}");
    bench.change(&CSI_NODES, "", "worker-2", |node| {
        node["spec"]["drivers"][0]["allocatable"]["count"] = 2.into();
    });
    bench.until("bound", |b| b.ready("a", "db") == 3).await;
}

#[tokio::test(start_paused = true)]
async fn a_job_fails_with_the_pod_that_is_deleted_once_too_often() {
    for (limit, is_replaced) in [(0, false), (1, true)] {
        let bench = small(&format!(
            "[[workload]]\nkind = \"Job\"\nnamespace = \"a\"\nname = \"backup\"\nbackoff_limit = {limit}\n"
        ));
        let pod = bench.pods("a", "backup")[0].clone();
        bench.delete_pod(&pod);
        bench.until("gone", |b| b.store.get(&PODS, "a", super::name(&pod)).is_none()).await;
        bench.pass(30).await;
        let job = bench.get(&JOBS, "a", "backup");
        assert_eq!(job["status"]["failed"], 1);
        let why = condition(&job, "Failed").map(|failed| text(failed, "/reason"));
        assert_eq!(why, (!is_replaced).then_some("BackoffLimitExceeded"));
        assert_eq!(bench.active("a", "backup").len(), usize::from(is_replaced));
        assert!(bench.pods("a", "backup").iter().all(|pod| phase(pod) == "Running"));
    }
}
