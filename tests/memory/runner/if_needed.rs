//! The default Job of the CronJob, which reboots only the nodes that need it.

use super::job::TestJob;
use super::{CLUSTER, WORKERS, assert_cluster_is_free, is_reboot_accepted, reboots, stored_runs};
use crate::safety::window::{align_to_minute, daily_window};
use pitstop::domain::{Exit, RunChange, RunEvent};
use pitstop::engine::CommandSpec;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const NIGHTLY: &str = "roll --all --if-needed";

#[tokio::test(start_paused = true)]
async fn a_night_with_nothing_to_do_leaves_no_pod_and_no_journal() {
    let env = TestEnv::new(CLUSTER).via_pod();
    let summary = TestJob::scheduled(&env, "monday", NIGHTLY).expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("no node needs a reboot"), "{summary}");
    assert!(env.host_pods().is_empty() && stored_runs(&env).await.is_empty());
    assert_cluster_is_free(&env).await;
}

/// Kills the Job's first pod at the first event that satisfies `is_fatal`, and expects its successor to
/// finish the roll.
async fn continue_after(is_fatal: fn(&RunEvent) -> bool) {
    let env = TestEnv::new(CLUSTER).via_pod();
    for node in ["worker-1", "worker-3"] {
        env.sim.host(node).expect("a host").update_faults(|host| host.reboot_required = true);
    }
    let mut job = TestJob::scheduled(&env, "monday", NIGHTLY);
    let first = job.pod_on("cp-1").await;
    first.kill_at(is_fatal).await;
    job.expect_on("cp-2", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 1]);
    assert!(env.host_pods().is_empty());
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn a_successor_repeats_an_interrupted_query() {
    continue_after(
        |event| matches!(&event.change, RunChange::Noted { text, .. } if text.contains("host pod")),
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_successor_continues_with_the_selected_nodes() {
    continue_after(is_reboot_accepted).await;
}

#[tokio::test(start_paused = true)]
async fn a_window_that_closes_during_the_query_is_no_failure() {
    let env = TestEnv::new(CLUSTER).via_pod();
    env.sim.host("worker-1").expect("a host").update_faults(|host| host.reboot_required = true);
    let mut pod = TestJob::scheduled(&env, "monday", NIGHTLY).pod_on("cp-1").await;
    let closes = align_to_minute(Duration::from_secs(1)).await;
    pod.runner.backends.settings.timing.windows = daily_window(closes.plus(Duration::from_hours(20)), closes);
    let ending = pod.run(|_| {}).await;
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert!(ending.summary.contains("stopped: window closed"), "{}", ending.summary);
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
    assert!(env.host_pods().is_empty());
    assert_cluster_is_free(&env).await;
}

/// A pod on worker-1 that its PDB never lets go.
const UNDRAINABLE: &str = r#"
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "ledger"
replicas = 1
node_selector = { "kubernetes.io/hostname" = "worker-1" }
budget = { min_available = 1 }
"#;

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_be_drained_does_not_hold_the_others() {
    let env = TestEnv::new(&format!("{CLUSTER}{UNDRAINABLE}"));
    let mark = |node| env.sim.host(node).expect("a host").update_faults(|host| host.reboot_required = true);
    mark("worker-1");

    for (night, due, expected) in [
        ("monday", Some("worker-2"), [0, 1, 0]),
        ("tuesday", None, [0, 1, 0]),
        ("wednesday", Some("worker-3"), [0, 1, 1]),
        ("thursday", Some("worker-2"), [0, 2, 1]),
    ] {
        due.into_iter().for_each(mark);
        let mut job = TestJob::scheduled(&env, night, NIGHTLY);
        let summary = job.expect_on("cp-1", Exit::Findings).await;
        job.fail();
        assert_eq!(reboots(&env, WORKERS), expected, "{night}: {summary}");
        assert!(summary.contains("worker-1"), "{night}: {summary}");
        assert_cluster_is_free(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_hook_that_is_due_does_not_let_a_blocked_node_hold_the_others() {
    let mut env = TestEnv::new(&format!("{CLUSTER}{UNDRAINABLE}"));
    let log = env.dir.path().join("hooks");
    let hook = |name: &str| {
        let argv = ["sh", "-c", &format!("echo {name} >>{}", log.display())].map(str::to_owned).into();
        Some(CommandSpec { argv, timeout: Duration::from_hours(24) })
    };

    let service = &mut env.backends.settings.service;
    service.before = hook("before");
    service.after = hook("after");

    let mark = |node| env.sim.host(node).expect("a host").update_faults(|host| host.reboot_required = true);
    mark("worker-1");
    for (night, due) in [("monday", "worker-2"), ("tuesday", "worker-3")] {
        mark(due);
        let mut job = TestJob::scheduled(&env, night, NIGHTLY);
        job.expect_on("cp-1", Exit::Findings).await;
        job.fail();
    }

    assert_eq!(reboots(&env, WORKERS), [0, 1, 1]);
    assert_eq!(std::fs::read_to_string(log).expect("a log"), "before\nafter\nbefore\n");
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn a_busy_package_manager_on_the_first_node_does_not_hold_the_others() {
    let env =
        TestEnv::new(&format!("{CLUSTER}\n[[node]]\nname = 'worker-1'\nhost = {{ upgrading = true }}\n"));
    let mut job = TestJob::scheduled(&env, "monday", "roll worker-1 worker-2 worker-3");
    let summary = job.expect_on("cp-1", Exit::Findings).await;
    assert_eq!(reboots(&env, WORKERS), [0, 1, 1], "{summary}");
    assert!(summary.contains("worker-1"), "{summary}");
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn a_postponed_node_is_reported_with_its_number_of_nights() {
    let env = TestEnv::new(&format!("{CLUSTER}{UNDRAINABLE}"));
    env.sim.host("worker-1").expect("a host").update_faults(|host| host.reboot_required = true);
    for (name, hours_before, nights) in
        [("early", 0, "1 night"), ("late", 0, "1 night"), ("next", 16, "2 nights")]
    {
        tokio::time::sleep(Duration::from_hours(hours_before)).await;
        let mut job = TestJob::scheduled(&env, name, NIGHTLY);
        let summary = job.expect_on("cp-1", Exit::Findings).await;
        job.fail();
        assert!(summary.contains(&format!("worker-1 has been postponed on at least {nights}")), "{summary}");
    }
}
