//! Tracks the identity, phase and timings of one node during a rolling update.

use super::identity::{IdentityChange, NodeIdentity};
use super::markers::UpdateMarkers;
use super::phase::{NodePhase, Role};
use super::surge::Arrival;
use crate::base::ids::NodeName;
use crate::base::text::{pluralize, prefixed};
use crate::base::time::{Stamp, format_duration};
use crate::cluster::node::{NodeRow, Readiness, ZONE_LABEL};
use crate::cluster::state::ClusterState;
use crate::observe::timing::POD_MOVE;
use crate::observe::watched_update::ObserveContext;
use crate::observe::watched_update::delays::drain::DrainProgress;
use crate::observe::watched_update::delays::standstill::Standstill;
use crate::observe::watched_update::delays::tool_pod::FailingToolPod;
use crate::observe::watched_update::extent::driver::describe_holder;
use crate::observe::watched_update::summary::describe::format_times;
use crate::observe::watched_update::summary::timeline::{Entries, TimelineEntry, TimelineEvent};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// At the first observation, an older cordon is considered unrelated unless there is other evidence of an
/// update.
const STALE_CORDON_AGE: Duration = Duration::from_hours(1);

/// The observed state of one node in a rolling update.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeTracker {
    pub name: NodeName,
    pub role: Role,
    pub zone: Option<String>,
    pub created: Option<Stamp>,
    /// The node's identity at the start of the rolling update.
    pub start: NodeIdentity,
    /// The node's identity at the start of its current update, or its last known identity between updates.
    #[serde(rename = "turn")]
    pub baseline: NodeIdentity,
    /// The node's current identity.
    pub now: NodeIdentity,
    pub phase: NodePhase,
    /// When the current phase began.
    pub since: Stamp,
    /// When the node's current or last update began.
    pub entered: Option<Stamp>,
    /// The time spent in each completed phase.
    pub spent: BTreeMap<NodePhase, Duration>,
    /// The total duration of the PDB blocks that have ended.
    pub blocked: Duration,
    /// How long after `entered` the node had no pod left to evict.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub emptied_after: Option<Duration>,
    /// The number of completed updates.
    #[serde(rename = "turns")]
    pub updates: u32,
    /// The duration of the last completed update.
    pub took: Option<Duration>,
    pub done_at: Option<Stamp>,
    /// The properties that the last update changed.
    pub changed: Vec<IdentityChange>,
    /// How many times the node was briefly not Ready outside an update.
    pub flaps: u32,
    pub load: DrainProgress,
    /// When the node last made progress.
    pub moved: Stamp,
    pub marks: UpdateMarkers,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) config: Option<super::configs::ConfigState>,
    /// Who cordoned the node.
    pub holder: Option<String>,
    /// The node that this one replaced.
    pub replaces: Option<NodeName>,
    /// Whether this is a surge node that has not replaced a node yet.
    pub is_extra: bool,
    /// Whether the Node object was deleted.
    pub is_gone: bool,
    pub readiness: Readiness,
    /// The kubelet's reason for not being Ready.
    #[serde(skip)]
    pub ready_message: crate::base::shared::Unstored<Option<String>>,
    /// Whether the node was cordoned before the rolling update began.
    pub was_cordoned: bool,
    /// Whether that cordon is known not to be the tool's, which may therefore leave it in place.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_earlier_cordon: bool,
    /// Whether a tool's lock or object names the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_claimed: bool,
    /// What the drain forecast finds, while the node's drain stands still.
    #[serde(skip)]
    pub(crate) standstill: crate::base::shared::Unstored<Option<Box<Standstill>>>,
    /// Whether the node was not Ready before the rolling update began or, if it is new, has never been Ready.
    #[serde(rename = "was_ill")]
    pub was_unready: bool,
    /// Whether the node was created or became Ready after the start time that the user specified.
    #[serde(rename = "had_turn")]
    pub was_updated: bool,
    /// Whether a pitstop roll has marked the node.
    pub was_listed: bool,
    /// Whether the node was already being updated at the first observation.
    pub midway: bool,
    /// Whether the update is a single-node pitstop run.
    #[serde(default, rename = "is_single")]
    pub is_single_node_run: bool,
    pub had_cordon: bool,
    pub(crate) has_drained: bool,
    #[serde(rename = "is_block_told")]
    pub(crate) is_block_reported: bool,
    pub(super) down_since: Option<Stamp>,
    pub(crate) just_ended: bool,
    /// How many times the node lost readiness after returning during its current update.
    #[serde(default)]
    pub lapses: u32,
    /// When the node first lost readiness after returning.
    pub(crate) lapsed: Option<Stamp>,
    /// The node pool. A replacement counts toward the pool of the node that it replaced.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pool: Option<String>,
    /// When the node joined, if it is or was a surge node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) arrival: Option<Arrival>,
    /// Whether the update has passed by the node's role or pool.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_skipped: bool,
    /// Whether the update is evidently at other pools, and nothing shows that it includes this one.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_in_other_pool: bool,
    /// Whether an Event shows that a tool would work on the node if a pod or a PDB allowed it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_held_back: bool,
    /// Whether the node is cordoned or has a taint that takes the place of a cordon.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_unschedulable: bool,
    /// Whether something other than a cordon shows that the node is being updated.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) has_evidence: bool,
    /// Whether Karpenter started the node's current or last update.
    #[serde(default, rename = "is_disrupted", skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_karpenter_update: bool,
    /// Whether a tool's drain got stuck, which is worth following even for a single node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) was_stuck: bool,
    /// Whether an autoscaler removed the node during the update without replacing it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_retired: bool,
    /// The pod through which a tool works on the node, if it is failing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tool_pod: Option<Box<FailingToolPod>>,
}

