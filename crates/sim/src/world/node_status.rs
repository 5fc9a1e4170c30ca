//! Node status reporting by the simulated kubelets: registration, heartbeats, reboots and cordons.

use std::time::Duration;

use serde_json::{Value, json};

use super::context::Context;
use super::nodes::{self, LEASE_NAMESPACE};
use super::read::{Key, condition, int, is_ready, set_condition, text};
use super::static_pods;
use crate::store::clock;
use crate::store::resources::{CSI_NODES, LEASES, NODES, PODS};
use crate::{ChangeKind, NodeSpec, Object};

const COMPONENT: &str = "kubelet";
/// How often a kubelet reports an unchanged status (`nodeStatusReportFrequency`).
const REPORT_INTERVAL: Duration = Duration::from_mins(5);
/// The time from a joining kubelet's first start until its node's network is ready.
const NETWORK_SETUP_TIME: Duration = Duration::from_secs(8);

/// Renews the node's Lease and reports its status if that is due. Does nothing if the Node was deleted,
/// because a kubelet registers only at startup.
pub fn send_heartbeat(context: &mut Context, name: &str) {
    let Some(node) = context.get(&NODES, &Key::cluster(name)) else { return };
    let skew =
        context.specs.get(name).and_then(|spec| spec.clock_ahead).map_or(Duration::ZERO, |skew| skew.0);
    let renewed = clock::format_micros(context.store.clock().timestamp() + skew);
    let lease = Key::new(LEASE_NAMESPACE, name);
    let updated =
        context.modify(&LEASES, &lease, |lease| lease["spec"]["renewTime"] = renewed.clone().into());
    if updated.is_none() {
        let lease = nodes::lease(&node, &renewed);
        context.create(&LEASES, lease);
    }

    let reported = condition(&node, "Ready").map_or("", |ready| text(ready, "/lastHeartbeatTime"));
    if !is_ready(&node) || (!context.is_settling() && context.age(reported) >= context.delay(REPORT_INTERVAL))
    {
        report_healthy(context, &node);
    }
}

/// Posts healthy conditions for `node`.
fn report_healthy(context: &mut Context, node: &Object) {
    let now = context.stamp("");
    let was_ready = is_ready(node);
    context.modify(&NODES, &Key::of(node), |node| {
        for state in nodes::healthy_conditions(&now) {
            // Machines have no disk or memory to fill, so a client reports that. It lasts until the node goes down.
            let kind = text(&state, "/type");
            let is_reported = condition(node, kind).is_some_and(|known| known["status"] == "True");
            if !(was_ready && kind.ends_with("Pressure") && is_reported) {
                set_condition(node, state, &now);
            }
        }
    });
    if !was_ready {
        record_status(context, node, "NodeReady");
    }
}

fn record_status(context: &mut Context, node: &Value, status: &str) {
    let message = format!("Node {} status is now: {status}", text(node, "/metadata/name"));
    context.record_normal(node, status, &message, COMPONENT);
}

/// Simulates a kubelet that cannot reach its container runtime. The node and its pods become not Ready.
pub fn report_runtime_down(context: &mut Context, name: &str) {
    let Some(node) = context.get(&NODES, &Key::cluster(name)) else { return };
    context.kubelets.remove(name);

    let now = context.stamp("");
    let state = json!({
        "type": "Ready", "status": "False", "reason": "KubeletNotReady", "lastHeartbeatTime": now,
        "message": "[container runtime is down, PLEG is not healthy: pleg was last seen active 3m2s ago; threshold is 3m0s]",
    });
    context.modify(&NODES, &Key::cluster(name), |node| set_condition(node, state, &now));
    record_status(context, &node, "NodeNotReady");

    let pods: Vec<Key> =
        context.index.pods_on(name).filter(|pod| is_ready(pod)).map(|pod| Key::of(pod)).collect();
    for pod in pods {
        context.modify(&PODS, &pod, |pod| {
            set_condition(pod, json!({ "type": "Ready", "status": "False" }), &now);
        });
    }
}

