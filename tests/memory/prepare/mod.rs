//! The plan, the confirmation dialog and the run agree on whether a run can start.

mod agreement;
mod hosts;
mod platforms;
mod setup;

use crossterm::event::{KeyCode, KeyModifiers};
use pitstop::domain::base::failure::Failure;
use pitstop::domain::base::ids::NodeName;
use pitstop::domain::health::upgrade::Upgrade;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunState};
use pitstop::domain::run::roll::{RollAction, RollGroup, RollOptions};
use pitstop::engine::prepare;
use pitstop::engine::prepare::Readiness;
use pitstop::engine::service::CommandSpec;
use pitstop::engine::{Backends, Caller, Prepared};
use pitstop::sim::store::resources::CONFIG_MAPS;
use pitstop_testkit::User;
use pitstop_testkit::console::with_console_sized;
use pitstop_testkit::env::TestEnv;
use std::time::Duration;
use tokio::time::Instant;

fn request(kind: Kind, nodes: &[&str]) -> Request {
    Request::new(kind, nodes.iter().map(|node| NodeName::from(*node)).collect())
}

fn roll(action: RollAction, nodes: &[&str]) -> Request {
    Request {
        roll: Some(Box::new(RollOptions { action, ..RollOptions::default() })),
        ..request(Kind::Roll, nodes)
    }
}

fn upgrade(nodes: &[&str]) -> Request {
    roll(RollAction::Upgrade(Upgrade { to: "v1.34.3".parse().unwrap(), reboots: false }), nodes)
}

async fn plan(backends: &Backends, request: &Request) -> Prepared {
    prepare(backends, &Policy::default(), request, &Caller::Plan).await.expect("a plan")
}

/// How far a run with `--yes` gets before it changes a node.
#[derive(Debug)]
enum Start {
    /// It reached its first change to a node.
    Passed,
    Refused(Failure),
    /// It reached its forecast, which ended with this warning.
    Warned(String),
}

async fn run(backends: &Backends, request: &Request) -> Start {
    let policy = Policy::default();
    let prepared = prepare(backends, &policy, request, &Caller::Unattended).await.expect("a plan");
    if let Some(failure) = prepared.refusals.first() {
        return Start::Refused(failure.clone());
    }

    let steps = prepared.plan.steps.clone();
    let mut run = User::new(backends).begin_prepared(&prepared).await.expect("a run").run;
    let is_preparation =
        |kind: StepKind| !kind.is_mutating() || matches!(kind, StepKind::Lock | StepKind::Backup);
    let result = loop {
        match run.events.recv().await.expect("an event").change {
            RunChange::StepStarted { step, .. } if !is_preparation(steps[step].kind) => break Start::Passed,
            RunChange::StepEnded { outcome: Outcome::Failed(failure), .. } => break Start::Refused(failure),
            RunChange::StepEnded { outcome: Outcome::Warned(text), .. } => break Start::Warned(text),
            _ => {}
        }
    };

    run.cancel.cancel();
    while run.events.recv().await.is_some() {}
    result
}

/// Asserts that both the plan and the run are refused with `reason`, and returns how long the run took.
async fn assert_refused(backends: &Backends, request: &Request, reason: &str) -> Duration {
    let prepared = Box::pin(plan(backends, request)).await;
    assert_eq!(prepared.readiness(), Readiness::Refused);
    assert!(prepared.refusals[0].to_line().contains(reason), "{}", prepared.refusals[0]);
    let started = Instant::now();
    let Start::Refused(failure) = Box::pin(run(backends, request)).await else {
        panic!("the run was not refused")
    };
    assert!(failure.to_line().contains(reason), "{failure}");
    started.elapsed()
}

fn forget_host_key(stage: &TestEnv, node: &str) {
    let machines = stage.sim.machines();
    let others = machines.iter().filter(|machine| machine.name() != node);
    let keys = stage
        .sim
        .credentials()
        .known_hosts(others.map(|machine| (machine.name(), machine.address().to_owned())));
    std::fs::write(stage.dir.path().join("known_hosts"), keys.unwrap()).unwrap();
}

#[tokio::test(start_paused = true)]
async fn plan_refuses_a_reboot_that_fails_preflight() {
    let stage = TestEnv::new("ailing");
    assert_refused(&stage.backends, &request(Kind::Reboot, &["cp-1"]), "kube-scheduler is missing on cp-2")
        .await;
}

