//! The wait for an owner runs beside the node's reboot and the pause after it, and is never cut short.

use crate::workloads::operator_status::{cluster_with, report, roll};
use crate::workloads::relapse::until;
use pitstop::domain::{Request, RunState};
use pitstop::sim::Action;
use pitstop::sim::store::resources::{NODES, PODS};
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, sleep};

fn is_cordoned(env: &TestEnv, node: &str) -> bool {
    env.sim.store().get(&NODES, "", node).unwrap()["spec"]["unschedulable"] == true
}

fn count_ready(env: &TestEnv, app: &str) -> usize {
    let is_ready = |pod: &Value| {
        pod["metadata"]["labels"]["app"] == app
            && pod["metadata"]["deletionTimestamp"].is_null()
            && pod["status"]["containerStatuses"][0]["ready"] == true
    };
    env.sim.store().list(&PODS, Some("data")).iter().filter(|pod| is_ready(pod)).count()
}

/// The seconds from each event until the second node's cordon.
#[derive(Debug)]
struct Lead {
    members_ready: u64,
    uncordon: u64,
}

async fn measure(env: &TestEnv, pause: u64, meanwhile: impl Future<Output = ()>) -> Lead {
    let mut request: Request = roll("1");
    request.roll.as_mut().unwrap().node_interval = Duration::from_secs(pause);
    let driver = User::new(&env.backends).begin(&request).await;

    let members = async {
        until(|| count_ready(env, "db") < 3).await;
        until(|| count_ready(env, "db") == 3).await;
        Instant::now()
    };
    let nodes = async {
        until(|| env.reboots("worker-1") > 0 && !is_cordoned(env, "worker-1")).await;
        let uncordon = Instant::now();
        until(|| is_cordoned(env, "worker-2")).await;
        (uncordon, Instant::now())
    };

    let ((view, _), ready, (uncordon, next), ()) = tokio::join!(driver.finish(), members, nodes, meanwhile);
    assert_eq!(view.state, RunState::Done);
    Lead { members_ready: (next - ready).as_secs(), uncordon: (next - uncordon).as_secs() }
}

#[tokio::test(start_paused = true)]
async fn minute_begins_when_the_members_are_ready_again() {
    // With `spread`, the member can only return to its own node.
    for fields in ["port = 80", "spread = true"] {
        let lead = measure(&cluster_with("green", fields, ""), 1, async {}).await;
        assert!((60..70).contains(&lead.members_ready), "{fields}: {lead:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn pause_runs_beside_the_minute_and_keeps_its_length() {
    let lead = measure(&cluster_with("green", "port = 80", ""), 90, async {}).await;
    assert!((90..95).contains(&lead.uncordon), "{lead:?}");

    let lead = measure(&cluster_with("green", "spread = true", ""), 90, async {}).await;
    assert!((90..95).contains(&lead.members_ready), "{lead:?}");
}

#[tokio::test(start_paused = true)]
async fn worse_status_during_the_reboot_starts_the_minute_again() {
    let env = cluster_with("green", "port = 80", "");
    let recovered = std::cell::Cell::new(Instant::now());
    let blip = async {
        until(|| env.reboots("worker-1") > 0).await;
        sleep(Duration::from_secs(20)).await;
        report(&env, "yellow");
        sleep(Duration::from_secs(5)).await;
        report(&env, "green");
        recovered.set(Instant::now());

        until(|| is_cordoned(&env, "worker-2")).await;
        assert!(recovered.get().elapsed() >= Duration::from_mins(1));
    };
    measure(&env, 1, blip).await;
}

#[tokio::test(start_paused = true)]
async fn minute_does_not_run_while_a_moved_deployment_is_down() {
    // It could be the operator, whose status then stands still.
    let operator = "{ namespace = 'data', kind = 'Deployment', name = 'operator', ready = '45s' }";
    let env = cluster_with("green", "port = 80", operator);
    for node in ["worker-2", "worker-3"] {
        env.sim.act(Action::Cordon { node: node.into() }).await;
    }
    env.sim.act(Action::DeletePod { namespace: "data".into(), name: "operator-*".into() }).await;
    sleep(Duration::from_mins(2)).await;
    for node in ["worker-2", "worker-3"] {
        env.sim.act(Action::Uncordon { node: node.into() }).await;
    }
    let is_on_first = |pod: &std::sync::Arc<Value>| {
        pod["metadata"]["labels"]["app"] == "operator" && pod["spec"]["nodeName"] == "worker-1"
    };
    assert!(env.sim.store().list(&PODS, Some("data")).iter().any(is_on_first));

    let check = async {
        until(|| count_ready(&env, "operator") == 0).await;
        until(|| count_ready(&env, "operator") == 1).await;
        let back = Instant::now();
        until(|| is_cordoned(&env, "worker-2")).await;
        assert!(back.elapsed() >= Duration::from_mins(1));
    };
    measure(&env, 1, check).await;
}
