//! Builds a comparable inventory from a cluster capture.
//!
//! Values that always differ between clusters are omitted: node and pod names, ages and addresses.

use crate::backend::kube::{node_row, pod_row};
use crate::domain::Readiness;
use crate::domain::base::text::{join, sanitize};
use crate::domain::observe::comparison::{Area, Fields, Inventory};
use crate::sim::scenario::captured::Capture;
use crate::sim::world::read::{items, name, namespace, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Name fragments that identify a networking DaemonSet.
const NETWORK_KEYWORDS: [&str; 12] = [
    "calico",
    "cilium",
    "flannel",
    "weave-net",
    "antrea",
    "canal",
    "kube-router",
    "kube-ovn",
    "ovnkube",
    "aws-node",
    "multus",
    "kube-proxy",
];
/// Name fragments that identify a storage workload.
const STORAGE_KEYWORDS: [&str; 10] = [
    "csi",
    "longhorn",
    "rook",
    "ceph",
    "openebs",
    "portworx",
    "linstor",
    "topolvm",
    "provisioner",
    "nfs-client",
];
const WORKLOAD_KINDS: [&str; 5] = ["Deployment", "StatefulSet", "DaemonSet", "CronJob", "ReplicaSet"];

/// Builds the inventory of `capture`.
pub(super) fn build_inventory(capture: &Capture) -> Inventory {
    let mut inventory = Inventory::new();
    let version = capture.header.version.clone();
    let mut control_plane = Fields::from([("version", version.clone())]);
    control_plane.extend(etcd_images(capture).map(|image| ("etcd", image)));
    inventory.insert((Area::ControlPlane, "Kubernetes".to_owned()), control_plane);
    inventory.extend(summarize_nodes(capture, &version));

    let pods = count_pods(capture);
    for object in &capture.objects {
        let qualified_name = if namespace(object).is_empty() {
            sanitize(name(object))
        } else {
            sanitize(&format!("{}/{}", namespace(object), name(object)))
        };

        let kind = text(object, "/kind");
        let is_owned = !items(object, "/metadata/ownerReferences").is_empty();
        if WORKLOAD_KINDS.contains(&kind) && !is_owned {
            let fields = workload_fields(object, &pods, &version);
            inventory.insert((workload_area(object), format!("{kind} {qualified_name}")), fields);
        } else if let Some((area, fields)) = resource_fields(object) {
            inventory.insert((area, qualified_name), fields);
        }
    }
    inventory
}

/// Formats a JSON value as sanitized text, or returns `None` for null.
fn format_value(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(sanitize(text)),
        other => Some(sanitize(&other.to_string())),
    }
}

