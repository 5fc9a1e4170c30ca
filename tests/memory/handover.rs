//! Tests for resuming a run from another machine: the journal copy in the cluster, when a takeover is allowed, and how
//! the original process behaves when it wakes up.

mod fleet;
mod intent;
mod liveness;
mod network;
mod patch;
mod spec;
mod tampering;

use crate::stage::Stage;
use network::Network;
use pitstop::backend::kube::Cluster;
use pitstop::domain::change::Change;
use pitstop::domain::config::Policy;
use pitstop::domain::guard::{Confirmation, GuardInput, PermitFor, Request, grant, grant_for};
use pitstop::domain::ids::OpId;
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::report::{FailureKind, Report};
use pitstop::domain::run::{RunChange, RunEvent, RunState, RunView};
use pitstop::engine::account::{RunReport, markdown};
use pitstop::engine::elsewhere::{runs, to_take_over};
use pitstop::engine::journal::{self, Record};
use pitstop::engine::reserved::Reserved;
use pitstop::engine::{Backends, PlanInput, Run, plan, put_back, resume, start};
use pitstop::sim::store::resources::CONFIG_MAPS;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::time::Duration;

const LIMIT: Duration = Duration::from_hours(3);

/// Returns the backends of a second user, with a separate state directory and a different context name for the same
/// cluster.
fn bob(stage: &Stage) -> Backends {
    let mut backends = stage.backends.clone();
    let sim = stage.sim.clone();
    backends.cluster =
        Cluster::from_connections(move || kube::Client::new(sim.endpoint(), "default"), "prod");
    backends.reserved = Reserved::default();
    backends.settings.context = "prod".into();
    backends.settings.holder = "bob@laptop".into();
    backends.settings.state_dir = stage.dir.path().join("bob");
    backends
}

/// A run with the view and warnings collected from its events.
struct Driven {
    run: Run,
    view: Option<RunView>,
    warnings: Vec<String>,
}

impl Driven {
    fn new(run: Run) -> Self {
        Self { run, view: None, warnings: Vec::new() }
    }

    fn view(&self) -> &RunView {
        self.view.as_ref().expect("a plan")
    }

    async fn next(&mut self) -> Option<RunEvent> {
        let event = tokio::time::timeout(LIMIT, self.run.events.recv()).await.expect("the run hangs")?;
        match &mut self.view {
            Some(view) => view.apply(&event),
            None => self.view = RunView::begin(&event),
        }
        if let RunChange::Noted { text, warn: true, .. } = &event.change {
            self.warnings.push(text.clone());
        }
        Some(event)
    }

    /// Consumes events until a step of this kind starts.
    async fn until(&mut self, kind: StepKind) {
        while let Some(event) = self.next().await {
            if let RunChange::StepStarted { step, .. } = event.change
                && self.view().steps[step].step.kind == kind
            {
                return;
            }
        }
        panic!("{kind:?} did not begin: {:?}", self.view());
    }

    /// Consumes the remaining events with the command channel closed, so that a failure ends the run.
    async fn finished(mut self) -> (RunView, Vec<String>) {
        self.run.commands = tokio::sync::mpsc::channel(1).0;
        while self.next().await.is_some() {}
        (self.view.expect("a plan"), self.warnings)
    }
}

async fn begin(backends: &Backends, request: &Request) -> Driven {
    let facts = PlanInput::read(backends).await.expect("facts");
    let given = Confirmation::Flag { context: None };
    let permit = grant(&Policy::default(), request, GuardInput::of(&facts.cluster), given).expect("a permit");
    Driven::new(start(backends.clone(), plan(request, &facts), permit, OpId(1), true))
}

async fn found(backends: &Backends, id: &str) -> Result<Record, Report> {
    let here = journal::find(&backends.settings.state_dir, Some(id));
    to_take_over(backends, id, here, drop).await
}

async fn take_over(backends: &Backends, record: &Record, aborts: bool) -> Result<Driven, Report> {
    let request = record.request();
    let facts = PlanInput::read(backends).await.expect("facts");
    let world = if aborts { GuardInput::default() } else { GuardInput::of(&facts.cluster) };
    let permit_for =
        if aborts { PermitFor::PutBack } else { PermitFor::GoOn { has_asked: record.has_asked() } };
    let given = Confirmation::Flag { context: None };
    let permit = grant_for(permit_for, &Policy::default(), &request, world, given).expect("a permit");
    let take = if aborts { put_back } else { resume };
    Ok(Driven::new(take(backends.clone(), record, permit, OpId(2), true)?))
}

