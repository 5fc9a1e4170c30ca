//! Tests for workload recovery: a run waits for each node's evicted workloads to become Ready and stops if they do not.

use crate::stage::Stage;
use pitstop::domain::cluster::ClusterState;
use pitstop::domain::config::{DrainOptions, Policy};
use pitstop::domain::finding::Weight;
use pitstop::domain::gate::GateId;
use pitstop::domain::guard::{Confirmation, GuardInput, Request, grant};
use pitstop::domain::ids::OpId;
use pitstop::domain::plan::{Kind, StepKind};
use pitstop::domain::roll::RollOptions;
use pitstop::domain::run::{Outcome, RunChange, RunCommand, RunState, RunView, StepState, StepView};
use pitstop::engine::gate::{GateInput, ReadingPurpose, findings_now, judge};
use pitstop::engine::{PlanInput, plan, start};
use std::time::Duration;

/// Simulates a registry outage, in which running pods are unaffected but new ones take hours to start.
const REGISTRY_AWAY: &str = r#"
[size]
control_planes = 1
workers = 4
[[workload]]
kind = "Deployment"
namespace = "web"
name = "orders"
replicas = 3
spread = true
port = 8080
start = "3h"
"#;

/// Two Deployments with one pod per worker, each with a PDB that allows one disruption.
const ON_EACH_WORKER: &str = r#"
[size]
control_planes = 1
workers = 3
[[workload]]
kind = "Deployment"
namespace = "guard"
name = "alpha"
replicas = 3
spread = true
budget = { max_unavailable = 1 }
[[workload]]
kind = "Deployment"
namespace = "guard"
name = "beta"
replicas = 3
spread = true
budget = { max_unavailable = 1 }
"#;

fn asked(kind: Kind, nodes: &[&str]) -> Request {
    let nodes = nodes.iter().map(|name| (*name).into()).collect();
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let roll = (kind == Kind::Roll).then(|| Box::new(options));
    Request { roll, ..Request::new(kind, nodes) }
}

/// Runs `request` as `--yes` would, with no user to respond if the run pauses on a warning or fails.
async fn play(stage: &Stage, request: &Request) -> RunView {
    let facts = PlanInput::read(&stage.backends).await.expect("facts");
    let given = Confirmation::Flag { context: None };
    let permit = grant(&Policy::default(), request, GuardInput::of(&facts.cluster), given).expect("a permit");
    let is_roll = request.kind == Kind::Roll;
    let mut run = start(stage.backends.clone(), plan(request, &facts), permit, OpId(1), is_roll);
    let mut view: Option<RunView> = None;
    while let Some(event) =
        tokio::time::timeout(Duration::from_hours(12), run.events.recv()).await.expect("it hangs")
    {
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::begin(&event),
        }
        let RunChange::State { state: state @ (RunState::Waiting | RunState::Failed), .. } = event.change
        else {
            continue;
        };
        let view = view.as_ref().expect("a plan");
        let is_warned = |step: &StepView| matches!(step.state, StepState::Ended(Outcome::Warned(_), _));
        let is_let = state == RunState::Waiting && !is_roll && !view.steps.iter().any(is_warned);
        match view.current().filter(|_| is_let) {
            Some(step) => run.commands.send(RunCommand::Confirm(step)).await.expect("it listens"),
            None => run.commands = tokio::sync::mpsc::channel(1).0,
        }
    }
    view.expect("a plan")
}

fn outcomes(view: &RunView, kind: StepKind) -> Vec<Outcome> {
    let of = view.steps.iter().filter(|step| step.step.kind == kind);
    of.filter_map(|step| match &step.state {
        StepState::Ended(outcome, _) => Some(outcome.clone()),
        _ => None,
    })
    .collect()
}

/// Counts the Ready pods whose `app` label is `name`.
fn ready(stage: &Stage, name: &str) -> usize {
    let pods = stage.sim.store().list(&pitstop::sim::store::resources::PODS, None);
    let is_ready = |pod: &&std::sync::Arc<serde_json::Value>| {
        let conditions = pod["status"]["conditions"].as_array();
        let mut conditions = conditions.into_iter().flatten();
        pod["metadata"]["labels"]["app"] == name
            && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
    };
    pods.iter().filter(is_ready).count()
}

#[tokio::test(start_paused = true)]
async fn no_other_node_goes_while_an_application_is_short_of_pods() {
    let stage = Stage::new(REGISTRY_AWAY);
    let view = play(&stage, &asked(Kind::Roll, &["worker-1", "worker-2", "worker-3", "worker-4"])).await;
    assert_ne!(view.state, RunState::Done);
    assert_eq!(ready(&stage, "orders"), 2, "the others go on");
    let why = view.held.expect("it says why it stops");
    assert!(why.contains("Deployment web/orders has 2 of 3 pods Ready"), "{why}");
    assert!(why.contains("describe pod orders-"), "and what to look at: {why}");
    let scene = GateInput::read(&stage.backends, None, ReadingPurpose::Check).await;
    let gates = judge(&scene);
    let told = gates.iter().find(|gate| gate.name == "applications").expect("a gate");
    assert!(told.evidence.contains("web/orders has 2 of 3 pods Ready"), "{}", told.evidence);
    let cluster = &stage.backends.cluster;
    let (nodes, pods) = (cluster.nodes().await.expect("nodes"), cluster.pods().await.expect("pods"));
    let watched = ClusterState::of(nodes, pods.all().cloned(), Vec::new());
    let found = findings_now(&watched, &stage.backends.settings, scene.clock);
    assert!(found.iter().any(|one| one.offender.name == "orders"), "the console knows it too: {found:?}");
}

