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
//! A minute after no node is in progress or pending, the update ends with a comparison with its start. If the
//! pending nodes are unknown, as when only some nodes are rebooted, it ends after a period of inactivity.
//!
//! | Part | Job |
//! | --- | --- |
//! | `Fleet` | The nodes, and which of them the update includes |
//! | `Driver` | Who drives it |
//! | `Coverage` | When it was observed |
//! | `Timings` | How long its nodes took |
//! | `Applications`, `PodCensus` | What it did to the pods |
//! | `NodeHealthLog` | Which nodes failed meanwhile |
//! | `Surveys` | What was read before and after it |
//! | `Outlook` | What will go wrong at the pending nodes |
//! | `Quotes` | What the nodes report while it stands still |
//! | `Assistance` | The blocks that the watch resolves, if the user has confirmed that |
//!
//! `observe` advances the parts. `StallFinder`, `Estimator` and `Ending` judge them without changing them.

pub mod assistance;
mod batching;
mod coverage;
mod delays;
mod extent;
mod gaps;
mod harm;
mod nodes;
mod observe;
mod prediction;
mod requests;
mod summary;

pub use batching::Batching;
pub use coverage::{UnobservedPeriod, Unseen};
pub use delays::drain::{BlockingBudget, DrainProgress};
pub use delays::pace::UpdatePace;
pub use delays::quotes::Quote;
pub use delays::stall::Stall;
pub use delays::tool_pod::FailingToolPod;
pub use extent::queue::Turn;
pub use extent::target::{UpdateTarget, WatchArgs};
pub use harm::baseline::describe_down_applications;
pub use harm::pod_counts::{PodCensus, PodCounts};
pub use nodes::change::NodeChange;
pub use nodes::identity::{IdentityChange, NodeIdentity};
pub use nodes::markers::UpdateMarkers;
pub use nodes::phase::{NodePhase, Role};
pub use nodes::tracker::NodeTracker;
pub use prediction::ahead::ExpectedBlock;
pub use prediction::estimate::Estimate;
pub use prediction::homeless::ExpectedLoss;
pub use prediction::timings::{Timings, UpdateSample};
pub use summary::describe::format_hour_minute;
pub use summary::outcome::LEADING_FINDINGS;
pub use summary::report::{NodeReport, RoleCount, WatchReport, WatchStatus};
pub use summary::timeline::{Timeline, TimelineEntry, TimelineEvent};

use super::block_log::BlockLog;
use crate::base::ids::{BudgetKey, NodeName, RunId};
use crate::base::selector::Selector;
use crate::base::shared::Unstored;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::health::checklist::ComponentSpec;
use crate::health::closing::{Fault, Surveys};
use crate::observe::impact::{AppOutage, AppRecord, NodeOutage};
use crate::remedy::PendingNodes;
use coverage::Coverage;
use delays::quotes::Quotes;
use delays::stall::StallFinder;
use delays::stall_log::ReportedStall;
use extent::driver::Driver;
use extent::facts::Facts;
use extent::fleet::Fleet;
use extent::scope::Scope;
use harm::applications::Applications;
use nodes::deleted_nodes::DeletedNodes;
use nodes::node_health::NodeHealthLog;
use prediction::ahead::Outlook;
use prediction::estimate::Estimator;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;
use summary::ending::Ending;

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
    /// No node is pending, but something is broken for an unknown reason, or could not be observed.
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

impl UpdateStage {
    fn is_rolling(self) -> bool {
        matches!(self, Self::Rolling { .. })
    }

