//! State that a run carries from one step to the next. Every update is written to the journal.

mod subjects;

pub use subjects::{
    BackupState, BootState, CommandState, DrainState, EditState, EtcdState, ForecastState, RecoveryState,
    SurgeState,
};

use super::journal::LARGE_RUN;
use pitstop_domain::cluster::node::baseline::NodeBaseline;
use pitstop_domain::cluster::owner_status::OwnerStatements;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::observe::impact::Impact;
use pitstop_domain::run::state_diff::StateSnapshot;
use pitstop_domain::{Baseline, ExpectedComponent, NodeName, NodeRow, RunId, Stamp, TemporaryChange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

/// The node's etcd member as it was before the run changed anything.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberBefore {
    pub id: u64,
    pub cluster_id: Option<u64>,
    /// The highest commit index of any member.
    pub index: u64,
    #[serde(default)]
    pub revision: i64,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub cluster: String,
}

/// A node that is being replaced, as it was before any part of it was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostNode {
    pub row: NodeRow,
    /// The node's etcd members, one per etcd cluster. Empty if it had none.
    pub members: Vec<MemberBefore>,
    #[serde(default, rename = "is_asked")]
    pub is_requested: bool,
    #[serde(default)]
    pub is_made: bool,
}

/// A custom resource of which a node's drain moves a member.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AwaitedOwner {
    pub key: pitstop_domain::cluster::temporary_change::ObjectKey,
    pub node: NodeName,
    /// The UIDs of the controllers of those members.
    pub controllers: Vec<pitstop_domain::Text>,
    /// What it stated before the drain. 0.7.0 did not store that, and awaited only healthy resources.
    #[serde(default = "OwnerStatements::healthy")]
    pub before: OwnerStatements,
    /// How many active pods those controllers had, if the members may be work that is never replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pods_before: Option<usize>,
}

/// Where a Job has put a backup, because the disk of its pod is ephemeral. `file` is the name of the main
/// snapshot.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RemoteBackup {
    Store { destination: String, file: String },
    Host { node: NodeName, directory: String, file: String },
}

/// An archive of a control-plane host's files that the run has stored. It holds the cluster's private keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostArchive {
    pub path: PathBuf,
    /// Whether it is only a precaution for this run, and is deleted once that has succeeded.
    pub is_temporary: bool,
}

/// The state that later steps, or a resumed run, need from earlier steps. It is stored as one flat object.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    pub found: Option<StateSnapshot>,
    /// The node's UID. A different UID means a different node.
    pub node_uid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostNode>,
    /// The node as last seen before the reboot. Its address is needed while the API server is unavailable.
    pub node: Option<NodeRow>,
    /// What the node offered before any change. A roll keeps this for its nodes that ended with a warning.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub nodes_before: BTreeMap<NodeName, NodeBaseline>,
    /// When the run excluded each node from load balancers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub excluded_at: BTreeMap<NodeName, Stamp>,
    pub took_over: Option<RunId>,
    /// The stopped runs whose work this run repeats and whose cordons it takes, with their node runs.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub replaced: BTreeSet<RunId>,
    /// When the process that wrote this checkpoint acquired the maintenance lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked: Option<Stamp>,
    /// The runner pod that handed the run over in order to leave the node, or because another pod had begun
    /// the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub vacated_by: Option<String>,
    pub rechecked: Option<Stamp>,
    /// Findings accepted with `runs resume --accept`, as name and reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted_on_resume: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Impact::is_empty")]
    pub impact: Impact,
    pub baseline: Baseline,
    #[serde(default)]
    pub manifests: BTreeMap<String, String>,
    /// The components before any change, or `None` if they were not counted.
    pub components: Option<Vec<ExpectedComponent>>,
    #[serde(flatten)]
    pub boot: BootState,
    #[serde(flatten)]
    pub command: CommandState,
    #[serde(flatten)]
    pub etcd: EtcdState,
    #[serde(flatten)]
    pub backup: BackupState,
    #[serde(flatten)]
    pub forecast: ForecastState,
    #[serde(flatten)]
    pub drain: DrainState,
    #[serde(flatten)]
    pub surge: SurgeState,
    #[serde(flatten)]
    pub recovery: RecoveryState,
    #[serde(flatten)]
    pub edits: EditState,
}

impl Checkpoint {
    /// Names what has changed on the host, for a node that does not return to health.
    pub(crate) fn describe_pending(&self) -> Option<String> {
        let host = self.boot.host_before.as_ref()?;
        // An upgrade verifies a node without rebooting it.
        if self.boot.boot_before.is_none() {
            return host.list_pending().map(|list| format!("changed since its boot: {list}"));
        }
        host.describe_before_reboot()
    }

