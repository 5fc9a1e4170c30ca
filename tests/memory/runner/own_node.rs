//! The runner services its own node last and leaves it before the drain.

use super::job::TestJob;
use super::{CLUSTER, ROLL_WORKERS, WORKERS, assert_cluster_is_free, is_reboot_accepted, reboots};
use pitstop::domain::{Exit, Kind, Policy, Request};
use pitstop::engine::prepare::Readiness;
use pitstop::engine::{Caller, CommandSpec, prepare};
use pitstop_testkit::env::TestEnv;
use serde_json::json;
use std::time::Duration;

const CONTROL_PLANES: [&str; 3] = ["cp-1", "cp-2", "cp-3"];
const SINGLE_NODE: &str = "[size]\ncontrol_planes = 1\nworkers = 0\n";

async fn is_cordoned(env: &TestEnv, node: &str) -> bool {
    env.backends.cluster.fetch_node(&node.into()).await.expect("the node").cordoned
}

#[tokio::test(start_paused = true)]
async fn each_pod_services_its_own_node_last_of_its_role() {
    let env = TestEnv::new(CLUSTER).via_pod();
    let mut job = TestJob::detached(&env, "roll-cp-2-1", "roll --all --max-unavailable 2");
    job.expect_on("cp-2", Exit::HandedOver).await;
    assert_eq!((reboots(&env, CONTROL_PLANES), reboots(&env, WORKERS)), ([1, 0, 1], [0, 0, 0]));
    assert!(is_cordoned(&env, "cp-2").await);
    // The successor lands on the planned canary.
    job.expect_on("worker-1", Exit::HandedOver).await;
    assert_eq!((reboots(&env, CONTROL_PLANES), reboots(&env, WORKERS)), ([1, 1, 1], [0, 1, 1]));
    assert!(is_cordoned(&env, "worker-1").await && !is_cordoned(&env, "worker-3").await);
    job.expect_on("worker-2", Exit::Done).await;
    assert_eq!((reboots(&env, CONTROL_PLANES), reboots(&env, WORKERS)), ([1, 1, 1], [1, 1, 1]));
    assert_cluster_is_free(&env).await;
    assert!(env.host_pods().is_empty());
}

