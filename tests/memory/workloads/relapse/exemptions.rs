//! What fails during a roll without being its doing.

use super::{
    AGENT, ORDERS, after_return_of, cluster, crash, edit_deployment, pods, reboots, roll, run_beside,
};
use pitstop::domain::{Exit, Kind, Request, RollOptions};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::bad_update::BadUpdate;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tower::ServiceExt as _;

/// Lets `change` happen during the canary's pause.
async fn roll_with(env: &TestEnv, change: impl Future<Output = ()>) -> (Exit, [u32; 2]) {
    let meanwhile = async {
        after_return_of(env, "worker-1").await;
        change.await;
    };
    (run_beside(env, roll(RollOptions::default()), meanwhile).await, reboots(env))
}

#[tokio::test(start_paused = true)]
async fn release_that_crashes_holds_nothing() {
    // With six replicas, the release leaves the application short, and with a pod on the next node.
    for fields in [ORDERS, "name = 'orders'; replicas = 6; max_surge = 0; max_unavailable = 1"] {
        let env = cluster(3, "worker-1", &[fields]).await;
        let release = async {
            edit_deployment(&env, "orders", |spec| {
                spec["template"]["metadata"]["annotations"]["sim.pitstop.dev/crash"] = json!("true");
            });
        };
        assert_eq!(roll_with(&env, release).await, (Exit::Done, [1, 1]), "{fields}");
    }
}

