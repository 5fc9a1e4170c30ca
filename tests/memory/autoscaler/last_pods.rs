//! An application's last Ready pod stays until it has somewhere to go.

use super::*;
use pitstop::domain::RunState;
use pitstop::domain::run::roll::RollOptions;
use pitstop::engine::prepare::Readiness;
use pitstop::sim::api::faults::{Effect, Rule};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{CONFIG_MAPS, NODES};
use pitstop_testkit::User;
use serde_json::json;

fn is_cordoned(env: &TestEnv) -> bool {
    env.sim.store().get(&NODES, "", "worker-1").unwrap()["spec"]["unschedulable"] == true
}

/// Starts a cluster without an autoscaler, in which `worker-2` is empty whatever fits there.
async fn with_empty_node(workloads: &str) -> TestEnv {
    let nodes = "[size]\ncontrol_planes = 1\nworkers = 2\n[[node]]\nname = 'worker-2'\nmemory = '6Gi'\n\
                 cordoned = true\n[[event]]\nat = '1ms'\naction = { do = 'uncordon', node = 'worker-2' }\n";
    let env = TestEnv::new(&format!("{nodes}{workloads}"));
    sleep(Duration::from_secs(15)).await;
    env
}

async fn failing_checks(env: &TestEnv, request: &Request) -> Vec<String> {
    let checks = plan(env, request).await.checks;
    let failing = checks.iter().filter(|gate| !gate.verdict.allows_progress());
    failing.map(|gate| gate.name.to_string()).collect()
}

async fn planned_downtime(env: &TestEnv) -> Vec<String> {
    let forecast = plan(env, &drain()).await.forecast.expect("a forecast");
    let down = forecast.pods().filter(|pod| pod.causes_downtime() && pod.pod.namespace == "shop");
    down.map(|pod| pod.pod.name.split('-').next().unwrap().to_owned()).collect()
}

/// Takes all capacity on `worker-2`.
fn fill_other_node(env: &TestEnv) {
    let container = json!({"name": "main", "image": "i", "resources": {"requests": {"memory": "5Gi"}}});
    let pod = json!({
        "metadata": {"name": "filler", "namespace": "default"},
        "spec": {"nodeName": "worker-2", "containers": [container]},
        "status": {"phase": "Pending"},
    });
    env.sim.store().create(&PODS, pod).unwrap();
}

#[tokio::test(start_paused = true)]
async fn full_cluster_is_refused_before_the_cordon() {
    for (replicas, disable_eviction) in [(1, false), (3, false), (3, true)] {
        let env = cluster(None, &app("web", &format!("replicas = {replicas}"))).await;
        let mut request = drain();
        request.drain.disable_eviction = disable_eviction;
        assert_eq!(failing_checks(&env, &request).await, ["last-replica:shop/web"]);

        let seen = observe(&env, request).await;
        assert_eq!((seen.exit, seen.fewest_ready["web"]), (Exit::Findings, replicas));
        assert!(!is_cordoned(&env));
    }
}

#[tokio::test(start_paused = true)]
async fn acceptance_releases_only_its_application() {
    let workloads = app("web", "") + &app("cart", "") + &app("api", "replicas = 3").replace("7Gi", "100Mi");
    let env = with_empty_node(&workloads).await;
    let seen = observe(&env, accepting("last-replica:shop/web")).await;
    assert_eq!((seen.exit, seen.fewest_ready["cart"]), (Exit::Findings, 1));

    let seen = observe(&env, accepting("last-replica")).await;
    let expected = [("api".to_owned(), 2), ("cart".to_owned(), 0), ("web".to_owned(), 0)].into();
    assert_eq!((seen.exit, seen.fewest_ready), (Exit::Done, expected));
}

