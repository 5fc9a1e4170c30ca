//! A resumed run uses the settings that it was started with, even on a machine with an empty configuration.

use super::{RunDriver, bobs_backends, find_record, start_run, take_over};
use pitstop::backend::power::{Bmc, IpmiOptions, PasswordSource, Protocol};
use pitstop::backend::store::{Location, S3Options, Upload};
use pitstop::domain::base::failure::FailureKind;
use pitstop::domain::base::selector;
use pitstop::domain::health::checklist::{ComponentSpec, ExpectedCount};
use pitstop::domain::run::change::Change;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::{Step, StepKind};
use pitstop::domain::run::progress::{RunChange, RunState, RunView};
use pitstop::domain::run::roll::{RollAction, RollOptions};
use pitstop::engine::journal::{self, Record};
use pitstop::engine::plan::restore::review;
use pitstop::engine::service::{CommandSpec, ServiceOptions};
use pitstop::engine::settings::BackupOptions;
use pitstop::engine::{Backends, Settings};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::sized;
use std::collections::BTreeSet;
use std::time::Duration;

/// The etcd database is tiny because encrypting its snapshots is slow in an unoptimized build.
pub(super) const SMALL: &str =
    "[size]\ncontrol_planes = 3\nworkers = 2\n[etcd]\nsize_kib = 64\nused_kib = 32\n";
const RECIPIENT: &str = "age1ql3z7hjy54pw3hyww5ayyfg7zqgvc7w3j2elw8zmrj2kg5sfn9aqmcac8p";

/// The timeout is long because virtual time races ahead while a real process runs.
pub(super) fn command(args: &[&str]) -> CommandSpec {
    CommandSpec {
        argv: args.iter().map(|arg| (*arg).to_owned()).collect(),
        timeout: Duration::from_hours(1000),
    }
}

pub(super) fn request(kind: Kind, nodes: &[&str]) -> Request {
    Request::new(kind, nodes.iter().map(|node| (*node).into()).collect())
}

pub(super) fn roll(action: RollAction, nodes: &[&str]) -> Request {
    let options = RollOptions { action, canary: false, ..RollOptions::default() };
    Request { roll: Some(Box::new(options)), ..request(Kind::Roll, nodes) }
}

/// Returns a cluster and a configuration that sets every command and destination.
pub(super) fn configured(scenario: &str) -> TestEnv {
    let mut stage = TestEnv::new(scenario);
    let settings = &mut stage.backends.settings;
    let trace = stage.dir.path().join("trace");
    std::fs::create_dir(&trace).expect("a directory");

    let touch = |name: &str| command(&["touch", &trace.join(name).display().to_string()]);
    settings.service = ServiceOptions {
        patch: Some(command(&["uname", "-r"])),
        before: Some(touch("before")),
        after: Some(touch("after")),
        commands: [("renew".to_owned(), touch("renew-{node}-{role}"))].into(),
        guards: [("renew".to_owned(), touch("guard-{node}").argv)].into(),
        checks: [("renew".to_owned(), touch("check-{node}").argv)].into(),
        kubeadm_flags: vec!["--patches=/etc/kubeadm/patches".to_owned()],
        ..ServiceOptions::default()
    };
    settings.service.replace.command = Some(touch("provision-{node}"));

    let to = Location::Directory(stage.dir.path().join("offsite"));
    settings.backup.upload = Some(Upload { destination: to, s3: S3Options::default() });
    settings.backup.recipients = vec![RECIPIENT.parse().expect("a recipient")];
    settings.components = vec![ComponentSpec {
        name: "resolver".to_owned(),
        namespace: "kube-system".to_owned(),
        selector: selector::parse("k8s-app=kube-dns").expect("a selector"),
        expected: ExpectedCount::Count(2),
    }];
    stage
}

pub(super) fn unconfigured(mut backends: Backends) -> Backends {
    let service = ServiceOptions::default();
    let backup = BackupOptions::default();
    backends.settings = Settings { service, backup, components: Vec::new(), ..backends.settings };
    backends
}

