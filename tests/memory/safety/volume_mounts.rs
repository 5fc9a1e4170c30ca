//! The disk of a local volume must come back with its node.

use pitstop::domain::{GateId, Kind, Request, RunState, RunView, Verdict};
use pitstop::sim::store::resources::PODS;
use pitstop_testkit::User;
use pitstop_testkit::env::TestEnv;
use serde_json::{Value, json};

const BY_HAND: &str = "disk = '/var/lib/volumes'";
const IN_FSTAB: &str = "disk = '/var/lib/volumes', fstab = '/dev/sdb /var/lib/volumes ext4 nofail 0 2'";

/// Returns a cluster with a local volume on `node`, and these faults on worker-1.
fn cluster(node: &str, host: &str) -> TestEnv {
    TestEnv::new(&format!(
        "size = {{ control_planes = 1, workers = 2 }}\n\
         node = [{{ name = 'worker-1', host = {{ {host} }} }}]\n\
         workload = [{{ kind = 'StatefulSet', namespace = 'shop', name = 'db', claim = true, local = true, \
         node_selector = {{ 'kubernetes.io/hostname' = '{node}' }} }}]"
    ))
}

async fn reboot(env: &TestEnv, accepted: &[GateId]) -> RunView {
    let accept = accepted.iter().map(|id| (id.to_string(), "known".to_owned())).collect();
    let request = Request { accept, ..Request::new(Kind::Reboot, vec!["worker-1".into()]) };
    let mut driver = User::new(&env.backends).begin(&request).await;
    driver.abandon();
    driver.finish().await.0
}

fn verdict(view: &RunView, id: &GateId) -> Option<Verdict> {
    let mut gates = view.steps.iter().flat_map(|step| &step.gates);
    gates.rfind(|gate| gate.name == *id).map(|gate| gate.verdict.clone())
}

#[tokio::test(start_paused = true)]
async fn disk_that_was_mounted_by_hand_prevents_the_reboot() {
    let env = cluster("worker-1", BY_HAND);
    let view = reboot(&env, &[]).await;
    assert_eq!((verdict(&view, &GateId::NextBoot), env.reboots("worker-1")), (Some(Verdict::Failed), 0));
}

#[tokio::test(start_paused = true)]
async fn disk_that_returns_or_holds_no_volume_stops_nothing() {
    for (node, host) in [("worker-1", IN_FSTAB), ("worker-1", ""), ("worker-2", BY_HAND)] {
        assert_eq!(reboot(&cluster(node, host), &[]).await.state, RunState::Done, "{node} {host}");
    }
}

#[tokio::test(start_paused = true)]
async fn disk_below_the_host_path_of_a_pod_must_return_too() {
    for (path, propagation, reboots) in [
        ("/var/lib/volumes/share", "None", 0),
        ("/var/lib/volumes-2", "None", 1),
        ("/var/lib", "None", 1),
        ("/var/lib/volumes", "Bidirectional", 1),
    ] {
        let env = cluster("worker-2", BY_HAND);
        let pods = env.sim.store().list(&PODS, Some("kube-system"));
        let is_agent = |pod: &Value| pod["metadata"]["ownerReferences"][0]["kind"] == "DaemonSet";
        let agent = pods.iter().find(|pod| pod["spec"]["nodeName"] == "worker-1" && is_agent(pod)).unwrap();
        let add_volume = |pod: &mut Value| {
            pod["spec"]["volumes"] = json!([{"name": "share", "hostPath": {"path": path}}]);
            pod["spec"]["containers"][0]["volumeMounts"] =
                json!([{"name": "share", "mountPropagation": propagation}]);
        };
        env.sim
            .store()
            .modify(&PODS, "kube-system", agent["metadata"]["name"].as_str().unwrap(), add_volume)
            .unwrap();

        reboot(&env, &[]).await;
        assert_eq!(env.reboots("worker-1"), reboots, "{path}");
    }
}

fn is_cordoned(env: &TestEnv) -> bool {
    env.nodes().iter().any(|node| node["spec"]["unschedulable"] == true)
}

#[tokio::test(start_paused = true)]
async fn node_stays_cordoned_while_its_disk_is_missing() {
    let failing = format!("{IN_FSTAB}, disk_fails = true");
    for (env, accepted) in [
        (cluster("worker-1", &failing), vec![]),
        (cluster("worker-1", &failing).via_pod(), vec![]),
        (cluster("worker-1", BY_HAND), vec![GateId::NextBoot]),
    ] {
        let view = reboot(&env, &accepted).await;
        assert_eq!(verdict(&view, &GateId::VolumeMounts), Some(Verdict::Failed));
        assert!(view.state == RunState::Failed && is_cordoned(&env));
    }
}

#[tokio::test(start_paused = true)]
async fn missing_disk_can_be_accepted() {
    let env = cluster("worker-1", BY_HAND);
    let view = reboot(&env, &[GateId::NextBoot, GateId::VolumeMounts]).await;
    assert!(view.state == RunState::Done && !is_cordoned(&env));
}
