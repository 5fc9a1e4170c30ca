//! Tests which replicas a drain does not wait for. `tests/simulation/drains.rs` has those that it must not count on.

use super::surge::app;
use super::{cluster_as, drain, pods_on};
use pitstop::backend::clock::now;
use pitstop::domain::{Kind, Request, RunState, StepKind};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::DeleteOptions;
use pitstop::sim::store::resources::{PODS, STATEFUL_SETS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Makes a pod of `shop` look as if it had just started again after its ninth crash.
pub(super) fn restart(env: &TestEnv, name: &str) {
    let ago = |seconds: i64| jiff::Timestamp::from_second(now().0 / 1000 - seconds).unwrap().to_string();
    let restarted = env.sim.store().modify(&PODS, "shop", name, |pod| {
        let status = &mut pod["status"]["containerStatuses"][0];
        status["restartCount"] = 9.into();
        status["state"] = json!({"running": {"startedAt": ago(0)}});
        status["lastState"] = json!({"terminated":
            {"exitCode": 1, "reason": "Error", "startedAt": ago(250), "finishedAt": ago(10)}});
    });
    restarted.unwrap();
}

fn restart_all(env: &TestEnv) {
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        restart(env, pod["metadata"]["name"].as_str().unwrap());
    }
}

/// Starts `shop/cart` with these fields, and with one replica on each of the first of four workers.
pub async fn cart_with(fields: &str) -> TestEnv {
    let first_empty = if fields.contains("replicas = 3") { 4 } else { 3 };
    let each = |format: fn(u32) -> String| (first_empty..=4).map(format).collect::<Vec<_>>().join(", ");
    let env = TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 4 }}\nnode = [{}]\nevent = [{}]\n{}",
        each(|number| format!("{{ name = 'worker-{number}', cordoned = true }}")),
        each(|number| format!("{{ at = '1ms', action = {{ do = 'uncordon', node = 'worker-{number}' }} }}")),
        app("cart", &format!("spread = true\n{fields}"))
    ));
    sleep(Duration::from_mins(2)).await;
    env
}

pub(super) fn drain_of(node: &str) -> Request {
    Request::new(Kind::Drain, vec![node.into()])
}

pub fn ready_carts_on(env: &TestEnv, node: &str) -> usize {
    let pods = env.sim.store().list(&PODS, Some("shop"));
    let rows = pods.iter().filter_map(|pod| pitstop::backend::kube::pod_row(pod));
    let carts = rows.filter(|row| row.key.name.starts_with("cart") && row.node == Some(node.into()));
    carts.filter(|row| row.has_ready_condition && row.deleting.is_none()).count()
}

#[tokio::test(start_paused = true)]
async fn replicas_that_all_keep_crashing_leave_one_at_a_time() {
    let env = cluster_as(None, &app("cart", "replicas = 2\nready = '20s'")).await;
    restart_all(&env);
    let mut running = User::new(&env.backends).begin(&drain()).await;
    running.wait_for_step(StepKind::Drain).await;
    running.follow_for(Duration::from_secs(10)).await;
    assert_eq!(pods_on(&env, "shop", "worker-1"), 1);

    assert_eq!((running.finish().await.0.state, pods_on(&env, "shop", "worker-1")), (RunState::Done, 0));
}

#[tokio::test(start_paused = true)]
async fn replica_counts_on_a_node_that_is_only_cordoned_or_whose_run_has_stopped() {
    for kind in [Kind::Cordon, Kind::Drain] {
        let env = cart_with("replicas = 2").await;
        let evictions = RequestFilter { resource: Some("pods/eviction".into()), ..RequestFilter::default() };
        env.sim.faults().add(Rule::always(evictions, Effect::Throttle(1)));
        let mut other = User::new(&env.backends).begin(&Request::new(kind, vec!["worker-1".into()])).await;
        if kind == Kind::Drain {
            other.wait_for_step(StepKind::Drain).await;
            other.follow_for(Duration::from_secs(5)).await;
            other.run.cancel.cancel();
        }
        other.wait_for_end().await;
        env.sim.faults().clear();

        let started = Instant::now();
        let mut running =
            User::new(&env.backends).begin(&Request::new(Kind::Drain, vec!["worker-2".into()])).await;
        while pods_on(&env, "shop", "worker-2") == 1 {
            running.follow_for(Duration::from_secs(1)).await;
            assert!(started.elapsed() < Duration::from_secs(8), "{kind:?}");
        }
        assert_eq!((running.finish().await.0.state, pods_on(&env, "shop", "worker-1")), (RunState::Done, 1));
    }
}

#[tokio::test(start_paused = true)]
async fn pod_between_two_crashes_does_not_vouch_for_its_revision() {
    for is_crashing in [true, false] {
        let set = "[[workload]]\nkind = 'StatefulSet'\nnamespace = 'shop'\nname = 'db'\nreplicas = 3\non_delete = true";
        let env = cluster_as(None, set).await;
        let store = env.sim.store();
        let upgrade =
            |set: &mut Value| set["spec"]["template"]["spec"]["containers"][0]["image"] = "db:2".into();
        store.modify(&STATEFUL_SETS, "shop", "db", upgrade).unwrap();
        store.delete(&PODS, "shop", "db-2", &DeleteOptions::default()).unwrap();
        sleep(Duration::from_mins(1)).await;
        if is_crashing {
            restart_all(&env);
        }

        let is_stopped = super::run(&env, &super::with_new_revision()).await.is_err();
        assert_eq!((is_stopped, pods_on(&env, "shop", "worker-1") >= 2), (is_crashing, is_crashing));
    }
}