impl NodeTracker {
    /// Returns whether a tool has cordoned, marked or created the node. Any other node that goes down has
    /// failed.
    pub fn is_claimed_by_tool(&self) -> bool {
        self.had_cordon || self.marks.at_work.is_some() || self.replaces.is_some() || self.is_extra
    }

    /// Starts tracking a node.
    pub(crate) fn new(row: &NodeRow, now: Stamp) -> Self {
        let mut track = Self { name: row.name.clone(), since: now, moved: now, ..Self::default() };
        track.read_row(row);
        (track.start, track.baseline) = (track.now.clone(), track.now.clone());
        track
    }

    /// Copies the properties that come directly from the Node object.
    fn read_row(&mut self, row: &NodeRow) {
        self.role = Role::of(row);
        let zone = row.labels.get(ZONE_LABEL);
        if zone != self.zone.as_deref() {
            self.zone = zone.map(str::to_owned);
        }

        // A recreated Node object may get its labels late, so a missing label changes nothing.
        let pool = row.pool().filter(|pool| self.replaces.is_none() && Some(*pool) != self.pool.as_deref());
        if let Some(pool) = pool {
            self.pool = Some(pool.to_owned());
        }
        self.created = row.created;

        if !self.now.matches(row) {
            self.now = NodeIdentity::from_row(row);
        }
        self.marks = UpdateMarkers::of(row);
        self.is_unschedulable = row.cordoned || self.marks.blocks_scheduling;
        self.readiness = row.readiness;
        *self.ready_message = row.ready_message.clone();
    }

    /// Returns whether the state of `row` has been observed.
    pub(crate) fn reflects(&self, row: &NodeRow) -> bool {
        let marks = UpdateMarkers::of(row);
        (row.cordoned || marks.blocks_scheduling, row.readiness) == (self.is_unschedulable, self.readiness)
            && marks == self.marks
            && self.now.matches(row)
    }

    /// Returns whether the node has been updated or is being updated.
    pub(crate) fn is_touched(&self) -> bool {
        self.updates > 0 || self.phase.is_unfinished()
    }

    /// Determines at the first observation whether the node's cordon or unreadiness predates the rolling
    /// update.
    pub(crate) fn classify_initial_state(&mut self, row: &NodeRow, now: Stamp, is_evident: bool) {
        let note = row.cordon.as_ref();
        let is_pitstop_cordon = note.is_some_and(|note| note.run.is_some());
        let is_recent =
            note.and_then(|note| note.since).is_some_and(|since| now.since(since) < STALE_CORDON_AGE)
                || is_pitstop_cordon;
        let is_updating = is_recent || self.marks.at_work.is_some() || is_evident || is_changing(row);
        self.was_cordoned = self.is_unschedulable && !is_updating;
        self.midway = self.is_unschedulable && is_updating;
        self.was_unready = !row.is_ready() && !self.midway;
    }

