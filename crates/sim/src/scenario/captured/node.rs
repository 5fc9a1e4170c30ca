//! Builds the node specs and Node objects of a captured cluster.

use serde_json::{Value, json};

use super::Capture;
use crate::scenario::{NodeSpec, Span};
use crate::world::nodes::{CONTROL_PLANE, pod_cidr};
use crate::world::read::{condition, is_ready, items, name, text};
use crate::{JsonExt, Machine};

/// The static pods of a kubeadm control-plane node.
const COMPONENTS: [&str; 4] = ["etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"];
/// The name of the machine that hosts a managed control plane, which has no Node objects.
const HIDDEN_CONTROL_PLANE: &str = "hidden-control-plane";

/// Returns a spec for each captured node, plus a hidden control-plane machine if the capture has none.
pub(in crate::scenario) fn node_specs(capture: &Capture) -> Vec<NodeSpec> {
    let kubeadm_pods = capture.kubeadm_pods();
    let to_spec = |node: &Value| {
        let present = kubeadm_pods.get(name(node));
        let is_missing = |component: &&str| !present.is_some_and(|present| present.contains(component));
        node_spec(node, COMPONENTS.into_iter().filter(is_missing).map(str::to_owned).collect(), capture)
    };
    let mut specs: Vec<NodeSpec> = capture.of_kind("Node").map(to_spec).collect();
    if !specs.iter().any(|spec| spec.control_plane) {
        let name = HIDDEN_CONTROL_PLANE.to_owned();
        let without = COMPONENTS.map(str::to_owned).to_vec();
        specs.push(NodeSpec { name, control_plane: true, without, ..NodeSpec::default() });
    }
    specs
}

fn node_spec(node: &Value, without: Vec<String>, capture: &Capture) -> NodeSpec {
    let info =
        |field: &str| Some(node["status"]["nodeInfo"][field].text().to_owned()).filter(|t| !t.is_empty());
    let labels = &node["metadata"]["labels"];
    let roles = [CONTROL_PLANE, "node-role.kubernetes.io/master", "node-role.kubernetes.io/etcd"];
    NodeSpec {
        name: name(node).to_owned(),
        control_plane: roles.iter().any(|role| labels.get(role).is_some()),
        labels: labels.fields().map(|(key, value)| (key.clone(), value.text().to_owned())).collect(),
        cordoned: node["spec"]["unschedulable"] == true,
        // A run cannot use a node whose kubelet is unreachable or NotReady, so its machine is simulated as
        // off.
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
    Span(capture.age_of(since))
}

/// Rewrites a captured Node to use its simulated machine's IDs and address, so that it never points to a real
/// host.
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

    if items(&node, "/spec/taints").is_empty() {
        node["spec"].remove_field("taints");
    }
    node
}
