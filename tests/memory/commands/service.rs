//! Tests for reboot methods, the patch command, hooks, timeout extensions and nodes that do not return. They
//! run on the simulated cluster, mostly with a paused clock.

use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol};
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{
    Outcome, RunChange, RunCommand, RunEvent, RunState, RunView, StepState,
};
use pitstop::engine::service::{CommandSpec, RebootMethod};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;

const SMALL_CLUSTER: &str = "
[size]
control_planes = 3
workers = 1
";

/// Runs an automatic reboot and passes each event to `on_event`, which may return a command for the run.
async fn run_reboot(
    env: &TestEnv,
    node: &str,
    mut on_event: impl FnMut(&RunEvent) -> Option<RunCommand>,
) -> RunView {
    let request =
        Request { lock: LockChoice::default(), ..Request::new(Kind::Reboot, vec![NodeName::from(node)]) };
    let mut run = User::new(&env.backends).begin(&request).await;
    while let Some(event) = run.next_event().await {
        let is_failed = matches!(event.change, RunChange::State { state: RunState::Failed, .. });
        match on_event(&event) {
            // Cancel the whole run, as a signal would.
            Some(RunCommand::Abort) => run.run.cancel.cancel(),
            Some(command) => run.send(command).await,
            None if is_failed => run.run.cancel.cancel(),
            None => {}
        }
    }
    run.view.expect("a run")
}

fn describe_outcome(view: &RunView, kind: StepKind) -> String {
    let step = view.steps.iter().find(|view| view.step.kind == kind).expect("the step");
    match &step.state {
        StepState::Ended(Outcome::Done(message) | Outcome::Warned(message), _) => format!("done: {message}"),
        StepState::Ended(Outcome::Failed(failure), _) => format!("failed: {failure} {failure:?}"),
        other => format!("{other:?}"),
    }
}

fn ignore_event(_: &RunEvent) -> Option<RunCommand> {
    None
}

#[tokio::test(start_paused = true)]
async fn patch_command_runs_as_step_and_logs_output() {
    let mut env = TestEnv::new(SMALL_CLUSTER);
    let argv = ["sh", "-c", "echo upgrading; echo password=PLANTED-hunter2"].map(str::to_owned).to_vec();
    env.backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(30) });
    let mut lines = Vec::new();
    let view = run_reboot(&env, "worker-1", |event| {
        if let RunChange::Noted { text, .. } = &event.change {
            lines.push(text.clone());
        }
        None
    })
    .await;
    assert_eq!(view.state, RunState::Done, "{:?}", view.steps);
    assert!(lines.iter().any(|line| line == "upgrading"), "{lines:?}");
    assert!(!format!("{lines:?}").contains("hunter2"), "{lines:?}");
    let kinds: Vec<StepKind> = view.steps.iter().map(|view| view.step.kind).collect();
    let index = kinds.iter().position(|kind| *kind == StepKind::Patch).expect("the step");
    assert_eq!(kinds[index + 1], StepKind::Recheck, "every check runs again after it");

    let mut env = TestEnv::new(SMALL_CLUSTER);
    let argv = ["sh", "-c", "echo broken; false"].map(str::to_owned).to_vec();
    env.backends.settings.service.patch = Some(CommandSpec { argv, timeout: Duration::from_mins(30) });

    let mut notes = Vec::new();
    let on_event = |event: &RunEvent| {
        if let RunChange::Noted { text, .. } = &event.change {
            notes.push(text.clone());
        }
        None
    };

    let view = run_reboot(&env, "cp-1", on_event).await;
    for hint in ["pitstop plan restore --from ", " | ssh cp-1 sudo tar -C / -xf - etc/kubernetes"] {
        assert!(notes.iter().any(|note| note.contains(hint)), "{hint}: {notes:?}");
    }

    assert!(
        describe_outcome(&view, StepKind::Patch).contains("ends with \"broken\""),
        "{}",
        describe_outcome(&view, StepKind::Patch)
    );
    assert!(!view.has_completed(StepKind::Reboot), "no reboot after a patch that failed");
}

