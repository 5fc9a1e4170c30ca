//! Tests for an API server that hangs or has just started, behind a load balancer that only checks the port.

use pitstop::backend::kube::observe;
use pitstop::backend::kube::{Cluster, LeaseClaim};
use pitstop::domain::base::ids::Generation;
use pitstop::domain::cluster::feed::{Delta, Observation};
use pitstop::domain::run::config::Policy;
use pitstop::domain::run::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::run::kinds::Kind;
use pitstop::engine::lock::LeaseRenewer;
use pitstop::sim::api::faults::{Effect, RequestFilter, Rule};
use pitstop::sim::store::resources::NODES;
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

fn permit() -> Permit {
    let request = Request::new(Kind::Reboot, vec!["cp-1".into()]);
    grant(&Policy::default(), &request, GuardInput::default(), Confirmation::Flag { context: None })
        .expect("a permit")
}

/// Hangs the API server that serves the first connection by stopping its etcd member for a minute.
async fn hang_first_api_server(env: &TestEnv) {
    env.sim.ensemble().update_faults("cp-1", |faults| faults.stopped = true);
    let ensemble = env.sim.ensemble().clone();
    tokio::spawn(async move {
        sleep(Duration::from_mins(1)).await;
        ensemble.update_faults("cp-1", |faults| faults.stopped = false);
    });
    sleep(Duration::from_millis(10)).await;
}

/// Awaits `future` and returns its output with the elapsed seconds.
async fn timed<T>(future: impl Future<Output = T>) -> (T, u64) {
    let start = Instant::now();
    (future.await, start.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn retries_hung_request_on_another_connection() {
    let env = TestEnv::new("default");
    let api = &env.backends.cluster;
    hang_first_api_server(&env).await;
    let (nodes, secs) = timed(api.list_nodes()).await;
    assert!(nodes.expect("nodes").len() > 3 && secs <= 5, "{secs}s");
    let (version, secs) = timed(api.version()).await;
    assert!(version.is_ok() && secs == 0, "it keeps using the server that responded: {secs}s");
}

#[tokio::test(start_paused = true)]
async fn renews_maintenance_lock_while_one_api_server_hangs() {
    let env = TestEnv::new("default");
    let claim = LeaseClaim {
        namespace: "kube-system".into(),
        holder: "ann@desk".into(),
        run: "r1".into(),
        step: "lock".into(),
        node: None,
        duration: Duration::from_mins(1),
        adopt: false,
        observed: None,
    };

    let lease = env.backends.cluster.acquire_lease(&claim, &permit()).await.expect("the lease");
    let renewer = LeaseRenewer::start(env.backends.cluster.clone(), lease, permit());
    sleep(Duration::from_secs(15)).await;
    hang_first_api_server(&env).await;

    for _ in 0..90 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(renewer.loss_reason(), None);
        let row = env.backends.cluster.fetch_lease("kube-system").await.expect("an answer").expect("a lease");
        let age = pitstop::backend::clock::now().since(row.renewed.expect("renewed"));
        assert!(age < Duration::from_secs(35), "others see a lock that was not renewed for {age:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn reopens_hung_watches() {
    let env = TestEnv::new("default");
    let mut observations = observe(&env.backends.cluster, Generation(1), CancellationToken::new());
    let mut wait_for_cordon = async |cordoned: bool| {
        while let Some(observation) = observations.recv().await {
            let rows = match observation {
                Observation::Nodes(Delta::Reset(rows)) => rows,
                Observation::Nodes(Delta::Upsert(row)) => vec![row],
                _ => continue,
            };
            if rows.iter().any(|row| row.name.as_str() == "worker-1" && row.cordoned == cordoned) {
                return;
            }
        }
    };

    wait_for_cordon(false).await;
    sleep(Duration::from_secs(1)).await;
    hang_first_api_server(&env).await;

    let cordoned =
        env.sim.store().modify(&NODES, "", "worker-1", |node| node["spec"]["unschedulable"] = json!(true));
    cordoned.expect("the node");
    let ((), secs) = timed(wait_for_cordon(true)).await;
    assert!(secs <= 20, "{secs}s");
}

#[tokio::test(start_paused = true)]
async fn retries_after_dropped_connection() {
    let env = TestEnv::new("default");
    let rule =
        Rule { matching: RequestFilter::default(), effect: Effect::Drop, times: Some(3), duration: None };
    env.sim.faults().add(rule);
    let (nodes, secs) = timed(env.backends.cluster.list_nodes()).await;
    assert!(nodes.expect("nodes").len() > 3 && secs <= 3, "{secs}s");
}

#[tokio::test(start_paused = true)]
async fn treats_forbidden_as_transient_right_after_api_server_start() {
    let env = TestEnv::new("[size]\ncontrol_planes = 1\nworkers = 1\n");
    let api: &Cluster = &env.backends.cluster;
    env.sim.machine("cp-1").expect("a machine").reboot();
    sleep(Duration::from_secs(10)).await;

    let start = Instant::now();
    loop {
        match api.list_nodes().await {
            Ok(_) => break,
            Err(error) => assert!(error.kind.is_transient(), "{error}"),
        }
        sleep(Duration::from_millis(500)).await;
        assert!(start.elapsed() < Duration::from_mins(2), "it does not come back");
    }

    // A permission that really is missing is still reported promptly.
    let env = TestEnv::new("default");
    env.sim.faults().forbid(serde_json::from_value(json!({"resource": "nodes"})).expect("a rule"));

    let (result, secs) = timed(env.backends.cluster.list_nodes()).await;
    assert_eq!(result.expect_err("forbidden").code, Some(403));
    assert!(secs <= 1, "{secs}s");
}
