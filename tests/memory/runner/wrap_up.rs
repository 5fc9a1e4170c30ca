//! A scheduled Job returns what earlier Jobs have left, whatever has changed since, and then selects nodes
//! anew.

use super::job::TestJob;
use super::{CLUSTER, WORKERS, assert_cluster_is_free, change_of, is_reboot_accepted, reboots, stored_runs};
use pitstop::domain::{Change, Exit, RunChange, RunEvent, RunState};
use pitstop::engine::CommandSpec;
use pitstop::sim::machine::RebootOutcome;
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::sleep;

const NIGHTLY: &str = "roll --all --if-needed";

fn mark(env: &TestEnv, nodes: &[&str]) {
    for node in nodes {
        env.sim.host(node).expect("a host").update_faults(|host| host.reboot_required = true);
    }
}

/// Sets the hooks around each node to commands that append `before NAME NODE` and `after NAME NODE` to the
/// file `hooks`.
fn set_hooks(env: &mut TestEnv, name: &str) {
    let log = env.dir.path().join("hooks");
    let hook = |when: &str| {
        let script = format!("echo {when} {name} $0 >>{}", log.display());
        let argv = ["sh", "-c", &script, "{node}"].map(str::to_owned).into();
        Some(CommandSpec { argv, timeout: Duration::from_hours(24) })
    };
    let health = &mut env.backends.settings.service.health;
    health.before_node = hook("before");
    health.after_node = hook("after");
}

fn hooks_run(env: &TestEnv) -> String {
    std::fs::read_to_string(env.dir.path().join("hooks")).unwrap_or_default().trim().replace('\n', ", ")
}

/// Runs a Job whose only pod is killed at the first event that satisfies `is_fatal`.
async fn fail_job(env: &TestEnv, is_fatal: fn(&RunEvent) -> bool) {
    let mut job = TestJob::scheduled(env, "monday", NIGHTLY);
    job.pod_on("cp-1").await.kill_at(is_fatal).await;
    job.fail();
    sleep(Duration::from_mins(5)).await;
}

#[tokio::test(start_paused = true)]
async fn rebooted_node_returns_with_the_new_hooks_and_the_others_are_selected_anew() {
    let mut env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1", "worker-2"]);
    set_hooks(&mut env, "old");
    Box::pin(fail_job(&env, is_reboot_accepted)).await;

    set_hooks(&mut env, "new");
    env.sim.host("worker-2").expect("a host").update_faults(|host| host.reboot_required = false);
    mark(&env, &["worker-3"]);
    let mut job = TestJob::scheduled(&env, "tuesday", "roll --all --if-needed --node-interval 1s");
    let summary = job.expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 1]);
    assert_eq!(
        hooks_run(&env),
        "before old worker-1, after new worker-1, before new worker-3, after new worker-3"
    );
    assert!(summary.contains("worker-1, which run"), "{summary}");
    assert!(
        stored_runs(&env).await.iter().all(|run| matches!(run.state(), RunState::Done | RunState::Aborted))
    );
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn node_that_was_only_drained_starts_over_with_a_hook_that_was_added() {
    let mut env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1"]);
    let is_evicting = |event: &RunEvent| matches!(change_of(event), RunChange::Progressed { progress, .. } if progress.done > Some(0) && !progress.pods.is_empty());
    Box::pin(fail_job(&env, is_evicting)).await;
    assert!(env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node").cordoned);

    set_hooks(&mut env, "new");
    TestJob::scheduled(&env, "tuesday", NIGHTLY).expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
    assert_eq!(hooks_run(&env), "before new worker-1, after new worker-1");
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn hook_that_was_removed_is_reported_and_not_run() {
    let mut env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1"]);
    set_hooks(&mut env, "old");
    Box::pin(fail_job(&env, is_reboot_accepted)).await;

    let health = &mut env.backends.settings.service.health;
    health.before_node = None;
    health.after_node = None;
    let summary = TestJob::scheduled(&env, "tuesday", NIGHTLY).expect_on("cp-1", Exit::Done).await;
    assert_eq!(hooks_run(&env), "before old worker-1");
    assert!(summary.contains("no longer configured"), "{summary}");
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn node_that_has_not_returned_keeps_its_run_open_and_holds_the_others() {
    let mut env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1", "worker-2"]);
    let machine = env.sim.machine("worker-1").expect("a machine").clone();
    machine.set_reboot_outcome(RebootOutcome::NeverReturns);
    Box::pin(fail_job(&env, is_reboot_accepted)).await;

    set_hooks(&mut env, "new");
    let mut job = TestJob::scheduled(&env, "tuesday", NIGHTLY);
    assert!(job.expect_on("cp-1", Exit::Findings).await.contains("worker-1 is cordoned"));
    job.fail();
    assert_eq!(reboots(&env, ["worker-2"]), [0]);

    machine.set_reboot_outcome(RebootOutcome::Normal);
    machine.power_on();
    TestJob::scheduled(&env, "wednesday", NIGHTLY).expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 0]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn successor_finishes_a_wrap_up_and_then_starts_the_run_of_its_job() {
    let env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1", "worker-2"]);
    Box::pin(fail_job(&env, is_reboot_accepted)).await;
    let mut job = TestJob::scheduled(&env, "tuesday", NIGHTLY);
    let is_returning = |event: &RunEvent| {
        matches!(change_of(event), RunChange::Recorded { what: Change::Uncordon(_), is_made: true, .. })
    };
    job.pod_on("cp-1").await.kill_at(is_returning).await;
    job.expect_on("cp-2", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 0]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn control_plane_node_that_cannot_be_drained_does_not_hold_the_others() {
    let undrainable = r#"
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "ledger"
replicas = 1
node_selector = { "kubernetes.io/hostname" = "cp-2" }
tolerate_control_plane = true
budget = { min_available = 1 }
"#;
    let env = TestEnv::new(&format!("{CLUSTER}{undrainable}"));
    mark(&env, &["cp-1", "cp-2", "worker-1"]);

    let summary = TestJob::scheduled(&env, "monday", NIGHTLY).expect_on("cp-3", Exit::Findings).await;
    assert_eq!(reboots(&env, ["cp-1", "cp-2", "worker-1"]), [1, 0, 1], "{summary}");
    assert!(summary.contains("cp-2 has been postponed"), "{summary}");
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn node_that_a_user_has_uncordoned_after_its_reboot_does_not_hold_the_others() {
    let env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1", "worker-2"]);
    Box::pin(fail_job(&env, is_reboot_accepted)).await;
    let uncordon = |node: &mut serde_json::Value| node["spec"]["unschedulable"] = false.into();
    env.sim.store().modify(&NODES, "", "worker-1", uncordon).expect("a node");

    TestJob::scheduled(&env, "tuesday", NIGHTLY).expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 0]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn need_that_arose_before_the_wrap_up_is_not_blamed_on_the_reboot() {
    let env = TestEnv::new(CLUSTER);
    mark(&env, &["worker-1"]);
    Box::pin(fail_job(&env, is_reboot_accepted)).await;
    mark(&env, &["worker-1"]);

    TestJob::scheduled(&env, "tuesday", NIGHTLY).expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [2, 0, 0]);
}
