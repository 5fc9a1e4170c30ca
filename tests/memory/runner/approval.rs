//! Tests approvals and the exclude label in a Job.

use super::job::TestJob;
use super::{CLUSTER, assert_cluster_is_free, reboots};
use pitstop::domain::{Brake, Exit, RunChange, RunEvent};
use pitstop::sim::store::resources::{LEASES, NODES};
use pitstop_testkit::env::TestEnv;
use serde_json::Value;

fn requests_approval(event: &RunEvent) -> bool {
    matches!(event.change, RunChange::Paced { brake: Some(Brake::Approval), .. })
}

#[tokio::test(start_paused = true)]
async fn approval_covers_the_handover_but_a_new_pod_approves_nothing() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::detached(&env, "roll-cp-2-1", "roll cp-2 --approve-control-plane");
    job.pod_on("worker-1").await.kill_at(requests_approval).await;

    let mut requests = 0;
    let second = job.pod_on("cp-2").await;
    let ending = second.run(|event| {
        if requests_approval(event) {
            requests += 1;
            let approve =
                |lease: &mut Value| lease["metadata"]["annotations"]["pitstop.dev/approve"] = "cp-2".into();
            env.sim.store().modify(&LEASES, "kube-system", "pitstop", approve).unwrap();
        }
    });
    let ending = ending.await;
    assert_eq!((ending.exit, requests), (Exit::HandedOver, 1), "{}", ending.summary);

    let ending = job.pod_on("worker-1").await.run(|event| assert!(!requests_approval(event))).await;
    assert_eq!((ending.exit, reboots(&env, ["cp-2"])), (Exit::Done, [1]), "{}", ending.summary);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn scheduled_job_has_nothing_to_do_if_every_node_is_excluded() {
    let env = TestEnv::new(CLUSTER);
    let exclude = |node: &mut Value| node["metadata"]["labels"]["pitstop.dev/exclude"] = "true".into();
    env.sim.store().modify(&NODES, "", "worker-1", exclude).unwrap();
    for (name, args) in [("first", "roll worker-1"), ("second", "roll worker-1 --if-needed")] {
        let summary = TestJob::scheduled(&env, name, args).expect_on("cp-1", Exit::Done).await;
        assert!(summary.contains("worker-1") && reboots(&env, ["worker-1"]) == [0], "{summary}");
    }
}