/// Extracts the fields given as `(name, JSON pointer)` pairs, skipping those that are absent.
fn extract_fields(object: &Value, pointers: &[(&'static str, &str)]) -> Fields {
    let extract =
        |(field, pointer): &(&'static str, &str)| Some((*field, format_value(object.pointer(pointer)?)?));
    pointers.iter().filter_map(extract).collect()
}

/// Returns the area and fields of a non-workload object, or `None` if its kind is not compared.
fn resource_fields(object: &Value) -> Option<(Area, Fields)> {
    Some(match text(object, "/kind") {
        "CustomResourceDefinition" => {
            let served = items(object, "/spec/versions").iter().filter(|version| version["served"] == true);
            let versions: Vec<String> = served.map(|version| sanitize(text(version, "/name"))).collect();
            (Area::Definition, Fields::from([("versions", versions.join(", "))]))
        }
        "StorageClass" => {
            let default = "/metadata/annotations/storageclass.kubernetes.io~1is-default-class";
            let pointers = [
                ("provisioner", "/provisioner"),
                ("reclaims", "/reclaimPolicy"),
                ("binds", "/volumeBindingMode"),
                ("grows", "/allowVolumeExpansion"),
                ("default", default),
            ];
            (Area::StorageClass, extract_fields(object, &pointers))
        }
        "PriorityClass" => (
            Area::PriorityClass,
            extract_fields(object, &[("value", "/value"), ("default", "/globalDefault")]),
        ),
        "ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration" => {
            let webhooks = items(object, "/webhooks").iter();
            let policies: BTreeSet<&str> = webhooks.map(|webhook| text(webhook, "/failurePolicy")).collect();
            (Area::Webhook, Fields::from([("when it is away", sanitize(&join(policies, ", ")))]))
        }
        "PodDisruptionBudget" => {
            let pointers = [
                ("min available", "/spec/minAvailable"),
                ("max unavailable", "/spec/maxUnavailable"),
                ("selector", "/spec/selector"),
                ("unhealthy pods", "/spec/unhealthyPodEvictionPolicy"),
            ];
            (Area::Budget, extract_fields(object, &pointers))
        }
        _ => return None,
    })
}

/// Classifies a workload as networking, storage or ordinary, based on its name.
fn workload_area(object: &Value) -> Area {
    let name_matches = |keywords: &[&str]| keywords.iter().any(|keyword| name(object).contains(keyword));
    let is_daemon = text(object, "/kind") == "DaemonSet";
    if is_daemon && name_matches(&NETWORK_KEYWORDS) {
        Area::Network
    } else if name_matches(&STORAGE_KEYWORDS) && (is_daemon || namespace(object) == "kube-system") {
        Area::Storage
    } else {
        Area::Workload
    }
}

fn workload_fields(object: &Value, pods: &PodCounts, version: &str) -> Fields {
    let spec = object
        .pointer("/spec/template/spec")
        .or_else(|| object.pointer("/spec/jobTemplate/spec/template/spec"));
    let images = items(spec.unwrap_or(&Value::Null), "/containers").iter();

    // Mask the Kubernetes version in image tags so that a version difference is reported only once.
    let image =
        |container: &Value| sanitize(text(container, "/image")).replace(version, "as the control plane");
    let images: Vec<String> = images.map(image).collect();
    let mut fields = Fields::from([("images", images.join(", "))]);
    fields.extend(extract_fields(object, &[("schedule", "/spec/schedule")]));

    let is_daemon = text(object, "/kind") == "DaemonSet";
    let (ready, total) = pods.get(&object_key(object)).copied().unwrap_or_default();
    if is_daemon {
        // A DaemonSet's pod count depends on the node count, so do not compare it.
        let ready = if ready == total { "all".to_owned() } else { format!("{ready} of {total}") };
        fields.insert("ready", ready);
    } else if let Some(replicas) = object["spec"]["replicas"].as_u64() {
        fields.insert("ready", format!("{ready} of {replicas}"));
    }
    fields
}

/// The kind, namespace and name of a pod owner.
type OwnerKey = (String, String, String);

/// The number of Ready and total pods per top-level owner.
type PodCounts = HashMap<OwnerKey, (usize, usize)>;

fn object_key(object: &Value) -> OwnerKey {
    (text(object, "/kind").to_owned(), namespace(object).to_owned(), name(object).to_owned())
}

/// Returns the key of the first owner in `metadata`.
fn owner_key(metadata: &Value) -> Option<OwnerKey> {
    let owner = items(metadata, "/ownerReferences").first()?;
    let namespace = text(metadata, "/namespace");
    Some((text(owner, "/kind").to_owned(), namespace.to_owned(), text(owner, "/name").to_owned()))
}

fn count_pods(capture: &Capture) -> PodCounts {
    let sets = capture.of_kind("ReplicaSet");
    let replica_set_owners: HashMap<OwnerKey, OwnerKey> =
        sets.filter_map(|set| Some((object_key(set), owner_key(&set["metadata"])?))).collect();
    let mut counts = PodCounts::new();
    for pods in &capture.pods {
        let Some(owner) = owner_key(&pods.metadata) else { continue };
        let count = counts.entry(replica_set_owners.get(&owner).cloned().unwrap_or(owner)).or_default();
        let ready = pods.each.iter().filter(|pod| {
            let status = pod.3.as_ref().map(|unusual| &unusual.status).filter(|status| !status.is_null());
            status.is_none_or(|status| {
                pod_row(&serde_json::json!({ "status": status })).is_some_and(|row| row.has_ready_condition)
            })
        });
        *count = (count.0 + ready.count(), count.1 + pods.each.len());
    }
    counts
}

/// Returns the comma-separated images of the etcd pods, or `None` if there are none.
fn etcd_images(capture: &Capture) -> Option<String> {
    let members = capture.pods.iter().filter(|pods| text(&pods.metadata, "/labels/component") == "etcd");
    let images: BTreeSet<String> =
        members.map(|pods| sanitize(text(&capture.specs[pods.spec], "/containers/0/image"))).collect();
    (!images.is_empty()).then(|| Vec::from_iter(images).join(", "))
}

/// A role's node count and, per field, the number of nodes that have each value.
type RoleSummary = (usize, BTreeMap<&'static str, BTreeMap<String, usize>>);

/// Summarizes the nodes by role. A field that varies within a role lists each value with its node count.
fn summarize_nodes(capture: &Capture, version: &str) -> Inventory {
    let pointers = [
        ("cpu", "/status/allocatable/cpu"),
        ("memory", "/status/allocatable/memory"),
        ("pods", "/status/allocatable/pods"),
        ("architecture", "/status/nodeInfo/architecture"),
        ("kubelet", "/status/nodeInfo/kubeletVersion"),
        ("kernel", "/status/nodeInfo/kernelVersion"),
        ("system", "/status/nodeInfo/osImage"),
        ("runtime", "/status/nodeInfo/containerRuntimeVersion"),
    ];

    let mut roles: BTreeMap<&str, RoleSummary> = BTreeMap::new();
    for node in capture.of_kind("Node") {
        let Some(row) = node_row(node) else { continue };
        let role = if row.is_control_plane() { "control plane" } else { "workers" };
        let (count, fields) = roles.entry(role).or_default();
        *count += 1;

        let mut values = extract_fields(node, &pointers);
        if values.get("kubelet").is_some_and(|kubelet| kubelet == version) {
            values.insert("kubelet", "as the control plane".to_owned());
        }

        let state = match (row.readiness, row.cordoned) {
            (Readiness::Unknown, _) => "unknown",
            (Readiness::NotReady, _) => "not ready",
            (Readiness::Ready, true) => "cordoned",
            (Readiness::Ready, false) => "ready",
        };

        values.insert("state", state.to_owned());
        for (field, value) in values {
            *fields.entry(field).or_default().entry(value).or_default() += 1;
        }
    }

    let format_values = |values: BTreeMap<String, usize>| match values.len() {
        1 => values.into_keys().collect(),
        _ => join(values.into_iter().map(|(value, count)| format!("{value} ({count})")), ", "),
    };
    let role_entry = |(role, (count, fields)): (&str, RoleSummary)| {
        let mut summary: Fields =
            fields.into_iter().map(|(field, values)| (field, format_values(values))).collect();
        summary.insert("count", count.to_string());
        ((Area::Nodes, role.to_owned()), summary)
    };
    roles.into_iter().map(role_entry).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn classifies_node_role_and_state_like_console() {
        let node = |name: &str, label: &str, ready: &str| {
            serde_json::json!({
                "kind": "Node",
                "metadata": { "name": name, "labels": { label: "" } },
                "status": { "conditions": [{ "type": "Ready", "status": ready }] },
            })
        };

        let capture = Capture {
            objects: vec![
                node("cp-1", "node-role.kubernetes.io/controlplane", "True"),
                node("w1", "node-role.kubernetes.io/worker", "Unknown"),
            ],
            ..Capture::default()
        };

        let inventory = summarize_nodes(&capture, "");
        let state = |role: &str| inventory[&(Area::Nodes, role.to_owned())]["state"].as_str();
        assert_eq!((state("control plane"), state("workers")), ("ready", "unknown"));
    }
}
