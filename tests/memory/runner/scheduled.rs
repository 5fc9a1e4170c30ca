//! What the Jobs of a CronJob do, night after night.

use super::job::TestJob;
use super::{
    CLUSTER, ROLL_WORKERS, WORKERS, assert_cluster_is_free, fetch_lock, is_reboot_accepted, reboots,
    stored_runs, take_over_as_person, terminate_after_first_reboot,
};
use crate::safety::window::{align_to_minute, daily_window};
use pitstop::backend::clock::now;
use pitstop::domain::run::window::Windows;
use pitstop::domain::{Exit, Kind, Request, RunChange, RunState};
use pitstop::engine::CommandSpec;
use pitstop::sim::machine::RebootOutcome;
use pitstop::sim::store::resources::NAMESPACES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;
use tokio::time::sleep;

const HOUR: Duration = Duration::from_hours(1);

fn set_paused(env: &TestEnv, is_paused: bool) {
    let annotate = |namespace: &mut serde_json::Value| {
        namespace["metadata"]["annotations"] = json!({"pitstop.dev/paused": is_paused.to_string()});
    };
    env.sim.store().modify(&NAMESPACES, "", "kube-system", annotate).expect("the namespace");
}

/// Runs a Job that is paused while it reboots its first worker.
async fn pause_after_first_worker(env: &TestEnv) {
    let pod = TestJob::scheduled(env, "monday", ROLL_WORKERS).pod_on("cp-1").await;
    let ending = pod
        .run(|event| {
            if is_reboot_accepted(event) {
                set_paused(env, true);
            }
        })
        .await;
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    assert_eq!(reboots(env, WORKERS), [1, 0, 0]);
    assert_cluster_is_free(env).await;
}

#[tokio::test(start_paused = true)]
async fn nothing_to_do_succeeds() {
    let env = TestEnv::new(CLUSTER);
    let summary =
        TestJob::scheduled(&env, "monday", "roll --all --if-needed").expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("reboot"), "{summary}");
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn closed_window_succeeds_unless_a_person_waits_for_the_job() {
    let mut env = TestEnv::new(CLUSTER);
    env.backends.settings.timing.windows = daily_window(now().plus(HOUR), now().plus(HOUR * 2));
    let summary = TestJob::scheduled(&env, "monday", ROLL_WORKERS).expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("window"), "{summary}");
    TestJob::detached(&env, "roll-1", ROLL_WORKERS).expect_on("cp-1", Exit::Findings).await;
    assert!(stored_runs(&env).await.is_empty());
}

#[tokio::test(start_paused = true)]
async fn lock_of_a_person_succeeds_only_while_it_is_renewed() {
    let env = TestEnv::new(CLUSTER);
    let request = Request::new(Kind::Reboot, vec!["worker-3".into()]);
    let mut run = User::new(&env.backends).automatic(false).begin(&request).await.run;
    for step in 0..2 {
        while !matches!(
            run.events.recv().await.unwrap().change,
            RunChange::State { state: RunState::Waiting, .. }
        ) {}
        run.commands.send(pitstop::domain::RunCommand::Confirm(step)).await.unwrap();
    }
    let summary = TestJob::scheduled(&env, "monday", ROLL_WORKERS).expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("held by ann@desk"), "{summary}");

    let abandon = |lease: &mut serde_json::Value| lease["spec"]["holderIdentity"] = json!("bob@laptop");
    run.cancel.cancel();
    while run.events.recv().await.is_some() {}
    let leases = &pitstop::sim::store::resources::LEASES;
    env.sim.store().modify(leases, "kube-system", "pitstop", abandon).expect("the lock");
    let summary = TestJob::scheduled(&env, "tuesday", ROLL_WORKERS).expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("left behind by bob@laptop") && summary.contains("runs unlock"), "{summary}");
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn paused_roll_continues_in_the_next_job() {
    let env = TestEnv::new(CLUSTER);
    pause_after_first_worker(&env).await;
    assert!(
        TestJob::scheduled(&env, "tuesday", ROLL_WORKERS)
            .expect_on("cp-1", Exit::Done)
            .await
            .contains("pause")
    );
    set_paused(&env, false);

    // This Job's successor resumes a run that another Job started.
    let mut job = TestJob::scheduled(&env, "wednesday", ROLL_WORKERS);
    job.expect_on("worker-2", Exit::HandedOver).await;

    let own = env.backends.cluster.fetch_node(&"worker-2".into()).await.unwrap();
    assert!(
        own.taints.iter().any(|taint| taint.starts_with("pitstop.dev")),
        "the taints are restored: {own:?}"
    );

    job.expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);
    assert_eq!(stored_runs(&env).await.len(), 1);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn next_job_continues_only_a_roll_with_its_arguments_that_no_one_aborted() {
    let env = TestEnv::new(CLUSTER);
    pause_after_first_worker(&env).await;
    set_paused(&env, false);
    let id = stored_runs(&env).await[0].header.run.to_string();
    take_over_as_person(&env, true).await;
    let summary = TestJob::scheduled(&env, "tuesday", ROLL_WORKERS).expect_on("cp-1", Exit::Done).await;
    assert!(!summary.contains(&id), "{summary}");

    let env = TestEnv::new(CLUSTER);
    pause_after_first_worker(&env).await;
    set_paused(&env, false);
    TestJob::scheduled(&env, "other", "roll worker-3").expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 1]);
}

