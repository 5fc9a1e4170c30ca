//! A run's result lists everything that went down, and the run waits only for what it has touched.

use pitstop::domain::{
    Attendance, DrainOptions, Exit, Kind, Outcome, Request, RollOptions, RunResult, RunState, StepKind,
    run::result::Departure,
};
use pitstop::sim::Action;
use pitstop::sim::store::DeleteOptions;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use serde_json::{Value, json};
use std::time::Duration;

const CLUSTER: &str = r#"
size = { control_planes = 1, workers = 3 }
timings = { boot = "150s" }
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "web"
node_selector = { "kubernetes.io/hostname" = "worker-3" }
"#;

/// An application with one slow pod on each of the first two workers.
const SLOW: &str = r#"
[[workload]]
kind = "Deployment"
namespace = "shop"
name = "api"
replicas = 2
port = 80
start = "20s"
affinity = { "kubernetes.io/hostname" = ["worker-1", "worker-2"] }
"#;

async fn act(env: &TestEnv, action: Value) {
    env.sim.act(serde_json::from_value::<Action>(action).expect("an action")).await;
}

async fn begin(env: &TestEnv, kind: Kind, nodes: &[&str]) -> RunDriver {
    let drain = DrainOptions { wait_for_replacements: kind == Kind::Drain, ..DrainOptions::default() };
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let roll = (kind == Kind::Roll).then(|| Box::new(options));
    let nodes = nodes.iter().map(|node| (*node).into()).collect();
    User::new(&env.backends).begin(&Request { drain, roll, ..Request::new(kind, nodes) }).await
}

/// Returns the exit status of `--yes`, and the outages in the last JSON event.
async fn finish(run: &mut RunDriver) -> (Exit, Value) {
    run.abandon();
    run.wait_for_end().await;
    let event = serde_json::to_value(run.events.last()).expect("JSON");
    (RunResult::of(run.view()).exit(Attendance::Flag, Departure::Ended), event["outages"].clone())
}

fn listed(list: &Value, pointer: &str) -> Vec<Value> {
    list.as_array().into_iter().flatten().filter_map(|entry| entry.pointer(pointer).cloned()).collect()
}

