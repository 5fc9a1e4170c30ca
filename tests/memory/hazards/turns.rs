//! Tests how two runs share the last replicas of an application.

use super::spares::{cart_with, drain_of, ready_carts_on, restart};
use super::surge::app;
use pitstop::domain::{FailureKind, Kind, Outcome, Request, RunState, StepKind};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::link::Link;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const ROUND_TRIP: Duration = Duration::from_millis(20);
const CART: &str = "replicas = 2\nready = '20s'";

fn pod_on(env: &TestEnv, node: &str) -> String {
    let pods = env.sim.store().list(&PODS, Some("shop"));
    let pod = pods.iter().find(|pod| pod["spec"]["nodeName"] == node).unwrap();
    pod["metadata"]["name"].as_str().unwrap().to_owned()
}

/// Makes the eviction of the replica on `node` fail, so that its drain lives and keeps it.
fn refuse_eviction(env: &TestEnv, node: &str) {
    let (resource, name) = (Some("pods/eviction".into()), Some(pod_on(env, node)));
    let matching = RequestFilter { resource, name, ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(matching, Effect::Fail(500)));
}

/// Begins a drain by a user with a machine of their own.
async fn begin(env: &TestEnv, link: &Link, request: &Request) -> RunDriver {
    let backends = link.connect(env, &format!("user-of-{}", request.nodes[0]));
    User::new(&backends).begin(request).await
}

/// Begins drains of the first two workers, over the first of the links and another.
async fn begin_both(env: &TestEnv, link: &Link, later: &Request) -> [RunDriver; 2] {
    let (earlier, other_link) = (drain_of("worker-1"), Link::new(ROUND_TRIP));
    tokio::join!(Box::pin(begin(env, link, &earlier)), Box::pin(begin(env, &other_link, later))).into()
}

async fn follow_for([first, second]: &mut [RunDriver; 2], seconds: u64) {
    let duration = Duration::from_secs(seconds);
    tokio::join!(first.follow_for(duration), second.follow_for(duration));
}

/// Asserts that both runs complete, that `cart` has a Ready pod throughout, and that no node has a note left.
async fn finish_without_outage(env: &TestEnv, mut runs: [RunDriver; 2]) {
    runs.iter_mut().for_each(RunDriver::abandon);
    for _ in 0..300 {
        follow_for(&mut runs, 1).await;
        assert!((1..=5).any(|number| ready_carts_on(env, &format!("worker-{number}")) > 0), "an outage");
    }
    assert_eq!(runs.map(|run| run.view().state), [RunState::Done; 2]);
    assert!(env.nodes().iter().all(|node| node["metadata"]["annotations"]["pitstop.dev/draining"].is_null()));
}

#[tokio::test(start_paused = true)]
async fn later_node_waits_for_as_long_as_the_earlier_run_lives_and_has_its_replica() {
    let env = cart_with(CART).await;
    refuse_eviction(&env, "worker-1");
    let mut runs = begin_both(&env, &Link::new(ROUND_TRIP), &drain_of("worker-2")).await;
    follow_for(&mut runs, 200).await;
    assert_eq!(ready_carts_on(&env, "worker-2"), 1);

    env.sim.faults().clear();
    finish_without_outage(&env, runs).await;
}

#[tokio::test(start_paused = true)]
async fn wait_for_a_turn_ends_at_the_timeout_and_names_the_other_run() {
    let env = cart_with(CART).await;
    refuse_eviction(&env, "worker-1");
    let mut later = drain_of("worker-2");
    later.drain.timeout = Duration::from_mins(2);
    let mut runs = begin_both(&env, &Link::new(ROUND_TRIP), &later).await;
    follow_for(&mut runs, 130).await;

    let Outcome::Failed(failure) = runs[1].outcome(StepKind::Drain) else { panic!("it has not stopped") };
    assert_eq!((failure.kind, ready_carts_on(&env, "worker-2")), (FailureKind::Denied, 1));
    assert!(failure.causes.iter().any(|cause| cause.contains(runs[0].run.id.as_str())), "{failure:?}");
}

#[tokio::test(start_paused = true)]
async fn suspended_run_holds_nobody_for_a_minute_and_reads_again_when_it_wakes() {
    let env = cart_with("replicas = 2\nready = '60s'").await;
    refuse_eviction(&env, "worker-1");
    let link = Link::new(ROUND_TRIP);
    let mut runs = begin_both(&env, &link, &drain_of("worker-2")).await;
    follow_for(&mut runs, 21).await;
    link.suspend();
    env.sim.faults().clear();

    follow_for(&mut runs, 35).await;
    assert_eq!(ready_carts_on(&env, "worker-2"), 1, "the earlier run could still evict");
    follow_for(&mut runs, 25).await;
    assert_eq!(ready_carts_on(&env, "worker-2"), 0);

    link.silence_watches();
    link.wake();
    finish_without_outage(&env, runs).await;
}

