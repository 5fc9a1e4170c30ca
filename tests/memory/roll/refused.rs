//! A new roll that stops before it has touched a node leaves nothing to abort.

use pitstop::domain::{Kind, Outcome, Request, RollOptions, RunState, StepKind};
use pitstop::sim::store::resources::LEASES;
use pitstop_testkit::env::TestEnv;
use pitstop_testkit::{RunDriver, User};
use std::time::Duration;

/// A PDB blocks the drain of `blocked`.
fn cluster(blocked: &str) -> TestEnv {
    TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 2 }}\n\
         [[workload]]\nkind = 'Deployment'\nnamespace = 'shop'\nname = 'ledger'\n\
         node_selector = {{ 'kubernetes.io/hostname' = '{blocked}' }}\nbudget = {{ min_available = 1 }}\n"
    ))
}

fn roll(nodes: &[&str]) -> Request {
    let options = RollOptions { canary_pause: Duration::ZERO, ..RollOptions::default() };
    let nodes = nodes.iter().map(|node| (*node).into()).collect();
    Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, nodes) }
}

async fn stop(env: &TestEnv, request: &Request) -> RunDriver {
    let mut driver = User::new(&env.backends).begin(request).await;
    driver.wait_for_state(RunState::Waiting).await;
    driver
}

fn is_tainted(env: &TestEnv) -> bool {
    env.nodes().iter().any(|node| node["spec"]["taints"].to_string().contains("pitstop.dev/scheduled"))
}

fn is_locked(env: &TestEnv) -> bool {
    let lease = env.sim.store().get(&LEASES, "kube-system", "pitstop");
    lease.is_some_and(|lease| {
        lease["spec"]["holderIdentity"].as_str().is_some_and(|holder| !holder.is_empty())
    })
}

#[tokio::test(start_paused = true)]
async fn refused_roll_removes_its_taints_and_lock() {
    let env = cluster("worker-1");
    let mut driver = stop(&env, &roll(&["worker-1"])).await;
    assert!(is_tainted(&env) && is_locked(&env));

    driver.abandon();
    let (view, _) = driver.finish().await;
    assert_ne!(view.state, RunState::Done);
    assert_eq!((is_tainted(&env), is_locked(&env), view.left), (false, false, vec![]));
}

#[tokio::test(start_paused = true)]
async fn roll_that_has_rebooted_a_node_keeps_them() {
    let env = cluster("worker-2");
    let mut driver = stop(&env, &roll(&["worker-1", "worker-2"])).await;
    driver.abandon();
    driver.finish().await;
    assert_eq!((env.reboots("worker-1"), is_tainted(&env), is_locked(&env)), (1, true, true));
}

#[tokio::test(start_paused = true)]
async fn interrupted_roll_keeps_them() {
    let env = cluster("worker-1");
    let driver = stop(&env, &roll(&["worker-1"])).await;
    driver.run.cancel.cancel();
    driver.finish().await;
    assert!(is_tainted(&env) && is_locked(&env));
}

#[tokio::test(start_paused = true)]
async fn backup_that_stops_a_roll_leads_with_its_warning() {
    let mut env = TestEnv::new("size = { control_planes = 3, workers = 1 }\n");
    env.backends.hosts = None;
    let mut request = roll(&["cp-1"]);
    request.roll.as_mut().unwrap().action = pitstop::domain::RollAction::DrainOnly;

    let mut driver = stop(&env, &request).await;
    let outcome = driver.outcome(StepKind::Backup).clone();
    driver.abandon();
    driver.finish().await;
    assert!(matches!(&outcome, Outcome::Warned(text) if text.starts_with("/etc/kubernetes")), "{outcome:?}");
}
