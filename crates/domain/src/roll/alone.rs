//! Determines which of the requested nodes a roll excludes.
//!
//! A node that someone took out of service is excluded so that the roll does not return it to service.

use super::RollAction;
use crate::cluster::ClusterState;
use crate::ids::NodeName;
use crate::node::NodeRow;
use serde::{Deserialize, Serialize};

/// A requested node that a roll does not service, and the reason.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftAlone {
    pub node: NodeName,
    pub why: String,
}

impl LeftAlone {
    /// Formats the exclusion for the run log.
    pub fn words(&self) -> String {
        format!("{} is left alone: {}", self.node, self.why)
    }
}

/// Returns the workers that cannot be serviced or were already out of service.
///
/// If that would exclude every requested node, the selection is taken as intentional and only those that cannot be
/// serviced are returned.
pub fn left_alone(action: &RollAction, nodes: &[NodeName], cluster: &ClusterState) -> Vec<LeftAlone> {
    if *action == RollAction::DrainOnly {
        return Vec::new();
    }
    let workers = || {
        nodes
            .iter()
            .filter(|node| !cluster.hosts_control_plane_or_etcd(node))
            .filter_map(|node| cluster.nodes.get(node))
    };
    let list = |why: &dyn Fn(&NodeRow) -> Option<String>| -> Vec<LeftAlone> {
        workers().filter_map(|row| Some(LeftAlone { node: row.name.clone(), why: why(row)? })).collect()
    };
    let never = |row: &NodeRow| unsupported(row).or_else(|| made_anew(action, row));
    let all = list(&|row| never(row).or_else(|| away(row)));
    if all.len() < nodes.len() { all } else { list(&never) }
}

/// Excludes KubeOne workers from in-place upgrades, because the next machine would have the old version again.
fn made_anew(action: &RollAction, row: &NodeRow) -> Option<String> {
    let RollAction::Upgrade(upgrade) = action else { return None };
    row.labels.contains_key("machine-controller/owned-by").then(|| {
        let patch =
            serde_json::json!({"spec": {"template": {"spec": {"versions": {"kubelet": upgrade.to.bare()}}}}});
        let command = crate::cmd!(
            "kubectl -n kube-system patch machinedeployments.cluster.k8s.io NAME --type merge -p {}",
            patch
        );
        format!(
            "its MachineDeployment makes it, and new machines with the version that stands there: {command}"
        )
    })
}

fn unsupported(row: &NodeRow) -> Option<String> {
    row.is_windows().then(|| "it runs Windows, which pitstop does not service".to_owned())
}

fn away(row: &NodeRow) -> Option<String> {
    if !row.is_ready() {
        return Some("it was not Ready before this run".to_owned());
    }
    cordoned(row).map(|words| format!("{words} before this run"))
}

/// Describes the node's cordon if it was set manually. A cordon from an earlier pitstop run is ignored so that the work
/// can continue.
pub fn cordoned(row: &NodeRow) -> Option<String> {
    let note = row.cordon.as_ref();
    (row.cordoned && note.is_none_or(|note| note.run.is_none())).then(|| {
        let by = note.map(|note| format!(" by {}", note.holder)).unwrap_or_default();
        format!("it was cordoned{by}")
    })
}
