//! Builds Pod objects from a capture, filling in the defaults that the file omits.

use std::time::Duration;

use serde_json::{Value, json};

use super::{Capture, Pod, Pods};
use crate::store::clock;
use crate::world::context::Context;
use crate::world::nodes::pod_prefix;
use crate::world::pods::{self, BEHAVIOUR};
use crate::world::read::{condition, is_ready, items, phase, text};

/// A pod that has been unready for this long is assumed to stay unready.
const SETTLED: Duration = Duration::from_mins(10);
const FOR_EVER: &str = "3650d";

/// Returns `true` if the group consists of kubeadm's static pods.
pub(super) fn is_of_kubeadm(pods: &Pods) -> bool {
    let component = text(&pods.metadata, "/labels/component");
    let is_named = |pod: &Pod| pod.0 == format!("{component}-{}", pod.1);
    !component.is_empty()
        && !pods.metadata["annotations"]["kubernetes.io/config.mirror"].is_null()
        && text(&pods.metadata, "/namespace") == "kube-system"
        && pods.each.iter().all(is_named)
}

/// Builds a Pod object. `number` is the pod's position on its node, which determines its IP address.
pub(super) fn object(
    context: &Context,
    metadata: &Value,
    spec: &Value,
    pod: &Pod,
    number: usize,
    capture: &Capture,
) -> Value {
    let Pod(name, node, created, unusual) = pod;
    let mut metadata = metadata.clone();
    metadata["name"] = name.clone().into();
    metadata["creationTimestamp"] = created.clone().into();
    let mut object = json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Pending" } });
    pods::complete_spec(context, &mut object["spec"]);
    if !node.is_empty() {
        object["spec"]["nodeName"] = node.clone().into();
    }
    let status = unusual.as_ref().map_or(&Value::Null, |unusual| &unusual.status);
    let host = context.machines.get(node).map_or("", |machine| machine.address());
    let address = if object["spec"]["hostNetwork"] == true {
        host.to_owned()
    } else {
        let place = context.places.get(node).copied().unwrap_or_default();
        format!("{}.{}", pod_prefix(place), 2 + number % 250)
    };
    if status.is_null() {
        pods::run(&mut object, host, &address, created);
        pods::set_ready(&mut object, true, created);
    } else {
        object["status"] = status.clone();
        if phase(&object) == "Running" {
            object["status"]["hostIP"] = host.into();
            object["status"]["podIP"] = address.clone().into();
            object["status"]["podIPs"] = json!([{ "ip": address }]);
        }
        keep_as_it_is(&mut object, &capture.header.taken);
    }
    if let Some(more) = unusual.as_ref().and_then(|unusual| unusual.metadata.as_object()) {
        for (field, value) in more {
            object["metadata"][field] = value.clone();
        }
    }
    object["status"]["qosClass"] = "Burstable".into();
    object
}

/// Annotates a crash-looping or long-unready pod so that it does not recover in the simulation.
fn keep_as_it_is(pod: &mut Value, taken: &str) {
    let waits = |status: &Value| text(status, "/state/waiting/reason") == "CrashLoopBackOff";
    let behaves = if items(pod, "/status/containerStatuses").iter().any(waits) {
        ("crash", "true")
    } else if is_ready(pod) || !matches!(phase(pod), "Running" | "Pending") || !has_been_so(pod, taken) {
        return;
    } else if phase(pod) == "Running" {
        ("ready", FOR_EVER)
    } else {
        ("start", FOR_EVER)
    };
    pod["metadata"]["annotations"][format!("{BEHAVIOUR}{}", behaves.0)] = behaves.1.into();
}

fn has_been_so(pod: &Value, taken: &str) -> bool {
    let changed = condition(pod, "Ready").map_or("", |ready| text(ready, "/lastTransitionTime"));
    let since = if changed.is_empty() { text(pod, "/metadata/creationTimestamp") } else { changed };
    let length =
        clock::parse(taken).zip(clock::parse(since)).map(|(taken, since)| taken.duration_since(since));
    length.is_some_and(|length| length.as_secs() >= SETTLED.as_secs().try_into().unwrap_or_default())
}
