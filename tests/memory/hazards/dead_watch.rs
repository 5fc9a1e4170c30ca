//! Tests that no eviction rests on a watch alone, whose connection may have died.

use super::spares::{cart_with, drain_of, ready_carts_on};
use pitstop::domain::{Request, RunState};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{NODES, POD_DISRUPTION_BUDGETS, PODS};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::link::Link;
use pitstop_testkit::{RunDriver, User};
use serde_json::Value;
use std::time::Duration;

const ROUND_TRIP: Duration = Duration::from_millis(20);
/// Less than a silent watch needs to be reopened.
const SILENCE: Duration = Duration::from_secs(15);

fn evictions() -> RequestFilter {
    let (resource, namespace) = (Some("pods/eviction".into()), Some("shop".into()));
    RequestFilter { resource, namespace, ..RequestFilter::default() }
}

fn cart_on(env: &TestEnv, node: &str) -> Option<String> {
    let pods = env.sim.store().list(&PODS, Some("shop"));
    let is_there =
        |pod: &Value| pod["spec"]["nodeName"] == node && pod["metadata"]["deletionTimestamp"].is_null();
    Some(pods.iter().find(|pod| is_there(pod))?["metadata"]["name"].as_str()?.to_owned())
}

fn remove_spare(env: &TestEnv) {
    env.sim.store().remove(&PODS, "shop", &cart_on(env, "worker-2").unwrap());
}

fn set_ready(env: &TestEnv, node: &str, status: &str) {
    let set = |pod: &mut Value| {
        let conditions = pod["status"]["conditions"].as_array_mut().unwrap();
        conditions.iter_mut().find(|it| it["type"] == "Ready").unwrap()["status"] = status.into();
    };
    env.sim.store().modify(&PODS, "shop", &cart_on(env, node).unwrap(), set).unwrap();
}

/// Begins a drain, and returns when an eviction in `shop` has failed. Only time passes until its retry.
async fn drain_until_refused(env: &TestEnv, link: &Link, request: &Request) -> RunDriver {
    env.sim.faults().add(Rule::always(evictions(), Effect::Fail(500)));
    let mut running = User::new(&link.connect(env, "ann")).begin(request).await;
    while !link.delivered().iter().any(|it| it.evicted_pod().is_some_and(|pod| pod.starts_with("cart"))) {
        running.follow_for(ROUND_TRIP).await;
    }
    running.follow_for(ROUND_TRIP * 2).await;
    env.sim.faults().clear();
    running
}

#[tokio::test(start_paused = true)]
async fn pod_stays_only_if_what_allowed_its_eviction_has_changed_unseen() {
    type Change = fn(&TestEnv);
    let remove_budget: Change = |env| {
        env.sim.store().remove(&POD_DISRUPTION_BUDGETS, "shop", "cart").unwrap();
        remove_spare(env);
    };
    let uncordon: Change = |env| {
        let lift = |node: &mut Value| node["spec"]["unschedulable"] = false.into();
        env.sim.store().modify(&NODES, "", "worker-1", lift).unwrap();
    };
    let budget = "budget = { min_available = 1 }";
    let cases: [(&str, &str, Change, bool); 7] = [
        ("nothing", "", |_| (), false),
        ("nothing, with a PDB", budget, |_| (), false),
        ("the spare is gone", "", remove_spare, true),
        ("the spare is not Ready", "", |env| set_ready(env, "worker-2", "False"), true),
        ("the PDB enforces nothing", "budget = { min_available = 0 }", remove_spare, true),
        ("the PDB is gone", budget, remove_budget, true),
        ("the node is uncordoned", "", uncordon, true),
    ];

    for (name, fields, change, stays) in cases {
        let env = cart_with(&format!("replicas = 2\nready = '40s'\n{fields}")).await;
        let link = Link::new(ROUND_TRIP);
        let mut running = drain_until_refused(&env, &link, &drain_of("worker-1")).await;
        link.silence_watches();
        change(&env);

        running.follow_for(SILENCE).await;
        assert_eq!(ready_carts_on(&env, "worker-1") == 1, stays, "{name}");
        running.run.cancel.cancel();
        running.finish().await;
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_has_become_the_only_ready_one_unseen_stays() {
    let env = cart_with("replicas = 2\nready = '40s'").await;
    let link = Link::new(ROUND_TRIP);
    let mut running = drain_until_refused(&env, &link, &drain_of("worker-1")).await;
    set_ready(&env, "worker-1", "False");
    running.follow_for(ROUND_TRIP).await;
    link.silence_watches();
    set_ready(&env, "worker-1", "True");
    remove_spare(&env);

    running.follow_for(SILENCE).await;
    assert_eq!(ready_carts_on(&env, "worker-1"), 1);
    assert_eq!(running.finish().await.0.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn eviction_that_a_dead_connection_has_lost_is_not_repeated_without_its_spare() {
    for is_spare_lost in [true, false] {
        let env = cart_with("replicas = 2\nready = '60s'").await;
        let link = Link::new(ROUND_TRIP);
        env.sim.faults().add(Rule { times: Some(1), ..Rule::always(evictions(), Effect::Hang) });
        let mut running = User::new(&link.connect(&env, "ann")).begin(&drain_of("worker-1")).await;
        running.follow_for(Duration::from_secs(3)).await;
        link.reconnect();
        if is_spare_lost {
            remove_spare(&env);
        }

        running.follow_for(Duration::from_secs(25)).await;
        assert_eq!(ready_carts_on(&env, "worker-1") == 1, is_spare_lost);
        assert_eq!(running.finish().await.0.state, RunState::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn spare_is_read_however_slowly_and_without_the_permission_to_get_it() {
    for effect in [Effect::DelayMs(2_900), Effect::Forbid] {
        let env = cart_with("replicas = 2").await;
        let (verbs, resource) = (vec!["get".into()], Some("pods".into()));
        env.sim
            .faults()
            .add(Rule::always(RequestFilter { verbs, resource, ..RequestFilter::default() }, effect));
        let mut request = drain_of("worker-1");
        request.drain.timeout = Duration::from_mins(1);
        assert_eq!(User::new(&env.backends).begin(&request).await.finish().await.0.state, RunState::Done);
    }
}