/// Returns what has happened on both machines, without the parts that differ between two equal runs.
pub(super) fn effects(stage: &TestEnv) -> BTreeSet<String> {
    let path = stage.dir.path();
    let records = ["state", "bob"]
        .into_iter()
        .flat_map(|name| journal::History::open(&path.join(name)).read_all())
        .flatten();
    let changes = records.flat_map(|record| record.changes).filter_map(|announced| match announced.change {
        change @ (Change::Patch { .. } | Change::Cordon(_) | Change::Uncordon(_) | Change::DeleteNode(_)) => {
            Some(change.journal_key())
        }
        Change::RemoveMember { node, .. } => Some(format!("remove member {node}")),
        Change::Defragment(_) => Some("defragment".to_owned()),
        _ => None,
    });

    let files = |name: &str| std::fs::read_dir(path.join(name)).into_iter().flatten().flatten();
    let commands = files("trace").map(|file| format!("ran {}", file.file_name().display()));
    let uploads =
        files("offsite").filter_map(|file| Some(format!("uploaded .{}", file.path().extension()?.display())));
    let machines = stage.sim.machines();
    let reboots = machines.iter().map(|machine| format!("{} booted {}", machine.name(), machine.reboots()));
    let cordoned = stage.nodes().into_iter().filter(|node| node["spec"]["unschedulable"] == true);
    let cordoned = cordoned.map(|node| format!("{} is cordoned", node["metadata"]["name"]));
    changes.chain(commands).chain(uploads).chain(reboots).chain(cordoned).collect()
}

/// Follows a run, and interrupts it at the first step start for which `stops` returns true. Includes the
/// steps of node runs.
pub(super) async fn follow(
    stage: &TestEnv,
    mut run: RunDriver,
    mut stops: impl FnMut(&Step) -> bool,
) -> RunView {
    run.run.commands = tokio::sync::mpsc::channel(1).0;
    while let Some(event) = run.next_event().await {
        let (view, change) = match &event.change {
            RunChange::Child { step, child } => {
                let turn = run.view().roll.as_ref().and_then(|roll| roll.node_run(*step));
                (turn.and_then(|turn| turn.child.as_deref()), &child.change)
            }
            change => (Some(run.view()), change),
        };

        let (Some(view), RunChange::StepStarted { step, .. }) = (view, change) else { continue };
        let step = &view.steps[*step].step;
        if stops(step) {
            run.run.cancel.cancel();
        } else if step.kind == StepKind::Join && !run.run.cancel.is_cancelled() {
            stage.sim.replace(step.node.as_ref().expect("a node").as_str()).expect("a new machine");
        }
    }

    // Lets the run's task release the journal.
    tokio::time::sleep(Duration::from_secs(1)).await;
    run.view().clone()
}

pub(super) async fn interrupted(stage: &TestEnv, request: &Request, at: StepKind) -> String {
    let view = follow(stage, start_run(&stage.backends, request).await, |step| step.kind == at).await;
    assert_eq!(view.state, RunState::Interrupted, "{view:#?}");
    view.id.to_string()
}

pub(super) async fn approved(backends: &Backends, id: &str, aborts: bool) -> Record {
    let mut record = find_record(backends, id).await.expect("a journal");
    record.approval = Some(review(backends, &record, aborts).expect("a review").digest);
    record
}

/// Interrupts one run at each of its steps, and resumes it each time with an empty configuration: twice on
/// one machine, then twice on another, and so on.
async fn assert_resumes_from_every_step(scenario: &str, request: &Request, expected_effects: &[&str]) {
    let uninterrupted = configured(scenario);
    let view = follow(&uninterrupted, start_run(&uninterrupted.backends, request).await, |_| false).await;
    assert_eq!(view.state, RunState::Done, "{view:#?}");

    let expected = effects(&uninterrupted);
    for effect in expected_effects {
        assert!(expected.iter().any(|known| known.contains(effect)), "{effect}: {expected:#?}");
    }

    let stage = configured(scenario);
    let machines = [unconfigured(stage.backends.clone()), unconfigured(bobs_backends(&stage))];
    let mut run = start_run(&stage.backends, request).await;
    let mut seen = BTreeSet::new();
    let stride = sized(3, 1);
    for round in 0.. {
        let mut stopped = false;
        let stop_once = |step: &Step| {
            let stops = !stopped && seen.insert((step.kind, step.node.clone())) && seen.len() % stride == 0;
            stopped |= stops;
            stops
        };
        let view = follow(&stage, run, stop_once).await;
        if view.state == RunState::Done {
            break;
        }

        // A local command that was cut off is reported once instead of being repeated silently.
        let is_reported = || format!("{view:?}").contains("result is unknown");
        assert!(round < 100 && (stopped || is_reported()), "round {round}: {view:#?}");

        let id = view.id.as_str();
        let backends = &machines[round / 2 % 2];
        // A run has a copy only once it holds the lock.
        let backends = if find_record(backends, id).await.is_ok() { backends } else { &machines[0] };
        let mut record = approved(backends, id, false).await;
        // The machine that started the run needs no approval.
        record.approval.take_if(|_| backends.settings.holder == stage.backends.settings.holder);
        run = take_over(backends, &record, false).await.unwrap_or_else(|report| panic!("{round}: {report}"));
    }

    assert_eq!(effects(&stage), expected);
    let applicable = view.steps.iter().filter(|step| step.step.not_applicable.is_none());
    // A step that never waits can finish before the interrupt arrives.
    assert!(seen.len() * 2 >= applicable.count(), "{seen:?}");
}