    fn began(self) -> Option<Stamp> {
        match self {
            Self::Idle => None,
            Self::Rolling { began } | Self::Ended { began, .. } => Some(began),
        }
    }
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

/// The observed state of a rolling update and of each node in it. Its parts are stored side by side.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub struct WatchedUpdate {
    #[serde(rename = "wish")]
    pub args: WatchArgs,
    /// The nodes to watch, if not all.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub selector: Option<Selector>,
    /// The components that the configuration adds to the built-in ones.
    #[serde(skip)]
    pub components: Unstored<Vec<ComponentSpec>>,
    #[serde(skip)]
    pub assistance: Unstored<assistance::Assistance>,
    pub stage: UpdateStage,
    #[serde(rename = "aim")]
    pub target: UpdateTarget,
    pub timeline: Timeline,
    #[serde(default, skip_serializing_if = "BlockLog::is_empty")]
    pub blocks: BlockLog,
    #[serde(flatten)]
    pub census: PodCensus,
    #[serde(flatten)]
    pub timings: Timings,
    #[serde(flatten)]
    driver: Driver,
    #[serde(flatten)]
    fleet: Fleet,
    #[serde(flatten)]
    coverage: Coverage,
    #[serde(default, rename = "told")]
    reported_stall: ReportedStall,
    #[serde(skip)]
    quotes: Unstored<Quotes>,
    #[serde(default, skip_serializing_if = "Outlook::is_empty")]
    outlook: Outlook,
    #[serde(default, skip_serializing_if = "Applications::is_empty")]
    apps: Applications,
    #[serde(default, skip_serializing_if = "NodeHealthLog::is_empty")]
    node_health: NodeHealthLog,
    #[serde(default)]
    surveys: Surveys,
    #[serde(skip)]
    deleted: Unstored<DeletedNodes>,
    /// The nodes that were excluded from load balancers at the first observation, and not for an update.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    lasting_exclusions: BTreeSet<NodeName>,
}

impl WatchedUpdate {
    pub fn new(args: WatchArgs) -> Self {
        Self { args, ..Self::default() }
    }

    /// Returns the nodes that are part of the update, sorted by role and name. Excludes surge nodes, skipped
    /// roles and pools and, if the driver marked its nodes, all others.
    pub fn members(&self) -> Vec<&NodeTracker> {
        self.fleet.sorted().collect()
    }

    /// Returns the tracked state of `node`.
    pub fn track(&self, node: &NodeName) -> Option<&NodeTracker> {
        self.fleet.tracks.get(node)
    }

