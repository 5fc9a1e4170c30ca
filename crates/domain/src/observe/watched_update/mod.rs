//! Infers the progress of a rolling update from the cluster's objects.
//!
//! This works for any driver: kops, cloud node groups, manual kubeadm upgrades, Cluster API,
//! system-upgrade-controller, the machine-config operator, kured or pitstop. `WatchedUpdate::observe`
//! compares each cluster state with the previous one. It performs no I/O and reads no clock, so a second
//! console on the same cluster shows the same result.
//!
//! Tracking starts when a node is cordoned or tainted for a drain, returns with a new boot ID, kubelet
//! version, kernel, OS image or UID, or is marked for an update. The activity counts as a rolling update
//! (`WatchedUpdate::is_recognized`) once one node was serviced and a second is involved or versions are
//! mixed, an update tool's markers or objects are present, or the user specified a target. Nodes that were
//! already cordoned or not Ready are handled separately.
//!
//! The update ends when no node is in progress or pending. If the pending nodes are unknown, as when only
//! some nodes are rebooted, it ends after a period of inactivity.

mod ahead;
mod applications;
mod batching;
mod blame;
mod configs;
mod describe;
mod differences;
mod drain;
mod driver;
mod ending;
mod estimate;
mod evidence;
mod future_cluster;
mod gaps;
mod homeless;
mod identity;
mod markers;
mod missed;
mod node_forecasts;
mod observe;
mod pace;
mod phase;
mod pod_counts;
mod queue;
mod quotes;
mod replacement;
mod report;
mod scope;
mod surge;
mod target;
mod timeline;
mod tool_pod;
mod totals;
mod tracker;
mod trackers;

pub use ahead::ExpectedBlock;
pub use describe::format_hour_minute;
pub use drain::{BlockingBudget, DrainProgress};
pub use ending::NodeChange;
pub use estimate::{Estimate, UpdateSample};
pub use homeless::ExpectedLoss;
pub use identity::{IdentityChange, NodeIdentity};
pub use markers::UpdateMarkers;
pub use pace::{Stall, UpdatePace};
pub use phase::{NodePhase, Role};
pub use pod_counts::PodCounts;
pub use queue::Turn;
pub use quotes::Quote;
pub use report::{NodeReport, RoleCount, WatchReport, WatchStatus};
pub use target::{UpdateTarget, WatchArgs};
pub use timeline::{Timeline, TimelineEntry, TimelineEvent};
pub use tool_pod::FailingToolPod;
pub use tracker::NodeTracker;

use super::block_log::BlockLog;
use crate::base::ids::{NodeName, RunId, Text};
use crate::base::selector::Selector;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// The start of the ID of every watched update. No kind of run has this name.
pub const UPDATE_ID_PREFIX: &str = "update";

/// How a rolling update ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateEnd {
    Complete,
    /// A node has failed, or an application has not recovered.
    Failed,
    /// There was no activity for a long time, although nodes are or may be pending.
    Stopped,
    /// Every node is done, but the update may have broken an application before it was observed.
    Unknown,
}

/// The lifecycle stage of a rolling update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdateStage {
    /// No update is being tracked.
    #[default]
    Idle,
    Rolling {
        began: Stamp,
    },
    Ended {
        began: Stamp,
        at: Stamp,
        how: UpdateEnd,
    },
}

/// The update-wide state that decides a node's next phase.
pub(crate) struct ObserveContext<'a> {
    cluster: &'a ClusterState,
    /// The time of the previous observation.
    last: Stamp,
    now: Stamp,
    is_rolling: bool,
    /// How long a node may be down before it counts as failed.
    down_timeout: Duration,
    is_live: bool,
    gaps: &'a gaps::ObservationGaps,
}

/// The observed state of a rolling update and of each node in it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WatchedUpdate {
    #[serde(rename = "wish")]
    pub args: WatchArgs,
    /// The nodes to watch, if not all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<Selector>,
    pub stage: UpdateStage,
    pub aim: UpdateTarget,
    /// The tool or user that drives the update, if known.
    pub driver: Option<String>,
    /// The pod counts at the start of the update.
    pub before: Option<PodCounts>,
    /// The current pod counts.
    pub pods: Option<PodCounts>,
    /// Unready system-critical pods on nodes that are not being updated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unwell: Vec<String>,
    pub timeline: Timeline,
    #[serde(default, skip_serializing_if = "BlockLog::is_empty")]
    pub blocks: BlockLog,
    tracks: trackers::Trackers,
    samples: Vec<UpdateSample>,
    /// The idle times between node updates, each with the role of the preceding node.
    intervals: Vec<(Role, Duration)>,
    /// The role of each started node and the number of nodes in progress at that time.
    together: Vec<(Role, usize)>,
    /// The time of the last observation.
    seen: Option<Stamp>,
    /// The time of the last observation with current data from the API server.
    live: Option<Stamp>,
    is_live: bool,
    #[serde(default)]
    sight: gaps::ObservationGaps,
    /// When the pods were last counted.
    tallied: Option<Stamp>,
    /// Whether a pitstop roll holds the maintenance lock.
    is_led: bool,
    /// Whether pitstop or another update tool is known to be active.
    has_actor: bool,
    /// A tool's claim on a node that no longer exists.
    #[serde(skip)]
    orphaned_claim: crate::base::shared::Unstored<Option<Box<crate::cluster::actor::Actor>>>,
    /// Whether the driver marked its nodes, in which case other nodes do not count.
    is_listed: bool,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    is_driver_a_tool: bool,
    was_mixed: bool,
    #[serde(skip)]
    quotes: crate::base::shared::Unstored<quotes::Quotes>,
    /// The stated configurations that a node was seen to leave.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    outdated_configs: BTreeSet<Text>,
    /// Whether the next observation is the first after that of an earlier process.
    #[serde(skip)]
    is_restored: crate::base::shared::Unstored<bool>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    missed: Option<missed::MissedPeriod>,
    /// Whether a node was cordoned while its pool had a surge node with another version.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    has_surge_evidence: bool,
    /// The stall that was last reported in the timeline.
    #[serde(rename = "told")]
    reported_stall: Option<pace::StallKey>,
    /// When the first observation started to wait for the pod list.
    awaits_pods: Option<Stamp>,
    #[serde(default, skip_serializing_if = "ahead::Outlook::is_empty")]
    outlook: ahead::Outlook,
    #[serde(default, skip_serializing_if = "applications::Applications::is_empty")]
    apps: applications::Applications,
}

