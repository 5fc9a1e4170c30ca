//! The later guards, which matter only if something changes after the earlier checks have passed.

mod altered;
mod blocks;
mod checks;
mod clients;
mod commands;
mod datastore;
mod edits;
mod hosts;
mod locks;
mod nodes;
mod records;
mod remedies;
mod replacement;
mod requests;
mod rolls;
mod scripted;
mod unanswered;
mod upgrade;

use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::run::config::ConfirmMode;
use pitstop::domain::run::progress::StepState;
use pitstop::domain::{
    Confirmation, FailureKind, Kind, Outcome, Plan, Request, RollAction, RollOptions, RunCommand, RunState,
    RunView, StepKind,
};
use pitstop::engine::{Backends, Record, journal};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::scenario::Action;
use pitstop::sim::store::Resource;
use pitstop_testkit::driver::describe_run;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

/// How long [`slow_down`] holds each request.
const DELAY: Duration = Duration::from_secs(2);

const NODE: &str = "worker-1";
const HA: &str = "size = { control_planes = 3, workers = 2 }\netcd = { size_kib = 64, used_kib = 32 }\n";

/// A failed step, and the kind of its failure.
type Stop = Option<(StepKind, FailureKind)>;

fn stop_of(view: &RunView) -> Stop {
    view.steps.iter().find_map(|step| match &step.state {
        StepState::Ended(Outcome::Failed(failure), _) => Some((step.step.kind, failure.kind)),
        _ => None,
    })
}

#[track_caller]
fn assert_stop(view: &RunView, step: StepKind, kind: FailureKind) {
    assert_eq!(stop_of(view), Some((step, kind)), "{}", describe_run(view));
}

fn request(kind: Kind, node: &str) -> Request {
    Request::new(kind, vec![node.into()])
}

fn roll_of(action: RollAction, nodes: &[&str]) -> Request {
    let roll = Some(Box::new(RollOptions { action, canary: false, ..RollOptions::default() }));
    Request { roll, ..Request::new(Kind::Roll, nodes.iter().map(|node| (*node).into()).collect()) }
}

/// Begins a run after `alter` has changed its plan or its settings, as an older version or another machine would.
async fn begin_altered(
    env: &TestEnv,
    request: &Request,
    alter: impl FnOnce(&mut Plan, &mut Backends),
) -> RunDriver {
    let mut prepared = User::new(&env.backends).prepare(request).await.expect("a plan");
    let mut backends = env.backends.clone();
    alter(&mut prepared.plan, &mut backends);
    User::new(&backends).begin_prepared(&prepared).await.expect("a run")
}

fn omit(plan: &mut Plan, kinds: &[StepKind]) {
    plan.steps.retain(|step| !kinds.contains(&step.kind));
}

/// Stops a run as a signal does, and returns its journal.
async fn interrupt(env: &TestEnv, run: RunDriver) -> Record {
    run.run.cancel.cancel();
    let (view, _) = run.finish().await;
    sleep(Duration::from_secs(1)).await;
    journal::find(&env.backends.settings.state_dir, Some(view.id.as_str())).expect("a journal")
}

/// Finishes a run while `interfere` is called every 100ms, so that it overrules the cluster's controllers.
async fn finish_despite(run: RunDriver, mut interfere: impl AsyncFnMut()) -> RunView {
    let interference = async {
        loop {
            interfere().await;
            sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::select! { (view, _) = run.finish() => view, () = interference => unreachable!() }
}

fn is_cordoned(env: &TestEnv, node: &str) -> bool {
    env.sim.store().get(&pitstop::sim::store::resources::NODES, "", node).expect("the node")["spec"]["unschedulable"]
        == true
}

/// Confirms each step of a run until `step` is the next.
async fn begin_until(env: &TestEnv, request: &Request, step: StepKind) -> RunDriver {
    let mut backends = env.backends.clone();
    backends.settings.confirm = ConfirmMode::Steps;
    let suffix = if request.lock == LockChoice::Without { " unlocked" } else { "" };
    let typed = Confirmation::Typed(format!("{}{suffix}", request.nodes[0]));
    let mut run = User::new(&backends).confirming(typed).automatic(false).begin(request).await;
    run.confirm_until(step).await;
    run
}

/// Confirms the remaining steps, and returns the run once it has ended or needs a decision.
async fn proceed(run: RunDriver) -> RunView {
    run.send(RunCommand::Automatic).await;
    run.finish().await.0
}

fn requests(verb: &str, resource: &str) -> RequestFilter {
    RequestFilter { verbs: vec![verb.into()], resource: Some(resource.into()), ..RequestFilter::default() }
}

fn inject(env: &TestEnv, verb: &str, resource: &str, effect: Effect) {
    env.sim.faults().add(Rule::always(requests(verb, resource), effect));
}

/// Holds each of these requests before the API server handles it, so that a test can act in between.
fn slow_down(env: &TestEnv, verb: &str, resource: &str) {
    inject(env, verb, resource, Effect::DelayMs(DELAY.as_secs() * 1000));
}

/// Returns the time after which the slow request with this index is being held.
fn during_request(index: u32) -> Duration {
    DELAY * index + DELAY / 2
}

/// Deletes an object, and creates one with the same name and content.
fn recreate(env: &TestEnv, resource: &'static Resource, namespace: &str, name: &str) {
    let store = env.sim.store();
    let mut object = Value::clone(&store.remove(resource, namespace, name).expect("the object"));
    object["metadata"] = json!({"name": name, "labels": object["metadata"]["labels"]});
    if !namespace.is_empty() {
        object["metadata"]["namespace"] = json!(namespace);
    }
    store.create(resource, object).expect("an object");
}

/// Counts the requests of this verb that the API server has carried out on paths that contain `part`.
fn count_writes(env: &TestEnv, verb: &str, part: &str) -> usize {
    let log = env.sim.store().audit_log();
    log.iter().filter(|entry| entry.code < 300 && entry.verb == verb && entry.path.contains(part)).count()
}
