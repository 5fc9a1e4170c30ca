//! A run names a loss of quorum, outlasts the 403s of a starting API server, and does not count its own
//! interruption as an outage.

use pitstop::domain::run::progress::text::describe_outages;
use pitstop::domain::{FailureKind, Kind, Outcome, Request, RollOptions, RunResult, RunState, StepKind};
use pitstop::engine::journal;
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

async fn until_down(env: &TestEnv, run: &mut RunDriver, node: &str) {
    while env.sim.machine(node).expect("a machine").power().borrow().is_serving() {
        run.follow_for(Duration::from_secs(1)).await;
    }
}

async fn interrupt_and_resume(env: &TestEnv, run: RunDriver, pause: Duration) -> RunDriver {
    run.run.cancel.cancel();
    assert_eq!(run.finish().await.0.state, RunState::Interrupted);
    sleep(pause).await;

    let record = journal::find(&env.backends.settings.state_dir, None).expect("a journal");
    User::new(&env.restarted()).resume(&record).await.expect("resumable")
}

fn seconds(period: &Value) -> i64 {
    (period["until"].as_i64().unwrap_or_default() - period["from"].as_i64().unwrap_or_default()) / 1000
}

#[tokio::test(start_paused = true)]
async fn run_names_the_members_that_are_down_while_quorum_is_lost() {
    let cases = [
        (Kind::Reboot, "cp-2", &["cp-3"][..]),
        (Kind::Roll, "cp-2", &["cp-3"]),
        (Kind::Reboot, "worker-1", &["cp-2", "cp-3"]),
    ];
    for (kind, node, stopped) in cases {
        let env = cluster(3);
        let mut run = begin(&env, kind, node).await;
        until_down(&env, &mut run, node).await;

        for node in stopped {
            env.set_member_stopped(node, true);
        }
        run.follow_for(Duration::from_mins(1)).await;
        let names_loss = |text: &String| ["quorum", "cp-2", "cp-3"].iter().all(|word| text.contains(word));
        assert!(run.warnings.iter().any(names_loss), "{kind:?} {node}: {:?}", run.warnings);

        for node in stopped {
            env.set_member_stopped(node, false);
        }
        let outages = finish(&mut run).await;
        let [loss] = &outages["quorum"].as_array().expect("a list")[..] else { panic!("{outages}") };
        assert_eq!((&loss["down"], &loss["is_over"]), (&json!(["cp-2", "cp-3"]), &json!(true)));
        assert!((40..=70).contains(&seconds(loss)), "{outages}");
        assert!(describe_outages(run.view()).iter().any(names_loss));
        assert!(!RunResult::of(run.view()).is_clean());
    }
}

#[tokio::test(start_paused = true)]
async fn outage_of_the_api_alone_is_no_loss_of_quorum() {
    let env = cluster(3);
    let mut run = begin(&env, Kind::Reboot, "cp-2").await;
    until_down(&env, &mut run, "cp-2").await;
    act(&env, json!({"do": "api-down", "for": "60s"})).await;

    assert_eq!(finish(&mut run).await["quorum"], Value::Null);
    assert_eq!(run.view().state, RunState::Done);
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

#[tokio::test(start_paused = true)]
async fn resume_reports_how_long_the_node_really_took() {
    let env = cluster(1);
    let mut run = begin(&env, Kind::Reboot, "worker-1").await;
    let expected = finish(&mut run).await["reboot_seconds"].as_u64().expect("a duration");

    // The node returns after the first pause, and during the second. The clocks of these clusters are minutes
    // behind, because each starts at the real time.
    for pause in [Duration::from_mins(1), Duration::from_mins(10)] {
        let env = cluster(1);
        let mut run = begin(&env, Kind::Reboot, "worker-1").await;
        run.wait_for_step(StepKind::Back).await;
        let mut run = interrupt_and_resume(&env, run, pause).await;

        let took = finish(&mut run).await["reboot_seconds"].as_u64().expect("a duration");
        assert!(took.abs_diff(expected) <= 12, "{took}s instead of {expected}s after {pause:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn interruption_is_not_added_to_an_outage_of_the_api() {
    let env = cluster(1);
    let mut run = begin(&env, Kind::Reboot, "worker-1").await;
    run.wait_for_step(StepKind::Back).await;
    act(&env, json!({"do": "api-down", "for": "2m"})).await;
    run.follow_for(Duration::from_secs(30)).await;
    let mut run = interrupt_and_resume(&env, run, Duration::from_mins(10)).await;

    let outages = finish(&mut run).await;
    let [outage, interruption] = &outages["unobserved"].as_array().expect("a list")[..] else {
        panic!("{outages}")
    };
    assert!(seconds(outage) <= 120 && outage["why"].is_string(), "{outages}");
    assert_eq!((&interruption["is_interruption"], &interruption["why"]), (&json!(true), &Value::Null));
}
