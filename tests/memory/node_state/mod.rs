//! What a run reads from and writes to a node besides its cordon: the comparison before the uncordon, the
//! load balancer label, Events and conditions.

mod datastore;
mod interrupted_writes;
mod load_balancers;
mod marks;
mod restored;
mod status;

use pitstop::domain::health::gate::Gate;
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::{RunChange, RunCommand, RunState, RunView};
use pitstop::domain::run::roll::RollOptions;
use pitstop::engine::gate::{CheckPurpose, GateInput, evaluate_checks};
use pitstop::engine::remote_runs::prepare_takeover;
use pitstop::engine::{Backends, Run, journal};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::sync::Arc;
use std::time::Duration;

const NODE: &str = "worker-1";
const CLUSTER: &str = r#"
[size]
control_planes = 1
workers = 2
[[workload]]
kind = "DaemonSet"
namespace = "edge"
name = "gateway"
port = 8443
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "web"
replicas = 2
spread = true
"#;

/// Starts the cluster, with a short wait for checks that keep failing.
fn cluster() -> TestEnv {
    let mut env = TestEnv::new(CLUSTER);
    env.backends.settings.timing.verify_timeout = Duration::from_mins(1);
    env
}

fn node(env: &TestEnv, name: &str) -> Arc<Value> {
    env.sim.store().get(&NODES, "", name).expect("the node")
}

fn edit_node(env: &TestEnv, name: &str, change: impl FnOnce(&mut Value)) {
    env.sim.store().modify(&NODES, "", name, change).expect("the node");
}

fn set_cordon(env: &TestEnv, is_cordoned: bool) {
    edit_node(env, NODE, |node| node["spec"]["unschedulable"] = json!(is_cordoned));
}

fn is_cordoned(env: &TestEnv, name: &str) -> bool {
    node(env, name)["spec"]["unschedulable"] == true
}

fn add_condition(env: &TestEnv, condition: Value) {
    edit_node(env, NODE, |node| {
        node["status"]["conditions"].as_array_mut().expect("conditions").push(condition);
    });
}

/// Returns one result of `pitstop check`.
async fn check(env: &TestEnv, name: &str) -> Gate {
    let input = GateInput::fetch(&env.backends, None, CheckPurpose::Check).await;
    evaluate_checks(&input).into_iter().find(|gate| gate.name == name).expect("the check")
}

fn request(kind: Kind, nodes: &[&str]) -> Request {
    let roll =
        (kind == Kind::Roll).then(|| Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    Request { roll, ..Request::new(kind, nodes.iter().map(|name| (*name).into()).collect()) }
}

async fn begin(env: &TestEnv, request: &Request) -> Run {
    User::new(&env.backends).begin(request).await.run
}

/// Resumes a run with the checks in `accept`, or aborts it if that is `None`.
async fn take_over(backends: &Backends, view: &RunView, accept: Option<&[&str]>) -> RunView {
    let local = journal::find(&backends.settings.state_dir, Some(view.id.as_str()));
    let record = prepare_takeover(backends, view.id.as_str(), local, drop).await.expect("a journal");
    let user = User::new(backends).accepting(accept.unwrap_or_default());
    follow(user.take_over(&record, accept.is_none()).await.expect("a run").run, |_| false).await.0
}

/// Follows a run until it ends or needs a decision, and returns it with its warnings. Calls `on_step` when a
/// step of the run or of its first node starts, and interrupts the run if that returns `true`.
async fn follow(mut run: Run, mut on_step: impl FnMut(StepKind) -> bool) -> (RunView, Vec<String>) {
    let mut view: Option<RunView> = None;
    let mut warnings = Vec::new();
    while let Some(event) =
        tokio::time::timeout(Duration::from_hours(1), run.events.recv()).await.expect("no hang")
    {
        match &mut view {
            Some(view) => view.apply(&event),
            None => view = RunView::from_first_event(&event),
        }

        let top = view.as_ref().expect("a plan");
        let (source, change) = match &event.change {
            RunChange::Child { step, child } => {
                (top.roll.as_ref().and_then(|roll| roll.node_run(*step)?.child.as_deref()), &child.change)
            }
            change => (Some(top), change),
        };

        match change {
            RunChange::StepStarted { step, .. } => {
                let source =
                    source.filter(|source| source.nodes.first().is_some_and(|node| node.as_str() == NODE));
                if source.is_some_and(|source| on_step(source.steps[*step].step.kind)) {
                    run.cancel.cancel();
                }
            }
            RunChange::Noted { text, warn: true, .. } => warnings.push(text.clone()),
            RunChange::State { state: RunState::Waiting | RunState::Failed, .. } => {
                run.commands = tokio::sync::mpsc::channel::<RunCommand>(1).0;
            }
            _ => {}
        }
    }
    (view.expect("a plan"), warnings)
}

/// Runs `kind` on worker-1 to its successful end, and returns the warnings.
async fn complete(env: &TestEnv, kind: Kind) -> Vec<String> {
    let (view, warnings) = follow(begin(env, &request(kind, &[NODE])).await, |_| false).await;
    assert_eq!(view.state, RunState::Done, "{:#?}", view.steps);
    warnings
}

fn other_machine(env: &TestEnv) -> Backends {
    let mut backends = env.backends.clone();
    backends.settings.holder = "bob@laptop".into();
    backends.settings.state_dir = env.dir.path().join("bob");
    backends
}
