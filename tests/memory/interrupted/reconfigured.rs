//! A safeguard that is configured after an interruption applies to the resumed run, or stops it.

use crate::interrupted::repeated::{request, with_yes};
use crate::safety::goal::{drain, interrupt_at, slow_cluster};
use pitstop::domain::{Confirmation, Exit, FailureKind, RunState, StepKind};
use pitstop::engine::CommandSpec;
use pitstop::engine::setup::health_options::HealthCheck;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::path::PathBuf;
use std::time::Duration;

/// A real process must not time out on the paused clock.
const TIMEOUT: Duration = Duration::from_hours(1);

fn add_failing_check(env: &mut TestEnv) {
    let args = vec!["false".to_owned()];
    let check =
        HealthCheck { name: "ceph".to_owned(), args, command_timeout: TIMEOUT, ..HealthCheck::default() };
    env.backends.settings.service.health.checks.push(check);
}

/// Returns the file that the hook creates.
fn add_hook(env: &mut TestEnv) -> PathBuf {
    let file = env.dir.path().join("hook");
    let argv = vec!["touch".to_owned(), file.display().to_string()];
    env.backends.settings.service.health.before_node = Some(CommandSpec { argv, timeout: TIMEOUT });
    file
}

#[tokio::test(start_paused = true)]
async fn repeated_command_obeys_a_new_check() {
    let mut env = slow_cluster();
    interrupt_at(&env, &request(&["worker-1"]), StepKind::Drain).await;
    add_failing_check(&mut env);
    // The history would lack the confirmation of the repeated command.
    env.auditor = None;

    assert_eq!(with_yes(&env.backends, request(&["worker-1"])).await, Exit::Findings);
    assert_eq!(env.reboots("worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn resume_obeys_a_new_check() {
    let reboot = request(&["worker-1"]);
    for (request, step, reboots) in
        [(&drain(), StepKind::Drain, 0), (&reboot, StepKind::Drain, 0), (&reboot, StepKind::Verify, 1)]
    {
        let mut env = slow_cluster();
        let record = interrupt_at(&env, request, step).await;
        add_failing_check(&mut env);

        let (view, _) = User::new(&env.backends).resume(&record).await.unwrap().finish().await;
        assert_eq!((view.state, env.reboots("worker-1")), (RunState::Failed, reboots), "{step:?}");
        // The check must not keep a node that has rebooted out of service.
        assert_eq!(view.has_completed(StepKind::Uncordon), reboots == 1);
    }
}

#[tokio::test(start_paused = true)]
async fn only_a_user_can_resume_without_a_new_hook() {
    let mut env = slow_cluster();
    let record = interrupt_at(&env, &request(&["worker-1"]), StepKind::Drain).await;
    add_hook(&mut env);

    let refusal = User::new(&env.backends).resume(&record).await.err().map(|failure| failure.kind);
    assert_eq!(refusal, Some(FailureKind::Denied));

    let user = User::new(&env.backends).confirming(Confirmation::Typed("worker-1".to_owned()));
    assert_eq!(user.resume(&record).await.unwrap().finish().await.0.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn resumed_roll_runs_a_new_hook_for_its_remaining_nodes() {
    let mut env = slow_cluster();
    let record = interrupt_at(&env, &request(&["worker-1", "worker-2"]), StepKind::Predict).await;
    let file = add_hook(&mut env);

    let mut driver = User::new(&env.backends).resume(&record).await.unwrap();
    while env.reboots("worker-1") + env.reboots("worker-2") == 0 {
        driver.next_event().await.expect("a reboot");
    }
    assert!(file.exists());
}
