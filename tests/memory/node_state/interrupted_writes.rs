//! An operation of several writes that is stopped between any two of them ends in the same state as a whole one.

use super::*;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::{DEPLOYMENTS, SERVICES};

const SINGLE_REPLICA: &str = "[[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'cart'\n";

/// Starts a cluster with a load balancer, whose single replica `cart` runs on worker-1.
async fn cluster_with_cart() -> TestEnv {
    let other_worker = "[[node]]\nname = 'worker-2'\ncordoned = true\n\
                        [[event]]\nat = '1ms'\naction = { do = 'uncordon', node = 'worker-2' }\n";
    let mut env = TestEnv::new(&format!("{CLUSTER}{SINGLE_REPLICA}{other_worker}"));
    env.backends.settings.timing.load_balancer_delay = Duration::from_secs(1);
    let expose = |service: &mut Value| service["spec"]["type"] = json!("LoadBalancer");
    env.sim.store().modify(&SERVICES, "edge", "gateway", expose).expect("the Service");
    tokio::time::sleep(Duration::from_secs(1)).await;
    env
}

fn drain() -> Request {
    let mut request = request(Kind::Drain, &[NODE]);
    request.drain.exclude_from_load_balancers = true;
    request.drain.surge = true;
    request
}

/// Returns what a drain changes on the node and the application, and what its undo must restore.
fn traces(env: &TestEnv) -> Value {
    let node = node(env, NODE);
    let cart = env.sim.store().get(&DEPLOYMENTS, "shop", "cart").expect("the Deployment");
    let own_keys = |object: &Value| -> Vec<String> {
        let annotations = object["metadata"]["annotations"].as_object().into_iter().flatten();
        // The record of a surge may outlast it. Its readers go by the count, which is compared below.
        let is_trace = |key: &String| key.contains("pitstop") && !key.starts_with("pitstop.dev/surge-");
        annotations.map(|(key, _)| key.clone()).filter(is_trace).collect()
    };
    json!({
        "cordoned": is_cordoned(env, NODE),
        "labels": node["metadata"]["labels"],
        "annotations": [own_keys(&node), own_keys(&cart)],
        "replicas": cart["spec"]["replicas"],
    })
}

fn edits(env: &TestEnv) -> usize {
    let is_edit = |path: &str| path.contains("/nodes/") || path.contains("/deployments/");
    let log = env.sim.store().audit_log();
    log.iter().filter(|entry| is_edit(&entry.path) && !entry.query.contains("dryRun")).count()
}

/// Stops a run after that many edits. Returns `None` if it has finished with fewer.
async fn stop_after(env: &TestEnv, request: &Request, count: usize) -> Option<RunView> {
    let patches = || RequestFilter { verbs: vec!["patch".into()], ..RequestFilter::default() };
    env.sim.faults().add(Rule::always(patches(), Effect::DelayMs(400)));
    let limit = edits(env) + count;

    let mut driver = User::new(&env.backends).begin(request).await;
    while edits(env) < limit && !driver.run.events.is_closed() {
        driver.follow_for(Duration::from_millis(200)).await;
    }
    // A stop alone would let the step send its other writes.
    for resource in ["nodes*", "deployments*"] {
        let edits = RequestFilter { resource: Some(resource.into()), ..patches() };
        env.sim.faults().add(Rule::always(edits, Effect::Fail(503)));
    }
    driver.run.cancel.cancel();
    let (view, _) = driver.finish().await;
    env.sim.faults().clear();
    (view.state != RunState::Done).then_some(view)
}

#[tokio::test(start_paused = true)]
async fn abort_after_any_edit_of_a_drain_leaves_no_trace() {
    for count in 1.. {
        let env = cluster_with_cart().await;
        let before = traces(&env);
        let Some(stopped) = stop_after(&env, &drain(), count).await else {
            assert!(count > 4, "the label, the cordon, and the surge with its undo are edits");
            break;
        };

        let view = take_over(&env.backends, &stopped, None).await;
        assert_eq!((view.state, traces(&env)), (RunState::Aborted, before), "after {count} edits");
    }
}

#[tokio::test(start_paused = true)]
async fn resume_after_any_edit_of_a_drain_ends_like_a_whole_drain() {
    let whole = cluster_with_cart().await;
    assert_eq!(follow(begin(&whole, &drain()).await, |_| false).await.0.state, RunState::Done);

    for count in 1.. {
        let env = cluster_with_cart().await;
        let Some(stopped) = stop_after(&env, &drain(), count).await else { break };
        let view = take_over(&env.backends, &stopped, Some(&[])).await;
        assert_eq!((view.state, traces(&env)), (RunState::Done, traces(&whole)), "after {count} edits");
    }
}