    /// Returns the nodes that are part of the update, in no particular order.
    pub fn counted_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.fleet.counted()
    }

    /// Returns the counted nodes, sorted by role and name.
    pub fn sorted_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.fleet.sorted()
    }

    /// Returns the added nodes that have not replaced a node yet.
    pub fn surge_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.fleet.surge_nodes()
    }

    /// Returns the nodes that have been updated or are being updated.
    pub fn touched_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.fleet.touched()
    }

    /// Returns the nodes that the update has passed by and that do not match its target.
    pub fn skipped_nodes(&self) -> impl Iterator<Item = &NodeTracker> {
        self.scope().skipped_nodes()
    }

    /// Returns the nodes in `phase`, sorted by role and name.
    pub fn in_phase(&self, phase: NodePhase) -> Vec<&NodeTracker> {
        self.fleet.in_phase(phase)
    }

    /// Returns the nodes being updated and the surge nodes being drained, longest-running first.
    pub fn active_nodes(&self) -> Vec<&NodeTracker> {
        self.fleet.active()
    }

    /// Returns the pending nodes, next first.
    pub fn queue(&self, now: Stamp) -> Vec<Turn<'_>> {
        extent::queue::pending_nodes(&self.fleet, &self.timings, now)
    }

    /// Returns the completed and total node counts for each role that has nodes.
    pub fn counts(&self) -> Vec<RoleCount> {
        self.fleet.totals().by_role()
    }

    /// Returns the numbers of completed and total nodes.
    pub fn progress(&self) -> (usize, usize) {
        let totals = self.fleet.totals();
        (totals.done(), totals.nodes())
    }

    /// Returns whether the user's selector, if any, matches the node.
    pub fn selects(&self, row: &NodeRow) -> bool {
        self.facts().selects(row)
    }

    /// Returns the tool or user that drives the update, if known.
    pub fn driver(&self) -> Option<&str> {
        self.driver.name.as_deref()
    }

    /// Returns the tool that has claimed or marked the node, or else the driver of its update in progress.
    pub fn tool_working_on<'a>(&'a self, row: &NodeRow, cluster: &'a ClusterState) -> Option<&'a str> {
        let claim = cluster.actors.iter().find(|actor| actor.node.as_ref() == Some(&row.name));
        if let Some(claim) = claim {
            return Some(&claim.tool);
        }
        let track =
            self.track(&row.name).filter(|track| track.phase.is_active() && !track.is_single_node_run)?;
        if self.is_recognized() { self.driver() } else { track.marks.tool() }
    }

    /// Returns whether the activity amounts to a rolling update rather than cordons, scaling or the
    /// maintenance of a single node.
    pub fn is_recognized(&self) -> bool {
        self.facts().is_recognized(&self.fleet)
    }

    /// Returns whether nothing but cordons, harmless removals and pitstop's own runs on single nodes has been
    /// observed.
    pub fn is_incidental(&self) -> bool {
        let has_run = self.fleet.touched().any(|track| track.is_single_node_run);
        let has_lasting_harm = self.apps.record.caused().any(|outage| !outage.is_over && outage.is_overdue);
        self.facts().is_incidental(&self.fleet) && (has_run || !has_lasting_harm)
    }

    /// Returns whether the pending nodes are known, either from the target or because the driving tool marked
    /// them.
    pub fn knows_pending_nodes(&self) -> bool {
        self.target.identifies_pending_nodes() || self.fleet.is_listed || self.fleet.totals().has_marked
    }

    /// Returns whether the evidence is weak: fewer than three nodes were updated, none is in progress, and
    /// nothing indicates that more follow.
    pub fn is_tentative(&self) -> bool {
        let is_explicit = self.args.is_explicit() || self.driver.has_actor || self.knows_pending_nodes();
        !is_explicit && self.fleet.active().is_empty() && self.fleet.totals().touched < 3
    }

    /// Returns whether the update has started and not yet ended.
    pub fn is_rolling(&self) -> bool {
        self.stage.is_rolling()
    }

    /// Returns the start time, or `None` if no update is being tracked.
    pub fn began(&self) -> Option<Stamp> {
        self.stage.began()
    }

    /// Returns the ID under which the update's report is found, such as `update-20261120-031244`.
    pub fn id(&self) -> Option<RunId> {
        let began = jiff::Timestamp::from_millisecond(self.began()?.0).ok()?;
        Some(RunId(format!("{UPDATE_ID_PREFIX}{}", began.strftime("-%Y%m%d-%H%M%S"))))
    }

    /// Returns the time of the last observation. A restored update has none until it is observed again.
    pub fn last_observed(&self) -> Option<Stamp> {
        self.coverage.seen.filter(|_| !*self.coverage.is_restored)
    }

    /// Returns why the cluster is being observed for another minute, if a closing survey has failed.
    pub fn closing_doubt(&self, now: Stamp) -> Option<&str> {
        let (at, doubt) = self.surveys.rejection()?;
        // This includes the next attempt.
        (now.since(*at) < summary::ending::OBSERVATION * 2).then_some(doubt)
    }

    /// Returns whether a copy from `saved`, when the timeline had that many `entries`, is outdated. A lasting
    /// outage adds no entries, but its report grows.
    pub fn has_changed_since(&self, entries: u64, saved: Stamp) -> bool {
        let is_old = self.coverage.seen.is_some_and(|seen| seen.since(saved) >= Duration::from_secs(10));
        self.timeline.next_index() != entries || is_old && self.worst_outage().is_some()
    }

    /// Returns whether this state belongs to the cluster of `nodes`, meaning that at least one Node object
    /// matches.
    pub fn is_same_cluster(&self, nodes: &Table<NodeRow>) -> bool {
        let mut known = nodes.values().filter_map(|row| Some((row, self.fleet.tracks.get(&row.name)?)));
        known.any(|(row, track)| track.now.uid == row.uid && track.created == row.created)
    }

    /// Returns whether a later process should adopt this saved state. Work that has since finished must not be
    /// continued by whatever follows it.
    pub fn may_be_restored(&self, nodes: &Table<NodeRow>, now: Stamp) -> bool {
        self.is_same_cluster(nodes)
            && !(self.is_rolling() && Ending::new(self).has_ended_unobserved(nodes, now))
    }

    pub fn has_succeeded(&self) -> bool {
        matches!(self.stage, UpdateStage::Ended { how: UpdateEnd::Complete, .. })
    }

    /// Returns the timeline's entries, oldest first. Those that describe a rolling update as a whole are
    /// omitted until the activity is one.
    pub fn visible_timeline(&self) -> impl DoubleEndedIterator<Item = &TimelineEntry> {
        use TimelineEvent as E;
        let is_roll = self.is_recognized();
        let is_visible =
            move |entry: &&TimelineEntry| is_roll || !matches!(entry.event, E::Began | E::Target | E::Driver);
        self.timeline.iter().filter(is_visible)
    }

    /// Returns the pace of the update at `now`.
    pub fn pace(&self, now: Stamp) -> UpdatePace {
        delays::pace::pace(self, now)
    }

    /// Returns for how long nodes have been pending with none in progress, if that is more than a short pause.
    pub fn idle_for(&self, now: Stamp) -> Option<Duration> {
        delays::pace::idle_for(self, now)
    }

    /// Returns all stalls, worst first.
    pub fn stalls(&self, now: Stamp) -> Vec<Stall> {
        StallFinder::new(self).find_all(now)
    }

    /// Estimates the end of the update, or returns the reason why there is no estimate.
    pub fn estimate(&self, now: Stamp) -> Result<Estimate, String> {
        Estimator::new(self).estimate(now)
    }

    /// Returns what the nodes reported when they were last read, unless the update has moved since.
    pub fn quotes(&self) -> &[Quote] {
        &self.quotes.current
    }

    /// Returns the PDBs that will block pending nodes, earliest first.
    pub fn expected_blocks(&self) -> &[ExpectedBlock] {
        if self.is_rolling() { &self.outlook.blocks } else { &[] }
    }

    /// Returns the applications that the remaining drains will harm, lasting losses first.
    pub fn expected_losses(&self) -> &[ExpectedLoss] {
        if self.is_rolling() { &self.outlook.losses } else { &[] }
    }

    /// Returns the first PDB that will block `node`.
    pub fn expected_block_at(&self, node: &NodeName) -> Option<&ExpectedBlock> {
        self.expected_blocks().iter().find(|block| block.nodes.contains(node))
    }

    /// Returns all nodes that the update has yet to finish if `budget` will block one of them, and none
    /// otherwise.
    pub fn nodes_ahead_of(&self, budget: &BudgetKey) -> PendingNodes {
        if !self.expected_blocks().iter().any(|block| block.budget == *budget) {
            return PendingNodes::default();
        }
        let is_ahead = |track: &&NodeTracker| track.is_pending() || track.may_be_draining();
        let tracks = self.fleet.counted().filter(is_ahead);
        PendingNodes::new(
            tracks.map(|track| (&track.name, track.now.version.as_str(), track.now.boot_id.as_str())),
        )
    }

    /// Returns what the update has done to the applications.
    pub fn applications(&self) -> &AppRecord {
        &self.apps.record
    }

    /// Returns when the update began, if the cluster was seen at rest before. Nodes may have been rebooted shortly
    /// before that, but nothing else suggests that it was the same update.
    pub fn began_from_rest(&self) -> Option<Stamp> {
        let follows_first_sight = |began: &Stamp| self.coverage.missed.is_none_or(|it| it.until < *began);
        if self.fleet.was_mixed { None } else { self.began().filter(follows_first_sight) }
    }

    /// Returns whether other workloads depend on `app`, so that its failure may explain theirs.
    pub fn is_system(&self, app: &Application) -> bool {
        self.apps.is_system(app)
    }

    /// Returns whether the pods cannot be read, so that [`Self::applications`] proves nothing.
    pub fn are_applications_unknown(&self) -> bool {
        self.apps.is_unobserved
    }

    /// Returns whether an application is down or degraded because of the update.
    pub fn has_harmed_applications(&self) -> bool {
        self.apps.record.caused().any(|outage| !outage.is_over)
    }

    /// Returns the worst current outage that is more than the ordinary effect of a drain.
    pub fn worst_outage(&self) -> Option<&AppOutage> {
        let has_ended = matches!(self.stage, UpdateStage::Ended { .. });
        self.apps.record.current().into_iter().find(|outage| outage.is_notable() || has_ended)
    }

    /// Returns whether moved applications still have time to recover.
    fn awaits_applications(&self, now: Stamp) -> bool {
        self.apps.is_settling(self.fleet.last_completion(), now)
    }

    /// Returns what is unhealthy now, besides the outages in [`Self::applications`].
    pub fn faults(&self) -> impl Iterator<Item = &Fault> {
        let of_nodes = self.node_health.faults.iter().chain(&self.node_health.problems);
        of_nodes.chain(&self.apps.faults).chain(&self.surveys.faults)
    }

    /// Returns the periods in which nodes were not Ready, except for their own updates.
    pub fn node_outages(&self) -> impl Iterator<Item = &NodeOutage> {
        self.node_health.unplanned_outages()
    }

    /// Describes the updated nodes that are in an unplanned outage now.
    pub fn failing_nodes(&self) -> impl Iterator<Item = (&NodeName, String)> {
        self.node_health.returns.current_outages()
    }

    pub fn unobserved_periods(&self) -> Vec<UnobservedPeriod> {
        let (began, until) = match self.stage {
            UpdateStage::Idle => return Vec::new(),
            UpdateStage::Rolling { began } => (began, self.coverage.seen.unwrap_or(began)),
            UpdateStage::Ended { began, at, .. } => (began, self.coverage.judged_at.unwrap_or(at)),
        };
        self.coverage.unobserved(began, until)
    }

    /// Returns the result once there is nothing left to watch. That includes a cluster that had the user's
    /// target all along.
    pub fn result(&self) -> Option<UpdateEnd> {
        let (done, total) = self.progress();
        match self.stage {
            UpdateStage::Ended { how, .. } if self.is_recognized() => Some(how),
            UpdateStage::Idle if self.args.is_explicit() && done == total && total > 0 => {
                Some(Ending::new(self).result())
            }
            UpdateStage::Idle | UpdateStage::Rolling { .. } | UpdateStage::Ended { .. } => None,
        }
    }

    /// Returns the faults of the nodes that are not Ready, while one of them still has time to become so.
    pub fn awaited_faults(&self, now: Stamp) -> &[Fault] {
        if self.node_health.is_settling(now) { &self.node_health.faults } else { &[] }
    }

    /// Returns how long nothing has happened to the nodes of the update.
    fn idle_time(&self, began: Stamp, now: Stamp) -> Duration {
        let surges = self
            .fleet
            .surge_nodes()
            .filter(|track| !track.is_skipped)
            .map(|track| track.moved.max(track.since));
        self.coverage
            .gaps
            .observed_time(surges.chain(self.fleet.totals().changed).fold(began, Stamp::max), now)
    }

    fn facts(&self) -> Facts<'_> {
        let Self { args, selector, stage, target, driver, .. } = self;
        Facts { args, selector: selector.as_ref(), stage: *stage, target, driver }
    }

    fn scope(&self) -> Scope<'_> {
        Scope { facts: self.facts(), fleet: &self.fleet }
    }
}

#[cfg(test)]
pub(crate) mod tests;
