//! Nodes that are asked for and get no turn: whoever took them out of service knows why, and no turn brings them back.

use super::RollAction;
use crate::cluster::ClusterState;
use crate::ids::NodeName;
use crate::node::NodeRow;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeftAlone {
    pub node: NodeName,
    pub why: String,
}

impl LeftAlone {
    pub fn words(&self) -> String {
        format!("{} is left alone: {}", self.node, self.why)
    }
}

/// Workers that cannot be serviced, or were out of service before the run. Where all nodes are out of service, they are meant.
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

/// KubeOne's workers: whoever upgrades one in place gets the old version back with the next machine.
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

/// Somebody has cordoned the node by hand. What an earlier run of ours has left cordoned is meant to be gone on with.
pub fn cordoned(row: &NodeRow) -> Option<String> {
    let note = row.cordon.as_ref();
    (row.cordoned && note.is_none_or(|note| note.run.is_none())).then(|| {
        let by = note.map(|note| format!(" by {}", note.holder)).unwrap_or_default();
        format!("it was cordoned{by}")
    })
}