    /// Returns how long the node has been in its current phase.
    pub fn time_in_phase(&self, now: Stamp) -> Duration {
        now.since(self.since)
    }

    /// Returns the duration of the current update so far, or that of the last completed one.
    pub fn update_duration(&self, now: Stamp) -> Option<Duration> {
        match (self.phase.is_unfinished(), self.entered) {
            (true, Some(entered)) => Some(now.since(entered)),
            _ => self.took,
        }
    }

    /// Returns the time blocked by PDBs, including an ongoing block that has been reported.
    pub fn blocked_duration(&self, now: Stamp) -> Duration {
        let ongoing = self.load.blocking().filter(|_| self.is_block_reported);
        self.blocked + ongoing.map_or(Duration::ZERO, |block| now.since(block.since))
    }

    /// Updates the state from the node's row, unless its Node object was deleted, and advances its phase.
    pub(crate) fn observe(&mut self, ctx: &ObserveContext<'_>, entries: &mut Entries) {
        if self.is_retired {
            return;
        }

        let ObserveContext { cluster, mut last, now, .. } = *ctx;
        if self.observe_tools(cluster) {
            // The cordon began before the previous observation, which took it to be unrelated.
            last = Stamp(0);
        }

        let row = cluster.nodes.get(&self.name);
        if let Some(row) = row {
            let was_marked = self.marks.to_come.is_some();
            self.read_row(row);
            // kured removes its annotation as it lets go, which is seen sooner than the end of its claim.
            if was_marked && self.marks.to_come.is_none() && self.phase == NodePhase::Ready {
                self.is_claimed = false;
            }

            self.was_listed |= self.marks.is_listed;
            self.was_cordoned &= row.cordoned && !self.marks.blocks_scheduling;
            self.has_earlier_cordon &= row.cordoned && !self.marks.blocks_scheduling;
            self.was_unready &= !row.is_ready();
            self.holder = row.cordon.as_ref().map(|note| describe_holder(&note.holder).to_owned());
            self.update_drain(now, cluster, entries);
            self.was_cordoned |= self.has_earlier_cordon && (self.is_claimed || self.seems_released(now));
        }

        // Its cordon may have come first, and was taken for the start of an update.
        if self.marks.is_interrupted && self.phase.is_unfinished() {
            self.phase = NodePhase::Waiting;
            self.had_cordon = false;
            self.has_evidence = false;
        }

        let next = self.next_phase(row, now, ctx);
        // Prefer the object's own timestamp if it is later than the previous observation.
        let stamp =
            phase_timestamp(row, next).filter(|stamp| *stamp > last).map_or(now, |stamp| stamp.min(now));
        if next != self.phase {
            self.transition(next, stamp, row, entries);
        } else if !next.is_unfinished() {
            self.observe_idle(row, now, ctx.is_rolling);
        }

        let run = row.and_then(|row| row.cordon.as_ref()?.run.as_ref());
        self.is_single_node_run |=
            self.phase.is_unfinished() && run.is_some() && !self.was_listed && !self.has_earlier_cordon;
        self.note_evidence();
    }

    /// Returns whether a tool that leaves no claim has had time to uncordon the node since its return.
    fn seems_released(&self, now: Stamp) -> bool {
        let is_marked = self.marks.at_work.is_some() || self.marks.is_listed;
        self.phase == NodePhase::Ready && !is_marked && self.time_in_phase(now) >= POD_MOVE
    }

    /// Returns whether the node is cordoned and not Ready. It is then not done, whatever it runs.
    pub(crate) fn is_out_of_service(&self) -> bool {
        self.is_unschedulable && self.readiness != Readiness::Ready && !self.is_retired
    }

