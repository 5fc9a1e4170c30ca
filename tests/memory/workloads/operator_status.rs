//! Advice and rolls follow what an operator reports, although all of its pods are Ready.

use crate::interrupted::repeated::with_yes;
use pitstop::commands::check::evaluate;
use pitstop::domain::remedy::Targets;
use pitstop::domain::{
    BudgetKey, Exit, GateId, Kind, Policy, Remedy, Request, RollAction, RollOptions, RunState,
};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::engine::{Caller, Prepared, journal, prepare};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{NODES, POD_DISRUPTION_BUDGETS, PODS, RESOURCE_QUOTAS, STATEFUL_SETS};
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;

/// Starts a cluster in which the Ring `db` owns a StatefulSet. The Ring `other` owns nothing.
fn cluster(health: &str, fields: &str) -> TestEnv {
    cluster_with(health, fields, "")
}

pub(crate) fn cluster_with(health: &str, fields: &str, other_workloads: &str) -> TestEnv {
    let ring = "namespace = 'data', kind = 'example.org/v1 Ring'";
    let env = TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 3 }}\n\
         object = [{{ {ring}, name = 'db', status = {{ health = '{health}' }} }}, {{ {ring}, name = 'other' }}]\n\
         workload = [{{ namespace = 'data', kind = 'StatefulSet', name = 'db', replicas = 3, {fields} }}, {other_workloads}]"
    ));

    let owner = reference(&env, "db");
    let adopt = |set: &mut Value| set["metadata"]["ownerReferences"] = owner;
    env.sim.store().modify(&STATEFUL_SETS, "data", "db", adopt).expect("the set");
    env
}

fn reference(env: &TestEnv, name: &str) -> Value {
    let store = env.sim.store();
    let rings = store.kinds().find_kind("example.org/v1", "Ring").expect("the kind");
    let uid = store.get(rings, "data", name).expect("the ring")["metadata"]["uid"].clone();
    json!([{"apiVersion": "example.org/v1", "kind": "Ring", "name": name, "uid": uid}])
}

fn set_status(env: &TestEnv, name: &str, status: &Value) {
    let store = env.sim.store();
    let rings = store.kinds().find_kind("example.org/v1", "Ring").expect("the kind");
    store.modify(rings, "data", name, |ring| ring["status"] = status.clone()).expect("the ring");
}

pub(crate) fn report(env: &TestEnv, health: &str) {
    set_status(env, "db", &json!({"health": health}));
}

fn rings() -> RequestFilter {
    RequestFilter { resource: Some("rings".to_owned()), ..RequestFilter::default() }
}

fn forbid_reading(env: &TestEnv) {
    env.sim.faults().forbid(rings());
}

pub(crate) fn roll(max_unavailable: &str) -> Request {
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
        ("ONLINE_PARTIAL", true, Remedy::HandOver),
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

/// Starts a roll that nobody attends, and follows it until its first node reboots.
async fn begin(env: &TestEnv, request: &Request) -> RunDriver {
    let mut driver = User::new(&env.backends).begin(request).await;
    driver.abandon();
    while reboots(env) == 0 {
        driver.follow_for(Duration::from_secs(1)).await;
    }
    driver
}

/// Returns whether the roll has finished both nodes. Otherwise it must have stopped after the first.
async fn finishes(env: &TestEnv, driver: RunDriver) -> bool {
    let is_done = driver.finish().await.0.state == RunState::Done;
    assert_eq!(reboots(env), if is_done { 2 } else { 1 });
    assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));
    is_done
}

fn accepting(name: &str) -> Request {
    Request { accept: [(name.to_owned(), "known".to_owned())].into(), ..roll("1") }
}

#[tokio::test(start_paused = true)]
async fn roll_stops_only_if_the_owner_is_worse_than_before() {
    let warning = |key: &str| json!({"health": "HEALTH_WARN", "store": {"details": {key: {}}}});
    let mut wrong = Vec::new();
    for (before, after, is_done) in [
        (json!({"health": "yellow"}), json!({"health": "yellow"}), true),
        (warning("RECENT_CRASH"), warning("PG_DEGRADED"), false),
        (json!({"status": "Completed"}), json!({"status": "Aborted"}), false),
    ] {
        let env = cluster("", "port = 80");
        set_status(&env, "db", &before);
        let driver = begin(&env, &roll("1")).await;
        set_status(&env, "db", &after);

        if finishes(&env, driver).await != is_done {
            wrong.push(after);
        }
    }
    assert!(wrong.is_empty(), "{wrong:?}");
}

