//! A run names a loss of quorum, outlasts the 403s of a starting API server, and does not count its own
//! interruption as an outage.

use pitstop::domain::{FailureKind, Kind, Outcome, Request, RollOptions, StepKind};
use pitstop::sim::Action;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn cluster(control_planes: usize) -> TestEnv {
    TestEnv::new(&format!(
        "size = {{ control_planes = {control_planes}, workers = 2 }}\ntimings = {{ boot = '150s' }}"
    ))
}

async fn act(env: &TestEnv, action: Value) {
    env.sim.act(serde_json::from_value::<Action>(action).expect("an action")).await;
}

async fn begin(env: &TestEnv, kind: Kind, node: &str) -> RunDriver {
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let roll = (kind == Kind::Roll).then(|| Box::new(options));
    User::new(&env.backends).begin(&Request { roll, ..Request::new(kind, vec![node.into()]) }).await
}

/// Returns the outages in the last JSON event.
async fn finish(run: &mut RunDriver) -> Value {
    run.abandon();
    run.wait_for_end().await;
    serde_json::to_value(run.events.last()).expect("JSON")["outages"].clone()
}

/// Denies reading nodes from before the node's return. Returns the outcome of the wait, and its duration.
async fn return_despite_denial(has_outage: bool, length: &str) -> (Outcome, Duration) {
    let env = cluster(1);
    let mut run = begin(&env, Kind::Reboot, "worker-1").await;
    run.wait_for_step(StepKind::Back).await;
    let started = Instant::now();
    if has_outage {
        act(&env, json!({"do": "api-down", "for": "30s"})).await;
    }
    let matching = json!({"resource": "nodes", "verbs": ["get"]});
    act(&env, json!({"do": "api-fault", "effect": "forbid", "matching": matching, "for": length})).await;

    finish(&mut run).await;
    (run.outcome(StepKind::Back).clone(), started.elapsed())
}

#[tokio::test(start_paused = true)]
async fn denial_after_an_outage_is_retried_until_the_timeout() {
    let (outcome, _) = return_despite_denial(true, "4m").await;
    assert!(matches!(outcome, Outcome::Done(_)), "{outcome:?}");

    let (outcome, _) = return_despite_denial(true, "2h").await;
    assert!(matches!(&outcome, Outcome::Failed(it) if it.kind == FailureKind::Timeout), "{outcome:?}");
}

#[tokio::test(start_paused = true)]
async fn denial_without_an_outage_fails_at_once() {
    let (outcome, took) = return_despite_denial(false, "2h").await;
    assert!(matches!(&outcome, Outcome::Failed(it) if it.kind == FailureKind::Forbidden), "{outcome:?}");
    assert!(took < Duration::from_mins(4), "{took:?}");
}

#[tokio::test(start_paused = true)]
async fn denial_of_a_request_that_has_never_worked_is_final_after_an_outage() {
    let env = cluster(1);
    let api = &env.backends.cluster;
    api.list_pods_in_namespace("kube-system").await.expect("permitted");
    act(&env, json!({"do": "api-down", "for": "30s"})).await;
    api.list_pods_in_namespace("kube-system").await.expect_err("down");
    sleep(Duration::from_secs(30)).await;

    act(&env, json!({"do": "api-fault", "effect": "forbid", "matching": {"resource": "pods"}})).await;
    let kind = async |namespace| api.list_pods_in_namespace(namespace).await.expect_err("denied").kind;
    assert_eq!(kind("default").await, FailureKind::Forbidden);
    assert!(kind("kube-system").await.is_transient());
}
