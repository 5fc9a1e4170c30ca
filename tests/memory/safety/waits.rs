//! Every wait of a step has the same clock, and one that is interrupted causes no repetition.

use futures::FutureExt as _;
use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol};
use pitstop::backend::substitute::substitute_on_thread;
use pitstop::domain::{
    Kind, Outcome, Request, RollAction, RollOptions, RunChange, RunCommand, RunState, RunView, StepKind,
};
use pitstop::engine::{Backends, CommandSpec, journal};
use pitstop::sim::Action;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::json;
use std::process::{ExitStatus, Output};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// New pods of `orders` do not start.
const STALLED: &str = "size = { control_planes = 1, workers = 3 }\n\
    [[workload]]\nkind = 'Deployment'\nnamespace = 'web'\nname = 'orders'\nreplicas = 3\nspread = true\nstart = '3h'\n";

#[derive(Clone, Copy)]
enum Meanwhile {
    Nothing,
    Outage(&'static str),
    Extension(Duration),
}

/// Returns the outcome of a recovery that never comes, and its duration in seconds.
async fn wait_in_vain(meanwhile: Meanwhile) -> (Outcome, u64) {
    let env = TestEnv::new(STALLED);
    let mut run = User::new(&env.backends).begin(&Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    run.wait_for_step(StepKind::WorkloadRecovery).await;
    let (step, started) = (run.view().current().expect("a step"), Instant::now());

    run.follow_for(Duration::from_secs(10)).await;
    match meanwhile {
        Meanwhile::Nothing => {}
        Meanwhile::Outage(length) => {
            let outage = serde_json::from_value::<Action>(json!({"do": "api-down", "for": length}));
            env.sim.act(outage.expect("an action")).await;
        }
        Meanwhile::Extension(by) => run.send(RunCommand::Extend { step, by }).await,
    }
    run.wait_until(|change| matches!(change, RunChange::StepEnded { .. })).await;
    (run.outcome(StepKind::WorkloadRecovery).clone(), started.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn outage_and_extension_do_not_use_up_a_wait() {
    let (outcome, usual) = wait_in_vain(Meanwhile::Nothing).await;
    assert!(matches!(outcome, Outcome::Warned(_)), "{outcome:?}");

    for (meanwhile, added) in
        [(Meanwhile::Outage("40s"), 35..=55), (Meanwhile::Extension(Duration::from_mins(5)), 295..=305)]
    {
        let (outcome, took) = wait_in_vain(meanwhile).await;
        assert!(matches!(outcome, Outcome::Warned(_)), "{outcome:?}");
        assert!(added.contains(&took.saturating_sub(usual)), "{took}s instead of {usual}s");
    }
}

#[tokio::test(start_paused = true)]
async fn wait_ends_although_the_outage_does_not() {
    let (outcome, took) = wait_in_vain(Meanwhile::Outage("24h")).await;
    assert!(!matches!(outcome, Outcome::Done(_)) && took < 2 * 3600, "{outcome:?} after {took}s");
}

/// Replaces local programs. Counts the calls with the argument `verb`, and prints `after` from the first one on.
fn count_calls(verb: &'static str, before: &'static str, after: &'static str) -> Arc<AtomicUsize> {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = calls.clone();
    substitute_on_thread(move |args| {
        let earlier = counter.fetch_add(usize::from(args.iter().any(|arg| arg == verb)), Ordering::Relaxed);
        let stdout = if earlier == 0 { before } else { after }.into();
        std::future::ready(Output { status: ExitStatus::default(), stdout, stderr: Vec::new() }).boxed()
    });
    calls
}

/// Interrupts the run in the wait that follows its first call, and resumes it.
async fn resume_after_call(env: &TestEnv, mut run: RunDriver, calls: &AtomicUsize) -> RunView {
    while calls.load(Ordering::Relaxed) == 0 {
        assert!(!run.view.as_ref().is_some_and(|view| view.state == RunState::Failed), "{:?}", run.view);
        run.follow_for(Duration::from_secs(1)).await;
    }
    run.follow_for(Duration::from_secs(10)).await;
    run.run.cancel.cancel();
    let (view, _) = run.finish().await;
    assert_eq!(view.state, RunState::Interrupted);
    sleep(Duration::from_secs(1)).await;

    let restarted = Backends { settings: env.backends.settings.clone(), ..env.restarted() };
    let record = journal::find(&env.backends.settings.state_dir, Some(view.id.as_str())).expect("a journal");
    User::new(&restarted).resume(&record).await.expect("resumable").finish().await.0
}

#[tokio::test(start_paused = true)]
async fn command_is_not_repeated_after_an_interrupted_wait() {
    let mut env = TestEnv::new("minimal");
    let command =
        CommandSpec { argv: vec!["true".into(), "service".into()], timeout: Duration::from_mins(1) };
    env.backends.settings.service.commands.insert("service".into(), command);
    let calls = count_calls("service", "", "");

    let options = RollOptions { action: RollAction::Command("service".into()), ..RollOptions::default() };
    let request =
        Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, vec!["worker-1".into()]) };
    let view = resume_after_call(&env, User::new(&env.backends).begin(&request).await, &calls).await;
    assert_eq!((view.state, calls.load(Ordering::Relaxed)), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn power_is_not_cut_again_after_an_interrupted_wait() {
    let mut env = TestEnv::new("minimal");
    let password = env.dir.path().join("password");
    std::fs::write(&password, "password").expect("a file");
    std::fs::set_permissions(&password, std::os::unix::fs::PermissionsExt::from_mode(0o600)).expect("a mode");
    let bmc = Bmc {
        host: "worker-1".into(),
        port: None,
        user: "ops".into(),
        password: PasswordSource::File(password),
        protocol: Protocol::Ipmi(IpmiOptions {
            program: "true".into(),
            interface: "lanplus".into(),
            legacy_boot: false,
        }),
    };
    env.backends.settings.service.bmc.insert("worker-1".into(), bmc);
    let calls = count_calls("cycle", "Chassis Power is on", "Chassis Power is changing");

    let run = User::new(&env.backends).begin(&Request::new(Kind::PowerCycle, vec!["worker-1".into()])).await;
    let view = resume_after_call(&env, run, &calls).await;
    assert_eq!((view.state, calls.load(Ordering::Relaxed)), (RunState::Failed, 1));
}