    /// Ends the drain of a deleted node. Its remaining pods were not evicted, and its block did not clear.
    pub(super) fn abandon_drain(&mut self, now: Stamp) {
        if self.load.left > self.load.leaving {
            self.blocked = self.blocked_duration(now);
            self.is_block_reported = false;
            self.load = DrainProgress::default();
        }
    }

    fn update_drain(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let is_idle = !self.phase.is_unfinished() && (!self.is_unschedulable || self.was_cordoned);
        if !cluster.has_pods_and_budgets() || (is_idle && !self.is_unschedulable) {
            let load = std::mem::take(&mut self.load);
            self.load = if is_idle { DrainProgress::default() } else { load.into_unknown() };
            return;
        }

        let before = (self.load.left, self.load.leaving);
        let previous_block = self.load.blocking().map(|block| (block.since, block.describe()));
        let mut progress = std::mem::take(&mut self.load).refreshed(&self.name, now, cluster);
        // Karpenter evicts critical pods only after all others have left.
        progress.is_held |= self.marks.has_karpenter_taint && progress.block.is_some();
        if before != (progress.left, progress.leaving) {
            self.moved = now;
        }

        // Someone has started to drain a node that was cordoned long ago.
        if self.was_cordoned && progress.leaving > 0 {
            self.was_cordoned = false;
            self.has_earlier_cordon = true;
        }

        if self.is_block_reported && progress.blocking().is_none() {
            self.is_block_reported = false;
            self.moved = now;
            if let Some((since, description)) = previous_block {
                self.blocked += now.since(since);
                let lasted = format_duration(now.since(since));
                let text = format!("{}: no longer {description} after {lasted}", self.name);
                entries.push(self.timeline_entry(now, TimelineEvent::Unblocked, text));
            }
        }

        self.load = progress;
        if matches!(self.phase, NodePhase::Cordoned | NodePhase::Draining) {
            let elapsed = self.emptied_after.or(self.entered.map(|entered| now.since(entered)));
            self.emptied_after = elapsed.filter(|_| self.load.left == 0);
        }

        let is_drained = self.load.left == 0 && self.load.total > 0;
        if self.phase == NodePhase::Draining && is_drained && !self.has_drained {
            self.has_drained = true;
            let took = self.entered.map(|entered| format!(" in {}", format_duration(now.since(entered))));
            let text = format!("{} drained{}", self.name, took.unwrap_or_default());
            entries.push(self.timeline_entry(now, TimelineEvent::Drained, text));
        }
    }

    fn next_phase(&self, row: Option<&NodeRow>, now: Stamp, ctx: &ObserveContext<'_>) -> NodePhase {
        use NodePhase as P;

        let is_updating = self.phase.is_unfinished();
        let or_failed = |phase: NodePhase| {
            // Time without cluster data does not count toward the timeout.
            let timed_out = phase == P::Down
                && self.phase == P::Down
                && ctx.is_live
                && !self.has_left_another_pool()
                && ctx.gaps.observed_time(self.since, now) > ctx.down_timeout;
            if timed_out || self.phase == P::Failed { P::Failed } else { phase }
        };

        let Some(row) = row else { return or_failed(P::Down) };
        // A scale-down is no update, even if the autoscaler cordons the node.
        if self.marks.is_surplus && !is_updating {
            return self.phase;
        }

        let has_changed = self.baseline.differs_from(&self.now);
        // An earlier cordon counts only while a tool holds the node.
        let is_cordoned = self.is_unschedulable && (!self.was_cordoned || self.is_claimed);
        if self.marks.failed.is_some() && (is_updating || is_cordoned || is_changing(row)) {
            return P::Failed;
        }

        let shows_update = has_changed || self.had_cordon;
        match (row.is_ready(), is_cordoned) {
            (false, _) if is_updating && (has_changed || self.phase == P::Back) => P::Back,
            (false, _) if is_updating || (is_cordoned && !self.was_unready) => or_failed(P::Down),
            (false, false) if ctx.is_rolling && !self.was_unready => P::Down,
            (true, true) => self.cordoned_phase(has_changed),
            // The update is not finished while the driver marks it as in progress.
            (true, false) if is_updating && self.marks.at_work.is_some() && shows_update => P::Ready,
            // pitstop removes its taint after the final check of the node.
            (true, false) if is_updating && self.marks.is_listed && self.is_serviced(has_changed) => P::Ready,
            (true, false) if is_updating => P::Done,
            _ => self.phase,
        }
    }

