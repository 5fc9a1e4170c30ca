//! What a run saves from one step for a later one; kept in the journal with every change.

use super::step::defragment::ControlPlanePart;
use crate::domain::apps::AppBefore;
use crate::domain::baseline::Baseline;
use crate::domain::change::{Change, RecordedChanges, TemporaryChange};
use crate::domain::checklist::ExpectedComponent;
use crate::domain::found::FoundState;
use crate::domain::ids::{NodeName, PodKey, RunId};
use crate::domain::node::NodeRow;
use crate::domain::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The etcd member of the node before it was touched.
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

/// A node that is being replaced, as it was before anything of it was removed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct LostNode {
    pub row: NodeRow,
    /// Its etcd members, one for each cluster; empty = it had none.
    pub members: Vec<MemberBefore>,
    #[serde(default)]
    pub is_asked: bool,
    #[serde(default)]
    pub is_made: bool,
}

impl Checkpoint {
    /// Whether this is another machine under the name of the node that the run began with: it was replaced, by this run or by the
    /// command of a roll.
    pub fn is_new(&self, row: &NodeRow) -> bool {
        let before = self.lost.as_ref().map(|lost| &lost.row).or(self.node.as_ref());
        before.is_some_and(|before| before.name == row.name && before.uid != row.uid)
    }

    /// For earlier versions, which read the same format and know of cordons by these two fields.
    pub fn note_cordons(&mut self, changes: &RecordedChanges) {
        let sure = changes.last_first().filter(|change| changes.is_sure(change));
        let node =
            |change: &Change| if let Change::Cordon(node) = change { Some(node.clone()) } else { None };
        self.cordoned = sure.filter_map(node).collect();
        self.has_cordoned = !self.cordoned.is_empty();
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Checkpoint {
    #[serde(default)]
    pub found: Option<FoundState>,
    /// The node's uid: another one is another node.
    pub node_uid: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lost: Option<LostNode>,
    /// The node as it was last seen before the reboot: its address is needed while the API is away.
    pub node: Option<NodeRow>,
    #[serde(default)]
    pub took_over: Option<RunId>,
    /// When the process that wrote this took the maintenance lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub locked: Option<Stamp>,
    pub(super) has_cordoned: bool,
    #[serde(default)]
    pub(super) cordoned: BTreeSet<NodeName>,
    #[serde(default)]
    pub rechecked: Option<Stamp>,
    /// The boot id at the beginning of the run, or when the patch command had ended: another one before we asked is a reboot
    /// by somebody else.
    #[serde(default)]
    pub boot_at_start: Option<String>,
    pub boot_before: Option<String>,
    pub heartbeat_before: Option<Stamp>,
    /// The host was asked to reboot (or may have been: written before asking).
    pub reboot_requested: Option<Stamp>,
    /// The command of a roll was started for the node, and how it ended is not known yet.
    #[serde(default)]
    pub command_started: Option<Stamp>,
    /// The command of a roll that was run for the node instead of a reboot.
    #[serde(default)]
    pub serviced: Option<String>,
    #[serde(default)]
    pub changed: Option<String>,
    pub member_before: Option<MemberBefore>,
    /// The step that moves the etcd leadership away was carried out: it must not be on the node when that goes down.
    #[serde(default)]
    pub leads_elsewhere: bool,
    #[serde(default)]
    pub snapshot_taken: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub members_beside: Vec<MemberBefore>,
    /// Since when the node is Ready, as it was found on its return: another time tells that it went once more.
    #[serde(default)]
    pub returned: Option<Stamp>,
    /// When the containers on the node started, as read before the reboot.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub containers_before: Option<crate::domain::boot::ContainerStarts>,
    /// Findings accepted with `runs resume --accept`, as name and reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted_on_resume: BTreeMap<String, String>,
    pub baseline: Baseline,
    #[serde(default)]
    pub manifests: BTreeMap<String, String>,
    /// The components before anything was touched; `None` = they were not counted.
    #[serde(default)]
    pub components: Option<Vec<ExpectedComponent>>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub apps: Vec<AppBefore>,
    /// How many ready endpoints their Services had, by `namespace/name`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub endpoints: BTreeMap<String, usize>,
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub excused: BTreeSet<PodKey>,
    /// Pods (uid) that were let go or went, by the drain's step: read again from the answers in the journal.
    #[serde(skip)]
    pub moved: BTreeMap<usize, BTreeSet<String>>,
    /// How many milliseconds pods took to stop, by whose they were: `ReplicaSet/shop/web-5d9`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub stops: BTreeMap<String, Vec<u64>>,
    /// The API servers and leader leases that were healthy before a defragmentation; `None` if not recorded yet.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy_before_defrag: Option<BTreeSet<ControlPlanePart>>,
    pub snapshot: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub snapshots_beside: BTreeMap<String, PathBuf>,
    pub archive: Option<PathBuf>,
    /// What was changed on the way and is to be put back, in the order of the changes.
    #[serde(default)]
    #[serde(rename = "debts")]
    pub borrowed: Vec<TemporaryChange>,
    /// Everything that was ever borrowed, each with what was there before the first change: also what was given back.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[serde(rename = "borrowed")]
    pub ever_borrowed: Vec<TemporaryChange>,
}

impl Checkpoint {
    /// Notes something that is borrowed. What was there before us is what the first change found.
    pub fn borrow(&mut self, change: TemporaryChange) {
        for list in [&mut self.ever_borrowed, &mut self.borrowed] {
            if !list.iter().any(|known| known.has_the_same_object(&change)) {
                list.push(change.clone());
            }
        }
    }

    pub fn all_borrowed(&self) -> Vec<TemporaryChange> {
        let mut all = self.ever_borrowed.clone();
        for change in &self.borrowed {
            if !all.iter().any(|known| known.has_the_same_object(change)) {
                all.push(change.clone());
            }
        }
        all
    }
}