#[tokio::test(start_paused = true)]
async fn report_does_not_date_a_failure_between_two_nodes_before_the_roll() {
    for is_before in [false, true] {
        let scenario = "size = { control_planes = 1, workers = 3 }\n\
            workload = [{ kind = 'Deployment', namespace = 'shop', name = 'orders', replicas = 3 }]";
        let env = TestEnv { auditor: None, ..TestEnv::new(scenario) };
        if is_before {
            crash(&env, "orders", "worker-3").await;
            tokio::time::sleep(std::time::Duration::from_mins(1)).await;
        }
        let release = async {
            edit_deployment(&env, "orders", |spec| {
                spec["template"]["metadata"]["annotations"]["sim.pitstop.dev/crash"] = json!("true");
            });
        };
        let result = if is_before { roll_with(&env, async {}).await } else { roll_with(&env, release).await };
        assert_eq!(result, (Exit::Done, [1, 1]));

        let record = pitstop::engine::journal::find(&env.backends.settings.state_dir, None).unwrap();
        let unrelated = pitstop::engine::report::RunReport::new(&record).observed.apps.unrelated;
        assert_eq!(unrelated.iter().any(|outage| outage.is_earlier), is_before, "{unrelated:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn restart_is_a_release_unless_it_is_pitstops_own() {
    for (manager, expected) in
        [("kubectl-rollout", (Exit::Done, [1, 1])), ("pitstop", (Exit::Findings, [1, 0]))]
    {
        let env = cluster(3, "worker-1", &[ORDERS]).await;
        let restart = async {
            let annotations = json!({"kubectl.kubernetes.io/restartedAt": "2027-01-01T00:00:00Z"});
            let patch = json!({"spec": {"template": {"metadata": {"annotations": annotations}}}});
            let path = format!("/apis/apps/v1/namespaces/shop/deployments/orders?fieldManager={manager}");
            let request = http::Request::patch(path).header("content-type", "application/merge-patch+json");
            let request = request.body(axum::body::Body::from(patch.to_string())).unwrap();
            assert!(env.sim.router().oneshot(request).await.unwrap().status().is_success());

            tokio::time::sleep(Duration::from_secs(20)).await;
            let node = pods(&env, "orders")[0]["spec"]["nodeName"].as_str().unwrap().to_owned();
            crash(&env, "orders", &node).await;
        };
        assert_eq!(roll_with(&env, restart).await, expected, "{manager}");
    }
}

#[tokio::test(start_paused = true)]
async fn scale_up_holds_only_if_it_fails_on_an_updated_node() {
    let spread = format!("{ORDERS}; spread = true");
    for (behavior, expected) in [("ready", (Exit::Done, [1, 1])), ("unpullable", (Exit::Findings, [1, 0]))] {
        let env = cluster(3, "worker-1", &[&spread]).await;
        // One new pod lands on worker-1, and the other fits nowhere.
        let scale_up = async {
            edit_deployment(&env, "orders", |spec| spec["replicas"] = json!(3));
            if behavior == "unpullable" {
                return BadUpdate::NoPulls.affect(env.sim.clone(), &["orders"]).await;
            }
            let is_new = |pod: &Value| pod["spec"]["nodeName"] == "worker-1";
            super::until(|| pods(&env, "orders").iter().any(is_new)).await;
            let pod = pods(&env, "orders").into_iter().find(is_new).unwrap();
            let slow =
                |pod: &mut Value| pod["metadata"]["annotations"]["sim.pitstop.dev/ready"] = json!("1h");
            env.sim.store().modify(&PODS, "shop", pod["metadata"]["name"].as_str().unwrap(), slow).unwrap();
        };
        assert_eq!(roll_with(&env, scale_up).await, expected, "{behavior}");
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_the_roll_has_not_caused_holds_nothing_on_another_node() {
    let env = cluster(3, "worker-1", &[AGENT]).await;
    let request = Request { nodes: vec!["worker-1".into()], ..roll(RollOptions::default()) };
    let fault = async {
        // The run of the node has ended, and the roll's final check has not.
        super::until(|| env.reboots("worker-1") > 0 && super::cordoned(&env).is_empty()).await;
        tokio::time::sleep(Duration::from_secs(1)).await;
        crash(&env, "agent", "worker-3").await;
    };
    assert_eq!(run_beside(&env, request, fault).await, Exit::Done);
}

#[tokio::test(start_paused = true)]
async fn earlier_crash_loop_holds_nothing_but_a_second_one_does() {
    for (has_second, expected) in [(false, (Exit::Done, [1, 1])), (true, (Exit::Findings, [1, 0]))] {
        let env = cluster(3, "worker-1", &[AGENT, "name = 'broken'; crash = true"]).await;
        crash(&env, "agent", if has_second { "worker-3" } else { "worker-1" }).await;
        tokio::time::sleep(Duration::from_mins(1)).await;

        let second = async {
            if has_second {
                crash(&env, "agent", "worker-1").await;
            }
        };
        assert_eq!(roll_with(&env, second).await, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn pod_that_is_ready_between_two_crashes_was_not_healthy() {
    // A container that has outlasted its previous run has recovered, and is expected back.
    for (running_for, expected) in [(2, Exit::Done), (600, Exit::Findings)] {
        let env = cluster(2, "worker-1", &["name = 'flaky'; on_delete = true; kind = 'StatefulSet'"]).await;
        let ago = |seconds: i64| {
            let now: jiff::Timestamp = env.sim.store().now().parse().unwrap();
            (now - jiff::SignedDuration::from_secs(seconds)).strftime("%FT%TZ").to_string()
        };
        let previous = json!({
            "exitCode": 1, "reason": "Error", "startedAt": ago(running_for + 45), "finishedAt": ago(running_for + 40),
        });
        let restarted = |pod: &mut Value| {
            let status = &mut pod["status"]["containerStatuses"][0];
            status["restartCount"] = json!(2);
            status["lastState"] = json!({"terminated": previous});
            status["state"]["running"]["startedAt"] = json!(ago(running_for));
        };
        env.sim.store().modify(&PODS, "shop", "flaky-0", restarted).unwrap();

        let fault = async {
            let is_moved = || pods(&env, "flaky").iter().any(|pod| pod["spec"]["nodeName"] == "worker-2");
            super::until(is_moved).await;
            crash(&env, "flaky", "worker-2").await;
        };
        let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
        assert_eq!(run_beside(&env, request, fault).await, expected, "{running_for}");
    }
}