/// Returns the successful evictions. Each includes the pod's UID, because StatefulSet pods reuse their names.
fn evicted(stage: &Stage) -> Vec<String> {
    let history = stage.sim.store().history();
    let gone = history.iter().filter(|line| line.path.ends_with("/eviction") && line.code < 300);
    gone.map(|line| format!("{} {}", line.path, line.body["deleteOptions"]["preconditions"]["uid"])).collect()
}

async fn check_world(stage: &Stage, node: &str, reboots: u32, name: &str) {
    assert_eq!(stage.sim.machine(node).expect("a machine").reboots(), reboots, "{name}: reboots");
    let all = evicted(stage);
    assert_eq!(all.iter().collect::<BTreeSet<_>>().len(), all.len(), "{name}: evicted twice: {all:?}");
    let row = stage.backends.cluster.node(&node.into()).await.expect("the node");
    assert!(!row.cordoned && row.cordon.is_none(), "{name}: {row:?}");
    let lock = stage.backends.cluster.lease_read("kube-system").await.expect("readable");
    assert_eq!(lock, None, "{name}");
}

/// The steps at which the original process is suspended, and whether it wakes up while the resumed run is still in
/// progress.
const LOST: [(StepKind, bool); 13] = [
    (StepKind::Backup, false),
    (StepKind::Cordon, false),
    (StepKind::MoveLeader, false),
    (StepKind::Drain, true),
    (StepKind::Residual, false),
    (StepKind::Recheck, false),
    (StepKind::Reboot, true),
    (StepKind::Down, false),
    (StepKind::Back, true),
    (StepKind::Verify, false),
    (StepKind::Uncordon, true),
    (StepKind::Settle, false),
    (StepKind::Unlock, false),
];

