//! Tests that `--surge` moves a pod without downtime, or leaves it serving, and restores every count.

use super::{cluster_as, drain, pods_on, run, run_with};
use pitstop::domain::forecast::surge::Surge;
use pitstop::domain::run::roll::{MaxUnavailable, RollOptions};
use pitstop::domain::{FailureKind, GateId, Kind, Policy, Request, RunCommand, RunState, StepKind};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::{Caller, Prepared, prepare};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{DEPLOYMENTS, HORIZONTAL_POD_AUTOSCALERS, NODES, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};

pub(super) fn app(name: &str, extra: &str) -> String {
    format!("[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = '{name}'\n{extra}\n")
}

pub(super) fn surging(mut request: Request) -> Request {
    request.drain.surge = true;
    request
}

fn accepting_failure() -> Request {
    surging(super::accepting(GateId::Successor.as_str()))
}

pub(super) async fn plan(env: &TestEnv, request: &Request) -> Prepared {
    prepare(&env.backends, &Policy::default(), request, &Caller::Plan).await.expect("a plan")
}

pub(super) fn surges(prepared: &Prepared) -> Vec<Surge> {
    let pods = prepared.forecast.iter().flat_map(|forecast| forecast.pods());
    pods.filter(|pod| pod.pod.namespace == "shop").filter_map(|pod| pod.surge.clone()).collect()
}

pub(super) fn replicas(env: &TestEnv, name: &str) -> Value {
    env.sim.store().get(&DEPLOYMENTS, "shop", name).unwrap()["spec"]["replicas"].clone()
}

pub(super) fn edit(env: &TestEnv, name: &str, change: impl FnOnce(&mut Value)) {
    env.sim.store().modify(&DEPLOYMENTS, "shop", name, |app| change(&mut app["spec"])).unwrap();
}

pub(super) async fn until_scaled_up(env: &TestEnv, name: &str) {
    while replicas(env, name) == 1 {
        sleep(Duration::from_millis(100)).await;
    }
}

/// The fewest Ready pods and the highest `spec.replicas` that an application has had.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Extremes {
    pub fewest_ready: usize,
    pub highest_count: u64,
}

pub(super) const SURGED: Extremes = Extremes { fewest_ready: 1, highest_count: 2 };