impl WatchedUpdate {
    pub fn new(args: WatchArgs) -> Self {
        Self { args, ..Self::default() }
    }

    /// Returns the nodes that are part of the update, sorted by role and name. Excludes surge nodes, skipped
    /// roles and pools and, if the driver marked its nodes, all others.
    pub fn members(&self) -> Vec<&NodeTracker> {
        self.sorted_nodes().collect()
    }

    /// Returns the nodes that are part of the update, in no particular order.
    pub fn counted_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.values().filter(|track| self.counts_node(track))
    }

    fn counts_node(&self, track: &NodeTracker) -> bool {
        !track.is_extra && !track.is_skipped && (!self.is_listed || track.was_listed || track.is_touched())
    }

    /// Returns the counted nodes, sorted by role and name.
    pub fn sorted_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.sorted().filter(|track| self.counts_node(track))
    }

    /// Returns the counted nodes that are being updated or have failed.
    fn unfinished_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.unfinished().filter(|track| self.counts_node(track))
    }

    fn is_driven_by(&self, tool: &str) -> bool {
        self.driver.as_deref().is_some_and(|driver| driver.contains(tool))
    }

    /// Returns the added nodes that have not replaced a node yet.
    pub fn surge_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.tracks.values().filter(|track| track.is_extra)
    }

    /// Returns the surge nodes that are being drained for their removal.
    fn leaving_surge_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        let is_leaving =
            |track: &&NodeTracker| track.phase.is_active() && track.had_cordon && !track.is_disrupted;
        self.tracks.unfinished().filter(|track| track.is_extra).filter(is_leaving)
    }

    /// Returns the tracked state of `node`.
    pub fn track(&self, node: &NodeName) -> Option<&NodeTracker> {
        self.tracks.get(node)
    }

    /// Returns the nodes that have been updated or are being updated.
    pub fn touched_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.counted_nodes().filter(|track| track.is_touched())
    }

    /// Returns whether the evidence is weak: fewer than three nodes were updated, none is in progress, and
    /// nothing indicates that more follow.
    pub fn is_tentative(&self) -> bool {
        let is_explicit = self.args.is_explicit() || self.has_actor || self.knows_pending_nodes();
        !is_explicit && self.active_nodes().is_empty() && self.totals().touched < 3
    }

    /// Returns whether the update has started and not yet ended.
    pub fn is_rolling(&self) -> bool {
        matches!(self.stage, UpdateStage::Rolling { .. })
    }

    /// Returns the start time, or `None` if no update is being tracked.
    pub fn began(&self) -> Option<Stamp> {
        match self.stage {
            UpdateStage::Idle => None,
            UpdateStage::Rolling { began } | UpdateStage::Ended { began, .. } => Some(began),
        }
    }

    /// Returns the ID under which the update's report is found, such as `update-20261120-031244`.
    pub fn id(&self) -> Option<RunId> {
        let began = jiff::Timestamp::from_millisecond(self.began()?.0).ok()?;
        Some(RunId(format!("{UPDATE_ID_PREFIX}{}", began.strftime("-%Y%m%d-%H%M%S"))))
    }

    /// Returns the nodes in `phase`, sorted by role and name.
    pub fn in_phase(&self, phase: NodePhase) -> Vec<&NodeTracker> {
        self.sorted_nodes().filter(|track| track.phase == phase).collect()
    }

    /// Returns the nodes being updated and the surge nodes being drained, longest-running first.
    pub fn active_nodes(&self) -> Vec<&NodeTracker> {
        let mut all: Vec<&NodeTracker> = self
            .unfinished_nodes()
            .filter(|track| track.phase.is_active())
            .chain(self.leaving_surge_nodes())
            .collect();
        all.sort_by_key(|track| track.entered);
        all
    }

    /// Returns the timings of the completed node updates.
    pub fn samples(&self) -> &[UpdateSample] {
        &self.samples
    }

    /// Returns the time of the last observation.
    pub fn last_observed(&self) -> Option<Stamp> {
        self.seen
    }

    /// Returns whether a copy from `saved`, when the timeline had that many `entries`, is outdated. A lasting
    /// outage adds no entries, but its report grows.
    pub fn has_changed_since(&self, entries: u64, saved: Stamp) -> bool {
        let is_old = self.seen.is_some_and(|seen| seen.since(saved) >= Duration::from_secs(10));
        self.timeline.next_index() != entries || is_old && self.worst_outage().is_some()
    }

    /// Returns whether this state belongs to the cluster of `nodes`, meaning that at least one Node object
    /// matches.
    pub fn is_same_cluster(&self, nodes: &Table<NodeRow>) -> bool {
        let mut known = nodes.values().filter_map(|row| Some((row, self.tracks.get(&row.name)?)));
        known.any(|(row, track)| track.now.uid == row.uid && track.created == row.created)
    }
}

#[cfg(test)]
mod tests;