#[tokio::test(start_paused = true)]
async fn reboot_reports_another_node_and_its_application_although_they_have_recovered() {
    let env = TestEnv::new(CLUSTER);
    let mut run = begin(&env, Kind::Reboot, &["worker-1"]).await;
    run.wait_for_step(StepKind::Down).await;
    act(&env, json!({"do": "unsteady", "node": "worker-3", "every": "80s", "times": 1})).await;

    let (exit, outages) = finish(&mut run).await;
    assert_eq!(listed(&outages["nodes"], "/node"), ["worker-3"], "the reboot itself is no outage");
    assert!(listed(&outages["applications"], "/app/name").contains(&json!("web")), "{outages}");
    assert_eq!(exit, Exit::Done);

    let result = RunResult::of(run.view());
    assert!(!result.is_clean());
    assert!(["worker-3", "shop/web"].iter().all(|name| result.headline().contains(name)), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn quiet_reboot_has_a_clean_result() {
    let env = TestEnv::new(CLUSTER);
    let mut run = begin(&env, Kind::Reboot, &["worker-1"]).await;

    let (exit, outages) = finish(&mut run).await;
    assert_eq!((exit, &outages["applications"], &outages["nodes"]), (Exit::Done, &Value::Null, &Value::Null));
    assert!(RunResult::of(run.view()).is_clean());
}

#[tokio::test(start_paused = true)]
async fn cordon_that_a_lagging_watch_shows_is_not_called_an_earlier_one() {
    let env = TestEnv::new(CLUSTER);
    let mut run = begin(&env, Kind::Reboot, &["worker-1"]).await;
    finish(&mut run).await;
    assert_eq!(RunResult::with_cordons(run.view(), |_| Some(true)).summary(), "worker-1 is Ready");
}

#[tokio::test(start_paused = true)]
async fn roll_reports_the_outages_of_its_nodes_once_and_with_their_cause() {
    let env = TestEnv::new(CLUSTER);
    let mut run = begin(&env, Kind::Roll, &["worker-3", "worker-1"]).await;

    let (exit, outages) = finish(&mut run).await;
    assert_eq!(listed(&outages["applications"], "/app/name"), ["web"]);
    assert_eq!(listed(&outages["applications"], "/node"), ["worker-3"]);
    assert_eq!((exit, &outages["nodes"]), (Exit::Done, &Value::Null));
}

#[tokio::test(start_paused = true)]
async fn loss_of_quorum_is_an_unobserved_period_although_no_watch_fails() {
    let env = TestEnv::new(&CLUSTER.replace("control_planes = 1", "control_planes = 3"));
    let mut run = begin(&env, Kind::Reboot, &["worker-1"]).await;
    run.wait_for_step(StepKind::Back).await;
    for stopped in [true, false] {
        for node in ["cp-2", "cp-3"] {
            act(&env, json!({"do": "etcd-member", "node": node, "faults": {"stopped": stopped}})).await;
        }
        run.follow_for(Duration::from_secs(30)).await;
    }

    let (_, outages) = finish(&mut run).await;
    let time = |field: &str| outages["unobserved"][0][field].as_i64().unwrap_or_default();
    assert!((25_000..45_000).contains(&(time("until") - time("from"))), "{outages}");
}

#[tokio::test(start_paused = true)]
async fn result_states_when_the_cluster_was_not_observed() {
    let env = TestEnv::new(CLUSTER);
    let mut run = begin(&env, Kind::Reboot, &["worker-1"]).await;
    run.wait_for_step(StepKind::Back).await;
    act(&env, json!({"do": "api-down", "for": "60s"})).await;

    let (_, outages) = finish(&mut run).await;
    let gap = &outages["unobserved"][0];
    let time = |field: &str| serde_json::from_value::<pitstop::domain::Stamp>(gap[field].clone());
    let length = time("until").expect("an end").since(time("from").expect("a start"));
    assert!((55..=80).contains(&length.as_secs()), "{outages}");
}

#[tokio::test(start_paused = true)]
async fn drain_does_not_wait_for_a_daemon_set_that_it_has_not_touched() {
    let daemons = "[[workload]]\nkind = 'DaemonSet'\nnamespace = 'logs'\nname = 'agent'\n";
    let env = TestEnv::new(&[CLUSTER, SLOW, daemons].concat());
    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    run.wait_for_step(StepKind::Drain).await;
    act(&env, json!({"do": "crash", "namespace": "logs", "name": "agent-*"})).await;

    let (exit, outages) = finish(&mut run).await;
    assert_eq!(exit, Exit::Done, "{:?}", run.outcome(StepKind::WorkloadRecovery));
    assert_eq!(listed(&outages["applications"], "/app/name"), ["agent"]);
}

#[tokio::test(start_paused = true)]
async fn application_that_is_deleted_while_its_pod_moves_was_not_down() {
    let env = TestEnv::new(&[CLUSTER, SLOW].concat());
    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(10)).await;
    let deployments = &pitstop::sim::store::resources::DEPLOYMENTS;
    env.sim.store().delete(deployments, "shop", "api", &DeleteOptions::default()).unwrap();

    assert_eq!(finish(&mut run).await, (Exit::Done, Value::Null));
}

#[tokio::test(start_paused = true)]
async fn drain_counts_the_missing_replacements_after_its_wait_for_volumes() {
    let db =
        "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\nreplicas = 3\nclaim = true\n";
    let env = TestEnv::new(&[&CLUSTER.replace("boot = \"150s\"", "detach = \"60s\""), SLOW, db].concat());
    let mut run = User::new(&env.backends).begin(&Request::new(Kind::Drain, vec!["worker-1".into()])).await;
    finish(&mut run).await;

    let caveat = run.view().steps.iter().find_map(|step| step.caveat.clone());
    assert_eq!(caveat, None, "the replacements have become Ready during that wait");
}

#[tokio::test(start_paused = true)]
async fn one_failed_read_does_not_disable_the_wait_for_endpoints() {
    let env = TestEnv::new(&[CLUSTER, SLOW].concat());
    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    let matching = json!({"resource": "endpointslices", "namespace": "shop"});
    act(&env, json!({"do": "api-fault", "effect": {"fail": 500}, "times": 1, "matching": matching})).await;

    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(5)).await;
    let break_selector = |service: &mut Value| service["spec"]["selector"] = json!({"app": "none"});
    env.sim.store().modify(&pitstop::sim::store::resources::SERVICES, "shop", "api", break_selector).unwrap();

    assert_eq!(finish(&mut run).await.0, Exit::Findings);
}

#[tokio::test(start_paused = true)]
async fn pod_that_needs_the_drained_node_excuses_no_service_in_another_namespace() {
    let pinned = r#"
[[workload]]
kind = "Deployment"
namespace = "audit"
name = "pinned"
node_selector = { "kubernetes.io/hostname" = "worker-1" }
"#;
    let env = TestEnv::new(&[CLUSTER, SLOW, pinned].concat());
    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(5)).await;
    let break_selector = |service: &mut Value| service["spec"]["selector"] = json!({"app": "none"});
    env.sim.store().modify(&pitstop::sim::store::resources::SERVICES, "shop", "api", break_selector).unwrap();

    finish(&mut run).await;
    assert!(matches!(run.outcome(StepKind::WorkloadRecovery), Outcome::Warned(_)));
}

