//! The watchdog replaces a runner that was lost with its node, and reports a run that has no runner.

use super::job::TestJob;
use super::{
    CLUSTER, ROLL_WORKERS, WORKERS, assert_cluster_is_free, change_of, fetch_lock, is_reboot_accepted,
    reboots,
};
use pitstop::domain::run::notice::Cause;
use pitstop::domain::{Exit, FailureKind, Notice, Policy, RunChange, RunEvent};
use pitstop::engine::Backends;
use pitstop::engine::session::job::watchdog::Watchdog;
use pitstop::sim::api::faults::RequestFilter;
use pitstop::sim::store::resources::{LEASES, PODS};
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const POD: &str = "nightly-runner-1";

/// Inspects the cluster as one pod of the watchdog does, and returns the notifications or the kind of its
/// failure.
async fn try_inspect(env: &TestEnv) -> Result<Vec<Notice>, FailureKind> {
    inspect_with(&env.backends).await
}

async fn inspect_with(backends: &Backends) -> Result<Vec<Notice>, FailureKind> {
    let policy = Policy { context: "sim".into(), protected: vec!["*".into()], ..Policy::default() };
    let watchdog = Watchdog { backends, policy: &policy, namespace: "default" };
    let alarms = Box::pin(watchdog.inspect()).await.map_err(|failure| failure.kind)?;
    for alarm in &alarms {
        watchdog.acknowledge(alarm).await.expect("recorded");
    }
    Ok(alarms.into_iter().map(|alarm| alarm.notice).collect())
}

async fn inspect(env: &TestEnv) -> Vec<Cause> {
    try_inspect(env).await.expect("an inspection").into_iter().map(|notice| notice.cause).collect()
}

fn is_replaced(env: &TestEnv) -> bool {
    let pod = env.sim.store().get(&PODS, "default", POD).expect("the pod");
    let is_ours = |it: &Value| it["type"] == "DisruptionTarget" && it["reason"] == "RunnerLost";
    pod["status"]["phase"] == "Failed"
        && pod["status"]["conditions"].as_array().is_some_and(|all| all.iter().any(is_ours))
}

/// Starts a reboot of worker-1 from worker-2, and powers off worker-2 once worker-1 has accepted it.
async fn lose_runner(env: &TestEnv) -> TestJob<'_> {
    let mut job = TestJob::scheduled(env, "nightly", "reboot worker-1");
    job.pod_on("worker-2").await.cut_off_at(is_reboot_accepted).await;
    env.sim.machine("worker-2").expect("a machine").power_off();
    job
}

#[tokio::test(start_paused = true)]
async fn lost_runner_is_replaced_and_its_successor_returns_the_node() {
    let env = TestEnv::new(CLUSTER);
    let mut job = Box::pin(lose_runner(&env)).await;
    assert_eq!(
        (inspect(&env).await, is_replaced(&env)),
        (vec![], false),
        "the node is not yet known to be lost"
    );
    sleep(Duration::from_mins(3)).await;
    assert_eq!((inspect(&env).await, is_replaced(&env)), (vec![Cause::Failed], true));

    job.pod_on("cp-1").await.run(|_| {}).await;
    let node = env.backends.cluster.fetch_node(&"worker-1".into()).await.expect("the node");
    assert_eq!((node.cordoned, reboots(&env, WORKERS)), (false, [1, 0, 0]));
    job.fail();
    sleep(Duration::from_mins(10)).await;
    assert_eq!(inspect(&env).await, [], "the successor has reported its result");
}

#[tokio::test(start_paused = true)]
async fn runner_that_renews_its_lock_is_left_alone_although_its_node_is_silent() {
    let env = TestEnv::new(CLUSTER);
    Box::pin(lose_runner(&env)).await;
    sleep(Duration::from_mins(6)).await;
    let renew = async {
        sleep(Duration::from_secs(10)).await;
        // The runner's clock is far behind.
        let edit = |lease: &mut Value| lease["spec"]["renewTime"] = json!("2001-01-01T00:00:00.000000Z");
        env.sim.store().modify(&LEASES, "kube-system", "pitstop", edit).expect("the lease");
    };
    let (causes, ()) = tokio::join!(inspect(&env), renew);
    assert_eq!((causes, is_replaced(&env)), (vec![], false));
}

#[tokio::test(start_paused = true)]
async fn runner_that_was_lost_before_it_had_the_lock_is_replaced() {
    let env = TestEnv::new(CLUSTER);
    TestJob::scheduled(&env, "nightly", "reboot worker-1").pod_on("worker-2").await;
    assert_eq!(inspect(&env).await, []);
    env.sim.machine("worker-2").expect("a machine").power_off();
    sleep(Duration::from_mins(3)).await;
    assert_eq!((inspect(&env).await, is_replaced(&env)), (vec![Cause::Failed], true));
    assert_eq!((inspect(&env).await, fetch_lock(&env).await), (vec![], None));
}