/// Awaits `work`, and also returns the extremes of each Deployment in `shop`.
pub(super) async fn observe<T>(
    env: &TestEnv,
    work: impl Future<Output = T>,
) -> (T, BTreeMap<String, Extremes>) {
    let store = env.sim.store();
    let mut seen = BTreeMap::new();
    let mut work = Box::pin(work);
    loop {
        let pods = store.list(&PODS, Some("shop"));
        for deployment in store.list(&DEPLOYMENTS, Some("shop")) {
            let name = deployment["metadata"]["name"].as_str().unwrap();
            let is_ready = |pod: &Value| {
                let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
                pod["metadata"]["labels"]["app"] == name
                    && pod["metadata"]["deletionTimestamp"].is_null()
                    && conditions.any(|one| one["type"] == "Ready" && one["status"] == "True")
            };

            let known = seen
                .entry(name.to_owned())
                .or_insert(Extremes { fewest_ready: usize::MAX, highest_count: 0 });
            known.fewest_ready = known.fewest_ready.min(pods.iter().filter(|pod| is_ready(pod)).count());
            known.highest_count = known.highest_count.max(deployment["spec"]["replicas"].as_u64().unwrap());
        }
        if let Ok(result) = timeout(Duration::from_millis(250), &mut work).await {
            return (result, seen);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn workloads_surge_at_the_same_time_and_keep_a_ready_pod() {
    let apps = [
        ("plain", ""),
        ("served", "grace = 5"),
        ("guarded", "budget = { min_available = 1 }"),
        ("scaled", "autoscale = { min = 1, max = 3 }"),
    ];
    let workloads =
        apps.map(|(name, extra)| app(name, &format!("ready = '40s'\nport = 80\n{extra}"))).concat();
    let env = cluster_as(None, &workloads).await;

    let without = plan(&env, &drain()).await;
    assert_eq!(without.readiness(), Readiness::Stops);
    assert_eq!(
        without.surge.would_help.as_deref(),
        Some("shop/guarded, shop/plain, shop/scaled, shop/served")
    );
    let with = plan(&env, &surging(drain())).await;
    assert_eq!((with.readiness(), surges(&with)), (Readiness::Ready, vec![Surge::planned(1); 4]));

    let started = Instant::now();
    let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
    assert_eq!((result, seen.into_values().collect::<Vec<_>>()), (Ok(()), vec![SURGED; 4]));
    assert!(started.elapsed() < Duration::from_secs(80), "{:?}", started.elapsed());

    assert_eq!(pods_on(&env, "shop", "worker-1"), 0);
    assert_eq!(["plain", "served", "guarded"].map(|name| replicas(&env, name)), [1, 1, 1]);
    let autoscaler = env.sim.store().get(&HORIZONTAL_POD_AUTOSCALERS, "shop", "scaled").unwrap();
    assert_eq!(autoscaler["spec"]["minReplicas"], 1);
}

#[tokio::test(start_paused = true)]
async fn strict_budget_of_several_replicas_is_kept_throughout() {
    for (budget, highest_count) in [("3", 4), ("'80%'", 5)] {
        let env =
            cluster_as(None, &app("web", &format!("replicas = 3\nbudget = {{ min_available = {budget} }}")))
                .await;
        let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
        assert_eq!((result, seen["web"]), (Ok(()), Extremes { fewest_ready: 3, highest_count }));
        assert_eq!((pods_on(&env, "shop", "worker-1"), replicas(&env, "web")), (0, json!(3)));
    }
}

#[tokio::test(start_paused = true)]
async fn workloads_that_must_not_overlap_are_drained_as_without_the_option() {
    let apps = [
        ("disk", "claim = true"),
        ("recreated", ""),
        ("strict", "max_surge = 0\nmax_unavailable = 1"),
        ("synced", "managed_by = 'some-operator'"),
        ("full", "autoscale = { min = 1, max = 1 }\nmax_unavailable = 1"),
        ("tolerant", "tolerates = ['*']\nnode_selector = { 'kubernetes.io/hostname' = 'worker-1' }"),
    ];
    let set = "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\n";
    let env = cluster_as(None, &(apps.map(|(name, extra)| app(name, extra)).concat() + set)).await;
    edit(&env, "recreated", |spec| spec["strategy"] = json!({"type": "Recreate"}));
    sleep(Duration::from_secs(5)).await;

    assert_eq!(plan(&env, &drain()).await.surge.would_help, None);
    let planned = surges(&plan(&env, &surging(drain())).await);
    assert!(
        planned.len() == 7 && planned.iter().all(|it| matches!(it, Surge::Excluded { .. })),
        "{planned:?}"
    );

    let running =
        async { User::new(&env.backends).automatic(true).begin(&surging(drain())).await.finish().await };
    let ((view, _), seen) = observe(&env, running).await;
    assert_eq!(view.state, RunState::Done);
    assert!(seen.values().all(|it| it.highest_count == 1), "{seen:?}");

    let result =
        view.steps.iter().flat_map(|step| &step.gates).find(|gate| gate.name == GateId::Successor).unwrap();
    assert!(apps.iter().all(|(name, _)| result.evidence.contains(&format!("shop/{name}"))), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn workload_in_mid_rollout_is_not_scaled() {
    let env = cluster_as(None, &app("web", "ready = '10m'")).await;
    edit(&env, "web", |spec| spec["template"]["metadata"]["annotations"] = json!({"release": "2"}));
    sleep(Duration::from_secs(5)).await;

    let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
    assert_eq!((result, seen["web"].highest_count), (Ok(()), 1));
}

#[tokio::test(start_paused = true)]
async fn forecast_covers_the_extra_pods_together() {
    let env = cluster_as(None, &["one", "two"].map(|name| app(name, "cpu = '1500m'")).concat()).await;
    let shrink = |node: &mut Value| node["status"]["allocatable"]["cpu"] = json!("2");
    env.sim.store().modify(&NODES, "", "worker-2", shrink).unwrap();

    let prepared = plan(&env, &surging(drain())).await;
    assert!(
        matches!(surges(&prepared)[..], [Surge::Planned { .. }, Surge::Fails { .. }]),
        "{:?}",
        surges(&prepared)
    );
    let failing = prepared.checks.iter().filter(|gate| !gate.verdict.allows_progress());
    assert_eq!(failing.map(|gate| &gate.name).collect::<Vec<_>>(), [&GateId::Successor]);

    // The user starts it anyway, and the drain comes to the same result.
    let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
    assert_eq!((result.is_err(), seen["one"], seen["two"]), (true, SURGED, SURGED));
    assert_eq!(
        (pods_on(&env, "shop", "worker-1"), replicas(&env, "one"), replicas(&env, "two")),
        (1, json!(1), json!(1))
    );
}

#[tokio::test(start_paused = true)]
async fn pod_keeps_serving_if_its_successor_never_becomes_ready() {
    for extra in ["", "autoscale = { min = 1, max = 3 }"] {
        let env =
            cluster_as(None, &(app("web", &format!("start = '3h'\n{extra}")) + &app("other", ""))).await;
        // An autoscaler keeps the failed pod for a while, which must not make the next run evict the original.
        for _ in 0..2 {
            let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
            assert!(result.is_err() && seen["web"] == SURGED, "{result:?} {seen:?}");
            assert!(!extra.is_empty() || replicas(&env, "web") == 1);
            assert_eq!(pods_on(&env, "shop", "worker-1"), 1);
        }

        assert_eq!(run(&env, &accepting_failure()).await, Ok(()));
        assert_eq!(pods_on(&env, "shop", "worker-1"), 0);
    }
}

#[tokio::test(start_paused = true)]
async fn remaining_replicas_keep_serving_if_no_replacement_has_a_node() {
    let env = cluster_as(None, &app("web", "replicas = 3")).await;
    let take_capacity = || {
        let taint =
            |node: &mut Value| node["spec"]["taints"] = json!([{"key": "full", "effect": "NoSchedule"}]);
        env.sim.store().modify(&NODES, "", "worker-2", taint).unwrap();
    };

    let began = tokio::time::Instant::now();
    let (result, seen) = observe(&env, run_with(&env, &surging(drain()), take_capacity)).await;
    assert_eq!((result.is_err(), seen["web"].fewest_ready), (true, 2), "{result:?}");
    assert!(began.elapsed() < Duration::from_mins(2), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn count_that_another_changes_is_not_fought_over() {
    for (theirs, pods_left) in [(1, 1), (5, 0)] {
        let env = cluster_as(None, &app("web", "ready = '40s'")).await;
        let interfere = async {
            until_scaled_up(&env, "web").await;
            sleep(Duration::from_secs(10)).await;
            edit(&env, "web", |spec| spec["replicas"] = json!(theirs));
        };

        let request = surging(drain());
        let ((result, seen), ()) = tokio::join!(observe(&env, run(&env, &request)), interfere);
        assert_eq!((result.is_ok(), seen["web"].fewest_ready), (pods_left == 0, 1), "{result:?}");
        assert_eq!((replicas(&env, "web"), pods_on(&env, "shop", "worker-1")), (json!(theirs), pods_left));
    }
}

#[tokio::test(start_paused = true)]
async fn workload_is_surged_if_a_scale_down_removes_the_awaited_replica() {
    let env = cluster_as(None, &app("web", "replicas = 2\nready = '40s'")).await;
    let scale_down = async {
        while pods_on(&env, "shop", "worker-2") == 0 {
            sleep(Duration::from_secs(1)).await;
        }
        sleep(Duration::from_secs(15)).await;
        edit(&env, "web", |spec| spec["replicas"] = json!(1));
    };

    let request = surging(drain());
    let ((result, seen), ()) = tokio::join!(observe(&env, run(&env, &request)), scale_down);
    assert_eq!((result, seen["web"].fewest_ready, replicas(&env, "web")), (Ok(()), 1, json!(1)));
}

#[tokio::test(start_paused = true)]
async fn surge_is_not_claimed_if_another_deletes_the_pod_first() {
    let env = cluster_as(None, &app("web", "ready = '5m'")).await;
    let old = env.sim.store().list(&PODS, Some("shop")).remove(0);
    let mut running = User::new(&env.backends).automatic(true).begin(&surging(drain())).await;
    running.wait_for_step(StepKind::Drain).await;
    running.follow_for(Duration::from_secs(10)).await;
    assert_eq!(replicas(&env, "web"), 2);

    let name = old["metadata"]["name"].as_str().unwrap();
    env.sim.store().delete(&PODS, "shop", name, &DeleteOptions::default()).unwrap();
    let (view, _) = running.finish().await;
    let drain = view.steps.iter().find(|step| step.step.kind == StepKind::Drain).unwrap();
    assert!(drain.gates.iter().all(|gate| gate.name != GateId::Successor), "{:?}", drain.gates);
    assert_eq!(replicas(&env, "web"), 1);
}

#[tokio::test(start_paused = true)]
async fn timeout_and_abort_restore_the_count() {
    let env = cluster_as(None, &app("web", "ready = '5m'")).await;
    let mut request = surging(drain());
    request.drain.timeout = Duration::from_secs(30);
    let (result, seen) = observe(&env, run(&env, &request)).await;
    assert_eq!((result.is_err(), seen["web"], replicas(&env, "web")), (true, SURGED, json!(1)));

    let env = cluster_as(None, &app("web", "ready = '5m'")).await;
    let mut running =
        User::new(&env.backends).automatic(true).begin(&surging(drain())).await.confirming_undo();
    running.wait_for_step(StepKind::Drain).await;
    running.follow_for(Duration::from_secs(10)).await;
    assert_eq!(replicas(&env, "web"), 2);

    running.send(RunCommand::Abort).await;
    assert_eq!(running.wait_for_end().await, RunState::Aborted);
    assert_eq!((replicas(&env, "web"), pods_on(&env, "shop", "worker-1")), (json!(1), 1));
}

#[tokio::test(start_paused = true)]
async fn missing_permission_refuses_the_run_before_the_cordon() {
    let env = cluster_as(None, &app("web", "")).await;
    let patches = RequestFilter {
        resource: Some("deployments/scale".into()),
        verbs: vec!["patch".into()],
        ..RequestFilter::default()
    };
    env.sim.faults().forbid(patches);

    assert_eq!(plan(&env, &drain()).await.surge.would_help, None);
    let refusals = plan(&env, &surging(drain())).await.refusals;
    assert_eq!(refusals.iter().map(|it| it.kind).collect::<Vec<_>>(), [FailureKind::Forbidden]);
    assert!(run_with(&env, &surging(drain()), || panic!("cordoned")).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn last_backend_of_a_webhook_moves_behind_its_successor() {
    let env = cluster_as(None, &app("policy", "port = 443\nwebhook = true")).await;
    let without = plan(&env, &drain()).await;
    assert_eq!(
        (without.readiness(), without.surge.would_help.as_deref()),
        (Readiness::Stops, Some("shop/policy"))
    );

    let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
    assert_eq!((result, seen["policy"]), (Ok(()), SURGED));
}

#[tokio::test(start_paused = true)]
async fn concurrent_nodes_of_a_roll_surge_a_shared_workload_in_turn() {
    let pair = app("pair", "replicas = 2\nready = '20s'\nbudget = { min_available = 2 }");
    let env = TestEnv::new(&format!(
        "[size]\ncontrol_planes = 1\nworkers = 3\n[[node]]\nname = 'worker-3'\ncordoned = true\n\
         [[event]]\nat = '1ms'\naction = {{ do = 'uncordon', node = 'worker-3' }}\n{pair}"
    ));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(["worker-1", "worker-2"].map(|node| pods_on(&env, "shop", node)), [1, 1]);

    let options =
        RollOptions { canary: false, max_unavailable: MaxUnavailable::Nodes(2), ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    let request = surging(Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) });
    let (result, seen) = observe(&env, run(&env, &request)).await;
    assert_eq!((result, seen["pair"]), (Ok(()), Extremes { fewest_ready: 2, highest_count: 3 }));
    assert_eq!((replicas(&env, "pair"), env.reboots("worker-1"), env.reboots("worker-2")), (json!(2), 1, 1));
}

#[tokio::test(start_paused = true)]
async fn queued_node_of_a_parallel_drain_surges_a_workload_again() {
    let hosts = "affinity = { 'kubernetes.io/hostname' = ['worker-1', 'worker-3', 'worker-4'] }";
    let pair = app("pair", &format!("replicas = 2\nbudget = {{ min_available = 2 }}\n{hosts}"));
    // This keeps worker-2 busy, so that worker-3 starts only after the surge on worker-1 has ended.
    let slow = "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'other'\nname = 'slow'\nreplicas = 1\n\
        grace = 100\nstop = '90s'\nnode_selector = { 'kubernetes.io/hostname' = 'worker-2' }\n";
    let env = TestEnv::new(&format!(
        "[size]\ncontrol_planes = 1\nworkers = 4\n[[node]]\nname = 'worker-4'\ncordoned = true\n\
         [[event]]\nat = '1ms'\naction = {{ do = 'uncordon', node = 'worker-4' }}\n{pair}{slow}"
    ));
    sleep(Duration::from_secs(1)).await;
    assert_eq!(["worker-1", "worker-3"].map(|node| pods_on(&env, "shop", node)), [1, 1]);

    let nodes = ["worker-1", "worker-2", "worker-3"].map(Into::into).to_vec();
    let mut request = surging(Request::new(Kind::Drain, nodes));
    request.drain.parallel = 2;
    let (result, seen) = observe(&env, run(&env, &request)).await;
    assert_eq!((result, seen["pair"]), (Ok(()), Extremes { fewest_ready: 2, highest_count: 3 }));
    assert_eq!((pods_on(&env, "shop", "worker-4"), replicas(&env, "pair")), (2, json!(2)));
}

#[tokio::test(start_paused = true)]
async fn unattended_roll_postpones_the_node_whose_surge_fails() {
    let env = cluster_as(None, &app("web", "start = '3h'")).await;
    let options = RollOptions { canary: false, ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    let request = surging(Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) });

    let running = async {
        let mut running = User::new(&env.backends).automatic(true).begin(&request).await;
        running.abandon();
        running.finish().await
    };
    let (_, seen) = observe(&env, running).await;
    assert_eq!((seen["web"], replicas(&env, "web")), (SURGED, json!(1)));
    assert_eq!((env.reboots("worker-1"), env.reboots("worker-2")), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn surges_in_a_cluster_too_large_to_watch() {
    let env = cluster_as(None, &app("web", "ready = '20s'\nport = 80")).await;
    for number in 0..5_000 {
        let pod = json!({
            "metadata": { "name": format!("done-{number}"), "namespace": "default" },
            "spec": { "nodeName": "cp-1" }, "status": { "phase": "Succeeded" },
        });
        env.sim.store().create(&PODS, pod).unwrap();
    }
    let (result, seen) = observe(&env, run(&env, &surging(drain()))).await;
    assert_eq!((result, seen["web"], replicas(&env, "web")), (Ok(()), SURGED, json!(1)));
}