    /// Returns the phase of a node that is Ready and cordoned, which is the case both before and after it is
    /// serviced.
    fn cordoned_phase(&self, has_changed: bool) -> NodePhase {
        use NodePhase as P;
        let is_evicting = self.load.evicted() > 0 || self.load.leaving > 0;
        match self.phase {
            P::Back | P::Ready | P::Failed => P::Ready,
            _ if has_changed && self.phase.is_unfinished() => P::Ready,
            // A restart of the API server or kubelet makes the node briefly unreachable. It has not been
            // serviced yet.
            P::Down | P::Draining => P::Draining,
            _ if is_evicting || self.marks.has_karpenter_taint => P::Draining,
            _ => P::Cordoned,
        }
    }

    /// Returns whether the node has changed or was drained. An update may change nothing visible in the API,
    /// whereas a postponed node still has its pods.
    fn is_serviced(&self, has_changed: bool) -> bool {
        let is_empty = self.load.is_known && self.load.left == 0;
        has_changed || self.phase == NodePhase::Ready || (self.had_cordon && (self.has_drained || is_empty))
    }

    /// Returns whether the node's last update was really a crash: only its boot ID changed, and it had
    /// neither a cordon nor a tool's marker.
    pub(crate) fn has_crashed(&self) -> bool {
        !self.had_cordon && self.changed == [IdentityChange::Boot] && self.marks.tool().is_none()
    }

    fn transition(&mut self, next: NodePhase, at: Stamp, row: Option<&NodeRow>, entries: &mut Entries) {
        let before = self.phase;
        if before.is_unfinished() {
            *self.spent.entry(before).or_default() += at.since(self.since);
        } else {
            self.start_update(at);
        }
        self.had_cordon |= matches!(next, NodePhase::Cordoned | NodePhase::Draining);

        let is_lapse = before == NodePhase::Ready && matches!(next, NodePhase::Back | NodePhase::Down);
        if is_lapse {
            self.lapses += 1;
            self.lapsed = self.lapsed.or(Some(at));
        }

        let elapsed = at.since(self.since);
        self.phase = next;
        self.since = at;
        self.moved = at;

        if next == NodePhase::Done {
            self.finish_update(at, entries);
            return;
        }

        let (event, text) = if is_lapse && row.is_some() {
            let times = format_times(self.lapses);
            (TimelineEvent::Flapped, format!("{} became NotReady {times} since it came back", self.name))
        } else {
            self.describe_phase(before, elapsed, row.is_none())
        };
        entries.push(self.timeline_entry(at, event, text));
    }

    fn start_update(&mut self, at: Stamp) {
        self.entered = Some(at);
        self.spent.clear();
        self.emptied_after = None;
        self.blocked = Duration::ZERO;
        // A tool that finds the node cordoned has no need to cordon it.
        self.had_cordon = self.was_cordoned && self.marks.tool().is_some();
        self.has_drained = false;
        self.is_block_reported = false;
        self.is_single_node_run = false;
        self.is_karpenter_update = false;
        self.lapses = 0;
        self.lapsed = None;
        self.load.total = self.load.left;
    }

    /// Handles a node that is Ready and schedulable again after an update or a flap. Whether it reached the
    /// target is evaluated later.
    fn finish_update(&mut self, at: Stamp, entries: &mut Entries) {
        let changed = self.baseline.changes(&self.now);
        let is_flap = changed.is_empty() && !self.had_cordon;
        if is_flap {
            self.flaps += 1;
            let downtime = self.spent.values().sum();
            let text = format!("{} was NotReady for {}", self.name, format_duration(downtime));
            entries.push(self.timeline_entry(at, TimelineEvent::Flapped, text));
            self.entered = None;
            return;
        }

        self.took = self.entered.map(|entered| at.since(entered));
        self.changed = changed;
        self.just_ended = true;
        if self.is_block_reported {
            self.blocked = self.blocked_duration(at);
            self.is_block_reported = false;
        }
    }

