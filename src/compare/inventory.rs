//! Builds a comparable inventory from a cluster capture.
//!
//! Values that always differ between clusters are omitted: node and pod names, ages and addresses.

use crate::backend::kube::{node_row, pod_row};
use crate::domain::comparison::{Area, Fields, Inventory};
use crate::domain::node::Readiness;
use crate::domain::text::clean;
use crate::sim::scenario::captured::Capture;
use crate::sim::world::read::{items, name, namespace, text};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// Name fragments that identify a networking DaemonSet.
const NETWORKS: [&str; 12] = [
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
const STORES: [&str; 10] = [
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
const WORKLOADS: [&str; 5] = ["Deployment", "StatefulSet", "DaemonSet", "CronJob", "ReplicaSet"];

/// Builds the inventory of `capture`.
pub(super) fn inventory(capture: &Capture) -> Inventory {
    let mut all = Inventory::new();
    let version = capture.header.version.clone();
    let mut control_plane = Fields::from([("version", version.clone())]);
    control_plane.extend(etcd(capture).map(|image| ("etcd", image)));
    all.insert((Area::ControlPlane, "Kubernetes".to_owned()), control_plane);
    all.extend(nodes(capture, &version));
    let pods = PodCounts::count(capture);
    for object in &capture.objects {
        let place = if namespace(object).is_empty() {
            clean(name(object))
        } else {
            clean(&format!("{}/{}", namespace(object), name(object)))
        };
        let kind = text(object, "/kind");
        let is_owned = !items(object, "/metadata/ownerReferences").is_empty();
        if WORKLOADS.contains(&kind) && !is_owned {
            let fields = workload(object, &pods, &version);
            all.insert((area(object), format!("{kind} {place}")), fields);
        } else if let Some((area, fields)) = other(object) {
            all.insert((area, place), fields);
        }
    }
    all
}

/// Formats a JSON value as sanitized text, or returns `None` for null.
fn shown(value: &Value) -> Option<String> {
    match value {
        Value::Null => None,
        Value::String(text) => Some(clean(text)),
        other => Some(clean(&other.to_string())),
    }
}

/// Extracts the fields given as `(name, JSON pointer)` pairs, skipping those that are absent.
fn read(object: &Value, wanted: &[(&'static str, &str)]) -> Fields {
    let one = |(field, pointer): &(&'static str, &str)| Some((*field, shown(object.pointer(pointer)?)?));
    wanted.iter().filter_map(one).collect()
}

/// Returns the area and fields of a non-workload object, or `None` if its kind is not compared.
fn other(object: &Value) -> Option<(Area, Fields)> {
    Some(match text(object, "/kind") {
        "CustomResourceDefinition" => {
            let served = items(object, "/spec/versions").iter().filter(|version| version["served"] == true);
            let versions: Vec<String> = served.map(|version| clean(text(version, "/name"))).collect();
            (Area::Definition, Fields::from([("versions", versions.join(", "))]))
        }
        "StorageClass" => {
            let default = "/metadata/annotations/storageclass.kubernetes.io~1is-default-class";
            let wanted = [
                ("provisioner", "/provisioner"),
                ("reclaims", "/reclaimPolicy"),
                ("binds", "/volumeBindingMode"),
                ("grows", "/allowVolumeExpansion"),
                ("default", default),
            ];
            (Area::StorageClass, read(object, &wanted))
        }
        "PriorityClass" => {
            (Area::PriorityClass, read(object, &[("value", "/value"), ("default", "/globalDefault")]))
        }
        "ValidatingWebhookConfiguration" | "MutatingWebhookConfiguration" => {
            let all = items(object, "/webhooks").iter();
            let fails: BTreeSet<&str> = all.map(|webhook| text(webhook, "/failurePolicy")).collect();
            (Area::Webhook, Fields::from([("when it is away", clean(&Vec::from_iter(fails).join(", ")))]))
        }
        "PodDisruptionBudget" => {
            let wanted = [
                ("min available", "/spec/minAvailable"),
                ("max unavailable", "/spec/maxUnavailable"),
                ("selector", "/spec/selector"),
                ("unhealthy pods", "/spec/unhealthyPodEvictionPolicy"),
            ];
            (Area::Budget, read(object, &wanted))
        }
        _ => return None,
    })
}

/// Classifies a workload as networking, storage or ordinary, based on its name.
fn area(object: &Value) -> Area {
    let has = |words: &[&str]| words.iter().any(|word| name(object).contains(word));
    let is_daemon = text(object, "/kind") == "DaemonSet";
    if is_daemon && has(&NETWORKS) {
        Area::Network
    } else if has(&STORES) && (is_daemon || namespace(object) == "kube-system") {
        Area::Storage
    } else {
        Area::Workload
    }
}

fn workload(object: &Value, pods: &PodCounts, version: &str) -> Fields {
    let spec = object
        .pointer("/spec/template/spec")
        .or_else(|| object.pointer("/spec/jobTemplate/spec/template/spec"));
    let images = items(spec.unwrap_or(&Value::Null), "/containers").iter();
    // Mask the Kubernetes version in image tags so that a version difference is reported only once.
    let image = |container: &Value| clean(text(container, "/image")).replace(version, "as the control plane");
    let images: Vec<String> = images.map(image).collect();
    let mut fields = Fields::from([("images", images.join(", "))]);
    fields.extend(read(object, &[("schedule", "/spec/schedule")]));
    let is_daemon = text(object, "/kind") == "DaemonSet";
    let (ready, all) = pods.of(object);
    if is_daemon {
        // A DaemonSet's pod count depends on the node count, so do not compare it.
        let ready = if ready == all { "all".to_owned() } else { format!("{ready} of {all}") };
        fields.insert("ready", ready);
    } else if let Some(wanted) = object["spec"]["replicas"].as_u64() {
        fields.insert("ready", format!("{ready} of {wanted}"));
    }
    fields
}

/// The kind, namespace and name of a pod owner.
type OwnerName = (String, String, String);

/// The number of Ready and total pods per top-level owner.
struct PodCounts {
    counts: HashMap<OwnerName, (usize, usize)>,
}

impl PodCounts {
    fn count(capture: &Capture) -> Self {
        let own = |object: &Value| {
            (text(object, "/kind").to_owned(), namespace(object).to_owned(), name(object).to_owned())
        };
        let above = |namespace: &str, owner: &Value| {
            (text(owner, "/kind").to_owned(), namespace.to_owned(), text(owner, "/name").to_owned())
        };
        let sets = capture.of_kind("ReplicaSet");
        let tops: HashMap<OwnerName, OwnerName> = sets
            .filter_map(|set| {
                Some((own(set), above(namespace(set), items(set, "/metadata/ownerReferences").first()?)))
            })
            .collect();
        let mut counts: HashMap<OwnerName, (usize, usize)> = HashMap::new();
        for pods in &capture.pods {
            let Some(owner) = items(&pods.metadata, "/ownerReferences").first() else { continue };
            let owner = above(text(&pods.metadata, "/namespace"), owner);
            let count = counts.entry(tops.get(&owner).cloned().unwrap_or(owner)).or_default();
            let ready = pods.each.iter().filter(|pod| {
                let status = pod.3.as_ref().map(|unusual| &unusual.status).filter(|status| !status.is_null());
                status.is_none_or(|status| {
                    pod_row(&serde_json::json!({ "status": status })).is_some_and(|row| row.ready)
                })
            });
            *count = (count.0 + ready.count(), count.1 + pods.each.len());
        }
        Self { counts }
    }

    /// Returns the Ready and total pod counts of `object`.
    fn of(&self, object: &Value) -> (usize, usize) {
        let key = (text(object, "/kind").to_owned(), namespace(object).to_owned(), name(object).to_owned());
        self.counts.get(&key).copied().unwrap_or_default()
    }
}

/// Returns the comma-separated images of the etcd pods, or `None` if there are none.
fn etcd(capture: &Capture) -> Option<String> {
    let members = capture.pods.iter().filter(|pods| text(&pods.metadata, "/labels/component") == "etcd");
    let images: BTreeSet<String> =
        members.map(|pods| clean(text(&capture.specs[pods.spec], "/containers/0/image"))).collect();
    (!images.is_empty()).then(|| Vec::from_iter(images).join(", "))
}

/// A role's node count and, per field, the number of nodes that have each value.
type RoleShapes = (usize, BTreeMap<&'static str, BTreeMap<String, usize>>);

/// Summarizes the nodes by role. A field that varies within a role lists each value with its node count.
fn nodes(capture: &Capture, version: &str) -> Inventory {
    let wanted = [
        ("cpu", "/status/allocatable/cpu"),
        ("memory", "/status/allocatable/memory"),
        ("pods", "/status/allocatable/pods"),
        ("architecture", "/status/nodeInfo/architecture"),
        ("kubelet", "/status/nodeInfo/kubeletVersion"),
        ("kernel", "/status/nodeInfo/kernelVersion"),
        ("system", "/status/nodeInfo/osImage"),
        ("runtime", "/status/nodeInfo/containerRuntimeVersion"),
    ];
    let mut roles: BTreeMap<&str, RoleShapes> = BTreeMap::new();
    for node in capture.of_kind("Node") {
        let Some(row) = node_row(node) else { continue };
        let role = if row.is_control_plane() { "control plane" } else { "workers" };
        let (count, fields) = roles.entry(role).or_default();
        *count += 1;
        let mut values = read(node, &wanted);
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
    let words = |values: BTreeMap<String, usize>| match values.len() {
        1 => values.into_keys().collect(),
        _ => values
            .into_iter()
            .map(|(value, count)| format!("{value} ({count})"))
            .collect::<Vec<_>>()
            .join(", "),
    };
    let one = |(role, (count, fields)): (&str, RoleShapes)| {
        let mut told: Fields = fields.into_iter().map(|(field, values)| (field, words(values))).collect();
        told.insert("count", count.to_string());
        ((Area::Nodes, role.to_owned()), told)
    };
    roles.into_iter().map(one).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_is_what_it_is_to_the_console_too() {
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
        let found = nodes(&capture, "");
        let state = |role: &str| found[&(Area::Nodes, role.to_owned())]["state"].as_str();
        assert_eq!((state("control plane"), state("workers")), ("ready", "unknown"));
    }
}
