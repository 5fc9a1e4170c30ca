//! The objects of a Job and its pods. The simulation acts as their controller and kubelet.

use crate::harness::process::Process;
use crate::harness::world::World;
use pitstop::engine::RunnerIdentity;
use pitstop::sim::store::resources::{JOBS, NODES, PODS};
use serde_json::{Value, json};

pub const NAMESPACE: &str = "default";

pub fn schedulable_nodes(world: &World) -> Vec<String> {
    let is_schedulable = |node: &&str| {
        world.sim.store().get(&NODES, "", node).is_some_and(|it| it["spec"]["unschedulable"] != true)
    };
    let nodes = world.sim.machines().iter().filter(|machine| machine.is_on()).map(|machine| machine.name());
    nodes.filter(is_schedulable).map(str::to_owned).collect()
}

/// Creates the pod of `process` on `node`, and the Job `name` if this is its first pod.
pub fn create_pod(process: &Process, name: &str, node: &str, is_scheduled: bool) -> RunnerIdentity {
    let store = process.world.sim.store();
    let pod = format!("{name}-{}", process.number);
    // The Job is suspended so that the simulated controller creates no pods.
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": {"name": name, "namespace": NAMESPACE},
        "spec": {"suspend": true},
    });

    let job = store.get(&JOBS, NAMESPACE, name).unwrap_or_else(|| store.create(&JOBS, job).expect("a Job"));
    let job_uid = job["metadata"]["uid"].as_str().expect("a UID").to_owned();
    let owner =
        json!({"apiVersion": "batch/v1", "kind": "Job", "name": name, "uid": job_uid, "controller": true});
    let object = json!({
        "apiVersion": "v1", "kind": "Pod",
        "metadata": {
            "name": pod, "namespace": NAMESPACE, "ownerReferences": [owner],
            "labels": {"app.kubernetes.io/name": "pitstop", "app.kubernetes.io/component": "runner"},
        },
        "spec": {
            "nodeName": node, "restartPolicy": "Never", "containers": [{"name": "runner", "image": "pitstop"}],
            "tolerations": [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}],
        },
    });
    store.create(&PODS, object).expect("a pod");

    RunnerIdentity {
        pod,
        namespace: NAMESPACE.to_owned(),
        node: node.into(),
        job: name.to_owned(),
        job_uid,
        is_scheduled,
        requested_by: (!is_scheduled).then(|| "first@desk".to_owned()),
        snapshot_volume: Some(process.world.dir.path().join("snapshots")),
    }
}

pub fn end_pod(world: &World, pod: &str) {
    let fail = |pod: &mut Value| pod["status"]["phase"] = json!("Failed");
    drop(world.sim.store().modify(&PODS, NAMESPACE, pod, fail));
}

pub fn has_pod_ended(world: &World, pod: &str) -> bool {
    world.sim.store().get(&PODS, NAMESPACE, pod).is_none_or(|pod| pod["status"]["phase"] == "Failed")
}

/// Gives the Job the condition `Complete` or `Failed`.
pub fn end_job(world: &World, name: &str, condition: &str) {
    let end = |job: &mut Value| job["status"]["conditions"] = json!([{"type": condition, "status": "True"}]);
    world.sim.store().modify(&JOBS, NAMESPACE, name, end).expect("a Job");
}
