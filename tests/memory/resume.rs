//! Tests for resuming and aborting interrupted runs, in memory with a paused clock.

use crate::stage::Stage;
use pitstop::domain::cluster::ClusterState;
use pitstop::domain::config::{DrainOptions, Policy};
use pitstop::domain::found::LeftDifference;
use pitstop::domain::guard::{Confirmation, GuardInput, Permit, PermitFor, Request, grant, grant_for};
use pitstop::domain::ids::OpId;
use pitstop::domain::open_change::{OpenChange, OpenState};
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::report::Report;
use pitstop::domain::run::{Outcome, RunChange, RunEvent, RunState, RunView, StepState};
use pitstop::engine::account::{RunReport, markdown};
use pitstop::engine::journal::{self, Record};
use pitstop::engine::{Backends, PlanInput, Run, elsewhere, open_changes, plan, put_back, resume, start};
use pitstop::sim::store::resources::NODES;
use serde_json::json;
use std::time::Duration;

const NODE: &str = "worker-1";

fn request() -> Request {
    Request::new(Kind::Reboot, vec![NODE.into()])
}

async fn begin(backends: &Backends) -> Run {
    let facts = PlanInput::read(backends).await.expect("facts");
    let world = GuardInput::of(&facts.cluster);
    let permit = grant(&Policy::default(), &request(), world, Confirmation::Flag { context: None });
    start(backends.clone(), plan(&request(), &facts), permit.expect("a permit"), OpId(1), true)
}

/// Collects the view and the warnings from a run's events.
#[derive(Default)]
struct Told {
    view: Option<RunView>,
    warnings: Vec<String>,
}

impl Told {
    fn hear(&mut self, event: &RunEvent) {
        match &mut self.view {
            Some(view) => view.apply(event),
            None => self.view = RunView::begin(event),
        }
        if let RunChange::Noted { text, warn: true, .. } = &event.change {
            self.warnings.push(text.clone());
        }
    }

    fn view(&self) -> &RunView {
        self.view.as_ref().expect("a plan")
    }
}

/// Starts a reboot, cancels it when a step of this kind starts and returns its journal.
async fn left_at(stage: &Stage, kind: StepKind) -> Record {
    let mut run = begin(&stage.backends).await;
    let mut told = Told::default();
    while let Some(event) = run.events.recv().await {
        told.hear(&event);
        if let RunChange::StepStarted { step, .. } = event.change
            && told.view().steps[step].step.kind == kind
        {
            run.cancel.cancel();
        }
    }
    assert_eq!(told.view().state, RunState::Interrupted);
    record(stage).await
}