    /// Returns whether `row` shows a boot that has followed the host's boot `before`.
    pub(crate) fn shows_boot_after(&self, row: &NodeRow, before: &str) -> bool {
        !row.boot_id.is_empty()
            && row.boot_id != before
            && self.boot.stale_boot.as_ref() != Some(&row.boot_id)
    }

    /// Returns whether `row` is a different machine with the same name as the run's original node, replaced
    /// either by this run or by a roll's command.
    pub fn is_replacement(&self, row: &NodeRow) -> bool {
        let before = self.lost.as_ref().map(|lost| &lost.row).or(self.node.as_ref());
        before.is_some_and(|before| before.name == row.name && before.uid != row.uid)
    }

    /// Records a temporary change. Only the first change to an object is kept, since it holds the original
    /// value.
    pub fn record_temporary_change(&mut self, change: TemporaryChange) {
        // A host pod replaces no value that the end of the run could compare.
        let history = (!change.is_host_pod()).then_some(&mut self.edits.temporary_changes);
        for list in history.into_iter().chain([&mut self.edits.pending_reverts]) {
            if !list.iter().any(|existing| existing.has_same_target(&change)) {
                list.push(change.clone());
            }
        }
    }

    fn tainted_nodes(&mut self) -> Option<&mut Vec<NodeName>> {
        self.edits.pending_reverts.iter_mut().find_map(|change| match change {
            TemporaryChange::NodesMarked { nodes } => Some(nodes),
            _ => None,
        })
    }

    /// Moves a long list of tainted nodes to `tainted`. A roll takes its nodes nearly in order, so a few
    /// ranges cover them.
    pub(crate) fn fold_taints(&mut self, run_nodes: &[NodeName]) {
        let Some(nodes) = self.tainted_nodes().filter(|nodes| nodes.len() > LARGE_RUN) else { return };
        let mut rest: BTreeSet<NodeName> = std::mem::take(nodes).into_iter().collect();
        let mut ranges: Vec<Range<usize>> = Vec::new();
        for (at, _) in run_nodes.iter().enumerate().filter(|(_, node)| rest.remove(*node)) {
            match ranges.last_mut() {
                Some(last) if last.end == at => last.end += 1,
                _ => ranges.push(at..at + 1),
            }
        }
        nodes.extend(rest);
        self.edits.tainted = ranges;
    }

    /// Reverses [`Self::fold_taints`]. The ranges may come from an edited copy, so none can name a node
    /// twice.
    pub(crate) fn unfold_taints(&mut self, run_nodes: &[NodeName]) {
        let ranges = std::mem::take(&mut self.edits.tainted);
        let mut next = 0;
        let Some(nodes) = self.tainted_nodes() else { return };
        for range in ranges {
            nodes.extend_from_slice(run_nodes.get(range.start.max(next)..range.end).unwrap_or_default());
            next = next.max(range.end);
        }
    }

    /// Returns every temporary change, reverted or not, once per object.
    pub fn all_temporary_changes(&self) -> Vec<TemporaryChange> {
        let mut all = self.edits.temporary_changes.clone();
        for change in &self.edits.pending_reverts {
            if !all.iter().any(|existing| existing.has_same_target(change)) {
                all.push(change.clone());
            }
        }
        all
    }
}

/// A workload whose pods leave a node without a successor.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsurged {
    pub app: Application,
    pub node: NodeName,
    pub why: String,
}

impl Unsurged {
    pub(crate) fn describe(&self) -> String {
        format!("{} is drained without a successor: {}", self.app, self.why)
    }
}

/// A part of the control plane whose health depends on etcd.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ControlPlanePart {
    /// The API as a whole: at least one server is ready.
    Api,
    /// The API server at this address of the `kubernetes` Service.
    Server(String),
    /// The leader lease of this component.
    Leader(String),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn taints_of_a_large_roll_are_journaled_as_ranges() {
        let run_nodes: Vec<NodeName> =
            (0..500).map(|number| format!("worker-{number}").as_str().into()).collect();
        let nodes = [&run_nodes[7..8], &run_nodes[20..]].concat();
        let original = Checkpoint {
            edits: EditState {
                pending_reverts: vec![TemporaryChange::NodesMarked { nodes }],
                ..EditState::default()
            },
            ..Checkpoint::default()
        };
        let mut folded = original.clone();
        folded.fold_taints(&run_nodes);

        let line = serde_json::to_string(&folded).unwrap();
        assert!(!line.contains("worker-"), "{line}");

        let mut read: Checkpoint = serde_json::from_str(&line).unwrap();
        read.edits.tainted.extend([0..500, 499..usize::MAX]);
        read.unfold_taints(&run_nodes);
        assert_eq!(read, original);
    }
}
