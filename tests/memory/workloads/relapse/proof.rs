//! A moved application must be Ready on an updated node before the next reboot, and that wait never deadlocks.

use super::{cluster, cordoned, crash, names_a_suspect, pods, reboots, roll, run_beside, until};
use crate::interrupted::repeated::with_yes;
use pitstop::domain::{Exit, Kind, Request, RollOptions};
use pitstop::sim::Action;
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::bad_update::BadUpdate;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};
use std::time::Duration;
use tokio::time::sleep;

const SEARCH: &str = "name = 'search'";
const DATABASE: &str =
    "name = 'db'; kind = 'StatefulSet'; affinity = { 'kubernetes.io/hostname' = ['worker-2'] }";

fn default_roll() -> Request {
    roll(RollOptions::default())
}

fn is_ready(pod: &Value) -> bool {
    pod["status"]["containerStatuses"][0]["ready"] == true
}

fn is_ready_on(env: &TestEnv, app: &str, node: &str) -> bool {
    pods(env, app).iter().any(|pod| pod["spec"]["nodeName"] == node && is_ready(pod))
}

fn uids(env: &TestEnv, app: &str) -> Vec<Value> {
    pods(env, app).iter().map(|pod| pod["metadata"]["uid"].clone()).collect()
}

/// Lets the next pod of `app` that arrives on worker-1 take this long to become Ready.
async fn delay_on_first_worker(env: &TestEnv, app: &str, delay: &str) {
    let is_new = |pod: &Value| pod["spec"]["nodeName"] == "worker-1" && pod["status"]["phase"] == "Pending";
    until(|| env.reboots("worker-1") > 0 && pods(env, app).iter().any(is_new)).await;
    let pod = pods(env, app).into_iter().find(is_new).unwrap();
    let slow = |pod: &mut Value| pod["metadata"]["annotations"]["sim.pitstop.dev/ready"] = json!(delay);
    env.sim.store().modify(&PODS, "shop", pod["metadata"]["name"].as_str().unwrap(), slow).unwrap();
}

#[tokio::test(start_paused = true)]
async fn reboot_is_withheld_for_a_pod_that_hangs_without_an_error() {
    for fault in [BadUpdate::NeverStarts, BadUpdate::NeverReady] {
        for workload in [SEARCH, "name = 'search'; kind = 'StatefulSet'"] {
            let env = cluster(2, "worker-2", &[workload]).await;
            let exit = run_beside(&env, default_roll(), fault.affect(env.sim.clone(), &["search"])).await;
            assert_eq!((exit, reboots(&env), cordoned(&env)), (Exit::Findings, [1, 0], vec![]), "{fault:?}");
            assert!(names_a_suspect(&env));
        }
    }
}

#[tokio::test(start_paused = true)]
async fn reboot_follows_once_a_slow_pod_is_ready() {
    let env = cluster(2, "worker-2", &[SEARCH]).await;
    let observer = async {
        delay_on_first_worker(&env, "search", "90s").await;
        until(|| is_ready_on(&env, "search", "worker-1")).await;
        assert_eq!(reboots(&env), [1, 0]);
    };
    assert_eq!((run_beside(&env, default_roll(), observer).await, reboots(&env)), (Exit::Done, [1, 1]));
}

#[tokio::test(start_paused = true)]
async fn starting_pod_of_a_proved_application_delays_nothing() {
    let env = cluster(2, "worker-2", &[SEARCH]).await;
    let observer = async {
        super::after_return_of(&env, "worker-1").await;
        super::edit_deployment(&env, "search", |spec| spec["replicas"] = json!(2));
        until(|| is_ready_on(&env, "search", "worker-1")).await;
        delay_on_first_worker(&env, "search", "100s").await;
        until(|| env.reboots("worker-2") > 0).await;
        pods(&env, "search").iter().filter(|pod| is_ready(pod)).count()
    };
    let (exit, ready_at_reboot) = tokio::join!(with_yes(&env.backends, default_roll()), observer);
    assert_eq!((exit, ready_at_reboot), (Exit::Done, 1));
}

#[tokio::test(start_paused = true)]
async fn pod_that_starts_on_a_node_without_the_update_delays_nothing() {
    let elsewhere = "name = 'search'; ready = '100s'; \
                     affinity = { 'kubernetes.io/hostname' = ['worker-2', 'worker-3'] }";
    let env = cluster(3, "worker-2", &[elsewhere]).await;
    let observer = async {
        until(|| env.reboots("worker-2") > 0).await;
        is_ready_on(&env, "search", "worker-3")
    };
    assert_eq!(tokio::join!(with_yes(&env.backends, default_roll()), observer), (Exit::Done, false));
}

#[tokio::test(start_paused = true)]
async fn pinned_pod_leaves_only_after_the_moved_ones_are_ready() {
    // A pod of a later wave must not wait for the pinned one.
    for workload in [SEARCH, "name = 'search'; priority_class = 'system-cluster-critical'"] {
        let env = cluster(2, "worker-2", &[workload, DATABASE]).await;
        let original = uids(&env, "db");
        let observer = async {
            delay_on_first_worker(&env, "search", "90s").await;
            until(|| uids(&env, "db") != original).await;
            is_ready_on(&env, "search", "worker-1")
        };
        assert_eq!(tokio::join!(with_yes(&env.backends, default_roll()), observer), (Exit::Done, true));
        assert_eq!(reboots(&env), [1, 1]);
    }
}