#[tokio::test(start_paused = true)]
async fn the_same_between_the_nodes_of_a_drain_unless_it_is_accepted() {
    let nodes = ["worker-1", "worker-2", "worker-3"];
    let stage = Stage::new(REGISTRY_AWAY);
    let view = play(&stage, &asked(Kind::Drain, &nodes)).await;
    assert_eq!(view.state, RunState::Interrupted);
    assert_eq!(ready(&stage, "orders"), 2);
    assert!(matches!(&outcomes(&view, StepKind::Aftermath)[..], [.., Outcome::Warned(_)]));
    let stage = Stage::new(REGISTRY_AWAY);
    let accept = [("applications".to_owned(), "a test cluster".to_owned())].into();
    let view = play(&stage, &Request { accept, ..asked(Kind::Drain, &nodes) }).await;
    assert_eq!(view.state, RunState::Done);
    assert!(ready(&stage, "orders") < 2);
    let accepted = view.steps.iter().flat_map(|step| &step.gates).any(|gate| {
        matches!(&gate.verdict, pitstop::domain::gate::Verdict::Accepted(why) if why == "a test cluster")
    });
    assert!(accepted, "the reason is told");
}

#[tokio::test(start_paused = true)]
async fn what_a_budget_allows_and_the_nodes_return_puts_right_stops_nothing() {
    let stage = Stage::new(ON_EACH_WORKER);
    for request in [asked(Kind::Reboot, &["worker-3"]), asked(Kind::Roll, &["worker-1", "worker-2"])] {
        let view = play(&stage, &request).await;
        assert_eq!(
            (view.state, &view.held),
            (RunState::Done, &None),
            "{:?}",
            outcomes(&view, StepKind::Predict)
        );
        assert_eq!((ready(&stage, "alpha"), ready(&stage, "beta")), (3, 3));
    }
}

/// A single-replica Deployment whose PDB never allows an eviction.
const NEVER: &str = r#"
[size]
control_planes = 1
workers = 2
[[workload]]
kind = "Deployment"
namespace = "data"
name = "ledger"
node_selector = { "kubernetes.io/hostname" = "worker-1" }
budget = { max_unavailable = 0 }
"#;

#[tokio::test(start_paused = true)]
async fn a_drain_that_will_not_finish_stops_every_kind_of_run_alike() {
    assert_eq!(GateId::DrainBlocked.weight(), Weight::StopsYes);
    for kind in [Kind::Drain, Kind::Reboot, Kind::Roll] {
        let stage = Stage::new(NEVER);
        let view = play(&stage, &asked(kind, &["worker-1"])).await;
        assert_ne!(view.state, RunState::Done, "{kind}");
        let node = stage.nodes().into_iter().find(|node| node["metadata"]["name"] == "worker-1").expect("it");
        assert_eq!(node["spec"]["unschedulable"], serde_json::Value::Null, "{kind}: nothing is touched");
    }
}

#[tokio::test(start_paused = true)]
async fn the_last_node_and_nodes_drained_together_are_done_when_their_applications_are_back() {
    let single = REGISTRY_AWAY.replace("replicas = 3\nspread = true", "replicas = 1");
    for parallel in [1, 2] {
        let stage = Stage::new(&single);
        let pods = stage.sim.store().list(&pitstop::sim::store::resources::PODS, None);
        let pod = pods.iter().find(|pod| pod["metadata"]["labels"]["app"] == "orders").expect("its pod");
        let last = pod["spec"]["nodeName"].as_str().expect("its node");
        let first = if last == "worker-1" { "worker-2" } else { "worker-1" };
        let drain = DrainOptions { parallel, ..DrainOptions::default() };
        let view = play(&stage, &Request { drain, ..asked(Kind::Drain, &[first, last]) }).await;
        let outcomes = outcomes(&view, StepKind::Aftermath);
        let Some(Outcome::Warned(why)) = outcomes.last() else { panic!("{parallel}: {outcomes:?}") };
        assert!(why.contains("Deployment web/orders has 0 of 1 pods Ready"), "{why}");
    }
}

#[tokio::test(start_paused = true)]
async fn what_only_a_drained_node_takes_is_named_and_does_not_hold_up_the_end() {
    let stage = Stage::new(&NEVER.replace("budget = { max_unavailable = 0 }", ""));
    let view = play(&stage, &asked(Kind::Drain, &["worker-2", "worker-1"])).await;
    let outcomes = outcomes(&view, StepKind::Aftermath);
    assert_eq!(view.state, RunState::Done, "{outcomes:?}");
    let Some(Outcome::Done(words)) = outcomes.last() else { panic!("{outcomes:?}") };
    assert!(words.contains("Deployment data/ledger (0 of 1 pods Ready)"), "{words}");
}