#[tokio::test(start_paused = true)]
async fn scale_down_excuses_only_its_own_service() {
    let other = SLOW.replace("\"api\"", "\"queue\"");
    for (is_broken, exit) in [(false, Exit::Done), (true, Exit::Findings)] {
        let env = TestEnv::new(&[CLUSTER, SLOW, &other].concat());
        let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
        run.wait_for_step(StepKind::Drain).await;
        run.follow_for(Duration::from_secs(5)).await;

        let store = env.sim.store();
        let scale_down = |queue: &mut Value| queue["spec"]["replicas"] = json!(1);
        store.modify(&pitstop::sim::store::resources::DEPLOYMENTS, "shop", "queue", scale_down).unwrap();
        if is_broken {
            let break_selector = |service: &mut Value| service["spec"]["selector"] = json!({"app": "none"});
            store.modify(&pitstop::sim::store::resources::SERVICES, "shop", "api", break_selector).unwrap();
        }
        assert_eq!(finish(&mut run).await.0, exit);
    }
}

#[tokio::test(start_paused = true)]
async fn result_names_a_scale_down_during_the_drain() {
    let db = "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\nreplicas = 3\n";
    let env = TestEnv::new(&[CLUSTER, SLOW, db].concat());
    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(5)).await;
    let scale_down = |db: &mut Value| db["spec"]["replicas"] = json!(1);
    env.sim.store().modify(&pitstop::sim::store::resources::STATEFUL_SETS, "shop", "db", scale_down).unwrap();

    finish(&mut run).await;
    let outcome = run.outcome(StepKind::WorkloadRecovery);
    assert!(
        matches!(outcome, Outcome::Done(text) if text.contains("scaled down: StatefulSet shop/db")),
        "{outcome:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn endpoints_that_become_unreadable_end_the_run_with_findings() {
    let env = TestEnv::new(&[CLUSTER, SLOW].concat());
    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(5)).await;
    act(&env, json!({"do": "api-fault", "effect": "forbid", "matching": {"resource": "endpointslices"}}))
        .await;

    assert_eq!(finish(&mut run).await.0, Exit::Findings);
    assert!(matches!(run.outcome(StepKind::WorkloadRecovery), Outcome::Warned(_)));
}

#[tokio::test(start_paused = true)]
async fn large_cluster_is_observed_through_the_status_of_its_workloads() {
    let env = TestEnv::new(CLUSTER);
    // Finished pods make the cluster large without any work for its controllers.
    for number in 0..5_001 {
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod", "metadata": {"name": format!("job-{number}"), "namespace": "default"},
            "spec": {"nodeName": "worker-2"}, "status": {"phase": "Succeeded"},
        });
        env.sim.store().create(&pitstop::sim::store::resources::PODS, pod).unwrap();
    }
    let mut run = begin(&env, Kind::Reboot, &["worker-1"]).await;
    run.wait_for_step(StepKind::Down).await;
    act(&env, json!({"do": "crash", "namespace": "shop", "name": "web-*"})).await;
    run.follow_for(Duration::from_secs(30)).await;
    act(&env, json!({"do": "delete-pod", "namespace": "shop", "name": "web-*"})).await;

    let (_, outages) = finish(&mut run).await;
    assert_eq!(run.view().state, RunState::Done);
    assert_eq!(listed(&outages["applications"], "/app/name"), ["web"]);
    assert_eq!(listed(&outages["applications"], "/is_over"), [true]);
}

#[tokio::test(start_paused = true)]
async fn application_that_a_moved_pod_has_preempted_belongs_to_the_run() {
    let env = TestEnv::new(&[CLUSTER, SLOW].concat());
    let pods = &pitstop::sim::store::resources::PODS;
    let edit = |app: &str, change: &dyn Fn(&mut Value)| {
        for pod in env
            .sim
            .store()
            .list(pods, Some("shop"))
            .iter()
            .filter(|pod| pod["metadata"]["labels"]["app"] == app)
        {
            env.sim.store().modify(pods, "shop", pod["metadata"]["name"].as_str().unwrap(), change).unwrap();
        }
    };
    edit("api", &|pod| pod["spec"]["priority"] = json!(1000));

    let mut run = begin(&env, Kind::Drain, &["worker-1"]).await;
    run.wait_for_step(StepKind::Drain).await;
    run.follow_for(Duration::from_secs(5)).await;

    // The simulated scheduler does not preempt, so this does what a real one would.
    let condition = json!({"type": "DisruptionTarget", "status": "True", "reason": "PreemptionByScheduler"});
    edit("web", &|pod| pod["status"]["conditions"].as_array_mut().unwrap().push(condition.clone()));
    act(&env, json!({"do": "cordon", "node": "worker-3"})).await;
    act(&env, json!({"do": "delete-pod", "namespace": "shop", "name": "web-*"})).await;

    let (_, outages) = finish(&mut run).await;
    assert_eq!(listed(&outages["applications"], "/node"), ["worker-1"], "{outages}");
    let outcome = run.outcome(StepKind::WorkloadRecovery);
    assert!(matches!(outcome, Outcome::Done(text) if text.contains("shop/web (0/1")), "{outcome:?}");
}
