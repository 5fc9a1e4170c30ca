//! Determines which of the requested nodes a roll excludes.
//!
//! A node that someone took out of service is excluded so that the roll does not return it to service.

use super::RollAction;
use crate::node::platform::Platform;
use crate::{ClusterState, NodeName, NodeRow};
use serde::{Deserialize, Serialize};

/// A requested node that a roll does not service, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExcludedNode {
    pub node: NodeName,
    pub why: String,
}

const LABELED: &str = "it has the label pitstop.dev/exclude";

impl ExcludedNode {
    /// Returns whether someone excluded the node on purpose, with the exclude label.
    pub fn is_labeled(&self) -> bool {
        self.why == LABELED
    }

    /// Formats the exclusion for the run log.
    pub fn describe(&self) -> String {
        format!("skipping {}: {}", self.node, self.why)
    }

    /// Returns `true` if the node has no machine or its provider maintains it, so that no work is left undone.
    pub fn is_by_platform(&self) -> bool {
        let platforms = [Platform::Fargate, Platform::Virtual, Platform::Autopilot, Platform::EksAuto];
        platforms.iter().any(|platform| platform.limit() == self.why)
    }
}

/// Returns the nodes that have the exclude label, followed by the other workers that a roll leaves alone.
pub fn excluded_nodes(action: &RollAction, nodes: &[NodeName], cluster: &ClusterState) -> Vec<ExcludedNode> {
    let is_labeled = |node: &NodeName| cluster.nodes.get(node).is_some_and(NodeRow::is_excluded);
    let (labeled, others): (Vec<NodeName>, Vec<NodeName>) = nodes.iter().cloned().partition(is_labeled);
    let labeled = labeled.into_iter().map(|node| ExcludedNode { node, why: LABELED.to_owned() });
    labeled.chain(excluded_workers(action, &others, nodes.len(), cluster)).collect()
}

/// Returns the workers that cannot be serviced or were already out of service.
///
/// If that would exclude all `requested` nodes, the selection is taken as intentional and only those that cannot be
/// serviced are returned.
fn excluded_workers(
    action: &RollAction,
    nodes: &[NodeName],
    requested: usize,
    cluster: &ClusterState,
) -> Vec<ExcludedNode> {
    let only_drains = *action == RollAction::DrainOnly;
    let names = || nodes.iter().filter(|node| !cluster.hosts_control_plane_or_etcd(node));
    let workers = || names().filter_map(|node| cluster.nodes.get(node));
    let list = |reason: &dyn Fn(&NodeRow) -> Option<String>| -> Vec<ExcludedNode> {
        workers().filter_map(|row| Some(ExcludedNode { node: row.name.clone(), why: reason(row)? })).collect()
    };
    let unserviceable = |row: &NodeRow| {
        no_machine_reason(row).filter(|_| !only_drains).or_else(|| machine_deployment_reason(action, row))
    };
    let all = list(&|row| {
        if only_drains {
            return no_machine_reason(row);
        }
        unserviceable(row).or_else(|| windows_reason(row)).or_else(|| out_of_service_reason(row))
    });
    if all.len() < requested { all } else { list(&unserviceable) }
}

/// Excludes KubeOne workers from in-place upgrades, because the next machine would have the old version again.
fn machine_deployment_reason(action: &RollAction, row: &NodeRow) -> Option<String> {
    let RollAction::Upgrade(upgrade) = action else { return None };
    row.labels.contains_key("machine-controller/owned-by").then(|| {
        let patch =
            serde_json::json!({"spec": {"template": {"spec": {"versions": {"kubelet": upgrade.to.without_prefix()}}}}});
        let command = crate::cmd!(
            "kubectl -n kube-system patch machinedeployments.cluster.k8s.io NAME --type merge -p {}",
            patch
        );
        format!(
            "it is managed by a MachineDeployment, which sets the version of new machines; run {command}"
        )
    })
}

fn no_machine_reason(row: &NodeRow) -> Option<String> {
    row.platform().filter(|platform| !platform.has_machine()).map(Platform::limit)
}

/// A command that is configured for the Linux nodes rarely suits Windows, so those nodes must be selected separately.
fn windows_reason(row: &NodeRow) -> Option<String> {
    row.is_windows().then(|| "it runs Windows; select Windows nodes separately".to_owned())
}

fn out_of_service_reason(row: &NodeRow) -> Option<String> {
    if !row.is_ready() {
        return Some("it was not Ready before this run".to_owned());
    }
    manual_cordon_reason(row).map(|reason| format!("{reason} before this run"))
}

/// Describes the node's cordon if it was set manually. A cordon from an earlier pitstop run is ignored so that the work
/// can continue.
pub fn manual_cordon_reason(row: &NodeRow) -> Option<String> {
    let note = row.cordon.as_ref();
    (row.cordoned && note.is_none_or(|note| note.run.is_none())).then(|| {
        let by = note.map(|note| format!(" by {}", note.holder)).unwrap_or_default();
        format!("it was cordoned{by}")
    })
}
