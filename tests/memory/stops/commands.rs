//! A hook, a roll's command or its check fails.

use super::*;
use futures::FutureExt as _;
use pitstop::backend::substitute::substitute_on_thread;
use pitstop::engine::CommandSpec;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Output};
use std::sync::{Arc, Mutex};

/// Replaces local programs, and records their last arguments. Only a call with `failing` exits 1.
pub(super) fn fail_calls_of(failing: &'static str) -> Arc<Mutex<Vec<String>>> {
    let calls = Arc::new(Mutex::new(Vec::new()));
    let recorded = calls.clone();
    substitute_on_thread(move |args| {
        let name = args.last().expect("an argument").clone();
        let status = ExitStatus::from_raw(i32::from(name == failing) << 8);
        recorded.lock().expect("a lock").push(name);
        std::future::ready(Output { status, stdout: Vec::new(), stderr: Vec::new() }).boxed()
    });
    calls
}

/// Replaces local programs. `answer` turns the last argument into an exit status and a line for both outputs.
pub(super) fn answer_calls(answer: impl Fn(&str) -> (i32, &'static str) + 'static) {
    substitute_on_thread(move |args| {
        let (status, line) = answer(args.last().map_or("", String::as_str));
        std::future::ready(Output {
            status: ExitStatus::from_raw(status << 8),
            stdout: line.into(),
            stderr: line.into(),
        })
        .boxed()
    });
}

#[tokio::test(start_paused = true)]
async fn nothing_runs_after_a_command_that_fails() {
    const ORDER: [&str; 6] = ["before", "service", "check", "service", "check", "after"];
    for (failing, count) in [("before", 1), ("service", 2), ("check", 3), ("after", 6), ("none", 6)] {
        let mut env = TestEnv::new("minimal");
        let command = |name: &str| CommandSpec {
            argv: vec!["true".into(), name.into()],
            timeout: Duration::from_mins(1),
        };
        let service = &mut env.backends.settings.service;
        service.before = Some(command("before"));
        service.after = Some(command("after"));
        service.commands.insert("service".into(), command("service"));
        service.checks.insert("service".into(), command("check").argv);
        let calls = fail_calls_of(failing);

        let action = RollAction::Command("service".into());
        let roll = Some(Box::new(RollOptions { action, canary: false, ..RollOptions::default() }));
        let request =
            Request { roll, ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()]) };
        let (view, _) = User::new(&env.backends).begin(&request).await.finish().await;
        assert_eq!(*calls.lock().expect("a lock"), ORDER[..count], "{failing}");
        assert_eq!(view.state == RunState::Done, failing == "none", "{failing}");
    }
}

#[tokio::test(start_paused = true)]
async fn patch_command_without_access_to_hosts_is_refused() {
    let mut env = TestEnv::new("minimal");
    let command = CommandSpec { argv: vec!["true".into()], timeout: Duration::from_mins(1) };
    env.backends.settings.service.reboot_method =
        pitstop::engine::service::RebootMethod::Command(command.argv.clone());
    env.backends.settings.service.patch = Some(command);
    env.backends.hosts = None;
    let refusal = User::new(&env.backends).try_begin(&request(Kind::Reboot, "worker-1")).await.err();
    assert_eq!(refusal.map(|failure| failure.kind), Some(FailureKind::Denied));
}

#[tokio::test(start_paused = true)]
async fn command_is_withdrawn_if_the_node_is_uncordoned_while_it_is_recorded() {
    let mut env = TestEnv::new("minimal");
    let command =
        CommandSpec { argv: vec!["true".into(), "service".into()], timeout: Duration::from_mins(1) };
    env.backends.settings.service.commands.insert("service".into(), command);
    let calls = fail_calls_of("none");
    let action = RollAction::Command("service".into());
    let roll = Some(Box::new(RollOptions { action, canary: false, ..RollOptions::default() }));
    inject(&env, "patch", "configmaps", Effect::DelayMs(4000));
    let mut run = User::new(&env.backends).begin(&Request { roll, ..request(Kind::Roll, "worker-1") }).await;

    let state = &env.backends.settings.state_dir;
    let is_recorded = || {
        let mut records = pitstop::engine::journal::History::open(state).read_all().into_iter().flatten();
        records.any(|record| record.checkpoint.command.command_started.is_some())
    };
    while !is_recorded() {
        assert!(run.view.as_ref().is_none_or(|view| view.ended.is_none() && view.state != RunState::Failed));
        run.follow_for(Duration::from_secs(2)).await;
    }
    env.sim.act(pitstop::sim::scenario::Action::Uncordon { node: "worker-1".into() }).await;

    // The roll postpones the node, and later cordons it again.
    run.follow_for(Duration::from_secs(8)).await;
    assert!(calls.lock().expect("a lock").is_empty() && !is_recorded());
    assert_eq!(run.finish().await.0.state, RunState::Done);
    assert_eq!(*calls.lock().expect("a lock"), ["service"]);
}

#[tokio::test(start_paused = true)]
async fn command_that_times_out_stays_on_record_as_started() {
    let mut env = TestEnv::new("minimal");
    let command = CommandSpec { argv: vec!["sleep".into(), "60".into()], timeout: Duration::from_secs(20) };
    env.backends.settings.service.commands.insert("service".into(), command);
    let run = User::new(&env.backends).begin(&roll_of(RollAction::Command("service".into()), &[NODE])).await;
    assert_stop(&run.finish().await.0, StepKind::NodeRun, FailureKind::Timeout);
    let mut records =
        journal::History::open(&env.backends.settings.state_dir).read_all().into_iter().flatten();
    assert!(records.any(|record| record.checkpoint.command.command_started.is_some()));
}
