//! Infers the progress of a rolling update from the cluster's objects.
//!
//! This works for any driver: kops, cloud node groups, manual kubeadm upgrades, Cluster API, system-upgrade-controller,
//! the machine-config operator, kured or pitstop. `RollingUpdate::observe` compares each cluster state with the
//! previous one. It performs no I/O and reads no clock, so a second console on the same cluster shows the same result.
//!
//! Tracking starts when a node is cordoned, returns with a new boot ID, kubelet version, kernel, OS image or UID, or is
//! marked for an update. The activity counts as a rolling update (`RollingUpdate::is_roll`) once a second node is
//! involved, an update tool's markers or objects are present, versions are mixed while a node is being updated, or the
//! user specified a target. Nodes that were already cordoned or not Ready are handled separately.
//!
//! The update ends when no node is in progress or pending. If the pending nodes are unknown, as when only some nodes
//! are rebooted, it ends after a period of inactivity.

mod account;
mod aim;
mod driver;
mod estimate;
mod fold;
mod identity;
mod load;
mod marks;
mod pace;
mod phase;
mod sight;
mod tally;
mod timeline;
mod track;
mod words;

pub use account::{NodeAccount, RoleCount, RollingReport, RollingStatus};
pub use aim::{Aim, WatchArgs};
pub use estimate::{Estimate, TurnSample};
pub use identity::{Identity, IdentityChange};
pub use load::{BlockingBudget, DrainLoad};
pub use marks::Marks;
pub use pace::{RollPace, Stall};
pub use phase::{Role, TurnPhase};
pub use tally::PodTally;
pub use timeline::{Event, Timeline, TimelineEntry};
pub use track::Track;
pub use words::hour;

use super::ids::NodeName;
use super::node::NodeRow;
use super::table::Table;
use super::text::natural;
use super::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// How a rolling update ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollEnd {
    Complete,
    Failed,
    /// There was no activity for a long time, although nodes are or may be pending.
    Stopped,
}

/// The lifecycle stage of a rolling update.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RollStage {
    /// No update is being tracked.
    #[default]
    Idle,
    Rolling {
        began: Stamp,
    },
    Ended {
        began: Stamp,
        at: Stamp,
        how: RollEnd,
    },
}

/// The update-wide state that decides a node's next phase.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Limits<'a> {
    is_rolling: bool,
    /// How long a node may be down before it counts as failed.
    gone: Duration,
    is_live: bool,
    sight: &'a sight::BlindSpans,
}

/// The observed state of a rolling update and of each node in it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct RollingUpdate {
    #[serde(rename = "wish")]
    pub args: WatchArgs,
    pub stage: RollStage,
    pub aim: Aim,
    /// The tool or user that drives the update, if known.
    pub driver: Option<String>,
    /// The pod counts at the start of the update.
    pub before: Option<PodTally>,
    /// The current pod counts.
    pub pods: Option<PodTally>,
    /// Unready system-critical pods on nodes that are not being updated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unwell: Vec<String>,
    pub timeline: Timeline,
    tracks: BTreeMap<NodeName, Track>,
    samples: Vec<TurnSample>,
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
    sight: sight::BlindSpans,
    /// When the pods were last counted.
    tallied: Option<Stamp>,
    /// Whether a pitstop roll holds the maintenance lock.
    is_led: bool,
    /// Whether pitstop or another update tool is known to be active.
    has_actor: bool,
    /// Whether the driver marked its nodes, in which case other nodes do not count.
    is_listed: bool,
    was_mixed: bool,
    /// The stall that was last reported in the timeline.
    told: Option<pace::Topic>,
    /// When the first observation started to wait for the pod list.
    #[serde(default)]
    awaits_pods: Option<Stamp>,
}

impl RollingUpdate {
    pub fn new(args: WatchArgs) -> Self {
        Self { args, ..Self::default() }
    }

    /// Returns the nodes that are part of the update, sorted by role and name. Excludes surge nodes and, if the driver
    /// marked its nodes, all others.
    pub fn members(&self) -> Vec<&Track> {
        let mut all: Vec<&Track> = self.counted_nodes().collect();
        all.sort_by(|one, other| {
            one.role.cmp(&other.role).then_with(|| natural(one.name.as_str(), other.name.as_str()))
        });
        all
    }

    /// Returns the nodes that are part of the update, in no particular order.
    fn counted_nodes(&self) -> impl Iterator<Item = &Track> {
        let is_of = |track: &Track| track.was_listed || track.turns > 0 || track.phase.is_in_turn();
        let first = self.first_role();
        let counts = move |track: &&Track| !track.is_extra && track.role >= first;
        self.tracks.values().filter(counts).filter(move |track| !self.is_listed || is_of(track))
    }

