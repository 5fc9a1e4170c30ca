//! Tests that an application whose replicas are all on the drained nodes stays available.

use super::{accepting, cluster_as, drain, plan, pods_on, run};
use pitstop::domain::forecast::drain::WarningKind;
use pitstop::domain::run::guard::Request;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::roll::{MaxUnavailable, RollOptions};
use pitstop::engine::Caller;
use pitstop::sim::store::resources::{DEPLOYMENTS, PODS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::Instant;

fn checkout(kind: &str, extra: &str) -> String {
    format!("[[workload]]\nkind = '{kind}'\nnamespace = 'shop'\nname = 'checkout'\nreplicas = 3\n{extra}\n")
}

/// Runs `request`, and returns its result and the lowest number of Ready pods in the namespace `shop`.
async fn run_counting(env: &TestEnv, request: &Request) -> (Result<(), String>, usize) {
    let is_ready = |pod: &Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        pod["metadata"]["deletionTimestamp"].is_null()
            && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
    };

    let mut lowest = usize::MAX;
    let mut running = Box::pin(run(env, request));
    loop {
        lowest =
            lowest.min(env.sim.store().list(&PODS, Some("shop")).iter().filter(|pod| is_ready(pod)).count());
        if let Ok(result) = tokio::time::timeout(Duration::from_millis(500), &mut running).await {
            return (result, lowest);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn evicts_last_replicas_one_at_a_time() {
    for kind in ["Deployment", "StatefulSet"] {
        let env = cluster_as(None, &checkout(kind, "ready = '40s'")).await;
        let forecast = plan(&env, &Caller::Plan).await.forecast.unwrap();
        let mut warnings =
            forecast.nodes[0].pods.iter().flat_map(|pod| &pod.warnings).map(|warning| &warning.text);
        assert!(warnings.any(|text| text.contains(&format!("all 3 Ready replicas of {kind} checkout"))));
        assert_eq!(run_counting(&env, &drain()).await, (Ok(()), 2), "{kind}");
    }
}

#[tokio::test(start_paused = true)]
async fn paces_evictions_in_a_cluster_too_large_to_watch() {
    let env = cluster_as(None, &checkout("Deployment", "ready = '40s'")).await;
    for number in 0..5_000 {
        let pod = json!({
            "metadata": { "name": format!("done-{number}"), "namespace": "default" },
            "spec": { "nodeName": "cp-1" }, "status": { "phase": "Succeeded" },
        });
        env.sim.store().create(&PODS, pod).unwrap();
    }
    assert_eq!(run_counting(&env, &drain()).await, (Ok(()), 2));
}

#[tokio::test(start_paused = true)]
async fn does_not_wait_for_replicas_that_are_pinned_to_the_node() {
    let pinned = "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }\nstop = '1s'";
    let env = cluster_as(None, &checkout("Deployment", pinned)).await;
    let started = Instant::now();
    assert_eq!(run(&env, &drain()).await, Ok(()));
    assert!(started.elapsed() < Duration::from_secs(10), "{:?}", started.elapsed());
}

#[tokio::test(start_paused = true)]
async fn keeps_remaining_replicas_if_the_replacement_never_becomes_ready() {
    let env = cluster_as(None, &checkout("Deployment", "start = '3h'")).await;
    let message = run(&env, &drain()).await.unwrap_err();
    assert!(message.contains("no replacement became Ready"), "{message}");
    assert_eq!(pods_on(&env, "shop", "worker-1"), 2);
    assert_eq!(run(&env, &accepting("last-replica")).await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn does_not_wait_for_a_replica_that_was_scaled_away() {
    let env = cluster_as(None, &checkout("Deployment", "ready = '40s'")).await;
    let scale_down = async {
        tokio::time::sleep(Duration::from_secs(20)).await;
        env.sim
            .store()
            .modify(&DEPLOYMENTS, "shop", "checkout", |app| app["spec"]["replicas"] = json!(2))
            .unwrap();
    };
    let request = drain();
    assert_eq!(tokio::join!(run_counting(&env, &request), scale_down).0, (Ok(()), 1));
}

#[tokio::test(start_paused = true)]
async fn concurrent_nodes_of_a_roll_take_turns() {
    let env = TestEnv::new(
        "[size]\ncontrol_planes = 1\nworkers = 3\n[[node]]\nname = 'worker-3'\ncordoned = true\n\
         [[event]]\nat = '1ms'\naction = { do = 'uncordon', node = 'worker-3' }\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'pair'\nreplicas = 2\nspread = true\nready = '40s'",
    );
    tokio::time::sleep(Duration::from_secs(1)).await;
    let options =
        RollOptions { canary: false, max_unavailable: MaxUnavailable::Nodes(2), ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    let request = Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) };
    assert_eq!(run_counting(&env, &request).await, (Ok(()), 1));
}

#[tokio::test(start_paused = true)]
async fn plan_warns_if_a_short_stateful_set_would_lose_its_majority() {
    for (replicas, is_one_down, warns) in [(3, true, true), (3, false, false), (5, true, false)] {
        let env = TestEnv::new(&format!(
            "size = {{ control_planes = 1, workers = 5 }}\n\
             workload = [{{ kind = 'StatefulSet', namespace = 'data', name = 'zk', replicas = {replicas}, spread = true }}]"
        ));
        let node_of = |name| {
            let pod = env.sim.store().get(&PODS, "data", name).unwrap();
            pod["spec"]["nodeName"].as_str().unwrap().into()
        };
        if is_one_down {
            let crash = pitstop::sim::Action::Crash { namespace: "data".to_owned(), name: "zk-1".to_owned() };
            env.sim.act(crash).await;
            tokio::time::sleep(Duration::from_secs(30)).await;
        }

        let options = pitstop::domain::DrainOptions::default();
        let nodes = [node_of("zk-0")];
        let forecast = pitstop::engine::forecast::forecast(&env.backends.cluster, &nodes, &options).await;
        let has_warning = forecast.unwrap().pods().any(|pod| pod.warning(WarningKind::Dependents).is_some());
        assert_eq!(has_warning, warns, "{replicas} {is_one_down}");
    }
}