#[tokio::test(start_paused = true)]
async fn next_job_applies_safeguards_that_were_added_during_a_pause() {
    let failing = || CommandSpec { argv: vec!["false".to_owned()], timeout: Duration::from_mins(1) };
    let mut env = TestEnv::new(CLUSTER);
    pause_after_first_worker(&env).await;
    set_paused(&env, false);
    env.backends.settings.service.health.before_node = Some(failing());
    TestJob::scheduled(&env, "tuesday", ROLL_WORKERS).expect_on("cp-1", Exit::Findings).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0], "the hook fails");

    let mut env = TestEnv::new(CLUSTER);
    pause_after_first_worker(&env).await;
    set_paused(&env, false);
    env.backends.settings.timing.settle = Duration::from_mins(20);
    let began = now();
    TestJob::scheduled(&env, "tuesday", ROLL_WORKERS).expect_on("cp-1", Exit::Done).await;
    assert!(now().since(began) > Duration::from_mins(40));
}

#[tokio::test(start_paused = true)]
async fn roll_cut_short_by_the_window_frees_the_cluster_and_continues() {
    let mut env = TestEnv::new(CLUSTER);
    let closes = align_to_minute(Duration::from_mins(30)).await;
    env.backends.settings.timing.windows = daily_window(closes.plus(HOUR * 20), closes);
    let args = "roll worker-1 worker-2 worker-3 --node-interval 20m";
    let summary = TestJob::scheduled(&env, "monday", args).expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("window closed") && summary.contains("2 of 3 done"), "{summary}");
    assert_cluster_is_free(&env).await;
    env.backends.settings.timing.windows = Windows::default();
    TestJob::scheduled(&env, "tuesday", args).expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn window_that_closes_during_a_node_leaves_it_in_service() {
    // The first pod hands over after the cordon of its own node, or is killed after the reboot request.
    for (node, expected) in [("worker-1", 0), ("cp-1", 1)] {
        let env = TestEnv::new(CLUSTER);
        let mut job = TestJob::scheduled(&env, "monday", "roll worker-1");
        if expected == 0 {
            job.expect_on(node, Exit::HandedOver).await;
        } else {
            job.pod_on(node).await.kill_at(is_reboot_accepted).await;
        }

        let mut late = job.pod_on("cp-2").await;
        late.runner.backends.settings.timing.windows = daily_window(now().plus(HOUR), now().plus(HOUR * 2));

        let ending = late.run(|_| {}).await;
        assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
        assert_eq!(reboots(&env, WORKERS), [expected, 0, 0]);
        assert_cluster_is_free(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn nothing_starts_while_a_failed_detached_run_has_left_a_node_cordoned() {
    let env = TestEnv::new(CLUSTER);
    let machine = env.sim.machine("worker-1").unwrap().clone();
    machine.set_reboot_outcome(RebootOutcome::NeverReturns);
    let mut job = TestJob::detached(&env, "roll-1", ROLL_WORKERS);
    let summary = job.expect_on("cp-1", Exit::Findings).await;
    job.fail();
    assert!(summary.contains("worker-1 is cordoned"), "{summary}");
    assert!(fetch_lock(&env).await.is_some_and(|lock| lock.failure_note.is_some()));
    machine.set_reboot_outcome(RebootOutcome::Normal);
    machine.power_on();
    sleep(Duration::from_mins(5)).await;
    let summary =
        TestJob::scheduled(&env, "tuesday", "roll worker-3").expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("worker-1 is cordoned by run") && summary.contains("runs resume"), "{summary}");
    assert_eq!(reboots(&env, ["worker-2", "worker-3"]), [0, 0]);

    // An uncordon does not show that the cluster has recovered, so the run must be resumed or aborted too.
    // The history has the confirmation of this uncordon, but not those of the Jobs.
    env.excuse("scope/node");
    env.excuse("scope/host");
    let uncordon = Request::new(Kind::Uncordon, vec!["worker-1".into()]);
    let mut run = User::new(&env.backends).begin(&uncordon).await.run;
    while run.events.recv().await.is_some() {}
    let summary =
        TestJob::scheduled(&env, "wednesday", "roll worker-3").expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("worker-1 failed") && summary.contains("runs abort"), "{summary}");
    take_over_as_person(&env, true).await;
    TestJob::scheduled(&env, "thursday", "roll worker-3").expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, ["worker-2", "worker-3"]), [0, 1]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn next_job_returns_a_node_that_came_back_late() {
    let env = TestEnv::new(CLUSTER);
    let machine = env.sim.machine("worker-1").unwrap().clone();
    machine.set_reboot_outcome(RebootOutcome::NeverReturns);

    for night in ["monday", "tuesday"] {
        let mut job = TestJob::scheduled(&env, night, ROLL_WORKERS);
        assert!(job.expect_on("cp-1", Exit::Findings).await.contains("worker-1 is cordoned"));
        job.fail();
        assert_eq!(reboots(&env, ["worker-2", "worker-3"]), [0, 0], "{night}");
    }

    machine.set_reboot_outcome(RebootOutcome::Normal);
    machine.power_on();
    sleep(Duration::from_mins(5)).await;
    TestJob::scheduled(&env, "wednesday", ROLL_WORKERS).expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 1, 1]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn refuses_to_compete_with_idle_kured() {
    let kured = "[[workload]]\nkind = \"DaemonSet\"\nnamespace = \"kube-system\"\nname = \"ops-kured\"\n";
    let env = TestEnv::new(&format!("{CLUSTER}\n{kured}"));
    let summary = TestJob::scheduled(&env, "monday", ROLL_WORKERS).expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("DaemonSet kube-system/ops-kured"), "{summary}");
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
}

