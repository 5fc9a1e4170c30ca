//! State that a run carries from one step to the next. Every update is written to the journal.

use super::journal::LARGE_RUN;
use pitstop_domain::cluster::node::baseline::NodeBaseline;
use pitstop_domain::cluster::owner_status::OwnerStatements;
use pitstop_domain::cluster::pod_network::{NetworkBaseline, WorkingPath};
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::health::endpoints::ServiceBefore;
use pitstop_domain::observe::block_log::BlockLog;
use pitstop_domain::observe::impact::Impact;
use pitstop_domain::run::planned_harm::PlannedHarm;
use pitstop_domain::run::state_diff::StateSnapshot;
use pitstop_domain::{Baseline, ExpectedComponent, NodeName, NodeRow, PodKey, RunId, Stamp, TemporaryChange};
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

/// The state that later steps, or a resumed run, need from earlier steps.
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
    /// The boot ID at the start of the run, or after the patch command finished. If it changes before the run
    /// requests a reboot, someone else rebooted the node.
    pub boot_at_start: Option<String>,
    /// The earlier boot ID that the Node still had at the start, because its kubelet was not reporting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_boot: Option<String>,
    pub boot_before: Option<String>,
    pub heartbeat_before: Option<Stamp>,
    /// When the reboot was requested. This is saved first, so the request may never have been sent.
    pub reboot_requested: Option<Stamp>,
    /// Whether the only sign that this request has arrived is that the node could no longer be read.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reboot_presumed: bool,
    /// When a roll's command was started for the node, if its result is not yet known.
    pub command_started: Option<Stamp>,
    /// The roll's command that ran for the node instead of a reboot.
    pub serviced: Option<String>,
    /// Whether that command has succeeded and the node is not back yet. A resume then only continues to wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_return: bool,
    pub changed: Option<String>,
    pub member_before: Option<MemberBefore>,
    /// Whether the step that transfers etcd leadership has run. If so, the node must not be the leader when
    /// it goes down.
    #[serde(default)]
    pub leads_elsewhere: bool,
    pub snapshot_taken: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "members_beside")]
    pub other_members: Vec<MemberBefore>,
    /// The node's Ready transition time when it came back. A different time means that it went down again.
    pub returned: Option<Stamp>,
    /// When the node first became Ready after its reboot, by the clock of the run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub back_at: Option<Stamp>,
    /// When the containers on the node started, as read before the reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containers_before: Option<pitstop_domain::cluster::host::boot::ContainerStarts>,
    /// The host's values at the last check before the reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub host_before: Option<pitstop_domain::cluster::host::next_boot::BootFacts>,
    /// The applications beside a database that the reboot takes down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<AppBefore>,
    /// The mounts that held the node's volumes before the reboot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<pitstop_domain::cluster::host::volume::VolumeMount>,
    /// The subjects of the differences from the next boot that have been reported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boot_differences: Vec<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_network: Option<NetworkBaseline>,
    /// A roll's finished nodes that had no pod to connect to, with the paths to them that had worked.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub untested_networks: BTreeMap<NodeName, Vec<WorkingPath>>,
    /// Those of the run's node or, in a roll, all that have yet to recover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_owners: Vec<AwaitedOwner>,
    /// The UIDs of all custom resources that a roll has awaited, and so could read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub known_owners: BTreeSet<String>,
    /// What each pod that the run may remove leaves behind, by its UID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data_losses: BTreeMap<pitstop_domain::Text, Vec<pitstop_domain::health::acceptance::DataLoss>>,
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
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<AppBefore>,
    /// The applications whose failure a user has accepted at a prompt of a roll.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted_apps: BTreeSet<Application>,
    /// The Services of `apps`. A roll keeps those that have lost endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ServiceBefore>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub excused: BTreeSet<PodKey>,
    /// The step that last waited for pods to finish, and when its timeout expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_wait_deadline: Option<(usize, Stamp)>,
    /// The VolumeAttachments that were already failing to detach before the drain.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stuck_attachments: BTreeSet<String>,
    /// The VolumeAttachments that remained when a drain stopped waiting for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub overdue_attachments: BTreeSet<String>,
    /// UIDs of the owners whose pods the forecast reported as unable to start again.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub unstartable: BTreeSet<pitstop_domain::Text>,
    /// UIDs of the owners whose template sets `nodeName`, so that their pods return to a drained node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub naming_node: BTreeSet<pitstop_domain::Text>,
    /// UIDs of the owners whose pods the forecast found pinned to the node that is drained.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub pinned: BTreeSet<pitstop_domain::Text>,
    /// The harm that the forecast has shown for each node.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub planned_harm: BTreeMap<NodeName, PlannedHarm>,
    /// The applications whose only replica was evicted so that the autoscaler adds a node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub node_requesters: BTreeSet<Application>,
    /// The nodes on which the drain leaves data that an autoscaler could destroy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guarded_nodes: BTreeSet<NodeName>,
    /// For how long PDBs have blocked the run's drains.
    #[serde(default, skip_serializing_if = "BlockLog::is_empty")]
    pub blocks: BlockLog,
    /// Nodes with pods that the user may not evict, which the run's last drain step retries.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub undrained: BTreeSet<pitstop_domain::NodeName>,
    /// UIDs of pods that were evicted or disappeared, keyed by drain step. Rebuilt from the results in the
    /// journal.
    #[serde(skip)]
    pub moved: BTreeMap<usize, BTreeSet<String>>,
    /// Pod termination times in milliseconds, keyed by owner, such as `ReplicaSet/shop/web-5d9`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: BTreeMap<String, Vec<u64>>,
    /// The API servers and leader leases that were healthy before a defragmentation; `None` if not recorded
    /// yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_before_defrag: Option<BTreeSet<ControlPlanePart>>,
    pub snapshot: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", rename = "snapshots_beside")]
    pub other_snapshots: BTreeMap<String, PathBuf>,
    /// The archive of the run's node, which a retry can reuse.
    pub archive: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub archives: Vec<HostArchive>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_backup: Option<RemoteBackup>,
    /// The workloads whose surge has failed, with the cause.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub failed_surges: Vec<(Application, String)>,
    /// The pods that were Ready on other nodes when a surge let their workload's pods leave. The set is empty for
    /// the surge of another run, whose pods are not known.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub successors: Vec<(Application, BTreeSet<pitstop_domain::Text>)>,
    /// The workloads for which no successor can be started, so that they are drained as without `--surge`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unsurged: Vec<Unsurged>,
    /// The nodes that recorded the surge of another run when this one cordoned them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub surged_nodes: BTreeSet<NodeName>,
    /// Describes each workload whose autoscaler has kept the extra pod of a surge.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub extra_pods: BTreeSet<String>,
    /// The fields that pitstop has edited and could not return to their field managers.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub kept_fields: BTreeSet<String>,
    /// Temporary changes that still have to be reverted, in the order they were made.
    #[serde(default, rename = "debts")]
    pub pending_reverts: Vec<TemporaryChange>,
    /// Every temporary change, including reverted ones, each with the value from before the first change.
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "borrowed")]
    pub temporary_changes: Vec<TemporaryChange>,
    /// In a journal line, stands for a long list of tainted nodes in `pending_reverts`: their positions among
    /// the run's nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) tainted: Vec<Range<usize>>,
}