#[tokio::test(start_paused = true)]
async fn acceptance_waives_the_owner_that_it_names_or_all() {
    for (name, is_done) in
        [("operator-health", true), ("operator-health:data/other", false), ("operator-health:data/db", true)]
    {
        let env = cluster("green", "port = 80");
        let driver = begin(&env, &accepting(name)).await;
        report(&env, "red");
        assert_eq!(finishes(&env, driver).await, is_done, "{name}");
    }
}

#[tokio::test(start_paused = true)]
async fn roll_follows_the_owner_of_the_pdb() {
    let env = cluster("", "budget = { max_unavailable = 1 }");
    let owner = reference(&env, "other");
    env.sim
        .store()
        .modify(&POD_DISRUPTION_BUDGETS, "data", "db", |pdb| pdb["metadata"]["ownerReferences"] = owner)
        .unwrap();
    set_status(&env, "other", &json!({"conditions": [{"type": "Ready", "status": "True"}]}));

    let driver = begin(&env, &roll("1")).await;
    set_status(&env, "other", &json!({"conditions": [{"type": "NotReady", "status": "True"}]}));
    assert!(!finishes(&env, driver).await);
}

#[tokio::test(start_paused = true)]
async fn transient_error_before_the_drain_is_retried_and_a_lasting_one_holds_nothing() {
    // A retry obtains the baseline, so the later failure stops the roll. Without one, nothing is awaited.
    // The throttling lasts for several reads.
    for (effect, times, is_done) in [
        (Effect::Fail(500), Some(1), false),
        (Effect::Throttle(1), Some(8), false),
        (Effect::Fail(503), None, true),
    ] {
        let env = cluster("green", "port = 80");
        env.sim.faults().add(Rule { times, ..Rule::always(rings(), effect) });
        let driver = begin(&env, &roll("1")).await;
        report(&env, "red");
        assert_eq!(finishes(&env, driver).await, is_done, "{times:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn owner_that_becomes_unreadable_stops_a_roll_and_a_deleted_one_does_not() {
    let env = cluster("yellow", "port = 80");
    let driver = begin(&env, &roll("1")).await;
    forbid_reading(&env);
    assert!(!finishes(&env, driver).await);

    let env = cluster("green", "port = 80");
    let driver = begin(&env, &roll("1")).await;
    let store = env.sim.store();
    store.modify(&STATEFUL_SETS, "data", "db", |set| set["metadata"]["ownerReferences"] = json!([])).unwrap();
    store.remove(store.kinds().find_kind("example.org/v1", "Ring").unwrap(), "data", "db").unwrap();
    assert!(finishes(&env, driver).await);
}

#[tokio::test(start_paused = true)]
async fn owner_that_becomes_unreadable_between_two_nodes_stops_a_roll() {
    let env = cluster("green", "port = 80");
    let mut request = roll("1");
    request.roll.as_mut().unwrap().node_interval = Duration::from_mins(10);
    let mut driver = begin(&env, &request).await;
    driver.follow_for(Duration::from_mins(6)).await;

    forbid_reading(&env);
    assert!(!finishes(&env, driver).await);
}

#[tokio::test(start_paused = true)]
async fn next_node_waits_for_a_member_that_has_found_a_node_late_but_not_for_one_that_has_none() {
    for finds_node in [true, false] {
        let env = cluster("green", "parallel = true");
        let set_taints = |taints: Value| {
            for node in ["worker-2", "worker-3"] {
                env.sim.store().modify(&NODES, "", node, |it| it["spec"]["taints"] = taints.clone()).unwrap();
            }
        };
        set_taints(json!([{"key": "full", "effect": "NoSchedule"}]));

        let mut request = accepting("applications");
        request.accept.insert("no-node".to_owned(), "known".to_owned());
        let options = request.roll.as_mut().unwrap();
        (options.action, options.node_interval) = (RollAction::DrainOnly, Duration::from_mins(10));
        let mut driver = User::new(&env.backends).begin(&request).await;
        driver.abandon();
        driver.follow_for(Duration::from_mins(5)).await;

        report(&env, "yellow");
        if finds_node {
            set_taints(json!([]));
        }
        driver.follow_for(Duration::from_mins(10)).await;
        let second = env.sim.store().get(&NODES, "", "worker-2").unwrap();
        assert_eq!(second["spec"]["unschedulable"] == true, !finds_node);
    }
}

#[tokio::test(start_paused = true)]
async fn node_waits_for_the_owner_of_a_member_that_arrived_while_it_was_queued() {
    let log = "{ namespace = 'data', kind = 'StatefulSet', name = 'log', \
        affinity = { 'kubernetes.io/hostname' = ['worker-1', 'worker-2'] } }";
    let env = cluster_with("green", "port = 80", log);
    let owner = reference(&env, "other");
    env.sim
        .store()
        .modify(&STATEFUL_SETS, "data", "log", |set| set["metadata"]["ownerReferences"] = owner)
        .unwrap();
    set_status(&env, "other", &json!({"health": "green"}));

    // Move its pod to worker-1.
    let set_cordon = |is_set: bool| {
        env.sim
            .store()
            .modify(&NODES, "", "worker-2", |it| it["spec"]["unschedulable"] = is_set.into())
            .unwrap();
    };
    set_cordon(true);
    env.sim.store().remove(&PODS, "data", "log-0").unwrap();
    tokio::time::sleep(Duration::from_secs(30)).await;
    set_cordon(false);
    let node_of_log = || env.sim.store().get(&PODS, "data", "log-0").unwrap()["spec"]["nodeName"].clone();
    assert_eq!(node_of_log(), "worker-1");

    // Both nodes start at once, and worker-2 has to wait because of `db`.
    let mut driver = begin(&env, &roll("2")).await;
    assert_eq!(node_of_log(), "worker-2");
    while reboots(&env) == 1 {
        driver.follow_for(Duration::from_secs(1)).await;
    }

    set_status(&env, "other", &json!({"health": "yellow"}));
    assert_ne!(driver.finish().await.0.state, RunState::Done);
}

#[tokio::test(start_paused = true)]
async fn owner_that_does_not_replace_its_pod_is_not_awaited() {
    let env = cluster("green", "claim = true");
    let mut owner = reference(&env, "other");
    owner[0]["controller"] = true.into();
    let member =
        env.sim.store().list(&PODS, Some("data")).into_iter().find(|it| it["spec"]["nodeName"] == "worker-1");
    let step = json!({
        "metadata": {"name": "step", "namespace": "data", "ownerReferences": owner},
        "spec": {
            "nodeName": "worker-1", "restartPolicy": "Never", "containers": [{"name": "main", "image": "i"}],
            "volumes": member.expect("a member")["spec"]["volumes"],
        },
        "status": {"phase": "Pending"},
    });
    env.sim.store().create(&PODS, step).expect("a pod");
    set_status(&env, "other", &json!({"phase": "Running"}));
    tokio::time::sleep(Duration::from_secs(20)).await;

    let driver = begin(&env, &roll("1")).await;
    set_status(&env, "other", &json!({"phase": "Failed"}));
    assert!(finishes(&env, driver).await);
}

/// Leaves in a journal line only what 0.7.0 stored about an awaited owner.
fn remove_baselines(value: &mut Value) {
    for owner in value.get_mut("awaited_owners").and_then(Value::as_array_mut).into_iter().flatten() {
        owner
            .as_object_mut()
            .unwrap()
            .retain(|key, _| ["key", "node", "controllers"].contains(&key.as_str()));
    }
    value.as_object_mut().into_iter().flat_map(|map| map.values_mut()).for_each(remove_baselines);
}

#[tokio::test(start_paused = true)]
async fn roll_without_a_stored_baseline_keeps_waiting_until_a_resume_waives_the_owner() {
    let env = cluster("green", "port = 80");
    let driver = begin(&env, &roll("1")).await;
    report(&env, "red");
    assert!(!finishes(&env, driver).await);

    let state = &env.backends.settings.state_dir;
    let files = std::fs::read_dir(journal::directory(state)).unwrap().map(|entry| entry.unwrap().path());
    for path in files.filter(|path| path.extension().is_some_and(|it| it == "jsonl")) {
        let mut text = String::new();
        for line in std::fs::read_to_string(&path).unwrap().lines() {
            let mut value: Value = serde_json::from_str(line).unwrap();
            remove_baselines(&mut value);
            text += &if line.contains("awaited_owners") { value.to_string() } else { line.to_owned() };
            text.push('\n');
        }
        std::fs::write(path, text).unwrap();
    }

    for (accepted, is_done) in [(&[][..], false), (&["operator-health:data/db"], true)] {
        let record = journal::find(state, None).unwrap();
        let mut driver = User::new(&env.backends).accepting(accepted).resume(&record).await.unwrap();
        driver.abandon();
        assert_eq!(finishes(&env, driver).await, is_done);
    }
}

async fn plan(env: &TestEnv, request: &Request) -> Prepared {
    prepare(&env.backends, &Policy::default(), request, &Caller::Plan).await.expect("a plan")
}

fn on_first_worker(kind: Kind) -> Request {
    Request::new(kind, vec!["worker-1".into()])
}

#[tokio::test(start_paused = true)]
async fn failure_stops_the_plan_and_the_run_before_a_cordon_unless_it_is_accepted() {
    let mut undrained = on_first_worker(Kind::Reboot);
    undrained.drain.skip = true;
    for mut request in [on_first_worker(Kind::Reboot), undrained, roll("1")] {
        let mut env = cluster("red", "port = 80");
        // `with_yes` bypasses `User`, so the auditor would see changes without a confirmation.
        env.auditor = None;
        assert_eq!(plan(&env, &request).await.readiness(), Readiness::Stops);
        let started = tokio::time::Instant::now();
        assert_eq!(with_yes(&env.backends, request.clone()).await, Exit::Findings);
        assert!(started.elapsed() < Duration::from_mins(2), "--yes fails at once, without postponing");
        assert_eq!(reboots(&env), 0);
        assert!(env.nodes().iter().all(|node| node["spec"]["unschedulable"] != true));

        request.accept.insert("operator-health:data/db".to_owned(), "known".to_owned());
        assert_eq!(plan(&env, &request).await.readiness(), Readiness::Ready);
        assert_eq!(with_yes(&env.backends, request).await, Exit::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn any_other_status_and_any_status_in_a_drain_or_a_check_is_only_quoted() {
    for (health, kind) in [("yellow", Kind::Reboot), ("mauve", Kind::Reboot), ("red", Kind::Drain)] {
        let env = cluster(health, "port = 80");
        let prepared = plan(&env, &on_first_worker(kind)).await;
        assert_eq!(prepared.readiness(), Readiness::Ready);
        assert_eq!(prepared.warnings.concat().contains(health), health != "mauve");

        let (_, gates) = evaluate(&env.backends, false, None).await.unwrap();
        let gate = gates.iter().find(|gate| gate.name == GateId::OperatorHealth).expect("the check");
        assert!(gate.verdict.allows_progress() && gate.evidence.contains(health), "{gate:?}");
    }

    let env = cluster("red", "port = 80");
    forbid_reading(&env);
    let prepared = plan(&env, &on_first_worker(Kind::Reboot)).await;
    assert_eq!((prepared.readiness(), prepared.warnings.len()), (Readiness::Ready, 0));
}

#[tokio::test(start_paused = true)]
async fn failure_stops_no_reboot_of_the_only_member_or_of_one_that_is_down() {
    let env = cluster("red", "port = 80");
    let pods = env.sim.store().list(&PODS, Some("data"));
    let member = pods.iter().find(|pod| pod["spec"]["nodeName"] == "worker-1").expect("a member");
    let name = member["metadata"]["name"].as_str().unwrap().to_owned();
    env.sim.act(pitstop::sim::Action::Crash { namespace: "data".to_owned(), name }).await;
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert!(
        plan(&env, &on_first_worker(Kind::Reboot)).await.owners.systems.iter().all(|it| !it.is_at_risk())
    );

    let env = cluster("red", "port = 80");
    env.sim.store().modify(&STATEFUL_SETS, "data", "db", |set| set["spec"]["replicas"] = 1.into()).unwrap();
    tokio::time::sleep(Duration::from_mins(2)).await;
    let node =
        env.sim.store().get(&PODS, "data", "db-0").unwrap()["spec"]["nodeName"].as_str().unwrap().into();
    let prepared = plan(&env, &Request::new(Kind::Reboot, vec![node])).await;
    assert_eq!((prepared.readiness(), prepared.warnings.len()), (Readiness::Ready, 1));
}

#[tokio::test(start_paused = true)]
async fn failure_stops_the_reboot_of_the_last_member_whose_peers_were_not_created() {
    let env = cluster("red", "port = 80");
    let quota = json!({
        "metadata": {"name": "one", "namespace": "data"},
        "spec": {"hard": {"pods": "1"}},
    });
    env.sim.store().create(&RESOURCE_QUOTAS, quota).expect("a quota");
    for name in ["db-1", "db-2"] {
        env.sim.store().remove(&PODS, "data", name).expect("a member");
    }
    tokio::time::sleep(Duration::from_secs(30)).await;

    let [survivor] = &env.sim.store().list(&PODS, Some("data"))[..] else { panic!("not one member") };
    let node = survivor["spec"]["nodeName"].as_str().expect("a node").into();
    let prepared = plan(&env, &Request::new(Kind::Reboot, vec![node])).await;
    assert!(prepared.owners.systems[0].is_at_risk());
}

#[tokio::test(start_paused = true)]
async fn estimate_counts_the_wait_for_a_readable_owner() {
    // A member that can move is Ready during the reboot. The pause of 15s runs beside the first node's wait.
    for (fields, added) in [("spread = true", 105..106), ("port = 80", 1..30)] {
        let env = cluster("green", fields);
        let waiting = plan(&env, &roll("1")).await.estimate.unwrap().total;
        forbid_reading(&env);
        let plain = plan(&env, &roll("1")).await.estimate.unwrap().total;
        assert!(added.contains(&waiting.saturating_sub(plain).as_secs()), "{waiting:?}, {plain:?}");
    }
}
