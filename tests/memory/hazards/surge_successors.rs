//! Tests what `--surge` demands of a successor, and what it says about the pods that it adds.

use super::surge::{app, edit, observe, plan, surges, surging};
use super::surge_ownership::{finish, surge_result};
use super::{cluster_as, drain, pods_on};
use pitstop::domain::remedy::Targets;
use pitstop::domain::{BudgetKey, Kind, Remedy, Request, RunState};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::resolve::diagnose_budget;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{
    DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, NODES, PODS, PRIORITY_CLASSES, RESOURCE_QUOTAS, SERVICES,
};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

/// Starts `web` with a `minReadySeconds` of `seconds`, for which its pods have been Ready.
async fn slow_cluster(extra: &str, seconds: u64) -> TestEnv {
    let env = cluster_as(None, &app("web", &format!("port = 80\n{extra}"))).await;
    edit(&env, "web", |spec| spec["minReadySeconds"] = json!(seconds));
    sleep(Duration::from_secs(seconds + 5)).await;
    env
}

/// Awaits `work`, and also returns the fewest pods that the Deployment has counted as available.
async fn fewest_available<T>(env: &TestEnv, work: impl Future<Output = T>) -> (T, u64) {
    let mut work = Box::pin(work);
    let mut fewest = u64::MAX;
    loop {
        let web = env.sim.store().get(&DEPLOYMENTS, "shop", "web").unwrap();
        fewest = fewest.min(web["status"]["availableReplicas"].as_u64().unwrap_or(0));
        if let Ok(result) = timeout(Duration::from_millis(250), &mut work).await {
            return (result, fewest);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn old_pod_stays_until_its_successor_is_available() {
    let strict = "replicas = 3\nbudget = { min_available = 3 }";
    for (extra, seconds, expected) in [("", 30, 1), ("", 180, 1), ("replicas = 2", 30, 1), (strict, 30, 3)] {
        let env = slow_cluster(extra, seconds).await;
        let (view, fewest) = fewest_available(&env, finish(&env, &surging(drain()))).await;
        assert_eq!((view.state, fewest), (RunState::Done, expected), "{extra} {seconds}");
    }
}

#[tokio::test(start_paused = true)]
async fn remedy_keeps_the_old_pod_until_its_successor_is_available() {
    let env = slow_cluster("budget = { min_available = 1 }", 30).await;
    finish(&env, &Request::new(Kind::Cordon, vec!["worker-1".into()])).await;
    let budget = BudgetKey { namespace: "shop".into(), name: "web".into() };
    let analysis = diagnose_budget(&env.backends.cluster, &budget, &Targets::Inferred).await.unwrap();

    let request = Request::from_resolution(analysis.choose(Remedy::Surge));
    let (view, fewest) = fewest_available(&env, finish(&env, &request)).await;
    assert_eq!((view.state, fewest), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn restart_of_a_successor_starts_its_wait_again() {
    let env = slow_cluster("ready = '1s'", 30).await;
    let pods = || env.sim.store().list(&PODS, Some("shop"));
    let restart = async {
        sleep(Duration::from_secs(25)).await;
        let successor = pods().into_iter().find(|pod| pod["spec"]["nodeName"] == "worker-2").unwrap();
        let count = |pod: &mut Value| pod["status"]["containerStatuses"][0]["restartCount"] = json!(1);
        env.sim
            .store()
            .modify(&PODS, "shop", successor["metadata"]["name"].as_str().unwrap(), count)
            .unwrap();

        let restarted = Instant::now();
        let serves = |pod: &std::sync::Arc<Value>| {
            pod["spec"]["nodeName"] == "worker-1" && pod["metadata"]["deletionTimestamp"].is_null()
        };
        while pods().iter().any(serves) {
            sleep(Duration::from_millis(100)).await;
        }
        restarted.elapsed()
    };

    let request = surging(drain());
    let (view, waited) = tokio::join!(finish(&env, &request), restart);
    assert!(view.state == RunState::Done && waited >= Duration::from_secs(30), "{waited:?}");
}

#[tokio::test(start_paused = true)]
async fn missing_readiness_probe_is_a_warning_in_the_plan() {
    for (extra, expected) in [("", json!(["no_probe"])), ("port = 80", Value::Null)] {
        let env = cluster_as(None, &app("web", extra)).await;
        let prepared = plan(&env, &surging(drain())).await;
        assert_eq!(
            (prepared.readiness(), &json!(surges(&prepared)[0])["details"]),
            (Readiness::Ready, &expected)
        );
    }
}

#[tokio::test(start_paused = true)]
async fn third_pod_is_forecast_if_it_can_preempt() {
    // The successor fits on worker-2 in each case.
    for (cpu, priority, is_preempting) in [("2500m", 100, true), ("3500m", 100, false), ("2500m", 0, false)] {
        let resident = "cpu = '1'\nnode_selector = { 'kubernetes.io/hostname' = 'worker-2' }";
        let apps = app("web", "port = 80\ncpu = '1'\npriority_class = 'high'") + &app("batch", resident);
        let env = cluster_as(None, &apps).await;
        let store = env.sim.store();
        store.modify(&PRIORITY_CLASSES, "", "high", |class| class["value"] = json!(priority)).unwrap();
        let web =
            store.list(&PODS, Some("shop")).into_iter().find(|pod| pod["metadata"]["labels"]["app"] == "web");
        let name = web.unwrap()["metadata"]["name"].as_str().unwrap().to_owned();
        store.modify(&PODS, "shop", &name, |pod| pod["spec"]["priority"] = json!(priority)).unwrap();
        store
            .modify(&NODES, "", "worker-2", |node| node["status"]["allocatable"]["cpu"] = json!(cpu))
            .unwrap();
        sleep(Duration::from_secs(30)).await;

        let prepared = plan(&env, &surging(drain())).await;
        let victims = prepared.forecast.iter().flat_map(|it| it.pods()).flat_map(|pod| &pod.preempts).count();
        assert_eq!(victims, usize::from(is_preempting), "{cpu} {priority}");
    }
}

#[tokio::test(start_paused = true)]
async fn workloads_surge_in_turn_if_their_quota_admits_one_extra_pod() {
    for (pods, readiness) in [("3", Readiness::Ready), ("2", Readiness::Stops)] {
        let env = cluster_as(None, &(app("one", "port = 80") + &app("two", "port = 80"))).await;
        let quota = json!({"metadata": {"name": "q", "namespace": "shop"}, "spec": {"hard": {"pods": pods}}});
        env.sim.store().create(&RESOURCE_QUOTAS, quota).unwrap();
        sleep(Duration::from_secs(5)).await;
        assert_eq!(plan(&env, &surging(drain())).await.readiness(), readiness);

        if readiness == Readiness::Ready {
            let (view, seen) = observe(&env, finish(&env, &surging(drain()))).await;
            assert_eq!((view.state, pods_on(&env, "shop", "worker-1")), (RunState::Done, 0));
            assert!(seen.values().all(|it| it.fewest_ready == 1), "{seen:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn result_reports_that_an_autoscaler_keeps_the_extra_pod() {
    type Edit = fn(&mut Value);
    let changes: [(Edit, bool); 3] = [
        (|hpa| hpa["status"]["conditions"] = json!([{"type": "ScalingActive", "status": "False"}]), true),
        (|hpa| hpa["spec"]["behavior"] = json!({"scaleDown": {"selectPolicy": "Disabled"}}), true),
        (|hpa| hpa["status"]["conditions"] = json!([{"type": "ScalingActive", "status": "True"}]), false),
    ];
    for (change, stays) in changes {
        let env = cluster_as(None, &app("web", "port = 80\nautoscale = { min = 1, max = 3 }")).await;
        env.sim.store().modify(&HORIZONTAL_POD_AUTOSCALERS, "shop", "web", change).unwrap();
        let result = surge_result(&finish(&env, &surging(drain())).await);
        assert_eq!(result.contains("--replicas=1"), stays, "{result}");
    }
}

#[tokio::test(start_paused = true)]
async fn terminating_pod_on_another_node_is_no_successor() {
    let env = cluster_as(None, &app("web", "port = 80\nready = '10s'\nstop = '25s'")).await;
    edit(&env, "web", |spec| spec["replicas"] = json!(2));
    sleep(Duration::from_secs(30)).await;

    let pods = env.sim.store().list(&PODS, Some("shop"));
    let other = pods.iter().find(|pod| pod["spec"]["nodeName"] == "worker-2").unwrap();
    let name = other["metadata"]["name"].as_str().unwrap();
    env.sim.store().delete(&PODS, "shop", name, &DeleteOptions::default()).unwrap();
    edit(&env, "web", |spec| spec["replicas"] = json!(1));
    sleep(Duration::from_secs(2)).await;

    let (view, seen) = observe(&env, finish(&env, &surging(drain()))).await;
    assert_eq!((view.state, seen["web"].fewest_ready), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn successor_must_be_in_each_service_of_the_old_pod() {
    let env = cluster_as(None, &app("web", "port = 80")).await;
    let store = env.sim.store();
    let old = store.list(&PODS, Some("shop"))[0]["metadata"]["name"].as_str().unwrap().to_owned();
    store.modify(&PODS, "shop", &old, |pod| pod["metadata"]["labels"]["role"] = json!("leader")).unwrap();
    let spec = json!({"selector": {"role": "leader"}, "ports": [{"port": 80}]});
    store
        .create(&SERVICES, json!({"metadata": {"namespace": "shop", "name": "writer"}, "spec": spec}))
        .unwrap();
    sleep(Duration::from_secs(5)).await;

    let view = finish(&env, &surging(drain())).await;
    assert_eq!((view.state, pods_on(&env, "shop", "worker-1")), (RunState::Failed, 1));
}