    /// Handles a node that is not being updated. Any change of identity is recorded as an update whose start
    /// was missed.
    fn observe_idle(&mut self, row: Option<&NodeRow>, now: Stamp, is_rolling: bool) {
        if row.is_some_and(NodeRow::is_ready) {
            if self.baseline.differs_from(&self.now) {
                let from = self.down_since.unwrap_or(now);
                self.start_update(from);
                self.took = Some(now.since(from));
                self.changed = self.baseline.changes(&self.now);
                self.since = now;
                self.just_ended = true;
            }
            self.down_since = None;
        } else if !is_rolling {
            self.down_since = self.down_since.or_else(|| row.and_then(|row| row.ready_since)).or(Some(now));
        }
    }

    /// Builds a timeline entry for this node.
    pub(crate) fn timeline_entry(&self, at: Stamp, event: TimelineEvent, text: String) -> TimelineEntry {
        TimelineEntry { node: Some(self.name.clone()), ..TimelineEntry::new(at, event, text) }
    }

    /// Describes the phase that the node has just entered, after it spent `span` in the phase `before`.
    fn describe_phase(&self, before: NodePhase, span: Duration, is_deleted: bool) -> (TimelineEvent, String) {
        let name = &self.name;
        let pods = match pluralize(usize::try_from(self.load.total).unwrap_or(0), "pod") {
            pods if self.load.is_known => format!("{pods} to evict"),
            _ => "pod count unknown".to_owned(),
        };

        match self.phase {
            NodePhase::Cordoned if self.has_earlier_cordon => {
                (TimelineEvent::Cordoned, format!("updating {name}, which was already cordoned; {pods}"))
            }
            NodePhase::Cordoned if self.marks.blocks_scheduling && self.holder.is_none() => {
                let by = prefixed(" by ", self.marks.tool());
                (TimelineEvent::Cordoned, format!("{name} tainted{by}; {pods}"))
            }
            NodePhase::Cordoned => {
                let by = self.holder.as_ref().map(|holder| format!(" by {holder}")).unwrap_or_default();
                (TimelineEvent::Cordoned, format!("{name} cordoned{by}; {pods}"))
            }
            NodePhase::Draining => (TimelineEvent::Draining, format!("draining {name}: {pods}")),
            NodePhase::Down if is_deleted => {
                (TimelineEvent::Down, format!("{name} is down: Node object deleted"))
            }
            NodePhase::Down => {
                let state = if self.readiness == Readiness::Unknown { "unreachable" } else { "NotReady" };
                (TimelineEvent::Down, format!("{name} is down: {state}"))
            }
            NodePhase::Back => {
                let changes = self.baseline.describe_changes(&self.now);
                let reason = prefixed("; ", self.ready_message.as_ref());
                (TimelineEvent::Back, format!("{name} is back but not Ready yet: {changes}{reason}"))
            }
            NodePhase::Ready => {
                let after = prefixed(" after ", (before == NodePhase::Down).then(|| format_duration(span)));
                (TimelineEvent::Ready, format!("{name} is Ready again{after}"))
            }
            NodePhase::Failed => {
                let reason = self.marks.failed.clone();
                let reason = reason.unwrap_or_else(|| format!("still down after {}", format_duration(span)));
                (TimelineEvent::Failed, format!("{name} failed: {reason}"))
            }
            NodePhase::Waiting | NodePhase::Done => (TimelineEvent::Done, format!("{name} is done")),
        }
    }
}

fn is_changing(row: &NodeRow) -> bool {
    row.config.as_ref().is_some_and(|config| config.is_changing())
}

fn phase_timestamp(row: Option<&NodeRow>, phase: NodePhase) -> Option<Stamp> {
    let row = row?;
    match phase {
        NodePhase::Cordoned | NodePhase::Draining => row.cordon.as_ref().and_then(|note| note.since),
        NodePhase::Down | NodePhase::Ready | NodePhase::Done => row.ready_since,
        NodePhase::Waiting | NodePhase::Back | NodePhase::Failed => None,
    }
}
