//! Builds the node specs and Node objects of a captured cluster.

use serde_json::{Value, json};

use super::Capture;
use crate::Machine;
use crate::scenario::{NodeSpec, Span};
use crate::store::clock;
use crate::world::nodes::{CONTROL_PLANE, pod_cidr};
use crate::world::read::{condition, is_ready, items, name, text};

/// The static pods of a kubeadm control-plane node.
const COMPONENTS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// The name of the machine that hosts a managed control plane, which has no Node objects.
const HIDDEN_CONTROL_PLANE: &str = "hidden-control-plane";

/// Returns a spec for each captured node, plus a hidden control-plane machine if the capture has none.
pub(in crate::scenario) fn node_specs(capture: &Capture) -> Vec<NodeSpec> {
    let kubeadm_pods = capture.kubeadm_pods();
    let mut specs: Vec<NodeSpec> = capture
        .of_kind("Node")
        .map(|node| {
            let present = kubeadm_pods.get(name(node));
            let is_missing = |component: &&str| !present.is_some_and(|present| present.contains(component));
            node_spec(node, COMPONENTS.into_iter().filter(is_missing).map(str::to_owned).collect(), capture)
        })
        .collect();
    if !specs.iter().any(|spec| spec.control_plane) {
        let without = COMPONENTS.map(str::to_owned).to_vec();
        specs.push(NodeSpec {
            name: HIDDEN_CONTROL_PLANE.to_owned(),
            control_plane: true,
            without,
            ..NodeSpec::default()
        });
    }
    specs
}

fn node_spec(node: &Value, without: Vec<String>, capture: &Capture) -> NodeSpec {
    let info = |field: &str| {
        Some(text(node, &format!("/status/nodeInfo/{field}")).to_owned()).filter(|t| !t.is_empty())
    };
    let labels = node["metadata"]["labels"].as_object().into_iter().flatten();
    let labels = labels.map(|(key, value)| (key.clone(), value.as_str().unwrap_or_default().to_owned()));
    let is_control_plane = |key: &str| {
        [CONTROL_PLANE, "node-role.kubernetes.io/master", "node-role.kubernetes.io/etcd"].contains(&key)
    };
    NodeSpec {
        name: name(node).to_owned(),
        control_plane: node["metadata"]["labels"]
            .as_object()
            .is_some_and(|labels| labels.keys().any(|key| is_control_plane(key))),
        labels: labels.collect(),
        cordoned: node["spec"]["unschedulable"] == true,
        // A run cannot use a node whose kubelet is unreachable or NotReady, so its machine is simulated as off.
        lost: (!is_ready(node)).then(|| not_ready_duration(node, capture)),
        version: info("kubeletVersion"),
        kernel: info("kernelVersion"),
        os: info("osImage"),
        without,
        ..NodeSpec::default()
    }
}

/// Returns how long a node had not been Ready when it was captured.
fn not_ready_duration(node: &Value, capture: &Capture) -> Span {
    let since = condition(node, "Ready").map_or("", |ready| text(ready, "/lastTransitionTime"));
    let elapsed = clock::parse(&capture.header.taken)
        .zip(clock::parse(since))
        .and_then(|(taken, since)| taken.duration_since(since).try_into().ok());
    Span(elapsed.unwrap_or_default())
}

/// Rewrites a captured Node to use its simulated machine's IDs and address, so that it never points to a real host.
pub(super) fn adapt_node(mut node: Value, machine: &Machine, index: usize) -> Value {
    let host = text(&node, "/metadata/name").to_owned();
    let info = &mut node["status"]["nodeInfo"];
    info["bootID"] = machine.boot_id().into();
    info["machineID"] = machine.machine_id().into();
    info["systemUUID"] = machine.machine_id().into();
    node["status"]["addresses"] = json!([
        { "type": "InternalIP", "address": machine.address() }, { "type": "Hostname", "address": host },
    ]);
    node["status"]["daemonEndpoints"] = json!({ "kubeletEndpoint": { "Port": 10250 } });
    node["spec"]["podCIDR"] = pod_cidr(index).into();
    node["spec"]["podCIDRs"] = json!([pod_cidr(index)]);
    if items(&node, "/spec/taints").is_empty()
        && let Some(spec) = node["spec"].as_object_mut()
    {
        spec.remove("taints");
    }
    node
}
