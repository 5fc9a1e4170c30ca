//! Determines which of the requested nodes a roll excludes.
//!
//! A node that someone took out of service is excluded so that the roll does not return it to service.

use super::RollAction;
use super::legacy::StoredExclusion;
use crate::base::ids::NodeName;
use crate::cluster::node::NodeRow;
use crate::cluster::node::platform::Platform;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};

enum_table! {
    /// Why a roll does not service a node.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "snake_case")]
    pub enum Exclusion {
        /// Someone gave it the exclude label.
        Label => false,
        /// It has no machine, or its provider maintains it.
        Platform => false,
        MachineDeployment => true,
        Windows => true,
        /// It was cordoned or not Ready before the run.
        OutOfService => true,
        /// Its host did not tell whether it needs a reboot.
        UnknownNeed => true,
        /// A Job has no place for the snapshot that this control-plane node needs.
        NoSnapshot => true,
        /// Another version excluded it for a reason that it did not record.
        #[serde(other)]
        Other => true,
    }

    /// Returns whether requested work is left undone.
    pub fn needs_attention(self) -> bool;
}

/// A requested node that a roll does not service, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredExclusion")]
pub struct ExcludedNode {
    pub node: NodeName,
    /// The reason as text, for display only.
    pub why: String,
    pub reason: Exclusion,
}

impl ExcludedNode {
    pub fn new(node: &NodeName, reason: Exclusion, why: impl Into<String>) -> Self {
        Self { node: node.clone(), why: why.into(), reason }
    }

    /// Excludes a node that pitstop cannot service on its platform.
    pub fn by_platform(node: &NodeName, platform: Platform) -> Self {
        Self::new(node, Exclusion::Platform, platform.limit())
    }

    /// Returns whether someone excluded the node on purpose, with the exclude label.
    pub fn is_labeled(&self) -> bool {
        self.reason == Exclusion::Label
    }

    /// Formats the exclusion for the run log.
    pub fn describe(&self) -> String {
        format!("skipping {}: {}", self.node, self.why)
    }

    /// Returns `true` if the node has no machine or its provider maintains it, so that no work is left
    /// undone.
    pub fn is_by_platform(&self) -> bool {
        self.reason == Exclusion::Platform
    }
}

/// Returns the nodes that have the exclude label, followed by the other workers that a roll leaves alone.
pub fn excluded_nodes(action: &RollAction, nodes: &[NodeName], cluster: &ClusterState) -> Vec<ExcludedNode> {
    let is_labeled = |node: &NodeName| cluster.nodes.get(node).is_some_and(NodeRow::is_excluded);
    let (labeled, others): (Vec<NodeName>, Vec<NodeName>) = nodes.iter().cloned().partition(is_labeled);
    let labeled = labeled.iter().filter_map(|node| cluster.nodes.get(node)).map(|row| {
        ExcludedNode::new(&row.name, Exclusion::Label, format!("it has {}", row.exclusion_mark()))
    });
    labeled.chain(excluded_workers(action, &others, nodes.len(), cluster)).collect()
}

/// Returns the workers that cannot be serviced or were already out of service.
///
/// If that would exclude all `requested` nodes, the selection is taken as intentional and only those that
/// cannot be serviced are returned.
fn excluded_workers(
    action: &RollAction,
    nodes: &[NodeName],
    requested: usize,
    cluster: &ClusterState,
) -> Vec<ExcludedNode> {
    let only_drains = *action == RollAction::DrainOnly;
    let names = || nodes.iter().filter(|node| !cluster.hosts_control_plane_or_etcd(node));
    let workers = || names().filter_map(|node| cluster.nodes.get(node));
    let unserviceable = |row: &NodeRow| {
        if only_drains { None } else { without_machine(row).or_else(|| by_machine_deployment(action, row)) }
    };

    let any_reason = |row: &NodeRow| {
        if only_drains {
            return without_machine(row);
        }
        unserviceable(row).or_else(|| on_windows(row)).or_else(|| out_of_service(row))
    };
    let all: Vec<ExcludedNode> = workers().filter_map(any_reason).collect();
    if all.len() < requested { all } else { workers().filter_map(unserviceable).collect() }
}

/// Excludes KubeOne workers from in-place upgrades, because the next machine would have the old version
/// again.
fn by_machine_deployment(action: &RollAction, row: &NodeRow) -> Option<ExcludedNode> {
    let RollAction::Upgrade(upgrade) = action else { return None };
    if !row.labels.contains_key("machine-controller/owned-by") {
        return None;
    }
    let patch = serde_json::json!({"spec": {"template": {"spec": {"versions": {"kubelet": upgrade.to.without_prefix()}}}}});
    let command = crate::cmd!(
        "kubectl -n kube-system patch machinedeployments.cluster.k8s.io NAME --type merge -p {}",
        patch
    );
    let why = format!(
        "it is managed by a MachineDeployment, which sets the version of new machines; run {command}"
    );
    Some(ExcludedNode::new(&row.name, Exclusion::MachineDeployment, why))
}

fn without_machine(row: &NodeRow) -> Option<ExcludedNode> {
    let platform = row.platform().filter(|platform| !platform.has_machine())?;
    Some(ExcludedNode::by_platform(&row.name, platform))
}

/// A command that is configured for the Linux nodes rarely suits Windows, so those nodes must be selected
/// separately.
fn on_windows(row: &NodeRow) -> Option<ExcludedNode> {
    let why = "it runs Windows; select Windows nodes separately";
    row.is_windows().then(|| ExcludedNode::new(&row.name, Exclusion::Windows, why))
}

fn out_of_service(row: &NodeRow) -> Option<ExcludedNode> {
    let state = if row.is_ready() { manual_cordon_reason(row)? } else { "it was not Ready".to_owned() };
    Some(ExcludedNode::new(&row.name, Exclusion::OutOfService, format!("{state} before this run")))
}

/// Describes the node's cordon if it was set manually. A cordon from an earlier pitstop run is ignored so
/// that the work can continue.
pub fn manual_cordon_reason(row: &NodeRow) -> Option<String> {
    let note = row.cordon.as_ref();
    (row.cordoned && note.is_none_or(|note| note.run.is_none())).then(|| {
        let by = note.map(|note| format!(" by {}", note.holder)).unwrap_or_default();
        format!("it was cordoned{by}")
    })
}
