//! A resumed run checks again whatever stopped it, and never takes its own damage as the baseline.

use pitstop::domain::run::change::Change;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{Outcome, RunChange, RunCommand, RunState, RunView};
use pitstop::domain::run::roll::RollOptions;
use pitstop::engine::remote_runs::prepare_takeover;
use pitstop::engine::{Backends, Run, journal};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{NODES, PODS, STATEFUL_SETS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const WORKERS: [&str; 3] = ["worker-1", "worker-2", "worker-3"];

/// Three members without a PDB, one on each of the first three workers.
const SCENARIO: &str = r#"
[size]
control_planes = 1
workers = 4
[[workload]]
kind = "StatefulSet"
namespace = "keys"
name = "safe"
replicas = 3
spread = true
parallel = true
on_delete = true
"#;

/// Sets how long new members take to become Ready.
fn set_startup_time(stage: &TestEnv, time: &str) {
    let annotate = |set: &mut Value| {
        set["spec"]["template"]["metadata"]["annotations"]["sim.pitstop.dev/ready"] = json!(time);
    };
    stage.sim.store().modify(&STATEFUL_SETS, "keys", "safe", annotate).expect("the StatefulSet");
}

/// A cluster in which no restarted member becomes Ready.
fn sealed() -> TestEnv {
    let stage = TestEnv::new(SCENARIO);
    set_startup_time(&stage, "100h");
    stage
}

fn is_ready(pod: &Arc<Value>) -> bool {
    let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
    conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
}

fn ready_members(stage: &TestEnv) -> usize {
    stage.sim.store().list(&PODS, Some("keys")).iter().filter(|pod| is_ready(pod)).count()
}

async fn repair(stage: &TestEnv) {
    set_startup_time(stage, "1s");
    let store = stage.sim.store();
    for pod in store.list(&PODS, Some("keys")).iter().filter(|pod| !is_ready(pod)) {
        let name = pod["metadata"]["name"].as_str().expect("a name");
        store.delete(&PODS, "keys", name, &DeleteOptions::default()).expect("deleted");
    }
    tokio::time::sleep(Duration::from_secs(30)).await;
}

/// Follows a run as `--yes` does: confirms steps until the first warning. Interrupts it at the event that
/// `kill` selects.
pub(crate) async fn follow(mut run: Run, kill: impl Fn(&RunChange) -> bool) -> RunView {
    let mut view: Option<RunView> = None;
    let mut has_warned: bool = false;
    while let Some(event) =
        tokio::time::timeout(Duration::from_hours(2), run.events.recv()).await.expect("no hang")
    {
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }
        if kill(&event.change) {
            run.cancel.cancel();
        }

        match event.change {
            RunChange::Held { .. } | RunChange::StepEnded { outcome: Outcome::Warned(_), .. } => {
                has_warned = true;
            }
            RunChange::State { state: RunState::Waiting, .. } if !has_warned => {
                let step = view.as_ref().and_then(RunView::current).expect("a step");
                run.commands.send(RunCommand::Confirm(step)).await.expect("a listener");
            }
            RunChange::State { state: RunState::Waiting | RunState::Failed, .. } => {
                run.commands = tokio::sync::mpsc::channel(1).0;
            }
            _ => {}
        }
    }
    view.expect("a plan")
}

async fn begin(stage: &TestEnv, kind: Kind, canary: bool) -> Run {
    let roll = (kind == Kind::Roll).then(|| Box::new(RollOptions { canary, ..RollOptions::default() }));
    let request = Request { roll, ..Request::new(kind, WORKERS.map(Into::into).to_vec()) };
    User::new(&stage.backends).automatic(kind == Kind::Roll).begin(&request).await.run
}

async fn resumed(backends: &Backends, view: &RunView, accept: &[&str]) -> Run {
    let local = journal::find(&backends.settings.state_dir, Some(view.id.as_str()));
    let record = prepare_takeover(backends, view.id.as_str(), local, drop).await.expect("a journal");
    User::new(backends)
        .accepting(accept)
        .automatic(view.kind == Kind::Roll)
        .resume(&record)
        .await
        .expect("resumable")
        .run
}

pub(crate) async fn resume_to_end(backends: &Backends, view: &RunView, accept: &[&str]) -> RunView {
    follow(resumed(backends, view, accept).await, |_| false).await
}

pub(crate) fn other_machine(stage: &TestEnv) -> Backends {
    let mut backends = stage.backends.clone();
    backends.settings.holder = "bob@laptop".into();
    backends.settings.state_dir = stage.dir.path().join("bob");
    backends
}

fn open_findings(view: &RunView) -> Vec<&str> {
    let gates = view.steps.iter().flat_map(|step| &step.gates);
    gates.filter(|gate| !gate.verdict.allows_progress()).map(|gate| gate.name.as_str()).collect()
}