#[tokio::test(start_paused = true)]
async fn a_reboot_is_resumed_elsewhere_from_every_step_and_its_first_process_changes_nothing_more() {
    for (at, (kind, wakes_early)) in LOST.into_iter().enumerate() {
        let node = if at % 2 == 0 { "cp-2" } else { "worker-1" };
        let name = format!("{node} lost at {kind:?}");
        let stage = Stage::new("default");
        let network = Network::default();
        let mut ann = stage.backends.clone();
        ann.cluster = network.cluster(&stage.sim);
        let mut first = begin(&ann, &Request::new(Kind::Reboot, vec![node.into()])).await;
        first.until(kind).await;
        network.stop();
        let id = first.run.id.to_string();

        let bob = bob(&stage);
        let record = found(&bob, &id).await.unwrap_or_else(|report| panic!("{name}: {report}"));
        let mut second = take_over(&bob, &record, false).await.expect("taken over");
        if wakes_early {
            second.until(StepKind::Settle).await;
            network.wake();
            tokio::time::sleep(Duration::from_mins(1)).await;
        }
        let (view, warnings) = second.finished().await;
        assert_eq!(view.state, RunState::Done, "{name}: {warnings:?} {view:#?}");
        check_world(&stage, node, 1, &name).await;

        network.wake();
        let (view, warnings) = first.finished().await;
        assert_eq!(network.changes(), Vec::<String>::new(), "{name}: changed by the first process");
        check_world(&stage, node, 1, &name).await;
        // A process that only had to release the lock has completed the run.
        if kind != StepKind::Unlock {
            assert_ne!(view.state, RunState::Done, "{name}");
            assert!(warnings.iter().any(|text| text.contains("bob@laptop")), "{name}: {warnings:?}");
        }
        assert!(view.left.is_empty(), "{name}: {:?}", view.left);
        // Both machines see the run as done.
        let done = found(&ann, &id).await.expect("its newest journal");
        assert_eq!(done.state(), RunState::Done, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reboot_is_aborted_elsewhere() {
    // If the process stops right after the cordon, the journal copy does not yet record that step.
    for is_cordoning in [true, false] {
        let stage = Stage::new("default");
        let mut network = Network::default();
        network.stops_after = is_cordoning.then_some("/nodes/");
        let mut ann = stage.backends.clone();
        ann.cluster = network.cluster(&stage.sim);
        let mut first = begin(&ann, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
        first.until(if is_cordoning { StepKind::Cordon } else { StepKind::Residual }).await;
        while !first.view().changes().is_sure(&Change::Cordon("worker-1".into())) {
            first.next().await.expect("it cordons");
        }
        network.stop();
        let bob = bob(&stage);
        let record = found(&bob, first.run.id.as_str()).await.expect("its copy");
        assert_eq!(record.view.as_ref().map(|view| view.has_done(StepKind::Cordon)), Some(!is_cordoning));
        let (view, warnings) = take_over(&bob, &record, true).await.expect("taken over").finished().await;
        assert_eq!(view.state, RunState::Aborted, "{warnings:?} {view:#?}");
        check_world(&stage, "worker-1", 0, "aborted").await;
        let record = journal::find(&bob.settings.state_dir, None).expect("a journal");
        assert!(markdown(&RunReport::new(&record)).contains("bob@laptop"));
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_that_lives_is_not_taken_over() {
    let stage = Stage::new("default");
    let mut first = begin(&stage.backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    first.until(StepKind::Drain).await;
    let id = first.run.id.to_string();
    let bob = bob(&stage);
    let listed = runs(&bob).await.expect("readable");
    let [Ok(record)] = listed.as_slice() else { panic!("{listed:?}") };
    assert!(record.is_alive && record.header.context == "prod" && record.header.holder == "ann@desk");
    let telling = first.finished();
    let (refused, (view, _)) = tokio::join!(found(&bob, &id), telling);
    let refused = refused.expect_err("it lives");
    assert_eq!(refused.kind, FailureKind::Denied);
    assert!(refused.message.contains("is under way: ann@desk"), "{refused}");
    assert_eq!(view.state, RunState::Done);
    assert!(journal::list(&bob.settings.state_dir).is_empty(), "nothing was installed");
}

#[tokio::test(start_paused = true)]
async fn without_the_right_a_run_goes_on_and_says_once_that_it_cannot_be_handed_over() {
    let stage = Stage::new("default");
    let mut network = Network::default();
    network.denies = Some("/configmaps");
    let mut ann = stage.backends.clone();
    ann.cluster = network.cluster(&stage.sim);
    let run = begin(&ann, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    let (view, warnings) = run.finished().await;
    assert_eq!(view.state, RunState::Done, "{view:#?}");
    let told = warnings.iter().filter(|text| text.contains("can be resumed only on this machine"));
    assert_eq!(told.count(), 1, "{warnings:?}");
}

fn tamper(stage: &Stage, change: impl FnOnce(&mut Value)) {
    stage.sim.store().modify(&CONFIG_MAPS, "kube-system", "pitstop", change).expect("the copies");
}

#[tokio::test(start_paused = true)]
async fn copies_that_somebody_damaged_say_what_they_are() {
    let stage = Stage::new("default");
    let run = begin(&stage.backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    let id = run.run.id.to_string();
    assert_eq!(run.finished().await.0.state, RunState::Done);
    let bob = bob(&stage);
    let name = format!("{id}.v1.gz");
    let zeros = "H4sIAAAAAAAAA2NgGAWjYBSMVAAALiYPJAAEAAA=";
    for (bytes, words) in [
        (json!("bm90IGd6aXA="), "cannot be read"),
        (json!("H4sI"), "cannot be read"),
        (json!(""), "cannot be read"),
        (json!("%%%"), "cannot be read"),
        (json!(zeros), "cannot be read"),
    ] {
        tamper(&stage, |map| map["binaryData"][&name] = bytes.clone());
        let refused = found(&bob, &id).await.expect_err("it is damaged");
        assert!(refused.message.contains(words), "{bytes}: {refused}");
    }
    tamper(&stage, |map| map["binaryData"] = json!({format!("{id}.v2.gz"): "AAAA"}));
    let refused = found(&bob, &id).await.expect_err("it is newer");
    assert!(refused.message.contains("written by a newer pitstop (format 2"), "{refused}");
    // The next run deletes unreadable copies but keeps those in a newer format.
    tamper(&stage, |map| map["binaryData"]["old.v1.gz"] = json!("AAAA"));
    let run = begin(&stage.backends, &Request::new(Kind::Reboot, vec!["worker-1".into()])).await;
    assert_eq!(run.finished().await.0.state, RunState::Done);
    let map = stage.sim.store().get(&CONFIG_MAPS, "kube-system", "pitstop").expect("the copies");
    let names: Vec<&String> = map["binaryData"].as_object().expect("entries").keys().collect();
    assert!(names.len() == 2 && names.iter().any(|name| name.ends_with(".v2.gz")), "{names:?}");
}