    /// Returns the first role that the update includes.
    ///
    /// Tools process roles in order, so an earlier role whose nodes are all still waiting was skipped. kured is an
    /// exception because it reboots any node that needs it.
    fn first_role(&self) -> Role {
        let is_part = |track: &&Track| {
            track.phase != TurnPhase::Waiting || track.turns > 0 || track.marks.to_come.is_some()
        };
        let is_meant = self.args != WatchArgs::default() || self.is_driven_by("kured");
        let parts = self.tracks.values().filter(|track| !track.is_extra).filter(is_part);
        let first = parts.map(|track| track.role).min();
        first.filter(|_| !is_meant).unwrap_or(Role::ControlPlane)
    }

    fn is_driven_by(&self, tool: &str) -> bool {
        self.driver.as_deref().is_some_and(|driver| driver.contains(tool))
    }

    /// Returns the added nodes that have not replaced a node yet.
    pub fn extras(&self) -> impl Iterator<Item = &Track> {
        self.tracks.values().filter(|track| track.is_extra)
    }

    /// Returns the tracked state of `node`.
    pub fn track(&self, node: &NodeName) -> Option<&Track> {
        self.tracks.get(node)
    }

    /// Returns whether the activity amounts to a rolling update rather than maintenance of a single node.
    pub fn is_roll(&self) -> bool {
        if self.stage == RollStage::Idle {
            return false;
        }
        let members = || self.counted_nodes();
        // Single-node pitstop runs and crashes do not count, however many there are.
        let turns = self.turned().filter(|track| !track.is_single && !track.has_crashed()).count();
        let is_named = self.args != WatchArgs::default();
        let is_marked = members().any(|track| track.marks.to_come.is_some());
        turns > 1 || is_named || is_marked || self.has_actor || (self.was_mixed && turns > 0)
    }

    /// Returns the nodes that have been updated or are being updated.
    pub fn turned(&self) -> impl Iterator<Item = &Track> {
        self.counted_nodes().filter(|track| track.turns > 0 || track.phase.is_in_turn())
    }

    /// Returns whether the evidence is weak: fewer than three nodes were updated, none is in progress, and nothing
    /// indicates that more follow.
    pub fn is_guess(&self) -> bool {
        let is_named = self.args != WatchArgs::default() || self.has_actor || self.names_the_rest();
        !is_named && self.at_work().is_empty() && self.turned().count() < 3
    }

    /// Returns whether the update has started and not yet ended.
    pub fn is_rolling(&self) -> bool {
        matches!(self.stage, RollStage::Rolling { .. })
    }

    /// Returns the start time, or `None` if no update is being tracked.
    pub fn began(&self) -> Option<Stamp> {
        match self.stage {
            RollStage::Idle => None,
            RollStage::Rolling { began } | RollStage::Ended { began, .. } => Some(began),
        }
    }

    /// Returns the completed and total node counts for each role that has nodes.
    pub fn counts(&self) -> Vec<RoleCount> {
        let of = |role: Role| {
            let all = || self.counted_nodes().filter(|track| track.role == role);
            let done = all().filter(|track| track.phase == TurnPhase::Done).count();
            RoleCount { role, done, total: all().count() }
        };
        Role::ALL.into_iter().map(of).filter(|count| count.total > 0).collect()
    }

    /// Returns the numbers of completed and total nodes.
    pub fn progress(&self) -> (usize, usize) {
        self.counts().iter().fold((0, 0), |(done, total), count| (done + count.done, total + count.total))
    }

    /// Returns the nodes in `phase`, sorted by role and name.
    pub fn in_phase(&self, phase: TurnPhase) -> Vec<&Track> {
        self.members().into_iter().filter(|track| track.phase == phase).collect()
    }

    /// Returns the nodes being updated, longest-running first.
    pub fn at_work(&self) -> Vec<&Track> {
        let mut all: Vec<&Track> = self.counted_nodes().filter(|track| track.phase.is_at_work()).collect();
        all.sort_by_key(|track| track.entered);
        all
    }

    /// Returns the timings of the completed node updates.
    pub fn samples(&self) -> &[TurnSample] {
        &self.samples
    }

    /// Returns the time of the last observation.
    pub fn seen(&self) -> Option<Stamp> {
        self.seen
    }

    /// Returns whether this state belongs to the cluster of `nodes`, meaning that at least one Node object matches.
    pub fn is_of(&self, nodes: &Table<NodeRow>) -> bool {
        let is_same = |row: &NodeRow| {
            self.tracks
                .get(&row.name)
                .is_some_and(|track| track.now.uid == row.uid && track.created == row.created)
        };
        nodes.values().any(is_same)
    }
}

#[cfg(test)]
mod tests;
