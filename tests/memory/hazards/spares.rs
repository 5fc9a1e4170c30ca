//! Tests which replicas a drain does not wait for. `tests/simulation/drains.rs` has those that it must not count on.

use super::surge::app;
use super::{cluster_as, drain, pods_on};
use pitstop::backend::clock::now;
use pitstop::domain::{Kind, Request, RunState, StepKind};
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};

/// Makes each pod of `shop` look as if it had just started again after its ninth crash.
fn restart_all(env: &TestEnv) {
    let ago = |seconds: i64| jiff::Timestamp::from_second(now().0 / 1000 - seconds).unwrap().to_string();
    for pod in env.sim.store().list(&PODS, Some("shop")) {
        let name = pod["metadata"]["name"].as_str().unwrap();
        let restarted = env.sim.store().modify(&PODS, "shop", name, |pod| {
            let status = &mut pod["status"]["containerStatuses"][0];
            status["restartCount"] = 9.into();
            status["state"] = json!({"running": {"startedAt": ago(0)}});
            status["lastState"] = json!({"terminated":
                {"exitCode": 1, "reason": "Error", "startedAt": ago(250), "finishedAt": ago(10)}});
        });
        restarted.unwrap();
    }
}

/// Starts `shop/cart` with one replica on each of the first two of three workers.
async fn cart() -> TestEnv {
    let nodes = "size = { control_planes = 1, workers = 3 }\nnode = [{ name = 'worker-3', cordoned = true }]\n\
                 event = [{ at = '1ms', action = { do = 'uncordon', node = 'worker-3' } }]\n";
    let env = TestEnv::new(&format!("{nodes}{}", app("cart", "replicas = 2\nspread = true")));
    sleep(Duration::from_mins(1)).await;
    env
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
        let env = cart().await;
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