#[tokio::test(start_paused = true)]
async fn reboot_resumes_from_every_step_without_configuration() {
    let effects = ["uname -r", "ran before", "ran after", "uploaded .age", "cp-2 booted 1"];
    Box::pin(assert_resumes_from_every_step(SMALL, &request(Kind::Reboot, &["cp-2"]), &effects)).await;
}

#[tokio::test(start_paused = true)]
async fn roll_resumes_from_every_step_without_configuration() {
    let request = roll(RollAction::Reboot, &["worker-1", "worker-2"]);
    Box::pin(assert_resumes_from_every_step(SMALL, &request, &["worker-2: uname -r"])).await;
}

#[tokio::test(start_paused = true)]
async fn command_roll_resumes_from_every_step_without_configuration() {
    let request = roll(RollAction::Command("renew".to_owned()), &["worker-1", "worker-2"]);
    let effects = ["ran renew-worker-2-worker", "ran guard-worker-2", "ran check-worker-2"];
    Box::pin(assert_resumes_from_every_step(SMALL, &request, &effects)).await;
}

#[tokio::test(start_paused = true)]
async fn upgrade_resumes_from_every_step_without_configuration() {
    let request = roll("upgrade:v1.34.3".parse().expect("an action"), &["cp-1", "cp-2", "cp-3"]);
    Box::pin(assert_resumes_from_every_step(SMALL, &request, &["kubeadm upgrade node --patches="])).await;
}

#[tokio::test(start_paused = true)]
async fn replacement_resumes_from_every_step_without_configuration() {
    let effects = ["ran provision-cp-2", "remove member cp-2"];
    Box::pin(assert_resumes_from_every_step("lost-master", &request(Kind::Replace, &["cp-2"]), &effects))
        .await;
}

#[tokio::test(start_paused = true)]
async fn short_runs_resume_from_every_step_without_configuration() {
    let mut drain = request(Kind::Drain, &["worker-1", "cp-1", "cp-2"]);
    drain.drain.parallel = 2;

    let cases = [
        (request(Kind::Cordon, &["worker-1", "worker-2"]), "cordon worker-2"),
        (drain, "cordon cp-2"),
        (roll(RollAction::DrainOnly, &["worker-1"]), "cordon worker-1"),
        (request(Kind::Snapshot, &[]), "uploaded .age"),
    ];

    for (request, effect) in cases {
        Box::pin(assert_resumes_from_every_step(SMALL, &request, &[effect])).await;
    }

    let defrag = request(Kind::Defrag, &[]);
    Box::pin(assert_resumes_from_every_step(SMALL, &defrag, &["uploaded .age", "defragment"])).await;

    let cordoned =
        "[[node]]\nname = 'worker-1'\ncordoned = true\n[[node]]\nname = 'worker-2'\ncordoned = true\n";
    let uncordon = request(Kind::Uncordon, &["worker-1", "worker-2"]);
    Box::pin(assert_resumes_from_every_step(cordoned, &uncordon, &["uncordon worker-2"])).await;
}