#[tokio::test(start_paused = true)]
async fn run_whose_renewal_is_overdue_renews_and_repeats_its_notice() {
    let env = cart_with(CART).await;
    refuse_eviction(&env, "worker-1");
    refuse_eviction(&env, "worker-2");
    let mut runs = begin_both(&env, &Link::new(ROUND_TRIP), &drain_of("worker-2")).await;
    follow_for(&mut runs, 15).await;

    let (verbs, name) = (vec!["patch".into()], Some("worker-1".into()));
    let renewals = RequestFilter { verbs, name, resource: Some("nodes".into()), ..RequestFilter::default() };
    let failing_renewals = Rule::always(renewals, Effect::Fail(500));
    env.sim.faults().add(failing_renewals.clone());
    follow_for(&mut runs, 35).await;

    env.sim.faults().clear();
    env.sim.faults().add(failing_renewals);
    refuse_eviction(&env, "worker-2");
    follow_for(&mut runs, 30).await;
    assert_eq!(ready_carts_on(&env, "worker-1"), 1, "it has not renewed");

    env.sim.faults().clear();
    refuse_eviction(&env, "worker-2");
    follow_for(&mut runs, 7).await;
    assert_eq!(ready_carts_on(&env, "worker-1"), 1, "its notice has not passed");
    follow_for(&mut runs, 15).await;
    assert_eq!(ready_carts_on(&env, "worker-1"), 0);
}

#[tokio::test(start_paused = true)]
async fn third_replica_ends_the_contest_only_if_it_is_a_spare() {
    type Change = fn(&TestEnv, &str);
    let terminate: Change = |env, pod| {
        let hold = |pod: &mut Value| pod["metadata"]["finalizers"] = json!(["example.com/hold"]);
        env.sim.store().modify(&PODS, "shop", pod, hold).unwrap();
        env.sim.store().delete(&PODS, "shop", pod, &pitstop::sim::store::DeleteOptions::default()).unwrap();
    };
    let cases: [(&str, Change, usize); 3] =
        [("healthy", |_, _| (), 0), ("terminating", terminate, 1), ("between two crashes", restart, 1)];

    for (name, change, kept) in cases {
        let env = cart_with("replicas = 3\nready = '50s'\nstop = '30s'").await;
        refuse_eviction(&env, "worker-1");
        let third = pod_on(&env, "worker-3");
        let link = Link::new(ROUND_TRIP);
        let mut earlier = begin(&env, &link, &drain_of("worker-1")).await;
        earlier.wait_for_step(StepKind::Drain).await;
        change(&env, &third);

        let mut runs = [earlier, begin(&env, &link, &drain_of("worker-2")).await];
        follow_for(&mut runs, 5).await;
        assert_eq!(ready_carts_on(&env, "worker-2"), kept, "{name}");
        follow_for(&mut runs, 35).await;
        assert_eq!(ready_carts_on(&env, "worker-2"), kept, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn runs_see_each_other_on_nodes_that_someone_else_has_cordoned() {
    let env = cart_with(CART).await;
    for node in ["worker-1", "worker-2"] {
        env.sim.store().modify(&NODES, "", node, |node| node["spec"]["unschedulable"] = true.into()).unwrap();
    }
    let filter =
        |resource: &str| RequestFilter { resource: Some(resource.into()), ..RequestFilter::default() };
    env.sim.faults().forbid(filter("nodes/status"));
    env.sim.faults().add(Rule::always(filter("pods/eviction"), Effect::DelayMs(400)));
    finish_without_outage(&env, begin_both(&env, &Link::new(ROUND_TRIP), &drain_of("worker-2")).await).await;
}

#[tokio::test(start_paused = true)]
async fn runs_of_several_nodes_do_not_wait_for_each_other_forever() {
    // Each run begins with a node that waits for one which the other run drains later.
    let pool = |name: &str, pool: &str| {
        app(name, &format!("replicas = 2\nspread = true\nnode_selector = {{ {pool} = 'yes' }}"))
    };
    let env = TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 5 }}\n\
         node = [{{ name = 'worker-1', labels = {{ a = 'yes' }} }}, {{ name = 'worker-4', labels = {{ a = 'yes' }} }},\
                 {{ name = 'worker-2', labels = {{ b = 'yes' }} }}, {{ name = 'worker-3', labels = {{ b = 'yes' }} }},\
                 {{ name = 'worker-5', labels = {{ a = 'yes', b = 'yes' }}, cordoned = true }}]\n\
         event = [{{ at = '1ms', action = {{ do = 'uncordon', node = 'worker-5' }} }}]\n{}{}",
        pool("cart", "a"),
        pool("web", "b")
    ));
    sleep(Duration::from_mins(1)).await;

    let request = |nodes: [&str; 2]| Request::new(Kind::Drain, nodes.map(Into::into).to_vec());
    let (first, second) = (request(["worker-3", "worker-1"]), request(["worker-4", "worker-2"]));
    let link = Link::new(ROUND_TRIP);
    let runs = tokio::join!(Box::pin(begin(&env, &link, &first)), Box::pin(begin(&env, &link, &second)));
    finish_without_outage(&env, runs.into()).await;
}

#[tokio::test(start_paused = true)]
async fn third_replica_that_is_no_spare_gives_no_turn() {
    for is_terminating in [false, true] {
        let env = cart_with("replicas = 3\nready = '20s'\nstop = '25s'").await;
        let third = pod_on(&env, "worker-3");
        if is_terminating {
            let options = pitstop::sim::store::DeleteOptions::default();
            env.sim.store().delete(&PODS, "shop", &third, &options).unwrap();
        } else {
            restart(&env, &third);
        }

        refuse_eviction(&env, "worker-1");
        let mut runs = begin_both(&env, &Link::new(ROUND_TRIP), &drain_of("worker-2")).await;
        follow_for(&mut runs, 15).await;
        assert_eq!(ready_carts_on(&env, "worker-2"), 1, "terminating: {is_terminating}");
    }
}