#[tokio::test(start_paused = true)]
async fn manual_reboot_is_verified_by_boot_id() {
    let mut env = TestEnv::new(SMALL_CLUSTER);
    env.backends.settings.service.reboot_method = RebootMethod::Manual;
    let machine = env.sim.machine("worker-1").expect("the machine");
    let before = machine.boot_id();
    let view = run_reboot(&env, "worker-1", |event| {
        if matches!(&event.change, RunChange::Noted { text, .. } if text.contains("manually")) {
            machine.reboot();
        }
        None
    })
    .await;
    assert_eq!(view.state, RunState::Done, "{}", describe_outcome(&view, StepKind::Back));
    assert_ne!(machine.boot_id(), before);

    // A reboot that happened before the step is reported instead of being requested again.
    let mut env = TestEnv::new(SMALL_CLUSTER);
    env.backends.settings.service.reboot_method = RebootMethod::Manual;
    let machine = env.sim.machine("worker-1").expect("the machine");
    let before = machine.boot_id();

    let mut prompts = Vec::new();
    let mut drain = None;
    let view = run_reboot(&env, "worker-1", |event| {
        match &event.change {
            RunChange::Planned { plan } => {
                drain = plan.steps.iter().position(|step| step.kind == StepKind::Drain);
            }
            RunChange::StepStarted { step, .. } if Some(*step) == drain => {
                machine.power_off();
                machine.power_on();
            }
            RunChange::Noted { text, .. } if text.contains("manually") => prompts.push(text.clone()),
            _ => {}
        }
        None
    })
    .await;

    let message = describe_outcome(&view, StepKind::Reboot);
    assert_eq!(view.state, RunState::Done, "{message} {}", describe_outcome(&view, StepKind::Recheck));
    assert!(message.contains(&format!("was {}); not rebooting it again", &before[..8])), "{message}");
    assert_eq!((prompts, machine.reboots()), (Vec::new(), 1));

    // A reboot that never happens times out.
    let mut env = TestEnv::new(SMALL_CLUSTER);
    env.backends.settings.service.reboot_method = RebootMethod::Manual;
    let view = run_reboot(&env, "worker-1", ignore_event).await;
    assert!(
        describe_outcome(&view, StepKind::Down).contains("timed out after"),
        "{}",
        describe_outcome(&view, StepKind::Down)
    );
}

#[tokio::test(start_paused = true)]
async fn skips_reboot_of_externally_rebooted_host() {
    let env = TestEnv::new(SMALL_CLUSTER);
    let machine = env.sim.machine("worker-1").expect("the machine");
    let mut drain = None;
    let mut warnings = Vec::new();
    let view = run_reboot(&env, "worker-1", |event| {
        match &event.change {
            RunChange::Planned { plan } => {
                drain = plan.steps.iter().position(|step| step.kind == StepKind::Drain);
            }
            RunChange::StepStarted { step, .. } if Some(*step) == drain => {
                machine.power_off();
                machine.power_on();
            }
            RunChange::Noted { text, warn: true, .. } => warnings.push(text.clone()),
            _ => {}
        }
        None
    })
    .await;

    let message = describe_outcome(&view, StepKind::Reboot);
    assert!(message.contains("has rebooted since this run started"), "{message}");
    assert!(warnings.iter().any(|text| message.contains(text)), "{warnings:?}");
    assert_eq!((view.state, machine.reboots()), (RunState::Done, 1), "{view:#?}");
}

#[tokio::test(start_paused = true)]
async fn quotes_no_log_of_a_healthy_kubelet_while_the_api_is_unreachable() {
    let env = TestEnv::new(SMALL_CLUSTER);
    let machine = env.sim.machine("worker-1").expect("the machine");
    let view = run_reboot(&env, "worker-1", |event| {
        if machine.reboots() == 1 {
            let hour = Duration::from_hours(1);
            env.sim.faults().set_connection_for(pitstop::sim::api::faults::Connection::Down, hour);
        }
        let _ = event;
        None
    })
    .await;

    let message = describe_outcome(&view, StepKind::Back);
    assert!(
        message.contains("did not become Ready within 5m0s") && !message.contains("kubelet log: "),
        "{message}"
    );

    let mut logs = view.steps.iter().filter_map(|step| step.progress.as_ref()?.host_log.as_ref());
    assert!(logs.all(|log| log.is_empty()));
}

#[tokio::test]
async fn reboot_command_expands_placeholders_and_reports_failure() {
    // A real process needs a real clock.
    let mut env = TestEnv::new(SMALL_CLUSTER);
    let output_file = env.dir.path().join("said");
    let script = format!("echo asked for \"$1\" at \"$2\" | tee {}; exit 7", output_file.display());
    let argv = ["sh", "-c", &script, "x", "{node}", "{address}"].map(str::to_owned).to_vec();
    env.backends.settings.service.reboot_method = RebootMethod::Command(argv);
    env.backends.settings.timing.settle = Duration::ZERO;
    env.backends.settings.timing.etcd_sample_interval = Duration::from_millis(50);

    let view = run_reboot(&env, "worker-1", ignore_event).await;
    let address = env.sim.machine("worker-1").expect("the machine").address().to_owned();
    let text =
        std::fs::read_to_string(output_file).unwrap_or_else(|error| panic!("{error}: {:?}", view.steps));
    assert_eq!(text.trim(), format!("asked for worker-1 at {address}"));

    let message = describe_outcome(&view, StepKind::Reboot);
    assert!(message.contains("exited with status 7") && message.contains("asked for worker-1"), "{message}");
}

