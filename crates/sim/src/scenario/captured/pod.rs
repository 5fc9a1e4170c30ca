//! Builds Pod objects from a capture, filling in the defaults that the file omits.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Capture, Pod, PodGroup};
use crate::JsonExt;
use crate::world::context::Context;
use crate::world::nodes::pod_prefix;
use crate::world::pods::{self, BEHAVIOUR};
use crate::world::read::{condition, is_ready, items, phase, text};

/// A pod that has been unready for this long is assumed to stay unready.
const STUCK_THRESHOLD: Duration = Duration::from_mins(10);
const FOREVER: &str = "3650d";

/// Returns `true` if the group consists of kubeadm's static pods.
pub(super) fn is_kubeadm_static(pods: &PodGroup) -> bool {
    let component = text(&pods.metadata, "/labels/component");
    let is_named = |pod: &Pod| pod.0 == format!("{component}-{}", pod.1);
    !component.is_empty()
        && !pods.metadata["annotations"]["kubernetes.io/config.mirror"].is_null()
        && text(&pods.metadata, "/namespace") == "kube-system"
        && pods.each.iter().all(is_named)
}

/// Builds a Pod object. `number` is the pod's position on its node, which determines its IP address.
pub(super) fn build_pod(
    context: &Context,
    metadata: &Value,
    spec: &Value,
    pod: &Pod,
    number: usize,
    capture: &Capture,
) -> Value {
    let Pod(name, node, created, overrides) = pod;
    let mut metadata = metadata.clone();
    metadata["name"] = name.clone().into();
    metadata["creationTimestamp"] = created.clone().into();

    let mut object = json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Pending" } });
    pods::apply_defaults(context, &mut object["spec"]);
    if !node.is_empty() {
        object["spec"]["nodeName"] = node.clone().into();
    }

    let status = overrides.as_ref().map_or(&Value::Null, |overrides| &overrides.status);
    let host = context.machines.get(node).map_or("", |machine| machine.address());
    let address = if object["spec"]["hostNetwork"] == true {
        host.to_owned()
    } else {
        let index = context.node_indexes.get(node).copied().unwrap_or_default();
        format!("{}.{}", pod_prefix(index), 2 + number % 250)
    };

    if status.is_null() {
        pods::set_running(&mut object, host, &address, created);
        pods::set_ready(&mut object, true, created);
    } else {
        object["status"] = status.clone();
        if phase(&object) == "Running" {
            object["status"]["hostIP"] = host.into();
            object["status"]["podIP"] = address.clone().into();
            object["status"]["podIPs"] = json!([{ "ip": address }]);
        }
        preserve_failure(&mut object, capture);
    }

    for (field, value) in overrides.iter().flat_map(|overrides| overrides.metadata.fields()) {
        object["metadata"][field] = value.clone();
    }
    object["status"]["qosClass"] = "Burstable".into();
    object
}

/// Annotates a crash-looping or long-unready pod so that it does not recover in the simulation.
fn preserve_failure(pod: &mut Value, capture: &Capture) {
    let is_crash_looping = |status: &Value| text(status, "/state/waiting/reason") == "CrashLoopBackOff";
    let behavior = if items(pod, "/status/containerStatuses").iter().any(is_crash_looping) {
        ("crash", "true")
    } else if is_ready(pod) || !matches!(phase(pod), "Running" | "Pending") || !is_stuck(pod, capture) {
        return;
    } else if phase(pod) == "Running" {
        ("ready", FOREVER)
    } else {
        ("start", FOREVER)
    };
    pod["metadata"]["annotations"][format!("{BEHAVIOUR}{}", behavior.0)] = behavior.1.into();
}

fn is_stuck(pod: &Value, capture: &Capture) -> bool {
    let changed = condition(pod, "Ready").map_or("", |ready| text(ready, "/lastTransitionTime"));
    let since = if changed.is_empty() { text(pod, "/metadata/creationTimestamp") } else { changed };
    capture.age_of(since) >= STUCK_THRESHOLD
}