#[tokio::test(start_paused = true)]
async fn command_with_a_secret_is_not_stored_and_must_be_configured_locally() {
    let mut stage = TestEnv::new(SMALL);
    let with_token = |token| Some(command(&["echo", "--token", token]));
    stage.backends.settings.service.patch = with_token("PLANTED-hunter2");
    let id = interrupted(&stage, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
    let record = find_record(&stage.backends, &id).await.expect("a journal");
    assert!(!std::fs::read_to_string(&record.path).expect("readable").contains("hunter2"));
    let refused =
        take_over(&unconfigured(stage.backends.clone()), &record, false).await.expect_err("refused");
    assert!(
        refused.causes[0].contains("echo --token [removed]") && refused.causes[0].contains("--patch-command")
    );

    let mut colleague = bobs_backends(&stage);
    colleague.settings.service.patch = with_token("another-token");
    let record = find_record(&colleague, &id).await.expect("a copy");
    let run = take_over(&colleague, &record, false).await.expect("no approval is needed");
    assert!(follow(&stage, run, |_| false).await.has_completed(StepKind::Patch));
}

#[tokio::test(start_paused = true)]
async fn replacement_stops_if_its_management_controller_is_not_configured() {
    let mut stage = TestEnv::new("lost-master");
    let bmc = Bmc {
        host: "127.0.0.1".to_owned(),
        port: None,
        user: "admin".to_owned(),
        password: PasswordSource::Command(vec!["false".to_owned()]),
        protocol: Protocol::Ipmi(IpmiOptions {
            program: "false".into(),
            interface: "lanplus".to_owned(),
            legacy_boot: false,
        }),
    };
    stage.backends.settings.service.bmc.insert("cp-2".into(), bmc);

    let id = interrupted(&stage, &request(Kind::Replace, &["cp-2"]), StepKind::Preflight).await;
    let backends = unconfigured(stage.backends.clone());
    let refused = review(&backends, &find_record(&backends, &id).await.expect("a journal"), false)
        .expect_err("refused");
    assert_eq!(refused.kind, FailureKind::Denied);
    assert_eq!(refused.causes, ["BMC of cp-2; set [cluster.CONTEXT.bmc.cp-2]"]);
}

#[tokio::test(start_paused = true)]
async fn abort_runs_the_after_hook_of_the_run() {
    let stage = configured(SMALL);
    let id = interrupted(&stage, &request(Kind::Reboot, &["worker-1"]), StepKind::Drain).await;
    let colleague = unconfigured(bobs_backends(&stage));
    let record = find_record(&colleague, &id).await.expect("a copy");
    let refused = take_over(&colleague, &record, true).await.expect_err("refused");
    assert!(matches!(&refused.causes[..], [hook] if hook.starts_with("after hook")), "{refused}");
    let run = take_over(&colleague, &approved(&colleague, &id, true).await, true).await.expect("approved");
    assert_eq!(follow(&stage, run, |_| false).await.state, RunState::Aborted);
    assert!(effects(&stage).contains("ran after"));
}

#[tokio::test(start_paused = true)]
async fn journal_without_specification_keeps_the_patch_that_its_plan_shows() {
    let stage = configured(SMALL);
    let id = interrupted(&stage, &roll(RollAction::Reboot, &["worker-1", "worker-2"]), StepKind::Drain).await;
    let path = find_record(&stage.backends, &id).await.expect("a journal").path;
    let text = std::fs::read_to_string(&path).expect("readable");
    let (header, rest) = text.split_once('\n').expect("a header");
    let mut header: serde_json::Value = serde_json::from_str(header).expect("JSON");
    header.as_object_mut().expect("an object").remove("spec").expect("a specification");
    std::fs::write(&path, format!("{header}\n{rest}")).expect("written");

    let mut backends = unconfigured(stage.backends.clone());
    let record = find_record(&backends, &id).await.expect("a journal");
    let refused = review(&backends, &record, false).expect_err("the hook is not configured");
    assert!(refused.causes[0].contains("[cluster.CONTEXT.around] after"), "{refused}");
    backends.settings.service.after = stage.backends.settings.service.after.clone();
    let view = follow(&stage, take_over(&backends, &record, false).await.expect("resumed"), |_| false).await;
    assert_eq!(view.state, RunState::Done, "{view:#?}");
    assert!(effects(&stage).contains("run on the host of worker-2: uname -r"));
    let view = format!("{view:?}");
    assert!(view.contains("resolver not checked") && !view.contains("fewer pods than before"), "{view}");
}