#[tokio::test(start_paused = true)]
async fn single_replicas_need_capacity_for_all_of_them() {
    for (memory, exit) in [("2Gi", Exit::Done), ("4Gi", Exit::Findings)] {
        let env = with_empty_node(&(app("web", "") + &app("cart", "")).replace("7Gi", memory)).await;
        assert_eq!(observe(&env, drain()).await.exit, exit, "{memory}");
        assert_eq!(is_cordoned(&env), exit == Exit::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn capacity_that_is_lost_after_the_plan_keeps_the_pod() {
    for replicas in [1, 2] {
        let env = with_empty_node(&app("web", &format!("replicas = {replicas}")).replace("7Gi", "2Gi")).await;
        let resource = Some("nodes".into());
        let cordon = RequestFilter { resource, verbs: vec!["patch".into()], ..RequestFilter::default() };
        env.sim.faults().add(Rule::always(cordon, Effect::DelayMs(2000)));
        let fill = async {
            sleep(Duration::from_millis(1500)).await;
            fill_other_node(&env);
        };
        let (seen, ()) = tokio::join!(observe(&env, drain()), fill);
        assert_eq!((seen.exit, seen.fewest_ready["web"], is_cordoned(&env)), (Exit::Findings, 1, true));
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_no_other_node_could_run_is_evicted_and_shown() {
    let pinned = "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }";
    let only_worker = format!("[size]\ncontrol_planes = 1\nworkers = 1\n{}", app("web", "replicas = 2"));
    for env in [cluster(None, &app("web", pinned)).await, TestEnv::new(&only_worker)] {
        assert_eq!(planned_downtime(&env).await, ["web"]);
        assert_eq!(observe(&env, drain()).await.exit, Exit::Done);
    }
}

#[tokio::test(start_paused = true)]
async fn cordoned_node_counts_as_another_node() {
    let scenario = "[size]\ncontrol_planes = 1\nworkers = 2\n[[node]]\nname = 'worker-2'\ncordoned = true\n";
    let env = TestEnv::new(&format!("{scenario}{}", app("web", "")));
    assert_eq!(failing_checks(&env, &drain()).await.last().unwrap(), "last-replica:shop/web");
}

#[tokio::test(start_paused = true)]
async fn preemption_is_progress() {
    let env = cluster(None, &app("web", "replicas = 2")).await;
    let store = env.sim.store();
    // The plan must find capacity, which is gone when the replacement is scheduled.
    let resize = |memory: &'static str| {
        let resize = |node: &mut Value| node["status"]["allocatable"]["memory"] = memory.into();
        store.modify(&NODES, "", "worker-2", resize).unwrap();
    };
    resize("16Gi");
    let scheduler = async {
        while !is_cordoned(&env) {
            sleep(Duration::from_millis(1)).await;
        }
        resize("6Gi");
        let name = loop {
            let pods = store.list(&PODS, Some("shop"));
            if let Some(pod) = pods.iter().find(|pod| pod["spec"]["nodeName"].is_null()) {
                break pod["metadata"]["name"].as_str().unwrap().to_owned();
            }
            sleep(Duration::from_millis(100)).await;
        };
        let nominate = |pod: &mut Value| pod["status"]["nominatedNodeName"] = "worker-2".into();
        store.modify(&PODS, "shop", &name, nominate).unwrap();
        sleep(Duration::from_secs(45)).await;
        resize("16Gi");
    };
    let (seen, ()) = tokio::join!(observe(&env, drain()), scheduler);
    assert_eq!((seen.exit, seen.fewest_ready["web"]), (Exit::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn unattended_roll_postpones_the_node() {
    let env = cluster(None, &app("web", "")).await;
    let roll = Some(Box::new(RollOptions { canary: false, ..RollOptions::default() }));
    let request = Request { roll, ..Request::new(Kind::Roll, vec!["worker-1".into(), "worker-2".into()]) };
    let seen = observe(&env, request).await;
    assert_eq!((seen.exit, seen.fewest_ready["web"]), (Exit::Findings, 1));
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2"), is_cordoned(&env)), (0, 1, false));
}

#[tokio::test(start_paused = true)]
async fn single_replica_waits_for_the_node_that_a_spare_pod_requests() {
    for kind in KINDS {
        let env = cluster(Some(kind), &(app("web", "replicas = 2") + &app("solo", ""))).await;
        let watch_solo = async {
            sleep(Duration::from_mins(3)).await;
            count_ready(&env)["solo"]
        };
        let (seen, solo_ready) = tokio::join!(observe(&env, drain()), watch_solo);
        assert_eq!((seen.exit, seen.fewest_ready["web"], solo_ready), (Exit::Done, 1, 1), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn only_one_single_replica_requests_the_node() {
    for (flaw, exit) in [("", Exit::Done), (FAILURE, Exit::Findings)] {
        let keys = format!("{}\n{flaw}", KINDS[0]);
        let env = cluster(Some(&keys), &(app("web", "") + &app("solo", ""))).await;
        assert_eq!(planned_downtime(&env).await.len(), 2);
        let count_all = async {
            sleep(Duration::from_secs(80)).await;
            count_ready(&env).values().sum::<usize>()
        };
        let (seen, ready) = tokio::join!(observe(&env, drain()), count_all);
        assert_eq!((seen.exit, ready), (exit, 1), "{flaw}");
        if exit == Exit::Findings {
            assert_eq!(seen.fewest_ready.values().sum::<usize>(), 1);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn drain_fails_if_the_requested_node_does_not_come() {
    let env = cluster(Some("taints = ['gpu=true:NoSchedule']"), &app("solo", "")).await;
    let (view, _) = User::new(&env.backends).automatic(true).begin(&drain()).await.finish().await;
    let result = format!("{:?}", view.steps.iter().map(|step| &step.state).collect::<Vec<_>>());
    assert_ne!(view.state, RunState::Done);
    assert!(result.contains("pitstop uncordon worker-1"), "{result}");
}

#[tokio::test(start_paused = true)]
async fn autoscaler_never_requests_its_own_node() {
    let env = cluster(Some(KINDS[0]), &app("cluster-autoscaler", "")).await;
    assert_eq!(failing_checks(&env, &drain()).await, ["last-replica:shop/cluster-autoscaler"]);

    let env = cluster(Some(KINDS[0]), &(app("cluster-autoscaler", "") + &app("solo", ""))).await;
    let watch = async {
        sleep(Duration::from_mins(3)).await;
        count_ready(&env)["cluster-autoscaler"]
    };
    let (seen, ready) = tokio::join!(observe(&env, drain()), watch);
    assert_eq!((seen.exit, ready), (Exit::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn status_counts_in_any_namespace_that_can_be_read() {
    for may_list in [true, false] {
        let env = cluster(Some(KINDS[0]), &app("web", GUARDED)).await;
        if !may_list {
            forbid_listing_config_maps(&env);
        }
        assert_eq!(plan(&env, &drain()).await.readiness(), Readiness::Ready, "in kube-system");

        let store = env.sim.store();
        let name = "cluster-autoscaler-status";
        let mut status = Value::clone(&store.get(&CONFIG_MAPS, "kube-system", name).unwrap());
        let annotations = status["metadata"]["annotations"].clone();
        status["metadata"] = json!({"name": name, "namespace": "default", "annotations": annotations});
        store.create(&CONFIG_MAPS, status).unwrap();
        store.delete(&CONFIG_MAPS, "kube-system", name, &DeleteOptions::default()).unwrap();
        let is_ready = plan(&env, &drain()).await.readiness() == Readiness::Ready;
        assert_eq!(is_ready, may_list);
    }
}

#[tokio::test(start_paused = true)]
async fn timeout_is_a_finding_while_a_last_pod_is_at_stake() {
    for (workload, exit) in [("", Exit::Findings), ("replicas = 2", Exit::Findings), (GUARDED, Exit::Error)] {
        let env = cluster(Some(KINDS[0]), &app("web", workload)).await;
        let mut request = drain();
        request.drain.timeout = Duration::from_mins(1);
        assert_eq!(observe(&env, request).await.exit, exit, "{workload}");
    }
}

#[tokio::test(start_paused = true)]
async fn scarce_capacity_goes_to_a_single_replica_or_its_successor() {
    for surge in [false, true] {
        let env = TestEnv::new(
            "size = { control_planes = 1, workers = 2 }\nworkload = [\n\
             { kind = 'Deployment', namespace = 'jobs', name = 'queue', replicas = 4, cpu = '2500m' },\n\
             { kind = 'Deployment', namespace = 'shop', name = 'auth', cpu = '2', port = 80 }]",
        );
        let mut request = drain();
        request.drain.surge = surge;
        let seen = observe(&env, request).await;
        sleep(Duration::from_mins(1)).await;
        let is_served = count_ready(&env)["auth"] == 1;
        assert_eq!((seen.exit, seen.fewest_ready["auth"], is_served), (Exit::Done, usize::from(surge), true));
    }
}
