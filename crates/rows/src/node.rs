//! Converts Nodes to rows and determines who cordoned them.

use crate::quantity::{Quantities, parse_amounts, parse_milli};
use crate::{
    Annotations, Meta, Wire, WireCondition, nullable, sanitize_all, sanitize_labels, sanitize_owned, time,
};
use pitstop_domain::Labels;
use pitstop_domain::base::ids::NodeName;
use pitstop_domain::base::time::Stamp;
use pitstop_domain::cluster::mark::{self, NodeMark};
use pitstop_domain::cluster::node::condition::NodeCondition;
use pitstop_domain::cluster::node::drain_note::DrainNote;
use pitstop_domain::cluster::node::load_balancer::{EXCLUDE_LABEL, EXCLUDED_BY_PITSTOP};
use pitstop_domain::cluster::node::stated_config::StatedConfig;
use pitstop_domain::cluster::node::{CordonNote, NodeRow, Readiness, annotation};
use pitstop_domain::cluster::temporary_change::{FIELD_MANAGER, SurgeRecord};
use pitstop_domain::run::roll::brakes;
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The age at which another tool's condition no longer shows work on a node that the tool has not cordoned.
const STALE_CONDITION_AGE: Duration = Duration::from_hours(1);

/// The fields of a Node that pitstop uses.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct NodeWire {
    metadata: FullMeta,
    #[serde(deserialize_with = "nullable")]
    spec: NodeSpec,
    #[serde(deserialize_with = "nullable")]
    status: NodeStatus,
}

/// Object metadata that includes annotations and managed fields.
pub type FullMeta = Meta<Annotations, Option<Vec<ManagedFieldsEntry>>>;

impl FullMeta {
    /// Iterates over the `managedFields` entries that own `field` of the spec, such as `f:unschedulable`.
    pub(super) fn spec_writers(&self, field: &str) -> impl Iterator<Item = &ManagedFieldsEntry> {
        self.managed_fields.iter().flatten().filter(move |entry| entry.fields["f:spec"].get(field).is_some())
    }
}

/// An entry of `metadata.managedFields`.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct ManagedFieldsEntry {
    pub(super) manager: String,
    #[serde(deserialize_with = "time")]
    pub(super) time: Option<Stamp>,
    #[serde(rename = "fieldsV1")]
    pub(super) fields: serde_json::Value,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct NodeSpec {
    unschedulable: bool,
    #[serde(deserialize_with = "nullable")]
    taints: Vec<Taint>,
}