#[tokio::test(start_paused = true)]
async fn run_without_a_runner_is_reported_once() {
    for has_job_ended in [false, true] {
        let env = TestEnv::new(CLUSTER);
        let mut job = TestJob::scheduled(&env, "nightly", "reboot worker-1");
        job.pod_on("worker-2").await.kill_at(is_reboot_accepted).await;
        if has_job_ended {
            job.fail();
        }
        sleep(Duration::from_mins(3)).await;
        assert_eq!(inspect(&env).await, [], "a successor may yet start");

        sleep(Duration::from_mins(3)).await;
        let notices = try_inspect(&env).await.expect("an inspection");
        let [Notice { cause: Cause::NeedsYou, text }] = notices.as_slice() else { panic!("{notices:?}") };
        let command = if has_job_ended { "pitstop runs resume" } else { "describe pods" };
        assert!(text.contains("worker-1") && text.contains(command), "{text}");
        assert_eq!(inspect(&env).await, []);
    }
}

#[tokio::test(start_paused = true)]
async fn runner_that_cannot_be_replaced_is_reported() {
    let env = TestEnv::new(CLUSTER);
    Box::pin(lose_runner(&env)).await;
    env.sim
        .faults()
        .forbid(RequestFilter { resource: Some("pods/status".into()), ..RequestFilter::default() });
    sleep(Duration::from_mins(6)).await;
    assert_eq!((inspect(&env).await, is_replaced(&env)), (vec![Cause::NeedsYou], false));
    assert_eq!(try_inspect(&env).await, Err(FailureKind::Forbidden));
}

/// Waits until a run without a runner is overdue, and inspects the cluster from a pod that can take it over.
async fn inspect_from_pod(env: &TestEnv) -> Vec<Notice> {
    sleep(Duration::from_mins(6)).await;
    let pod = TestJob::scheduled(env, "watchdog", "reboot cp-3").pod_on("cp-3").await;
    Box::pin(inspect_with(&pod.runner.backends)).await.expect("an inspection")
}

async fn is_cordoned(env: &TestEnv, node: &str) -> bool {
    env.backends.cluster.fetch_node(&node.into()).await.expect("the node").cordoned
}

#[tokio::test(start_paused = true)]
async fn node_returns_although_no_successor_starts_and_a_late_successor_continues() {
    for (args, expected) in [(ROLL_WORKERS, [1, 1, 1]), ("reboot worker-1", [1, 0, 0])] {
        let env = TestEnv::new(CLUSTER);
        let mut job = TestJob::scheduled(&env, "nightly", args);
        job.pod_on("cp-1").await.kill_at(is_reboot_accepted).await;
        let notices = Box::pin(inspect_from_pod(&env)).await;
        assert_eq!(
            (is_cordoned(&env, "worker-1").await, reboots(&env, WORKERS)),
            (false, [1, 0, 0]),
            "{args}"
        );
        let [Notice { text, .. }] = notices.as_slice() else { panic!("{notices:?}") };
        assert!(text.contains("returned worker-1 to service"), "{text}");

        job.expect_on("cp-2", Exit::Done).await;
        assert_eq!(reboots(&env, WORKERS), expected, "{args}");
        assert_cluster_is_free(&env).await;
    }
}

#[tokio::test(start_paused = true)]
async fn node_that_a_runner_has_left_for_a_successor_is_uncordoned() {
    let env = TestEnv::new(CLUSTER);
    TestJob::detached(&env, "roll-worker-1-1", "roll worker-1").expect_on("worker-1", Exit::HandedOver).await;
    assert!(is_cordoned(&env, "worker-1").await);
    assert_eq!(Box::pin(inspect_from_pod(&env)).await.len(), 1);
    assert_eq!((is_cordoned(&env, "worker-1").await, reboots(&env, WORKERS)), (false, [0, 0, 0]));
}

#[tokio::test(start_paused = true)]
async fn watchdog_sends_no_reboot_request() {
    let env = TestEnv::new(CLUSTER);
    let is_journaled = |event: &RunEvent| matches!(change_of(event), RunChange::RequestSent { .. });
    TestJob::detached(&env, "roll-worker-1-1", "roll worker-1")
        .pod_on("cp-1")
        .await
        .kill_at(is_journaled)
        .await;
    assert_eq!(Box::pin(inspect_from_pod(&env)).await.len(), 1);
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn job_without_a_running_pod_is_reported_once() {
    let env = TestEnv::new(CLUSTER);
    let job = TestJob::scheduled(&env, "nightly", "reboot worker-1");
    for expected in [&[][..], &[Cause::NeedsYou], &[]] {
        sleep(Duration::from_mins(3)).await;
        assert_eq!(inspect(&env).await, expected);
    }
    job.fail();
    assert_eq!(inspect(&env).await, []);
}

#[tokio::test(start_paused = true)]
async fn undelivered_alarm_about_a_lost_runner_is_raised_again() {
    let env = TestEnv::new(CLUSTER);
    TestJob::scheduled(&env, "nightly", "reboot worker-1").pod_on("worker-2").await;
    env.sim.machine("worker-2").expect("a machine").power_off();
    sleep(Duration::from_mins(3)).await;
    let watchdog = Watchdog { backends: &env.backends, policy: &Policy::default(), namespace: "default" };
    assert_eq!(Box::pin(watchdog.inspect()).await.expect("an inspection").len(), 1);
    assert_eq!((inspect(&env).await, inspect(&env).await), (vec![Cause::Failed], vec![]));
}
