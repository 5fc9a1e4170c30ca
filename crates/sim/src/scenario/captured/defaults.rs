//! Strips default values from captured pods so that equivalent pods compare equal. The simulated API server,
//! scheduler and controllers add them back.

use super::PodOverrides;
use crate::JsonExt;
use serde_json::{Map, Value, json};

/// The taints that an admission plugin makes every pod tolerate for five minutes.
const DEFAULT_TOLERATIONS: [&str; 2] = ["node.kubernetes.io/not-ready", "node.kubernetes.io/unreachable"];
/// The taints that the DaemonSet controller makes its pods tolerate.
const DAEMON_SET_TOLERATIONS: [&str; 7] = [
    "node.kubernetes.io/not-ready",
    "node.kubernetes.io/unreachable",
    "node.kubernetes.io/disk-pressure",
    "node.kubernetes.io/memory-pressure",
    "node.kubernetes.io/pid-pressure",
    "node.kubernetes.io/unschedulable",
    "node.kubernetes.io/network-unavailable",
];
const REQUIRED_AFFINITY: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Removes default values from a pod spec. `owner` is the kind of the pod's owner.
pub fn strip_spec_defaults(spec: &mut Value, owner: &str) {
    let Some(fields) = spec.as_object_mut() else { return };
    fields.remove("nodeName");

    let is_daemon = owner == "DaemonSet";
    if is_daemon && let Some(affinity) = fields.get_mut("affinity") {
        // This affinity pins a DaemonSet pod to its node.
        if affinity["nodeAffinity"][REQUIRED_AFFINITY]["nodeSelectorTerms"][0]["matchFields"].is_array() {
            affinity["nodeAffinity"].remove_field(REQUIRED_AFFINITY);
        }
        drop_empty(affinity);
    }

    if let Some(Value::Array(entries)) = fields.get_mut("tolerations") {
        entries.retain(|toleration| {
            let key = toleration["key"].text();
            let is_default = toleration["tolerationSeconds"] == 300 && DEFAULT_TOLERATIONS.contains(&key);
            let is_added =
                is_daemon && toleration["value"].is_null() && DAEMON_SET_TOLERATIONS.contains(&key);
            !is_default && !is_added
        });
    }

    if let Some(Value::Array(entries)) = fields.get_mut("volumes") {
        // For secrets, config maps and projected tokens, only the volume's name was captured.
        entries.retain(|volume| volume.as_object().is_some_and(|volume| volume.len() > 1));
    }

    for (field, value) in [
        ("restartPolicy", json!("Always")),
        ("schedulerName", json!("default-scheduler")),
        ("terminationGracePeriodSeconds", json!(30)),
        ("hostNetwork", json!(false)),
    ] {
        if fields.get(field) == Some(&value) {
            fields.remove(field);
        }
    }

    for field in ["containers", "initContainers"] {
        for container in spec[field].items_mut() {
            drop_empty(container);
        }
    }
    drop_empty(spec);
}

/// Removes nulls, empty maps and empty lists from a map. It does not recurse, so an `emptyDir: {}` volume is
/// kept.
fn drop_empty(value: &mut Value) {
    if let Some(fields) = value.as_object_mut() {
        fields.retain(|_, value| !value.is_blank());
    }
}

/// Removes the fields that are specific to one pod and returns those that are not defaults. Returns `None`
/// for a running, Ready pod with no such fields.
pub fn take_overrides(pod: &mut Value) -> Option<PodOverrides> {
    let status = pod["status"].take();
    let mut own_metadata = Map::new();
    if let Some(metadata) = pod["metadata"].as_object_mut() {
        metadata.remove("name");
        metadata.remove("creationTimestamp");
        for field in ["deletionTimestamp", "deletionGracePeriodSeconds", "finalizers"] {
            if let Some(value) = metadata.remove(field) {
                own_metadata.insert(field.to_owned(), value);
            }
        }
        metadata.retain(|_, value| value.as_object().is_none_or(|map| !map.is_empty()));
    }

    let conditions = status["conditions"].items();
    let is_ready = conditions.iter().any(|entry| entry["type"] == "Ready" && entry["status"] == "True");
    let containers = status["containerStatuses"].items();
    let is_steady = containers.iter().all(|entry| entry["ready"] == true && entry["restartCount"] == 0);
    let is_healthy = status["phase"] == "Running" && is_ready && is_steady;
    let status = if is_healthy { Value::Null } else { status };
    let metadata = if own_metadata.is_empty() { Value::Null } else { Value::Object(own_metadata) };
    (!(status.is_null() && metadata.is_null())).then_some(PodOverrides { metadata, status })
}