#[tokio::test(start_paused = true)]
async fn resumed_roll_stops_until_the_application_recovers() {
    for canary in [false, true] {
        let stage = sealed();
        let mut view = follow(begin(&stage, Kind::Roll, canary).await, |_| false).await;
        assert_eq!(open_findings(&view), ["applications"]);

        let elsewhere = other_machine(&stage);
        for backends in [&stage.backends, &stage.backends, &elsewhere] {
            view = resume_to_end(backends, &view, &[]).await;
            assert_eq!((view.state, ready_members(&stage)), (RunState::Interrupted, 2));
            let why = view.held.as_deref().unwrap_or_default();
            assert!(why.contains("keys/safe has 2/3 pods Ready"), "{why}");
        }

        repair(&stage).await;
        view = resume_to_end(&elsewhere, &view, &[]).await;
        assert_eq!((view.state, ready_members(&stage)), (RunState::Done, 3), "{:?}", view.held);
        assert_eq!(open_findings(&view), Vec::<&str>::new());
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_drain_stops_until_the_application_recovers() {
    let stage = sealed();
    let mut view = follow(begin(&stage, Kind::Drain, false).await, |_| false).await;
    for _ in 0..2 {
        view = resume_to_end(&stage.backends, &view, &[]).await;
        assert_eq!((view.state, ready_members(&stage)), (RunState::Interrupted, 2));
    }
    repair(&stage).await;
    view = resume_to_end(&stage.backends, &view, &[]).await;
    let drains = view.steps.iter().filter(|step| step.step.kind == StepKind::Drain && step.state.is_done());
    assert!(drains.count() > 1, "{:#?}", view.steps);
}

#[tokio::test(start_paused = true)]
async fn killed_roll_does_not_evict_the_next_member() {
    let is_finding = |change: &RunChange| {
        matches!(change, RunChange::Child { child, .. }
            if matches!(&child.change, RunChange::GateRead { gate, .. } if gate.name == "applications"))
    };

    let is_reboot = |change: &RunChange| matches!(change, RunChange::Child { child, .. } if matches!(child.change, RunChange::RequestSent { .. }));
    let kills: [fn(&RunChange) -> bool; 2] = [is_finding, is_reboot];
    for kill in kills {
        let stage = sealed();
        let mut view = follow(begin(&stage, Kind::Roll, false).await, kill).await;
        for _ in 0..2 {
            view = resume_to_end(&stage.backends, &view, &[]).await;
            assert_eq!((view.state, ready_members(&stage)), (RunState::Interrupted, 2));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn finding_accepted_on_resume_holds_for_the_rest_of_the_run() {
    for kind in [Kind::Roll, Kind::Drain] {
        let stage = sealed();
        let view = follow(begin(&stage, kind, false).await, |_| false).await;
        let view = resume_to_end(&stage.backends, &view, &["last-check"]).await;
        assert_eq!(ready_members(&stage), 2, "{kind}: another name accepts nothing");
        // The last member would return with a template that no Ready pod runs.
        let run = resumed(&stage.backends, &view, &["applications", "last-replica:keys/safe"]).await;
        let view = follow(run, |change| matches!(change, RunChange::Decided { .. })).await;
        assert_eq!(view.state, RunState::Interrupted, "{kind}");
        let view = resume_to_end(&stage.backends, &view, &[]).await;
        assert_eq!((view.state, ready_members(&stage)), (RunState::Done, 0), "{kind}: {:?}", view.held);
    }
}

#[tokio::test(start_paused = true)]
async fn resumed_roll_repeats_the_last_check() {
    let mut stage = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 4\n");
    stage.backends.settings.timing.settle = Duration::from_secs(45);

    let bystander = stage.sim.machine("worker-4").expect("a machine");
    let fail_after_uncordon = |change: &RunChange| {
        if let RunChange::Child { child, .. } = change
            && matches!(&child.change, RunChange::Recorded { what: Change::Uncordon(_), .. })
        {
            bystander.power_off();
            let not_ready = |node: &mut Value| {
                node["status"]["conditions"] = json!([{"type": "Ready", "status": "False"}]);
            };
            stage.sim.store().modify(&NODES, "", "worker-4", not_ready).expect("the node");
        }
        false
    };

    let view = follow(begin(&stage, Kind::Roll, false).await, fail_after_uncordon).await;
    // The DaemonSets of worker-1 also lose their pods on worker-4. Accept that, so that only the last check
    // holds the roll.
    assert_eq!(open_findings(&view), ["last-check", "applications"]);

    let mut gates = view.steps.iter().flat_map(|step| &step.gates);
    let applications = gates.find(|gate| gate.name == "applications").expect("a finding");
    assert!(applications.evidence.contains("kube-proxy"), "{applications:?}");

    let view = resume_to_end(&stage.backends, &view, &["applications"]).await;
    let why = view.held.as_deref().unwrap_or_default();
    assert!(
        why.contains("last-check") && why.contains("worker-4") && !why.contains("applications:"),
        "{why}"
    );
    assert_eq!(stage.sim.machine("worker-2").expect("a machine").reboots(), 0);

    bystander.power_on();
    tokio::time::sleep(Duration::from_mins(5)).await;
    let view = resume_to_end(&stage.backends, &view, &[]).await;
    assert_eq!(view.state, RunState::Done, "{:?}", view.held);
}
