//! Advice and rolls follow what an operator reports, although all of its pods are Ready.

use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, Kind, Remedy, Request, RollOptions, RunState};
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::STATEFUL_SETS;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

fn cluster(health: &str, fields: &str) -> TestEnv {
    let env = TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 3 }}\n\
         object = [{{ namespace = 'data', kind = 'example.org/v1 Ring', name = 'db', status = {{ health = '{health}' }} }}]\n\
         workload = [{{ namespace = 'data', kind = 'StatefulSet', name = 'db', replicas = 3, {fields} }}]"
    ));

    let store = env.sim.store();
    let rings = store.kinds().find_kind("example.org/v1", "Ring").expect("the kind");
    let uid = store.get(rings, "data", "db").expect("the ring")["metadata"]["uid"].clone();
    let owner = json!([{"apiVersion": "example.org/v1", "kind": "Ring", "name": "db", "uid": uid}]);
    store
        .modify(&STATEFUL_SETS, "data", "db", |set| set["metadata"]["ownerReferences"] = owner)
        .expect("the set");
    env
}

fn report(env: &TestEnv, health: &str) {
    let store = env.sim.store();
    let rings = store.kinds().find_kind("example.org/v1", "Ring").expect("the kind");
    store.modify(rings, "data", "db", |ring| ring["status"]["health"] = health.into()).expect("the ring");
}

fn forbid_reading(env: &TestEnv) {
    env.sim.faults().forbid(RequestFilter { resource: Some("rings".to_owned()), ..RequestFilter::default() });
}

fn roll(max_unavailable: &str) -> Request {
    let max_unavailable = max_unavailable.parse().expect("a number");
    let options = RollOptions { canary: false, max_unavailable, ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

fn reboots(env: &TestEnv) -> u32 {
    env.reboots("worker-1") + env.reboots("worker-2")
}

#[tokio::test(start_paused = true)]
async fn bypass_is_recommended_only_for_a_readable_and_healthy_owner() {
    for (health, is_readable, remedy) in [
        ("green", true, Remedy::Relax),
        ("green", false, Remedy::HandOver),
        ("red", true, Remedy::HandOver),
        ("mauve", true, Remedy::HandOver),
    ] {
        let env = cluster(health, "budget = { max_unavailable = 0 }");
        if !is_readable {
            forbid_reading(&env);
        }

        let budget = BudgetKey { namespace: "data".into(), name: "db".into() };
        let targets = Targets::OnNode("worker-1".into());
        let analysis = diagnose_budget(&env.backends.cluster, &budget, &targets).await.expect("a diagnosis");
        assert_eq!(analysis.recommendation().map(|it| it.remedy), Some(remedy), "{health}");
    }
}

#[tokio::test(start_paused = true)]
async fn next_node_waits_until_the_owner_has_been_healthy_for_a_minute() {
    for max_unavailable in ["1", "2"] {
        let env = cluster("green", "port = 80");
        let mut driver = User::new(&env.backends).begin(&roll(max_unavailable)).await;
        while reboots(&env) == 0 {
            driver.follow_for(Duration::from_secs(1)).await;
        }

        for (health, seconds) in [("yellow", 150), ("green", 40), ("yellow", 20), ("green", 50)] {
            report(&env, health);
            driver.follow_for(Duration::from_secs(seconds)).await;
            assert_eq!(reboots(&env), 1, "{max_unavailable}");
        }
        assert_eq!((driver.finish().await.0.state, reboots(&env)), (RunState::Done, 2));
    }
}

#[tokio::test(start_paused = true)]
async fn owner_stops_a_roll_only_if_it_was_healthy_and_that_is_not_accepted() {
    let accepting =
        Request { accept: [("operator-health".to_owned(), "known".to_owned())].into(), ..roll("1") };
    for (before, request, is_done) in
        [("green", roll("1"), false), ("green", accepting, true), ("red", roll("1"), true)]
    {
        let env = cluster(before, "port = 80");
        let mut driver = User::new(&env.backends).begin(&request).await;
        driver.abandon();
        while reboots(&env) == 0 {
            driver.follow_for(Duration::from_secs(1)).await;
        }
        report(&env, "red");

        let state = driver.finish().await.0.state;
        assert_eq!((state == RunState::Done, reboots(&env) == 2), (is_done, is_done), "{before}");
        assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
    }
}