/// An entry of `spec.taints`.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Taint {
    pub(super) key: String,
    pub(super) value: String,
    pub(super) effect: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeStatus {
    #[serde(deserialize_with = "nullable")]
    conditions: Vec<WireCondition>,
    #[serde(deserialize_with = "nullable")]
    addresses: Vec<Address>,
    #[serde(deserialize_with = "nullable")]
    node_info: NodeSystemInfo,
    #[serde(deserialize_with = "nullable")]
    allocatable: Quantities,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct Address {
    #[serde(rename = "type")]
    kind: String,
    address: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
struct NodeSystemInfo {
    kubelet_version: String,
    kernel_version: String,
    os_image: String,
    #[serde(rename = "bootID")]
    boot_id: String,
    #[serde(rename = "machineID")]
    machine_id: String,
}

impl Wire for NodeWire {
    type Row = NodeRow;

    fn resource_version(&self) -> &str {
        &self.metadata.resource_version
    }

    fn into_row(self) -> Option<NodeRow> {
        let cordon = if self.spec.unschedulable { self.cordon_note() } else { None };
        let has_own_annotations = self.has_cordon_annotations();
        let has_own_metadata = has_own_annotations || self.label(EXCLUDE_LABEL) == Some(EXCLUDED_BY_PITSTOP);
        // A run can protect a node from autoscalers whoever has cordoned it.
        let has_cordon_note = annotation::OF_CORDON.iter().any(|key| self.annotation(key).is_some());
        let is_reboot_pending = self.is_reboot_pending();
        let drain_note = self.annotation(annotation::DRAINING).and_then(DrainNote::parse);
        let Self { metadata, spec, status } = self;
        let ready = status.conditions.iter().find(|condition| condition.kind == "Ready");
        let internal = status.addresses.iter().find(|address| address.kind == "InternalIP");
        let addresses = status.addresses.iter().map(|address| address.address.clone());
        let milli_pods = status.allocatable.get("pods").and_then(parse_milli);

        let config = StatedConfig::from_annotations(&metadata.annotations);
        let mut marks = maintenance_markers(&metadata, &spec);
        let is_foreign_cordon = spec.unschedulable && cordon.as_ref().is_none_or(|note| note.run.is_none());
        // Use the time of the kubelet's last report as the current time.
        let clock = ready.and_then(|condition| condition.last_heartbeat_time).filter(|_| !is_foreign_cordon);
        let conditions = extra_conditions(&status.conditions, clock, &mut marks);

        let annotations = metadata.annotations.iter();
        let surges =
            annotations.filter_map(|(key, value)| SurgeRecord::parse(&metadata.name, key, value)).collect();

        Some(NodeRow {
            surges,
            drain_note,
            has_stale_marks: !spec.unschedulable
                && (has_own_metadata || conditions.iter().any(NodeCondition::is_own)),
            has_stale_annotations: is_foreign_cordon && has_cordon_note,
            conditions,
            roles: roles(&metadata.labels, &status.conditions),
            readiness: readiness(ready),
            ready_message: ready.and_then(not_ready_message),
            ready_since: ready.and_then(|condition| condition.last_transition_time),
            heartbeat: ready.and_then(|condition| condition.last_heartbeat_time),
            cordoned: spec.unschedulable,
            cordon,
            pressure: pressure(&status.conditions),
            address: internal.map(|address| sanitize_owned(address.address.clone())),
            addresses: sanitize_all(addresses.chain(etcd_address(&metadata.annotations))),
            created: metadata.creation_timestamp,
            booted: None,
            pod_capacity: milli_pods.and_then(|milli_pods| u32::try_from(milli_pods / 1000).ok()),
            allocatable: (!status.allocatable.is_empty()).then(|| parse_amounts(&status.allocatable)),
            foreign_locks: marks,
            config,
            taints: sanitize_all(spec.taints.into_iter().map(Taint::describe)),
            name: NodeName(sanitize_owned(metadata.name)),
            uid: sanitize_owned(metadata.uid),
            version: sanitize_owned(status.node_info.kubelet_version),
            kernel: sanitize_owned(status.node_info.kernel_version),
            os_image: sanitize_owned(status.node_info.os_image),
            boot_id: sanitize_owned(status.node_info.boot_id),
            is_reboot_pending,
            kept_from: pitstop_domain::cluster::autoscaler::NodeAutoscaler::ALL
                .into_iter()
                .filter(|it| metadata.annotations.get(it.guard()).is_some_and(|value| value == "true"))
                .collect(),
            has_exclude_annotation: metadata
                .annotations
                .get(brakes::EXCLUDE_LABEL)
                .is_some_and(|value| brakes::is_engaged(value)),
            machine_id: sanitize_owned(status.node_info.machine_id),
            labels: sanitize_labels(metadata.labels),
        })
    }
}

fn not_ready_message(ready: &WireCondition) -> Option<String> {
    // The runtime's status codes before its message say nothing more.
    let message = match ready.message.split_once(": NetworkReady=false") {
        Some((start, rest)) => {
            format!("{start}: {}", rest.rsplit("returns error: ").next().unwrap_or(rest).trim())
        }
        None => ready.message.clone(),
    };
    (ready.status == "False" && !message.is_empty()).then(|| sanitize_owned(message))
}

fn maintenance_markers(metadata: &FullMeta, spec: &NodeSpec) -> Vec<NodeMark> {
    let taints = spec.taints.iter().map(|taint| taint.key.as_str());
    let mut markers = mark::detect_marks(&metadata.labels, &metadata.annotations, taints);
    if !spec.unschedulable && metadata.annotations.contains_key(annotation::KEPT_FROM_AUTOSCALERS) {
        markers.push(NodeMark::leftover_autoscaler_guard());
    }
    if !spec.unschedulable
        && metadata.labels.get(EXCLUDE_LABEL).is_some_and(|value| value == EXCLUDED_BY_PITSTOP)
    {
        markers.push(NodeMark::leftover_load_balancer_label());
    }
    markers
}

/// Returns the conditions that no other field of the row covers, and adds those of other maintenance tools to
/// `marks`. Without a `clock`, none counts as stale.
fn extra_conditions(
    all: &[WireCondition],
    clock: Option<Stamp>,
    marks: &mut Vec<NodeMark>,
) -> Vec<NodeCondition> {
    let is_covered =
        |kind: &str| matches!(kind, "Ready" | "NetworkUnavailable") || kind.ends_with("Pressure");
    let mut conditions = Vec::new();
    for wire in all.iter().filter(|wire| !is_covered(wire.kind.as_str())) {
        let condition = NodeCondition {
            kind: sanitize_owned(wire.kind.to_string()),
            status: match wire.status.as_str() {
                "True" => Some(true),
                "False" => Some(false),
                _ => None,
            },
            reason: sanitize_owned(wire.reason.to_string()),
            since: wire.last_transition_time,
        };

        let updated = wire.last_heartbeat_time.max(wire.last_transition_time);
        let is_stale =
            clock.zip(updated).is_some_and(|(now, updated)| now.since(updated) > STALE_CONDITION_AGE);
        marks.extend(NodeMark::from_condition(&condition, is_stale));
        conditions.push(condition);
    }

    conditions.shrink_to_fit();
    conditions
}

impl NodeWire {
    /// Returns the value of the annotation `key`, if present.
    pub fn annotation(&self, key: &str) -> Option<&str> {
        self.metadata.annotations.get(key).map(String::as_str)
    }

    /// Returns whether a reboot was requested in the boot that the node still reports.
    pub fn is_reboot_pending(&self) -> bool {
        self.annotation(annotation::REBOOT_REQUESTED) == Some(&self.status.node_info.boot_id)
    }

    /// Returns the value of the label `key`, if present.
    pub fn label(&self, key: &str) -> Option<&str> {
        self.metadata.labels.get(key)
    }

    /// Returns who cordoned the node, from pitstop's annotations if they are still current and otherwise from
    /// the field manager.
    fn cordon_note(&self) -> Option<CordonNote> {
        let get_annotation = |key: &str| self.metadata.annotations.get(key).cloned().map(sanitize_owned);
        let cordon_manager = self.cordon_manager();
        let prior_cordoned = get_annotation(annotation::PRIOR).map(|prior| prior == "cordoned");
        let is_ours =
            get_annotation(annotation::RUN).is_some() || get_annotation(annotation::HOLDER).is_some();

        // If the node was uncordoned and cordoned again since, our annotations describe the earlier cordon.
        let is_overwritten = prior_cordoned == Some(false)
            && cordon_manager.as_ref().is_some_and(|(manager, _)| manager != FIELD_MANAGER);
        if is_ours && !is_overwritten {
            return Some(CordonNote {
                run: get_annotation(annotation::RUN).map(Into::into),
                holder: get_annotation(annotation::HOLDER).unwrap_or_else(|| FIELD_MANAGER.to_owned()),
                since: get_annotation(annotation::SINCE).as_deref().and_then(Stamp::parse),
                reason: get_annotation(annotation::REASON),
                prior_cordoned,
            });
        }

        let (holder, since) = cordon_manager?;
        Some(CordonNote { run: None, holder, since, reason: None, prior_cordoned: None })
    }

    /// Returns the field manager that last wrote `spec.unschedulable`, and when.
    fn cordon_manager(&self) -> Option<(String, Option<Stamp>)> {
        let last = self.metadata.spec_writers("f:unschedulable").max_by_key(|entry| entry.time)?;
        Some((sanitize_owned(last.manager.clone()), last.time))
    }

    /// Returns whether the node has an annotation that pitstop sets with a cordon.
    pub fn has_cordon_annotations(&self) -> bool {
        let mut keys = annotation::OF_CORDON
            .into_iter()
            .chain([annotation::KEPT_FROM_AUTOSCALERS, annotation::DRAINING]);
        keys.any(|key| self.annotation(key).is_some())
    }

    pub fn is_cordoned(&self) -> bool {
        self.spec.unschedulable
    }

    /// Returns whether the node has any `pitstop.dev/` annotation.
    pub fn has_pitstop_annotations(&self) -> bool {
        self.metadata.annotations.keys().any(|key| key.starts_with("pitstop.dev/"))
    }
}

impl Taint {
    fn describe(self) -> String {
        let value = if self.value.is_empty() { String::new() } else { format!("={}", self.value) };
        format!("{}{value}:{}", self.key, self.effect)
    }
}

/// Labels that identify control-plane nodes in distributions that set no role label (MicroK8s, Typhoon,
/// Lokomotive and k0s). An empty value matches any value.
const CONTROL_PLANE_LABELS: [(&str, &str); 4] = [
    ("node.kubernetes.io/microk8s-controlplane", ""),
    ("node.kubernetes.io/controller", ""),
    ("node.kubernetes.io/master", ""),
    ("node.k0sproject.io/role", "control-plane"),
];

/// Derives a node's roles from its labels. On k3s and RKE2, the `EtcdIsVoter` condition also identifies an
/// etcd host, whether voter or learner, even if its label was removed.
fn roles(labels: &Labels, conditions: &[WireCondition]) -> Vec<String> {
    let labeled = labels.keys().filter_map(|key| key.strip_prefix("node-role.kubernetes.io/"));
    let legacy = labels.get("kubernetes.io/role");
    let hosts_etcd = conditions.iter().any(|condition| condition.kind == "EtcdIsVoter").then_some("etcd");
    let implied = CONTROL_PLANE_LABELS
        .iter()
        .any(|(key, value)| labels.get(key).is_some_and(|actual| value.is_empty() || actual == *value));
    let implied = implied.then_some("control-plane");
    let roles = labeled.chain(legacy).chain(hosts_etcd).chain(implied).filter(|role| !role.is_empty());
    let roles: BTreeSet<&str> = roles.collect();
    sanitize_all(roles.into_iter().map(str::to_owned))
}

/// Returns the address that the node's etcd member advertises on k3s and RKE2.
fn etcd_address(annotations: &BTreeMap<String, String>) -> Option<String> {
    let keys = ["etcd.k3s.cattle.io/node-address", "etcd.rke2.cattle.io/node-address"];
    keys.into_iter().find_map(|key| annotations.get(key)).cloned()
}

fn readiness(ready: Option<&WireCondition>) -> Readiness {
    match ready.map(|condition| condition.status.as_str()) {
        Some("True") => Readiness::Ready,
        Some("False") => Readiness::NotReady,
        _ => Readiness::Unknown,
    }
}

fn pressure(conditions: &[WireCondition]) -> Vec<String> {
    let active = conditions.iter().filter(|condition| condition.status == "True");
    sanitize_all(active.filter_map(|condition| match condition.kind.as_str() {
        "NetworkUnavailable" => Some("Network".to_owned()),
        kind => kind.strip_suffix("Pressure").map(str::to_owned),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn parse_row(node: serde_json::Value) -> NodeRow {
        serde_json::from_value::<NodeWire>(node).unwrap().into_row().unwrap()
    }

    #[test]
    fn detects_etcd_host_from_condition_and_annotation() {
        let node = parse_row(json!({
            "metadata": {"name": "s-1", "annotations": {"etcd.k3s.cattle.io/node-address": "203.0.113.7"}},
            "status": {"conditions": [{"type": "EtcdIsVoter", "status": "False"}],
                       "addresses": [{"type": "InternalIP", "address": "10.0.0.1"}]}
        }));
        assert!(node.has_etcd_role(), "a learner is a member too");
        assert!(node.matches_host("203.0.113.7") && node.matches_host("10.0.0.1"));
    }

    #[test]
    fn parses_node_from_api_json() {
        let node = parse_row(json!({
            "metadata": {
                "name": "cp-1", "uid": "u1", "resourceVersion": "7", "creationTimestamp": "2026-01-02T03:04:05Z",
                "labels": {"node-role.kubernetes.io/control-plane": "", "node-role.kubernetes.io/etcd": "",
                           "kubernetes.io/hostname": "cp-1"},
                "annotations": null
            },
            "spec": {"taints": [{"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"},
                                {"key": "dedicated", "value": "db", "effect": "NoExecute"}]},
            "status": {
                "conditions": [
                    {"type": "MemoryPressure", "status": "True"},
                    {"type": "DiskPressure", "status": "False"},
                    {"type": "NetworkUnavailable", "status": "True"},
                    {"type": "Ready", "status": "Unknown", "lastHeartbeatTime": "2026-01-02T03:10:00Z",
                     "lastTransitionTime": "2026-01-02T03:11:00Z"}
                ],
                "addresses": [{"type": "Hostname", "address": "cp-1"}, {"type": "InternalIP", "address": "10.0.0.1"}],
                "allocatable": {"pods": "110", "cpu": "4"},
                "nodeInfo": {"kubeletVersion": "v1.34.2", "kernelVersion": "6.1", "osImage": "Debian\u{1b}[2J",
                             "bootID": "b", "machineID": "m"}
            }
        }));

        assert_eq!(node.roles, ["control-plane", "etcd"]);
        assert_eq!(node.readiness, Readiness::Unknown);
        assert_eq!(node.pressure, ["Memory", "Network"]);
        assert_eq!(
            node.taints,
            ["node-role.kubernetes.io/control-plane:NoSchedule", "dedicated=db:NoExecute"]
        );
        assert_eq!(node.address.as_deref(), Some("10.0.0.1"));
        assert_eq!(node.pod_capacity, Some(110));
        assert_eq!(node.allocatable.as_ref().map(|amounts| amounts.cpu_milli), Some(4000));
        assert_eq!(node.os_image, "Debian");
        assert_eq!(node.heartbeat, Stamp::parse("2026-01-02T03:10:00Z"));
        assert!(!node.cordoned && node.cordon.is_none());
    }

    fn cordoned(annotations: &serde_json::Value, manager: &str) -> NodeRow {
        parse_row(json!({
            "metadata": {"name": "w", "annotations": annotations, "managedFields": [
                {"manager": "kubelet", "time": "2026-01-02T09:00:00Z", "fieldsV1": {"f:status": {}}},
                {"manager": manager, "time": "2026-01-02T03:04:05Z", "fieldsV1": {"f:spec": {"f:unschedulable": {}}}},
            ]},
            "spec": {"unschedulable": true}
        }))
    }

    #[test]
    fn attributes_cordon_to_field_manager() {
        let cordon = cordoned(&json!({}), "kubectl-cordon").cordon.unwrap();
        assert_eq!(cordon.holder, "kubectl-cordon");
        assert_eq!(cordon.since, Stamp::parse("2026-01-02T03:04:05Z"));
        assert_eq!((cordon.run, cordon.prior_cordoned), (None, None));
    }

    #[test]
    fn uses_cordon_annotations_until_overwritten() {
        let annotations = json!({"pitstop.dev/run": "reboot-w", "pitstop.dev/holder": "ann@desk",
            "pitstop.dev/since": "2026-01-02T03:04:05Z", "pitstop.dev/reason": "reboot", "pitstop.dev/prior": "schedulable"});
        let cordon = cordoned(&annotations, "pitstop").cordon.unwrap();
        assert_eq!(cordon.holder, "ann@desk");
        assert_eq!((cordon.run, cordon.prior_cordoned), (Some("reboot-w".into()), Some(false)));
        assert_eq!(cordoned(&annotations, "kubectl-cordon").cordon.unwrap().holder, "kubectl-cordon");
        let mut before = annotations;
        before["pitstop.dev/prior"] = json!("cordoned");
        let cordon = cordoned(&before, "kubectl-cordon").cordon.unwrap();
        assert_eq!((cordon.holder.as_str(), cordon.prior_cordoned), ("ann@desk", Some(true)));
    }

    #[test]
    fn parses_node_without_spec_or_status() {
        let node = parse_row(json!({"metadata": {"name": "w"}, "spec": null, "status": null}));
        assert_eq!(node.readiness, Readiness::Unknown);
        assert_eq!((node.address, node.pod_capacity, node.heartbeat), (None, None, None));
    }
}
