//! The later guards, which matter only if something changes after the earlier checks have passed.

mod checks;
mod commands;
mod edits;
mod hosts;
mod nodes;
mod records;
mod remedies;
mod replacement;
mod requests;
mod upgrade;

use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::run::config::ConfirmMode;
use pitstop::domain::run::progress::StepState;
use pitstop::domain::{Confirmation, FailureKind, Kind, Outcome, Request, RunCommand, RunView, StepKind};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::Resource;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;

/// How long [`slow_down`] holds each request.
const DELAY: Duration = Duration::from_secs(2);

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
    assert_eq!(stop_of(view), Some((step, kind)), "{}", pitstop_testkit::driver::describe_run(view));
}

fn request(kind: Kind, node: &str) -> Request {
    Request::new(kind, vec![node.into()])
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