/// Handles a kubelet start. Registers the node if necessary, reports its boot ID and software versions, and
/// records the startup Events.
///
/// For a node that has just joined, returns how long it takes until its network is up and it can report
/// Ready.
pub fn start_kubelet(context: &mut Context, name: &str) -> Option<Duration> {
    let machine = context.machines.get(name).cloned()?;
    let boot_id = machine.boot_id();
    let existing = context.get(&NODES, &Key::cluster(name));
    let is_joining = existing.is_none() && is_new_machine(context, name);
    let node = existing.or_else(|| register(context, name))?;
    context.record_normal(&node, "Starting", "Starting kubelet.", COMPONENT);

    let has_booted = is_joining || text(&node, "/status/nodeInfo/bootID") != boot_id;
    if has_booted && let Some(unsteady) = context.specs.get_mut(name).and_then(|spec| spec.unsteady.take()) {
        context.unsteady.push((name.to_owned(), unsteady));
    }

    if text(&node, "/status/nodeInfo/bootID") != boot_id {
        context.modify(&NODES, &Key::cluster(name), |node| {
            node["status"]["nodeInfo"]["bootID"] = boot_id.clone().into();
        });
        let message = format!("Node {name} has been rebooted, boot id: {boot_id}");
        context.record_warning(&node, "Rebooted", &message, COMPONENT);
    }

    report_software(context, &node);
    for status in ["NodeHasSufficientMemory", "NodeHasNoDiskPressure", "NodeHasSufficientPID"] {
        record_status(context, &node, status);
    }
    if is_joining {
        return Some(NETWORK_SETUP_TIME);
    }

    report_healthy(context, &node);
    None
}

/// Returns whether the machine is a spare or a replacement, and so has nothing set up on its disk when it
/// registers.
fn is_new_machine(context: &Context, name: &str) -> bool {
    let is_replacement =
        context.machines.get(name).is_some_and(|machine| machine.power().borrow().generation > 1);
    is_replacement || context.specs.get(name).is_some_and(NodeSpec::is_spare)
}

/// Builds the Ready condition of a newly joined node whose network is not ready.
fn network_not_ready_condition(now: &str) -> Value {
    json!({
        "type": "Ready", "status": "False", "reason": "KubeletNotReady", "lastHeartbeatTime": now,
        "message": "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady \
                    message:Network plugin returns error: cni plugin not initialized",
    })
}

/// Reports the node's kubelet, kernel and OS versions. A kubelet upgrade also recreates the static pods.
fn report_software(context: &mut Context, node: &Object) {
    let name = text(node, "/metadata/name");
    let Some(spec) = context.specs.get(name) else { return };
    let versions = [
        ("kubeletVersion", spec.version.clone().unwrap_or_else(|| context.cluster.version.clone())),
        ("kernelVersion", spec.kernel.clone().unwrap_or_else(|| context.cluster.kernel.clone())),
        ("osImage", spec.os.clone().unwrap_or_else(|| context.cluster.os.clone())),
    ];

    let is_reported = |(field, value): &(&str, String)| node["status"]["nodeInfo"][*field] == value.as_str();
    if versions.iter().all(is_reported) {
        return;
    }

    // If kubeadm sets the control-plane version, a kubelet upgrade leaves the manifests unchanged.
    let is_upgraded = !is_reported(&versions[0]) && spec.control_plane_version.is_none();
    context.modify(&NODES, &Key::of(node), |node| {
        for (field, value) in versions {
            node["status"]["nodeInfo"][field] = value.into();
        }
    });
    if is_upgraded {
        static_pods::recreate_mirror_pods(context, name);
    }
}

fn register(context: &mut Context, name: &str) -> Option<Object> {
    let spec = context.specs.get(name)?;
    let machine = context.machines.get(name)?;
    let now = context.stamp("");
    let fresh = NodeSpec { cordoned: false, ..spec.clone() };
    let mut object = nodes::build_node(&fresh, machine, &context.cluster, node_index(context, name), &now);
    if is_new_machine(context, name) {
        set_condition(&mut object, network_not_ready_condition(&now), &now);
    }
    let volumes = spec.volumes;
    let node = context.create(&NODES, object)?;
    context.create(&CSI_NODES, nodes::csi_node(&node, volumes));
    Some(node)
}

/// Returns the node's index in the cluster, which determines its pod network.
pub fn node_index(context: &Context, name: &str) -> usize {
    context.node_indexes.get(name).copied().unwrap_or_default()
}

/// Records an Event if `change` cordoned or uncordoned a node.
pub fn record_cordon_event(context: &mut Context, change: &super::Change) {
    let cordoned = |node: &Value| node["spec"]["unschedulable"] == true;
    let Some(previous) = &change.previous else { return };
    let before = cordoned(previous);
    let after = cordoned(&change.object);
    if change.kind != ChangeKind::Modified || before == after {
        return;
    }
    record_status(context, &change.object, if after { "NodeNotSchedulable" } else { "NodeSchedulable" });
}

/// Returns the node's allocatable pod count, or 110 if it reports none.
pub fn pod_capacity(node: &Value) -> usize {
    let pods = &node["status"]["allocatable"]["pods"];
    let count = pods.as_str().and_then(|text| text.parse().ok()).or_else(|| int(pods, ""));
    count.and_then(|count| usize::try_from(count).ok()).unwrap_or(110)
}