#[tokio::test(start_paused = true)]
async fn refuses_before_any_change_if_no_node_fits_a_successor() {
    let env = TestEnv::new("[size]\ncontrol_planes = 3\nworkers = 1\n");
    let mut job = TestJob::scheduled(&env, "nightly", "reboot worker-1");
    job.tolerations.clear();
    let summary = job.expect_on("worker-1", Exit::Findings).await;
    assert!(summary.contains("3 with untolerated taint"), "{summary}");
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn successor_on_the_cordoned_node_does_not_hand_over_again() {
    let env = TestEnv::new(CLUSTER);
    let mut job = TestJob::scheduled(&env, "nightly", "reboot worker-1");
    job.tolerations = vec![json!({"operator": "Exists"})];
    job.expect_on("worker-1", Exit::HandedOver).await;
    job.pod_on("worker-1").await.kill_at(is_reboot_accepted).await;
    job.expect_on("worker-2", Exit::Done).await;
    assert_eq!(reboots(&env, WORKERS), [1, 0, 0]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn single_node_reboots_under_the_runner_if_it_tolerates_the_cordon() {
    let env = TestEnv::new(SINGLE_NODE);
    env.excuse("drained/pods"); // The Job has --no-drain.
    let args = "reboot cp-1 --no-drain --accept-outage";
    let summary = TestJob::scheduled(&env, "first", args).expect_on("cp-1", Exit::Findings).await;
    assert!(summary.contains("add a toleration for node.kubernetes.io/unschedulable"), "{summary}");

    let mut job = TestJob::scheduled(&env, "second", args);
    job.tolerations.push(json!({"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}));
    job.pod_on("cp-1").await.kill_at(is_reboot_accepted).await;
    job.expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, ["cp-1"]), [1]);
    assert_cluster_is_free(&env).await;
}

#[tokio::test(start_paused = true)]
async fn single_node_with_a_pdb_is_rebooted_by_the_nightly_job() {
    let app = "[[workload]]\nkind = 'Deployment'\nnamespace = 'default'\nname = 'web'\nreplicas = 1\n\
        budget = { min_available = 1 }\n";
    let env = TestEnv::new(&format!("{SINGLE_NODE}{app}"));
    env.excuse("drained/pods"); // The Job has --no-drain.
    env.sim.host("cp-1").expect("a host").update_faults(|host| host.reboot_required = true);
    let mut job = TestJob::scheduled(&env, "monday", "roll --all --if-needed --no-drain --accept-outage");
    job.tolerations.push(json!({"key": "node.kubernetes.io/unschedulable", "operator": "Exists"}));
    job.pod_on("cp-1").await.kill_at(is_reboot_accepted).await;
    job.expect_on("cp-1", Exit::Done).await;
    assert_eq!(reboots(&env, ["cp-1"]), [1]);
    assert_cluster_is_free(&env).await;

    let env = TestEnv::new(CLUSTER);
    TestJob::scheduled(&env, "monday", "roll worker-1 --no-drain").expect_on("cp-1", Exit::Findings).await;
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0], "a larger cluster is always drained");
}

#[tokio::test(start_paused = true)]
async fn plan_of_a_person_ignores_runner_pods() {
    let env = TestEnv::new(CLUSTER);
    TestJob::scheduled(&env, "nightly", ROLL_WORKERS).pod_on("worker-1").await;
    let request = Request::new(Kind::Reboot, vec!["worker-1".into()]);
    let prepared = prepare(&env.backends, &Policy::default(), &request, &Caller::Plan).await.expect("a plan");
    assert_eq!(prepared.readiness(), Readiness::Ready, "{:?} {:?}", prepared.refusals, prepared.stops);
    let forecast = prepared.forecast.expect("a forecast");
    let runner =
        forecast.nodes[0].pods.iter().find(|pod| pod.pod.name.contains("-runner-")).expect("the runner");
    assert!(runner.warnings.is_empty(), "{runner:?}");
}

#[tokio::test(start_paused = true)]
async fn successor_that_refuses_the_run_returns_the_undrained_node() {
    let mut env = TestEnv::new(CLUSTER);
    let patch = CommandSpec { argv: vec!["true".to_owned()], timeout: Duration::from_mins(1) };
    env.backends.settings.service.patch = Some(patch);
    let mut job = TestJob::scheduled(&env, "monday", "roll worker-1");
    job.expect_on("worker-1", Exit::HandedOver).await;
    assert!(is_cordoned(&env, "worker-1").await);
    let mut successor = job.pod_on("cp-1").await;
    successor.runner.backends.settings.service.patch = None;
    let ending = successor.run(|_| {}).await;
    assert_eq!(ending.exit, Exit::Findings, "{}", ending.summary);
    assert!(!is_cordoned(&env, "worker-1").await, "{}", ending.summary);
    assert!(!ending.summary.contains("worker-1 is cordoned"), "{}", ending.summary);
    assert_eq!(reboots(&env, WORKERS), [0, 0, 0]);
}

#[tokio::test(start_paused = true)]
async fn successor_uses_its_own_image_for_host_pods() {
    let env = TestEnv::new(CLUSTER).via_pod();
    let mut job = TestJob::scheduled(&env, "monday", "roll worker-1");
    job.expect_on("worker-1", Exit::HandedOver).await;
    let mut successor = job.pod_on("cp-1").await;
    successor.runner.backends.settings.service.hosts.pod.image = "pitstop:next".to_owned();
    let ending = successor.run(|_| {}).await;
    assert_eq!((ending.exit, reboots(&env, WORKERS)), (Exit::Done, [1, 0, 0]), "{}", ending.summary);
}