/// Waits for the run's task to release the journal, then returns it.
async fn record(stage: &Stage) -> Record {
    loop {
        let record = journal::find(&stage.backends.settings.state_dir, None).expect("a journal");
        if !record.is_alive {
            return record;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

async fn permit(backends: &Backends, permit_for: PermitFor) -> Permit {
    let cluster = ClusterState::of_nodes(backends.cluster.nodes().await.expect("nodes"));
    let world =
        if permit_for == PermitFor::PutBack { GuardInput::default() } else { GuardInput::of(&cluster) };
    let given = Confirmation::Flag { context: None };
    grant_for(permit_for, &Policy::default(), &request(), world, given).expect("a permit")
}

async fn go_on(stage: &Stage, record: &Record) -> Result<Told, Report> {
    let permit_for = PermitFor::GoOn { has_asked: record.has_asked() };
    let permit = permit(&stage.backends, permit_for).await;
    Ok(finished(resume(stage.backends.clone(), record, permit, OpId(2), true)?).await)
}

/// Consumes a run's events with the command channel closed, so that a failure ends the run.
async fn finished(run: Run) -> Told {
    let Run { commands, mut events, .. } = run;
    drop(commands);
    let mut told = Told::default();
    let limit = Duration::from_hours(1);
    while let Some(event) = tokio::time::timeout(limit, events.recv()).await.expect("the run hangs") {
        told.hear(&event);
    }
    told
}

async fn is_lock_free(stage: &Stage) -> bool {
    let namespace = &stage.backends.settings.lease_namespace;
    stage.backends.cluster.lease_read(namespace).await.expect("readable").is_none()
}

#[tokio::test(start_paused = true)]
async fn a_run_that_was_left_goes_on_to_its_end() {
    for kind in [StepKind::Cordon, StepKind::Drain, StepKind::Recheck, StepKind::Back, StepKind::Verify] {
        let stage = Stage::new("default");
        let record = left_at(&stage, kind).await;
        let told = go_on(&stage, &record).await.expect("taken up");
        assert_eq!(told.view().state, RunState::Done, "{kind:?}: {:?}", told.view());
        assert!(told.view().left.is_empty() && is_lock_free(&stage).await, "{kind:?}");
        assert_eq!(stage.sim.machine(NODE).expect("a machine").reboots(), 1, "{kind:?}");
        let node = stage.backends.cluster.node(&NODE.into()).await.expect("the node");
        assert!(!node.cordoned && node.cordon.is_none(), "{kind:?}");
        let record = self::record(&stage).await;
        assert!(!record.is_unsettled() && resume_again(&stage, &record).await.contains("it is done"));
        assert!(markdown(&RunReport::new(&record)).contains("taken up again by"));
    }
}

async fn resume_again(stage: &Stage, record: &Record) -> String {
    match go_on(stage, record).await {
        Ok(told) => panic!("it was taken up: {:?}", told.view()),
        Err(report) => report.message,
    }
}

#[tokio::test(start_paused = true)]
async fn a_living_run_and_another_context_s_are_refused() {
    let stage = Stage::new("default");
    let mut run = begin(&stage.backends).await;
    run.events.recv().await.expect("its plan");
    let living = journal::find(&stage.backends.settings.state_dir, None).expect("a journal");
    assert!(resume_again(&stage, &living).await.contains("active in another process"));
    run.cancel.cancel();
    let record = record(&stage).await;
    let permit = permit(&stage.backends, PermitFor::GoOn { has_asked: false }).await;
    let mut other = stage.backends.clone();
    other.settings.context = "another".into();
    let refused = resume(other, &record, permit, OpId(2), true).expect_err("another context");
    assert!(refused.message.contains("belongs to context"), "{refused}");
}

/// kubeadm gives every cluster the same context name.
#[tokio::test(start_paused = true)]
async fn a_run_of_another_cluster_is_neither_judged_nor_taken_up_by_this_one() {
    let stage = Stage::new("default");
    let Backends { cluster, settings, .. } = &stage.backends;
    // One cluster can present two certificate authorities, so its nodes decide whether it is the same.
    let mut record = left_at(&stage, StepKind::Drain).await;
    record.header.cluster = "another authority".into();
    let left = open_changes::verify(cluster, &settings.lease_namespace, &record).await;
    assert!(left.iter().any(|one| one.now == Some(OpenState::Still)), "{left:?}");
    let run = record.header.run.clone();
    let take = async |record| elsewhere::to_take_over(&stage.backends, run.as_str(), Ok(record), drop).await;
    take(record.clone()).await.expect("the same cluster");

    let found = record.checkpoint.found.as_mut().expect("the state before the run");
    found.nodes.values_mut().for_each(|node| node.uid = "of another cluster".into());
    let left = open_changes::verify(cluster, &settings.lease_namespace, &record).await;
    let is_unknown = |one: &OpenChange| matches!(one.now, None | Some(OpenState::Unknown(_)));
    assert!(left.iter().all(is_unknown), "{left:?}");
    let refused = take(record).await.expect_err("it is not its cluster");
    assert!(refused.message.contains("was on another cluster"), "{refused}");
}

#[tokio::test(start_paused = true)]
async fn a_node_that_is_gone_or_another_one_stops_it_with_a_sentence() {
    for is_replaced in [false, true] {
        let stage = Stage::new("default");
        let record = left_at(&stage, StepKind::Drain).await;
        let permit = permit(&stage.backends, PermitFor::GoOn { has_asked: false }).await;
        let store = stage.sim.store();
        let nodes = store.list(&NODES, None);
        let found = nodes.iter().find(|node| node["metadata"]["name"] == NODE).expect("the node");
        let mut fresh = (**found).clone();
        store.remove(&NODES, "", NODE);
        if is_replaced {
            let metadata = fresh["metadata"].as_object_mut().expect("metadata");
            for field in ["uid", "resourceVersion", "creationTimestamp"] {
                metadata.remove(field);
            }
            store.create(&NODES, fresh).expect("a new node of that name");
        }
        let run = resume(stage.backends.clone(), &record, permit, OpId(2), true).expect("taken up");
        let told = finished(run).await;
        let words = if is_replaced { "another node of the same name" } else { "is gone" };
        assert!(told.warnings.iter().any(|text| text.contains(words)), "{words}: {:?}", told.warnings);
        assert_eq!(told.view().state, RunState::Failed);
        assert_eq!(stage.sim.machine(NODE).expect("a machine").reboots(), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_that_somebody_uncordoned_meanwhile_is_not_cordoned_in_silence() {
    let stage = Stage::new("default");
    let record = left_at(&stage, StepKind::Drain).await;
    let open = |node: &mut serde_json::Value| node["spec"]["unschedulable"] = json!(false);
    stage.sim.store().modify(&NODES, "", NODE, open).expect("the node");
    let told = go_on(&stage, &record).await.expect("taken up");
    let cordon = told.view().steps.iter().find(|view| view.step.kind == StepKind::Cordon).expect("a step");
    let StepState::Ended(Outcome::Failed(report), _) = &cordon.state else { panic!("{cordon:?}") };
    assert!(report.message.contains("somebody uncordoned it"), "{report}");
    // Resuming a second time counts as the user's confirmation.
    let record = self::record(&stage).await;
    assert_eq!(go_on(&stage, &record).await.expect("taken up").view().state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn what_was_left_is_put_back_and_held_against_what_was_found() {
    let stage = Stage::new("default");
    let record = left_at(&stage, StepKind::Residual).await;
    assert!(record.left().iter().any(|words| words.contains("is cordoned by this run")));
    let permit = permit(&stage.backends, PermitFor::PutBack).await;
    let run = put_back(stage.backends.clone(), &record, permit, OpId(2), true).expect("taken up");
    let told = finished(run).await;
    assert_eq!(told.view().state, RunState::Aborted);
    assert!(is_lock_free(&stage).await);
    let node = stage.backends.cluster.node(&NODE.into()).await.expect("the node");
    assert!(!node.cordoned);
    let differing: Vec<&str> = told
        .view()
        .compared
        .iter()
        .filter(|one| !one.is_same())
        .map(|one: &LeftDifference| one.what.as_str())
        .collect();
    assert_eq!(differing, ["worker-1 pods"], "{:?}", told.view().compared);
    let record = self::record(&stage).await;
    assert!(resume_again(&stage, &record).await.contains("it was aborted"));
}

async fn put_back_of(stage: &Stage, record: &Record) -> Told {
    let world = GuardInput::default();
    let given = Confirmation::Flag { context: None };
    let permit = grant_for(PermitFor::PutBack, &Policy::default(), &record.request(), world, given);
    let run = put_back(stage.backends.clone(), record, permit.expect("a permit"), OpId(2), true);
    finished(run.expect("taken up")).await
}

fn drain_of(nodes: &[&str], parallel: usize) -> Request {
    Request {
        kind: Kind::Drain,
        nodes: nodes.iter().map(|name| (*name).into()).collect(),
        drain: DrainOptions { parallel, ..DrainOptions::default() },
        ..request()
    }
}

/// Starts a drain and cancels it after `evictions` pods were evicted, to simulate a killed process.
async fn killed_after(stage: &Stage, request: &Request, evictions: usize) -> Record {
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let world = GuardInput::of(&facts.cluster);
    let permit = grant(&Policy::default(), request, world, Confirmation::Flag { context: None });
    let mut run =
        start(stage.backends.clone(), plan(request, &facts), permit.expect("a permit"), OpId(1), true);
    while run.events.recv().await.is_some() {
        if evicted(stage).len() >= evictions {
            run.cancel.cancel();
        }
    }
    record(stage).await
}

/// Returns the request paths of the successful evictions, in order.
fn evicted(stage: &Stage) -> Vec<String> {
    let history = stage.sim.store().history();
    let gone = history.iter().filter(|line| line.path.ends_with("/eviction") && line.code < 300);
    gone.map(|line| line.path.clone()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_drain_of_several_nodes_goes_on_where_it_stopped() {
    for parallel in [1, 2] {
        for evictions in [1, 4, 7] {
            let stage = Stage::new("default");
            let request = drain_of(&["worker-1", "worker-2"], parallel);
            let record = killed_after(&stage, &request, evictions).await;
            let name = format!("parallel {parallel}, killed after {evictions}");
            assert_eq!(record.state(), RunState::Interrupted, "{name}");
            assert!(record.left().iter().any(|left| left.contains("is cordoned by this run")), "{name}");
            let facts = PlanInput::read(&stage.backends).await.expect("facts");
            let world = GuardInput::of(&facts.cluster);
            let permit_for = PermitFor::GoOn { has_asked: record.has_asked() };
            let given = Confirmation::Flag { context: None };
            let permit = grant_for(permit_for, &Policy::default(), &request, world, given).expect("a permit");
            let run = resume(stage.backends.clone(), &record, permit, OpId(2), true).expect("taken up");
            let told = finished(run).await;
            assert_eq!(told.view().state, RunState::Done, "{name}: {:#?}", told.view());
            let all = evicted(&stage);
            let once: std::collections::BTreeSet<&String> = all.iter().collect();
            assert_eq!(once.len(), all.len(), "{name}: a pod was evicted twice: {all:?}");
            let moved = told.view().steps.iter().filter_map(|view| view.progress.as_ref()?.moved);
            assert_eq!(moved.sum::<u64>(), all.len() as u64, "{name}: each counts once");
            for node in ["worker-1", "worker-2"] {
                let row = stage.backends.cluster.node(&node.into()).await.expect("the node");
                assert!(row.cordoned, "{name}: {node}");
                let pods = stage.backends.cluster.pods_on(&node.into()).await.expect("pods");
                let left: Vec<_> = pods
                    .iter()
                    .filter(|pod| pod.owner.as_ref().is_none_or(|of| of.kind != "DaemonSet"))
                    .collect();
                assert!(left.is_empty(), "{name}: left on {node}: {left:?}");
            }
            let cordons = stage.sim.store().history();
            let cordons = cordons.iter().filter(|line| line.body["spec"]["unschedulable"] == json!(true));
            assert_eq!(cordons.count(), 2, "{name}: each node is cordoned once");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_of_several_nodes_that_was_left_is_put_back_on_all_of_them() {
    let stage = Stage::new("default");
    let record = killed_after(&stage, &drain_of(&["worker-1", "worker-2"], 1), 3).await;
    let told = put_back_of(&stage, &record).await;
    assert_eq!(told.view().state, RunState::Aborted, "{:#?}", told.view());
    for node in ["worker-1", "worker-2"] {
        let row = stage.backends.cluster.node(&node.into()).await.expect("the node");
        assert!(!row.cordoned && row.cordon.is_none(), "{node}");
    }
    assert!(told.view().compared.iter().any(|one| one.what == "worker-2 scheduling" && one.is_same()));
}
