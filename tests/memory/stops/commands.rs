//! A hook, a roll's command or its check fails.

use super::*;
use futures::FutureExt as _;
use pitstop::backend::substitute::substitute_on_thread;
use pitstop::domain::{RollAction, RollOptions, RunState};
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
