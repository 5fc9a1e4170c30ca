//! Tests for an API server that hangs or has just started, behind a load balancer that only checks the port.

use crate::stage::Stage;
use pitstop::backend::kube::{Cluster, LeaseClaim, observe};
use pitstop::domain::config::Policy;
use pitstop::domain::feed::{Delta, Observation};
use pitstop::domain::guard::{Confirmation, GuardInput, Permit, Request, grant};
use pitstop::domain::ids::Generation;
use pitstop::domain::plan::Kind;
use pitstop::engine::lock::LeaseRenewer;
use pitstop::sim::api::faults::{Effect, Matching, Rule};
use pitstop::sim::store::resources::NODES;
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
async fn hang(stage: &Stage) {
    stage.sim.ensemble().change_faults("cp-1", |faults| faults.stopped = true);
    let ensemble = stage.sim.ensemble().clone();
    tokio::spawn(async move {
        sleep(Duration::from_mins(1)).await;
        ensemble.change_faults("cp-1", |faults| faults.stopped = false);
    });
    sleep(Duration::from_millis(10)).await;
}

/// Awaits `future` and returns its output with the elapsed seconds.
async fn took<T>(work: impl Future<Output = T>) -> (T, u64) {
    let begun = Instant::now();
    (work.await, begun.elapsed().as_secs())
}

#[tokio::test(start_paused = true)]
async fn what_hangs_is_asked_for_over_another_connection() {
    let stage = Stage::new("default");
    let api = &stage.backends.cluster;
    hang(&stage).await;
    let (nodes, secs) = took(api.nodes()).await;
    assert!(nodes.expect("nodes").len() > 3 && secs <= 5, "{secs}s");
    let (version, secs) = took(api.version()).await;
    assert!(version.is_ok() && secs == 0, "it goes on where it was answered: {secs}s");
}

#[tokio::test(start_paused = true)]
async fn the_maintenance_lock_does_not_run_out_while_any_api_server_answers() {
    let stage = Stage::new("default");
    let claim = LeaseClaim {
        namespace: "kube-system".into(),
        holder: "ann@desk".into(),
        run: "r1".into(),
        step: "lock".into(),
        node: None,
        lasts: Duration::from_mins(1),
        adopt: false,
        watched: None,
    };
    let held = stage.backends.cluster.lease_take(&claim, &permit()).await.expect("the lease");
    let renewer = LeaseRenewer::start(stage.backends.cluster.clone(), held, permit());
    sleep(Duration::from_secs(15)).await;
    hang(&stage).await;
    for _ in 0..90 {
        sleep(Duration::from_secs(1)).await;
        assert_eq!(renewer.lost(), None);
        let row =
            stage.backends.cluster.lease_read("kube-system").await.expect("an answer").expect("a lease");
        let age = pitstop::backend::clock::now().since(row.renewed.expect("renewed"));
        assert!(age < Duration::from_secs(35), "others see a lock that was not renewed for {age:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn watches_that_hang_are_opened_anew() {
    let stage = Stage::new("default");
    let mut told = observe(&stage.backends.cluster, Generation(1), CancellationToken::new());
    let mut until = async |cordoned: bool| {
        while let Some(observation) = told.recv().await {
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
    until(false).await;
    sleep(Duration::from_secs(1)).await;
    hang(&stage).await;
    let cordoned =
        stage.sim.store().modify(&NODES, "", "worker-1", |node| node["spec"]["unschedulable"] = json!(true));
    cordoned.expect("the node");
    let ((), secs) = took(until(true)).await;
    assert!(secs <= 20, "{secs}s");
}

#[tokio::test(start_paused = true)]
async fn a_connection_that_breaks_is_no_answer() {
    let stage = Stage::new("default");
    let rule = Rule { matching: Matching::default(), effect: Effect::Drop, times: Some(3), lasts: None };
    stage.sim.faults().add(rule);
    let (nodes, secs) = took(stage.backends.cluster.nodes()).await;
    assert!(nodes.expect("nodes").len() > 3 && secs <= 3, "{secs}s");
}

#[tokio::test(start_paused = true)]
async fn a_refusal_right_after_a_start_is_no_missing_right() {
    let stage = Stage::new("[size]\ncontrol_planes = 1\nworkers = 1\n");
    let api: &Cluster = &stage.backends.cluster;
    stage.sim.machine("cp-1").expect("a machine").reboot();
    sleep(Duration::from_secs(10)).await;
    let begun = Instant::now();
    loop {
        match api.nodes().await {
            Ok(_) => break,
            Err(error) => assert!(error.kind.is_passing(), "{error}"),
        }
        sleep(Duration::from_millis(500)).await;
        assert!(begun.elapsed() < Duration::from_mins(2), "it does not come back");
    }
    // A permission that really is missing is still reported promptly.
    let stage = Stage::new("default");
    stage.sim.faults().forbid(serde_json::from_value(json!({"resource": "nodes"})).expect("a rule"));
    let (answer, secs) = took(stage.backends.cluster.nodes()).await;
    assert_eq!(answer.expect_err("forbidden").code, Some(403));
    assert!(secs <= 1, "{secs}s");
}