/// A cluster in which replacement pods take hours to start.
const SLOW_START: &str = r#"
[size]
workers = 3

[[workload]]
kind = "Deployment"
namespace = "web"
name = "orders"
replicas = 3
spread = true
start = "3h"
"#;

#[tokio::test(start_paused = true)]
async fn warning_behind_a_pause_fails_the_job_and_blocks_other_jobs_until_an_abort() {
    let env = TestEnv::new(SLOW_START);
    let pod = TestJob::scheduled(&env, "monday", "roll worker-1 worker-2").pod_on("cp-1").await;
    let pause = |event: &_| {
        if is_reboot_accepted(event) {
            set_paused(&env, true);
        }
    };
    let ending = pod.run(pause).await;
    assert_eq!(ending.exit, Exit::Findings, "{}", ending.summary);
    assert!(ending.summary.contains("web/orders") && ending.summary.contains("paused"), "{}", ending.summary);
    assert_cluster_is_free(&env).await;
    set_paused(&env, false);

    let other = "roll --all --if-needed";
    let summary = TestJob::scheduled(&env, "tuesday", other).expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("web/orders") && summary.contains("runs abort"), "{summary}");
    take_over_as_person(&env, true).await;
    TestJob::scheduled(&env, "wednesday", other).expect_on("cp-1", Exit::Done).await;
}

#[tokio::test(start_paused = true)]
async fn paused_detached_roll_holds_back_a_job_with_other_arguments() {
    let env = TestEnv::new(CLUSTER);
    let pod = TestJob::detached(&env, "roll-1", "roll worker-1 worker-2").pod_on("cp-1").await;
    let (ending, ()) =
        tokio::join!(Box::pin(pod.run(|_| {})), Box::pin(super::attach::pause(&env, "roll-1")));
    assert_eq!(ending.exit, Exit::Done, "{}", ending.summary);
    let summary = TestJob::scheduled(&env, "monday", "roll worker-3").expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("roll-1 was paused by bob@laptop"), "{summary}");
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn lock_is_active_between_the_pods_of_another_job() {
    let env = TestEnv::new(CLUSTER);
    terminate_after_first_reboot(&mut TestJob::detached(&env, "roll-1", ROLL_WORKERS)).await;
    let summary = TestJob::scheduled(&env, "monday", "roll worker-3").expect_on("cp-1", Exit::Done).await;
    assert!(summary.contains("held by job/default/detached"), "{summary}");
}
