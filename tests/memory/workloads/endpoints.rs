//! A run expects the endpoints of the workloads that it has touched, and no others.

use crate::workloads::relapse::{cluster, pods, run_beside, until};
use pitstop::domain::{Exit, Kind, Request};
use pitstop::sim::Action;
use pitstop::sim::store::resources::{DEPLOYMENTS, NODES, PODS, SERVICES};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const STABLE: &str = "name = 'stable'";
const CANARY: &str = "name = 'canary'; node_selector = { 'kubernetes.io/hostname' = 'worker-2' }";

fn reboot() -> Request {
    Request::new(Kind::Reboot, vec!["worker-1".into()])
}

async fn add_service(env: &TestEnv, selector: Value) {
    let spec = json!({"selector": selector, "ports": [{"port": 80}]});
    let service = json!({"metadata": {"name": "api", "namespace": "shop"}, "spec": spec});
    env.sim.store().create(&SERVICES, service).unwrap();
    sleep(Duration::from_secs(5)).await;
}

/// Adds the pods of `app` to a Service that selects the label `role`. Their replacements will lack it.
fn promote(env: &TestEnv, app: &str, count: usize) {
    for pod in pods(env, app).iter().take(count) {
        let label = |pod: &mut Value| pod["metadata"]["labels"]["role"] = json!("primary");
        env.sim.store().modify(&PODS, "shop", pod["metadata"]["name"].as_str().unwrap(), label).unwrap();
    }
}

async fn scale(env: &TestEnv, name: &str, replicas: u32) {
    env.sim.act(Action::Scale { namespace: "shop".into(), name: name.into(), replicas }).await;
}

#[tokio::test(start_paused = true)]
async fn end_of_a_release_elsewhere_fails_no_reboot() {
    let shared = "labels = { tier = 'api' }";
    let env = cluster(2, "worker-1", &[&format!("{STABLE}; {shared}"), &format!("{CANARY}; {shared}")]).await;
    add_service(&env, json!({"tier": "api"})).await;

    let release = async {
        until(|| env.reboots("worker-1") > 0).await;
        scale(&env, "canary", 0).await;
        env.sim.store().remove(&DEPLOYMENTS, "shop", "canary");
    };
    assert_eq!(run_beside(&env, reboot(), release).await, Exit::Done);
}

#[tokio::test(start_paused = true)]
async fn growth_between_the_cordon_and_the_drain_is_not_expected_back() {
    let mut env = cluster(2, "worker-1", &["name = 'web'; port = 80"]).await;
    env.backends.settings.timing.load_balancer_delay = Duration::from_mins(1);
    let balanced = |service: &mut Value| service["spec"]["type"] = json!("LoadBalancer");
    env.sim.store().modify(&SERVICES, "shop", "web", balanced).unwrap();

    let mut request = reboot();
    request.drain.exclude_from_load_balancers = true;
    let up_and_down = async {
        until(|| env.sim.store().get(&NODES, "", "worker-1").unwrap()["spec"]["unschedulable"] == true).await;
        scale(&env, "web", 2).await;
        until(|| env.reboots("worker-1") > 0).await;
        scale(&env, "web", 1).await;
    };
    assert_eq!(run_beside(&env, request, up_and_down).await, Exit::Done);
}

#[tokio::test(start_paused = true)]
async fn primary_must_return_also_after_a_scale_down() {
    for (has_new_primary, expected) in [(true, Exit::Done), (false, Exit::Findings)] {
        let env = cluster(2, "worker-1", &["name = 'db'; kind = 'StatefulSet'; replicas = 3"]).await;
        promote(&env, "db", 1);
        add_service(&env, json!({"role": "primary"})).await;

        let meanwhile = async {
            until(|| env.reboots("worker-1") > 0).await;
            scale(&env, "db", 2).await;
            promote(&env, "db", usize::from(has_new_primary));
        };
        assert_eq!(run_beside(&env, reboot(), meanwhile).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn service_of_a_member_that_was_scaled_away_is_not_expected() {
    let env = cluster(2, "worker-1", &["name = 'db'; kind = 'StatefulSet'; replicas = 3"]).await;
    add_service(&env, json!({"statefulset.kubernetes.io/pod-name": "db-2"})).await;

    let meanwhile = async {
        until(|| env.reboots("worker-1") > 0).await;
        scale(&env, "db", 2).await;
    };
    assert_eq!(run_beside(&env, reboot(), meanwhile).await, Exit::Done);
}

#[tokio::test(start_paused = true)]
async fn only_a_workload_that_was_outside_the_service_can_take_over() {
    for (was_inside, expected) in [(false, Exit::Done), (true, Exit::Findings)] {
        let env = cluster(2, "worker-1", &[STABLE, &format!("{CANARY}; replicas = 2")]).await;
        promote(&env, "stable", 1);
        promote(&env, "canary", usize::from(was_inside));
        add_service(&env, json!({"role": "primary"})).await;

        let meanwhile = async {
            until(|| env.reboots("worker-1") > 0).await;
            promote(&env, "canary", 2);
        };
        assert_eq!(run_beside(&env, reboot(), meanwhile).await, expected);
    }
}
