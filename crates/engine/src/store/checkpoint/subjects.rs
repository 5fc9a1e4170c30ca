//! The parts of a checkpoint, one for each subject. A field's name must be unique among all of them.

use super::{AwaitedOwner, ControlPlanePart, HostArchive, MemberBefore, RemoteBackup, Unsurged};
use pitstop_domain::cluster::pod_network::{NetworkBaseline, WorkingPath};
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::health::endpoints::ServiceBefore;
use pitstop_domain::observe::block_log::BlockLog;
use pitstop_domain::run::planned_harm::PlannedHarm;
use pitstop_domain::{NodeName, PodKey, Stamp, TemporaryChange};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::path::PathBuf;

/// The node's boots, and what it had before the reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BootState {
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
    /// The mounts that held the node's volumes before the reboot.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volume_mounts: Vec<pitstop_domain::cluster::host::volume::VolumeMount>,
    /// The subjects of the differences from the next boot that have been reported.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub boot_differences: Vec<String>,
}

/// The roll's command, or the power cycle, that takes the place of a reboot.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CommandState {
    /// When a roll's command was started for the node, if its result is not yet known.
    pub command_started: Option<Stamp>,
    /// The roll's command that ran for the node instead of a reboot.
    pub serviced: Option<String>,
    /// Whether that command has succeeded and the node is not back yet. A resume then only continues to wait.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_return: bool,
    pub changed: Option<String>,
}

/// The node's etcd members, and what depends on them.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EtcdState {
    pub member_before: Option<MemberBefore>,
    #[serde(default, skip_serializing_if = "Vec::is_empty", rename = "members_beside")]
    pub other_members: Vec<MemberBefore>,
    /// Whether the step that transfers etcd leadership has run. If so, the node must not be the leader when
    /// it goes down.
    #[serde(default)]
    pub leads_elsewhere: bool,
    /// The API servers and leader leases that were healthy before a defragmentation; `None` if not recorded
    /// yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_before_defrag: Option<BTreeSet<ControlPlanePart>>,
}

/// The snapshots and archives that the run has stored.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupState {
    pub snapshot_taken: Option<Stamp>,
    pub snapshot: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", rename = "snapshots_beside")]
    pub other_snapshots: BTreeMap<String, PathBuf>,
    /// The archive of the run's node, which a retry can reuse.
    pub archive: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub archives: Vec<HostArchive>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub remote_backup: Option<RemoteBackup>,
}

/// What the drain's forecast has found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForecastState {
    /// What each pod that the run may remove leaves behind, by its UID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub data_losses: BTreeMap<pitstop_domain::Text, Vec<pitstop_domain::health::acceptance::DataLoss>>,
    /// The VolumeAttachments that were already failing to detach before the drain.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub stuck_attachments: BTreeSet<String>,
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
    /// The nodes on which the drain leaves data that an autoscaler could destroy.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub guarded_nodes: BTreeSet<NodeName>,
}

/// What the drain has done and waited for.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DrainState {
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub excused: BTreeSet<PodKey>,
    /// The step that last waited for pods to finish, and when its timeout expires.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_wait_deadline: Option<(usize, Stamp)>,
    /// The VolumeAttachments that remained when a drain stopped waiting for them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub overdue_attachments: BTreeSet<String>,
    /// The applications whose only replica was evicted so that the autoscaler adds a node.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub node_requesters: BTreeSet<Application>,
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
}

/// The outcomes of the drain's surges.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurgeState {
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
}

/// What must work again after the maintenance.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RecoveryState {
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<AppBefore>,
    /// The applications whose failure a user has accepted at a prompt of a roll.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub accepted_apps: BTreeSet<Application>,
    /// The Services of `apps`. A roll keeps those that have lost endpoints.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub services: Vec<ServiceBefore>,
    /// The applications beside a database that the reboot takes down.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub dependents: Vec<AppBefore>,
    /// Those of the run's node or, in a roll, all that have yet to recover.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_owners: Vec<AwaitedOwner>,
    /// The UIDs of all custom resources that a roll has awaited, and so could read.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub known_owners: BTreeSet<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod_network: Option<NetworkBaseline>,
    /// A roll's finished nodes that had no pod to connect to, with the paths to them that had worked.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub untested_networks: BTreeMap<NodeName, Vec<WorkingPath>>,
}

/// The temporary changes to objects.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EditState {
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