impl Checkpoint {
    /// Names what has changed on the host, for a node that does not return to health.
    pub(crate) fn describe_pending(&self) -> Option<String> {
        let host = self.host_before.as_ref()?;
        // An upgrade verifies a node without rebooting it.
        if self.boot_before.is_none() {
            return host.list_pending().map(|list| format!("changed since its boot: {list}"));
        }
        host.describe_before_reboot()
    }

    /// Returns whether `row` shows a boot that has followed the host's boot `before`.
    pub(crate) fn shows_boot_after(&self, row: &NodeRow, before: &str) -> bool {
        !row.boot_id.is_empty() && row.boot_id != before && self.stale_boot.as_ref() != Some(&row.boot_id)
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
        let history = (!change.is_host_pod()).then_some(&mut self.temporary_changes);
        for list in history.into_iter().chain([&mut self.pending_reverts]) {
            if !list.iter().any(|existing| existing.has_same_target(&change)) {
                list.push(change.clone());
            }
        }
    }

    fn tainted_nodes(&mut self) -> Option<&mut Vec<NodeName>> {
        self.pending_reverts.iter_mut().find_map(|change| match change {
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
        self.tainted = ranges;
    }

    /// Reverses [`Self::fold_taints`]. The ranges may come from an edited copy, so none can name a node
    /// twice.
    pub(crate) fn unfold_taints(&mut self, run_nodes: &[NodeName]) {
        let ranges = std::mem::take(&mut self.tainted);
        let mut next = 0;
        let Some(nodes) = self.tainted_nodes() else { return };
        for range in ranges {
            nodes.extend_from_slice(run_nodes.get(range.start.max(next)..range.end).unwrap_or_default());
            next = next.max(range.end);
        }
    }

    /// Returns every temporary change, reverted or not, once per object.
    pub fn all_temporary_changes(&self) -> Vec<TemporaryChange> {
        let mut all = self.temporary_changes.clone();
        for change in &self.pending_reverts {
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
            pending_reverts: vec![TemporaryChange::NodesMarked { nodes }],
            ..Checkpoint::default()
        };
        let mut folded = original.clone();
        folded.fold_taints(&run_nodes);

        let line = serde_json::to_string(&folded).unwrap();
        assert!(!line.contains("worker-"), "{line}");

        let mut read: Checkpoint = serde_json::from_str(&line).unwrap();
        read.tainted.extend([0..500, 499..usize::MAX]);
        read.unfold_taints(&run_nodes);
        assert_eq!(read, original);
    }
}