#[tokio::test(start_paused = true)]
async fn pinned_pod_stays_if_the_proof_does_not_come() {
    for fault in [BadUpdate::NeverReady, BadUpdate::NoPulls] {
        let env = cluster(2, "worker-2", &[SEARCH, DATABASE]).await;
        let original = uids(&env, "db");
        let exit = run_beside(&env, default_roll(), fault.affect(env.sim.clone(), &["search"])).await;
        assert_eq!((exit, reboots(&env), cordoned(&env)), (Exit::Findings, [1, 0], vec![]), "{fault:?}");
        assert_eq!(uids(&env, "db"), original);
        assert!(names_a_suspect(&env));
    }
}

#[tokio::test(start_paused = true)]
async fn application_that_fails_without_its_pinned_database_does_not_hold_the_reboot() {
    let slow_to_stop = format!("{DATABASE}; stop = '25s'");
    let env = cluster(2, "worker-2", &[SEARCH, &slow_to_stop]).await;
    let dependency = async {
        until(|| !is_ready_on(&env, "db", "worker-2")).await;
        crash(&env, "search", "worker-1").await;
        until(|| is_ready_on(&env, "db", "worker-2")).await;
        env.sim.act(Action::DeletePod { namespace: "shop".into(), name: "search-*".into() }).await;
    };
    assert_eq!((run_beside(&env, default_roll(), dependency).await, reboots(&env)), (Exit::Done, [1, 1]));
}

#[tokio::test(start_paused = true)]
async fn application_is_judged_afterward_if_a_pinned_pod_is_already_down() {
    let env = cluster(2, "worker-2", &["name = 'search'; stop = '25s'", DATABASE]).await;
    let meanwhile = async {
        until(|| cordoned(&env) == ["worker-2"]).await;
        sleep(Duration::from_secs(5)).await;
        env.sim.act(Action::DeletePod { namespace: "shop".into(), name: "db-0".into() }).await;
    };
    let faults = async {
        tokio::join!(meanwhile, BadUpdate::NeverReady.affect(env.sim.clone(), &["search"]));
    };
    assert_eq!((run_beside(&env, default_roll(), faults).await, reboots(&env)), (Exit::Findings, [1, 1]));
}

#[tokio::test(start_paused = true)]
async fn pending_copy_of_a_serving_application_excuses_nothing() {
    let env = cluster(2, "worker-2", &[SEARCH, "name = 'web'; replicas = 2; spread = true"]).await;
    let fault = BadUpdate::NeverReady.affect(env.sim.clone(), &["search"]);
    assert_eq!((run_beside(&env, default_roll(), fault).await, reboots(&env)), (Exit::Findings, [1, 0]));
}

#[tokio::test(start_paused = true)]
async fn application_that_stays_down_after_its_database_stops_the_roll() {
    let database = DATABASE.replace("worker-2", "worker-1");
    let client = "name = 'api'; affinity = { 'kubernetes.io/hostname' = ['worker-3'] }";
    for (neighbor, recovers, expected) in [
        (database.as_str(), false, (Exit::Findings, [1, 0])),
        (database.as_str(), true, (Exit::Done, [1, 1])),
        ("name = 'db'", false, (Exit::Done, [1, 1])),
    ] {
        let env = cluster(3, "worker-1", &[neighbor, client]).await;
        let dependency = async {
            until(|| !is_ready_on(&env, "db", "worker-1")).await;
            crash(&env, "api", "worker-3").await;
            if recovers {
                super::after_return_of(&env, "worker-1").await;
                env.sim.act(Action::DeletePod { namespace: "shop".into(), name: "api-*".into() }).await;
            }
        };
        assert_eq!(
            (run_beside(&env, default_roll(), dependency).await, reboots(&env)),
            expected,
            "{neighbor}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn agent_that_needs_the_pinned_database_does_not_hold_the_uncordon() {
    for (failing, is_done) in [(&["worker-1", "worker-2"][..], true), (&["worker-2"], false)] {
        let env = cluster(2, "worker-2", &[DATABASE, super::AGENT]).await;
        let dependency = async {
            until(|| env.reboots("worker-2") > 0).await;
            for node in failing {
                crash(&env, "agent", node).await;
            }
            until(|| is_ready_on(&env, "db", "worker-2")).await;
            for pod in pods(&env, "agent") {
                let name = pod["metadata"]["name"].as_str().unwrap().to_owned();
                env.sim.act(Action::DeletePod { namespace: "shop".into(), name }).await;
            }
        };
        let reboot = Request::new(Kind::Reboot, vec!["worker-2".into()]);
        let exit = run_beside(&env, reboot, dependency).await;
        assert_eq!((exit == Exit::Done, cordoned(&env).is_empty()), (is_done, is_done));
    }
}