#[tokio::test(start_paused = true)]
async fn host_access_failures_are_not_retried() {
    let stage = TestEnv::new("[[node]]\nname = \"worker-1\"\nhost = { sudo = \"password\" }\n");
    forget_host_key(&stage, "worker-2");
    let without_ssh = Backends { hosts: None, ..stage.backends.clone() };
    for (backends, node, reason) in [
        (&stage.backends, "worker-1", "could not verify sudo permission"),
        (&stage.backends, "worker-2", "host key"),
        (&without_ssh, "worker-3", "SSH is disabled"),
    ] {
        let took = assert_refused(backends, &request(Kind::Reboot, &[node]), reason).await;
        assert!(took < Duration::from_secs(3), "{node}: {took:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn roll_checks_the_hosts_of_later_nodes() {
    let stage = TestEnv::new("[[node]]\nname = \"worker-3\"\nhost = { sudo = \"password\" }\n");
    let mut request = roll(RollAction::Reboot, &["worker-1", "worker-3"]);
    assert_refused(&stage.backends, &request, "worker-3 (could not verify sudo permission").await;
    request.accept.insert("host-access".into(), "fixed before it is reached".into());
    assert_eq!(plan(&stage.backends, &request).await.readiness(), Readiness::Ready);
    assert!(matches!(run(&stage.backends, &request).await, Start::Passed));
}

#[tokio::test(start_paused = true)]
async fn a_busy_package_manager_on_a_later_node_does_not_refuse_a_roll() {
    let stage = TestEnv::new("[[node]]\nname = \"worker-3\"\nhost = { upgrading = true }\n");
    let request = roll(RollAction::Reboot, &["worker-1", "worker-3"]);
    assert_eq!(plan(&stage.backends, &request).await.readiness(), Readiness::Ready);
}

#[tokio::test(start_paused = true)]
async fn drain_only_roll_needs_no_ssh() {
    let stage = TestEnv::new("");
    let backends = Backends { hosts: None, ..stage.backends.clone() };
    let request = roll(RollAction::DrainOnly, &["worker-1", "worker-2"]);
    assert_eq!(plan(&backends, &request).await.readiness(), Readiness::Ready);
    assert!(matches!(run(&backends, &request).await, Start::Passed));
}

#[tokio::test(start_paused = true)]
async fn missing_local_setup_is_refused_before_the_lock() {
    let stage = TestEnv::new("");
    assert_refused(&stage.backends, &request(Kind::PowerCycle, &["worker-1"]), "no BMC is configured").await;
    let mut backends = stage.backends.clone();
    backends.settings.service.after =
        Some(CommandSpec { argv: vec!["no-such-hook".into()], timeout: Duration::from_secs(1) });
    assert_refused(&backends, &request(Kind::Reboot, &["worker-1"]), "no-such-hook").await;
    std::fs::write(&stage.backends.settings.snapshot_dir, "").unwrap();
    assert_refused(&stage.backends, &request(Kind::Reboot, &["cp-1"]), "cannot store a snapshot").await;
}

#[tokio::test(start_paused = true)]
async fn etcd_downgrade_is_refused_until_the_image_is_pinned() {
    let stage = TestEnv::new("[cluster]\netcd = \"3.6.9\"\n[size]\nworkers = 1\n");
    let request = upgrade(&["cp-1", "cp-2", "cp-3"]);
    assert_refused(&stage.backends, &request, "etcd would be downgraded from 3.6.9-0").await;
    let pin = |map: &mut serde_json::Value| {
        let config = "kubernetesVersion: v1.34.2\netcd:\n  local:\n    imageTag: 3.6.9-0\n";
        map["data"]["ClusterConfiguration"] = config.into();
    };
    stage.sim.store().modify(&CONFIG_MAPS, "kube-system", "kubeadm-config", pin).unwrap();
    assert!(plan(&stage.backends, &request).await.refusals.is_empty());
}

#[tokio::test(start_paused = true)]
async fn plan_shows_the_images_of_the_next_minor_or_why_they_are_unknown() {
    let action = RollAction::Upgrade(Upgrade { to: "v1.35.3".parse().unwrap(), reboots: false });
    let request = roll(action, &["cp-1", "cp-2", "cp-3"]);
    let stage = TestEnv::new("[size]\nworkers = 1\n");
    let versions = plan(&stage.backends, &request).await.upgrade.expect("an upgrade").versions;
    let planned = |name: &str| &versions.iter().find(|change| change.component == name).unwrap().then;
    assert_eq!([planned("etcd"), planned("coredns")], ["3.6.6-0", "v1.13.1"]);

    let stage = TestEnv::new("[cluster]\netcd = '3.6.9'\n[size]\nworkers = 1\n");
    let refusals = plan(&stage.backends, &request).await.refusals;
    assert!(
        refusals[0].to_line().contains("etcd would be downgraded from 3.6.9-0 to 3.6.6-0"),
        "{refusals:?}"
    );

    let stage =
        TestEnv::new("[size]\nworkers = 1\n[[node]]\nname = 'cp-1'\nhost = { upgrade = 'no-version' }\n");
    let warnings = plan(&stage.backends, &request).await.warnings.join("\n");
    assert!(
        warnings.contains("versions of v1.35.3 are unknown") && warnings.contains("not found"),
        "{warnings}"
    );
}

#[tokio::test(start_paused = true)]
async fn upgrade_ignores_a_node_that_has_the_version() {
    let stage = TestEnv::new(
        "[size]\ncontrol_planes = 1\nworkers = 3\n[[node]]\nname = \"worker-1\"\nversion = \"v1.34.3\"\n",
    );
    // worker-1 needs no upgrade.
    stage.excuse("success/not-serviced");
    forget_host_key(&stage, "worker-1");
    let request = Request { outage: true, ..upgrade(&["cp-1", "worker-1", "worker-2", "worker-3"]) };
    let prepared = plan(&stage.backends, &request).await;
    assert_eq!(prepared.readiness(), Readiness::Ready, "{:?}", prepared.refusals);
    let turns = &prepared.plan.roll.as_ref().unwrap().nodes;
    assert_eq!(turns.iter().find(|turn| turn.group == RollGroup::Canary).unwrap().node.as_str(), "worker-2");
    assert_eq!(prepared.forecast.as_ref().unwrap().nodes.len(), 3);
    assert!(prepared.estimate.as_ref().unwrap().summary.contains("2 workers"));

    let mut run = User::new(&stage.backends).begin_prepared(&prepared).await.expect("a run").run;
    drop(run.commands);
    let mut end = None;
    while let Some(event) = run.events.recv().await {
        if let RunChange::Finished { state, .. } = event.change {
            end = Some(state);
        }
    }
    assert_eq!(end, Some(RunState::Done));
    assert!(stage.nodes().iter().all(|node| node["status"]["nodeInfo"]["kubeletVersion"] == "v1.34.3"));
}

#[test]
fn dialog_shows_the_preflight_result() {
    with_console_sized(
        (80, 24),
        "[[node]]\nname = \"cp-2\"\nhost = { sudo = \"password\" }\n",
        async |desk, _| {
            desk.wait_for("can lose 1").await;
            desk.type_line(":reboot cp-2").await;
            let screen = desk.wait_for("Drain: checking").await;
            assert!(!screen.contains("will finish"), "{screen}");
            let screen = desk.wait_for("Preflight failed: could not verify sudo permission").await;
            assert!(!screen.contains("will finish"), "{screen}");
            desk.press(KeyCode::Esc, KeyModifiers::NONE).await;
            desk.wait_until_gone("Reboot cp-2?").await;
            desk.type_line(":reboot cp-1").await;
            assert!(desk.wait_for("checks passed").await.contains("will finish"));
            desk.hang_up();
        },
    );
}

#[tokio::test(start_paused = true)]
async fn window_must_also_be_open_by_the_clock_of_the_cluster() {
    const HOUR: i64 = 3_600_000;

    let env = TestEnv::new("size = { control_planes = 1, workers = 2 }\n");
    let mut backends = env.backends.clone();
    let now = pitstop::backend::clock::now().0;
    let [from, to] = [now - HOUR, now + HOUR].map(pitstop::domain::Stamp);
    backends.settings.timing.windows = crate::safety::window::daily_window(from, to);

    let is_daytime = (6..18).contains(&(now / HOUR % 24));
    let far_off = if is_daytime { "Thu, 01 Jan 2026 00:00:00 GMT" } else { "Thu, 01 Jan 2026 12:00:00 GMT" };
    for (date, expected) in [(None, (0, 0)), (Some(far_off), (1, 1))] {
        let mut network = crate::handover::network::Network::default();
        network.date = date;
        backends.cluster = network.cluster(&env.sim);
        let drain = request(Kind::Drain, &["worker-1"]);
        let prepared =
            prepare(&backends, &Policy::default(), &drain, &Caller::Unattended).await.expect("a plan");
        assert_eq!((prepared.warnings.len(), prepared.refusals.len()), expected);
    }
}
