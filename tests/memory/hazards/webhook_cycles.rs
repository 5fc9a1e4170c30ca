//! The last backends of webhooks that must admit each other's pods leave one at a time.

use super::{accepting, cluster_as, drain, pods_on, run};
use pitstop::domain::forecast::drain::DrainVerdict;
use pitstop::domain::run::roll::{MaxUnavailable, RollOptions};
use pitstop::domain::{Kind, Policy, Request, RunState, StepKind};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::{Caller, journal, prepare};
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{NODES, PODS, VALIDATING_WEBHOOKS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Each entry is a webhook, and the one whose pods it must admit.
type Scopes = &'static [(&'static str, &'static str)];

const PAIR: Scopes = &[("policy", "queue"), ("queue", "policy")];
const RING: Scopes = &[("mesh", "policy"), ("policy", "queue"), ("queue", "mesh")];
const CHAIN: Scopes = &[("policy", "queue"), ("queue", "shop")];
const PINNED: &str = "node_selector = { 'kubernetes.io/hostname' = 'worker-1' }";

fn backend(name: &str, fields: &str) -> String {
    format!(
        "[[workload]]\nkind = 'Deployment'\nnamespace = '{name}'\nname = '{name}'\nport = 443\n\
         webhook = true\nready = '20s'\n{fields}\n"
    )
}

fn edit_webhook(env: &TestEnv, name: &str, field: &str, value: &Value) {
    let edit = |it: &mut Value| it["webhooks"][0][field] = value.clone();
    env.sim.store().modify(&VALIDATING_WEBHOOKS, "", name, edit).unwrap();
}

fn set_scopes(env: &TestEnv, scopes: Scopes) {
    for (name, namespace) in scopes {
        let selector = json!({"matchLabels": {"kubernetes.io/metadata.name": namespace}});
        edit_webhook(env, name, "namespaceSelector", &selector);
    }
}

/// Starts a cluster in which every backend runs on `worker-1`.
async fn webhooks(scopes: Scopes, fields: &str) -> TestEnv {
    let workloads: Vec<String> = scopes.iter().map(|(name, _)| backend(name, fields)).collect();
    let env = cluster_as(None, &workloads.concat()).await;
    set_scopes(&env, scopes);
    env
}

fn is_down(env: &TestEnv, namespace: &str) -> bool {
    let pods = env.sim.store().list(&PODS, Some(namespace));
    let mut rows = pods.iter().filter_map(|pod| pitstop::backend::kube::pod_row(pod));
    !rows.any(|pod| pod.has_ready_condition && pod.is_active())
}

/// Awaits `work`, and also returns the most webhooks that had no backend at the same time.
async fn most_down<T>(env: &TestEnv, scopes: Scopes, work: impl Future<Output = T>) -> (T, usize) {
    let mut work = Box::pin(work);
    let mut most = 0;
    loop {
        let result = timeout(Duration::from_millis(500), &mut work).await;
        most = most.max(scopes.iter().filter(|(name, _)| is_down(env, name)).count());
        if let Ok(result) = result {
            return (result, most);
        }
    }
}

async fn plan(env: &TestEnv, request: &Request) -> (Readiness, DrainVerdict) {
    let prepared = prepare(&env.backends, &Policy::default(), request, &Caller::Plan).await.unwrap();
    (prepared.readiness(), prepared.forecast.unwrap().verdict())
}

#[tokio::test(start_paused = true)]
async fn backends_that_need_each_other_leave_one_at_a_time() {
    let mut deleting = drain();
    deleting.drain.disable_eviction = true;
    let cases = [
        (PAIR, "", drain()),
        (RING, "", drain()),
        (PAIR, "", accepting("cannot-start")),
        (PAIR, "replicas = 2", deleting),
    ];

    for (index, (scopes, fields, request)) in cases.into_iter().enumerate() {
        let env = webhooks(scopes, fields).await;
        assert_eq!(plan(&env, &request).await, (Readiness::Ready, DrainVerdict::Finishes), "{index}");
        let down = usize::from(fields.is_empty());
        assert_eq!(most_down(&env, scopes, run(&env, &request)).await, (Ok(()), down), "{index}");
        assert!(scopes.iter().all(|(name, _)| pods_on(&env, name, "worker-1") == 0), "{index}");
    }
}

#[tokio::test(start_paused = true)]
async fn backends_that_do_not_need_each_other_leave_together() {
    let env = webhooks(CHAIN, "").await;
    assert_eq!(most_down(&env, CHAIN, run(&env, &drain())).await, (Ok(()), 2));

    let other_pods = json!({"matchLabels": {"app": "other"}});
    for (field, value) in [("failurePolicy", json!("Ignore")), ("objectSelector", other_pods)] {
        let env = webhooks(PAIR, "").await;
        edit_webhook(&env, "queue", field, &value);
        assert_eq!(most_down(&env, PAIR, run(&env, &drain())).await, (Ok(()), 2), "{field}");
    }
}

#[tokio::test(start_paused = true)]
async fn surge_keeps_both_webhooks_up() {
    let env = webhooks(PAIR, "").await;
    let mut request = drain();
    request.drain.surge = true;
    assert_eq!(plan(&env, &request).await, (Readiness::Ready, DrainVerdict::Finishes));
    assert_eq!(most_down(&env, PAIR, run(&env, &request)).await, (Ok(()), 0));
}

#[tokio::test(start_paused = true)]
async fn next_backend_waits_for_an_unschedulable_replacement() {
    let env = webhooks(PAIR, "").await;
    let mut driver = User::new(&env.backends).begin(&drain()).await;
    let cordon = |is_cordoned: bool| {
        let edit = |node: &mut Value| node["spec"]["unschedulable"] = json!(is_cordoned);
        env.sim.store().modify(&NODES, "", "worker-2", edit).unwrap();
    };

    driver.wait_for_step(StepKind::Cordon).await;
    cordon(true);
    driver.follow_for(Duration::from_mins(3)).await;
    assert_eq!([is_down(&env, "policy"), is_down(&env, "queue")], [true, false]);

    cordon(false);
    let ((view, _), most) = most_down(&env, PAIR, driver.finish()).await;
    assert_eq!((view.state, most), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn plan_names_the_backend_that_would_wait_forever() {
    let env = webhooks(PAIR, PINNED).await;
    let (readiness, verdict) = plan(&env, &drain()).await;
    let DrainVerdict::Blocked { by } = verdict else { panic!("{verdict:?}") };
    assert_eq!(readiness, Readiness::Stops);
    assert_eq!(by.iter().map(|block| block.pod.namespace.as_str()).collect::<Vec<_>>(), ["queue"]);

    let env = webhooks(CHAIN, PINNED).await;
    assert_eq!(plan(&env, &drain()).await.1, DrainVerdict::Finishes);
}

#[tokio::test(start_paused = true)]
async fn resume_between_the_evictions_still_waits() {
    let env = webhooks(PAIR, "").await;
    let mut driver = User::new(&env.backends).begin(&drain()).await;
    driver.wait_for_step(StepKind::Drain).await;
    driver.follow_for(Duration::from_secs(5)).await;
    driver.run.cancel.cancel();
    assert_eq!(driver.finish().await.0.state, RunState::Interrupted);

    let record = journal::find(&env.backends.settings.state_dir, None).unwrap();
    let resumed = User::new(&env.restarted()).resume(&record).await.unwrap();
    let ((view, _), most) = most_down(&env, PAIR, resumed.finish()).await;
    assert_eq!((view.state, most), (RunState::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn concurrent_nodes_of_a_roll_take_turns() {
    let on = |node: &str| format!("affinity = {{ 'kubernetes.io/hostname' = ['{node}', 'worker-3'] }}");
    let env = TestEnv::new(&format!(
        "[size]\ncontrol_planes = 1\nworkers = 3\n[[node]]\nname = 'worker-3'\ncordoned = true\n\
         [[event]]\nat = '1ms'\naction = {{ do = 'uncordon', node = 'worker-3' }}\n{}{}",
        backend("policy", &on("worker-1")),
        backend("queue", &on("worker-2"))
    ));
    sleep(Duration::from_secs(1)).await;
    set_scopes(&env, PAIR);

    let options =
        RollOptions { canary: false, max_unavailable: MaxUnavailable::Nodes(2), ..RollOptions::default() };
    let nodes = vec!["worker-1".into(), "worker-2".into()];
    let request = Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) };
    assert_eq!(most_down(&env, PAIR, run(&env, &request)).await, (Ok(()), 1));
    assert_eq!([env.reboots("worker-1"), env.reboots("worker-2")], [1, 1]);
}

#[tokio::test(start_paused = true)]
async fn terminating_backend_does_not_count_if_the_endpoints_are_unreadable() {
    let env = webhooks(PAIR, "stop = '25s'").await;
    env.sim
        .faults()
        .forbid(RequestFilter { resource: Some("endpointslices".into()), ..RequestFilter::default() });
    assert_eq!(most_down(&env, PAIR, run(&env, &drain())).await, (Ok(()), 1));
}