#[tokio::test]
async fn failed_reboot_command_is_not_rerun_while_boot_id_is_unknown() {
    let mut env = TestEnv::new(SMALL_CLUSTER);
    let output_file = env.dir.path().join("said");
    let script = format!("echo asked >> {}; exit 1", output_file.display());
    env.backends.settings.service.reboot_method =
        RebootMethod::Command(["sh", "-c", &script].map(str::to_owned).to_vec());
    env.backends.settings.timing.etcd_sample_interval = Duration::from_millis(50);
    // Without host access only the Node object is available, and it shows the old boot ID whatever has
    // happened.
    env.backends.hosts = None;

    let mut waited = false;
    let view = run_reboot(&env, "worker-1", |event| match &event.change {
        RunChange::State { state: RunState::Failed, .. } => Some(RunCommand::Retry),
        RunChange::Progressed { progress, .. }
            if progress.text.contains("may have received a reboot request") =>
        {
            waited = true;
            Some(RunCommand::Abort)
        }
        _ => None,
    })
    .await;
    assert!(waited, "{:?}", view.steps);
    assert_eq!(std::fs::read_to_string(output_file).expect("it ran"), "asked\n", "once");
}

#[tokio::test(start_paused = true)]
async fn step_timeout_can_be_extended() {
    let scenario = format!("{SMALL_CLUSTER}\n[[node]]\nname = \"worker-1\"\nreboot = \"never-returns\"\n");
    let mut env = TestEnv::new(&scenario);
    env.backends.settings.service.bmc.insert(
        "worker-1".into(),
        Bmc {
            host: "127.0.0.1".into(),
            port: Some(1),
            user: "ops".into(),
            password: PasswordSource::File("/nonexistent".into()),
            protocol: Protocol::Ipmi(IpmiOptions {
                program: "/no/ipmitool".into(),
                interface: "lanplus".into(),
                legacy_boot: false,
            }),
        },
    );

    let mut deadlines = Vec::new();
    let mut extended = false;
    let view = run_reboot(&env, "worker-1", |event| {
        let RunChange::Progressed { step, progress } = &event.change else { return None };
        if !progress.text.contains("waiting for SSH on worker-1") {
            return None;
        }
        deadlines.extend(progress.deadline);
        let is_first = !std::mem::replace(&mut extended, true);
        is_first.then_some(RunCommand::Extend { step: *step, by: Duration::from_mins(5) })
    })
    .await;

    let first = deadlines.first().expect("a deadline");
    let last = deadlines.last().expect("a deadline");
    assert_eq!(last.since(*first), Duration::from_mins(5), "the count-down shows it");
    let message = describe_outcome(&view, StepKind::Back);
    assert!(message.contains("did not report a new boot ID within 15m0s"), "{message}");

    // The failure includes diagnostics and suggested next steps.
    for part in [
        "the API server reports the node as",
        "the BMC power query failed",
        "pitstop power-cycle worker-1",
        "pitstop replace worker-1",
        "stays cordoned",
    ] {
        assert!(message.contains(part), "{part}: {message}");
    }
    assert!(view.left.iter().any(|line| line.contains("worker-1 is cordoned")), "{:?}", view.left);
}

fn append_command(text: &str, file: &std::path::Path) -> CommandSpec {
    let argv = ["sh", "-c", "echo $0 >> $1", text, &file.display().to_string()].map(str::to_owned).to_vec();
    // The paused clock jumps ahead while the process runs, so the timeout must be huge.
    CommandSpec { argv, timeout: Duration::from_hours(1000) }
}

#[tokio::test(start_paused = true)]
async fn before_and_after_hooks_run_once() {
    let mut env = TestEnv::new(SMALL_CLUSTER);
    let output_file = env.dir.path().join("said");
    let service = &mut env.backends.settings.service;
    service.before = Some(append_command("silent", &output_file));
    service.after = Some(append_command("rings", &output_file));
    let view = run_reboot(&env, "worker-1", ignore_event).await;
    assert_eq!(view.state, RunState::Done, "{:?}", view.steps);
    assert_eq!(std::fs::read_to_string(output_file).expect("they ran"), "silent\nrings\n");
    assert!(view.left.is_empty(), "{:?}", view.left);
}

#[tokio::test(start_paused = true)]
async fn unfinished_run_reports_pending_after_hook() {
    let mut env = TestEnv::new(SMALL_CLUSTER);
    let output_file = env.dir.path().join("said");
    let service = &mut env.backends.settings.service;
    service.before = Some(append_command("silent", &output_file));
    service.after = Some(append_command("rings", &output_file));
    service.reboot_method = RebootMethod::Command(vec!["false".to_owned()]);
    let view = run_reboot(&env, "worker-1", ignore_event).await;
    assert_eq!(std::fs::read_to_string(&output_file).expect("one ran"), "silent\n");
    assert!(
        view.left.iter().any(|leftover| leftover.contains("the post-run command has not run")),
        "{:?}",
        view.left
    );
}
