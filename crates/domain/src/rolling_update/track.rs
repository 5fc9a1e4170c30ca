//! Tracks the identity, phase and timings of one node during a rolling update.

use super::Limits;
use super::identity::{Identity, IdentityChange};
use super::load::DrainLoad;
use super::marks::Marks;
use super::phase::{Role, TurnPhase};
use super::timeline::{Event, TimelineEntry};
use super::words::times;
use crate::cluster::ClusterState;
use crate::ids::NodeName;
use crate::node::{NodeRow, Readiness};
use crate::text::count;
use crate::time::{Stamp, brief};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// At the first observation, an older cordon is considered unrelated unless there is other evidence of an update.
const OLD_CORDON: Duration = Duration::from_hours(1);
const ZONE: &str = "topology.kubernetes.io/zone";

/// The observed state of one node in a rolling update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Track {
    pub name: NodeName,
    pub role: Role,
    pub zone: Option<String>,
    pub created: Option<Stamp>,
    /// The node's identity at the start of the rolling update.
    pub start: Identity,
    /// The node's identity at the start of its current update, or its last known identity between updates.
    pub turn: Identity,
    /// The node's current identity.
    pub now: Identity,
    pub phase: TurnPhase,
    /// When the current phase began.
    pub since: Stamp,
    /// When the node's current or last update began.
    pub entered: Option<Stamp>,
    /// The time spent in each completed phase.
    pub spent: BTreeMap<TurnPhase, Duration>,
    /// The total duration of the PDB blocks that have ended.
    pub blocked: Duration,
    /// The number of completed updates.
    pub turns: u32,
    /// The duration of the last completed update.
    pub took: Option<Duration>,
    pub done_at: Option<Stamp>,
    /// The properties that the last update changed.
    pub changed: Vec<IdentityChange>,
    /// How many times the node was briefly not Ready outside an update.
    pub flaps: u32,
    pub load: DrainLoad,
    /// When the node last made progress.
    pub moved: Stamp,
    pub marks: Marks,
    /// Who cordoned the node.
    pub holder: Option<String>,
    /// The node that this one replaced.
    pub replaces: Option<NodeName>,
    /// Whether this is a surge node that has not replaced a node yet.
    pub is_extra: bool,
    /// Whether the Node object was deleted.
    pub is_gone: bool,
    pub readiness: Readiness,
    /// Whether the node was cordoned before the rolling update began.
    pub was_cordoned: bool,
    /// Whether the node was not Ready before the rolling update began.
    pub was_ill: bool,
    /// Whether the node was created or became Ready after the start time that the user specified.
    pub had_turn: bool,
    /// Whether a pitstop roll has marked the node.
    pub was_listed: bool,
    /// Whether the node was already being updated at the first observation.
    pub midway: bool,
    /// Whether the update is a single-node pitstop run.
    #[serde(default)]
    pub is_single: bool,
    pub(super) had_cordon: bool,
    pub(super) has_drained: bool,
    pub(super) is_block_told: bool,
    pub(super) down_since: Option<Stamp>,
    pub(super) just_ended: bool,
    /// How many times the node lost readiness after returning during its current update.
    #[serde(default)]
    pub lapses: u32,
    /// When the node first lost readiness after returning.
    #[serde(default)]
    pub(super) lapsed: Option<Stamp>,
}

impl Track {
    /// Starts tracking a node.
    pub(super) fn new(row: &NodeRow, now: Stamp) -> Self {
        let identity = Identity::of(row);
        Self {
            name: row.name.clone(),
            role: Role::of(row),
            zone: row.labels.get(ZONE).cloned(),
            created: row.created,
            start: identity.clone(),
            turn: identity.clone(),
            now: identity,
            phase: TurnPhase::Waiting,
            since: now,
            entered: None,
            spent: BTreeMap::new(),
            blocked: Duration::ZERO,
            turns: 0,
            took: None,
            done_at: None,
            changed: Vec::new(),
            flaps: 0,
            load: DrainLoad::default(),
            moved: now,
            marks: Marks::of(&row.foreign_locks, &row.taints),
            holder: None,
            replaces: None,
            is_extra: false,
            is_gone: false,
            readiness: row.readiness,
            was_cordoned: false,
            was_ill: false,
            had_turn: false,
            was_listed: false,
            midway: false,
            is_single: false,
            had_cordon: false,
            has_drained: false,
            is_block_told: false,
            down_since: None,
            just_ended: false,
            lapses: 0,
            lapsed: None,
        }
    }

    /// Determines at the first observation whether the node's cordon or unreadiness predates the rolling update.
    pub(super) fn set_apart(&mut self, row: &NodeRow, now: Stamp, is_evident: bool) {
        let note = row.cordon.as_ref();
        let is_ours = note.is_some_and(|note| note.run.is_some());
        let is_fresh =
            note.and_then(|note| note.since).is_some_and(|since| now.since(since) < OLD_CORDON) || is_ours;
        let is_in_work = is_fresh || self.marks.at_work.is_some() || is_evident;
        self.was_cordoned = row.cordoned && !is_in_work;
        self.midway = row.cordoned && is_in_work;
        self.was_ill = !row.is_ready() && !self.midway;
    }

    /// Continues tracking under the name of the replacement node.
    pub(super) fn rename(&mut self, row: &NodeRow) {
        if self.name != row.name {
            self.replaces = self.replaces.take().or_else(|| Some(self.name.clone()));
            self.name = row.name.clone();
        }
        self.is_gone = false;
        self.is_extra = false;
    }

    /// Returns how long the node has been in its current phase.
    pub fn in_phase(&self, now: Stamp) -> Duration {
        now.since(self.since)
    }

    /// Returns the duration of the current update so far, or that of the last completed one.
    pub fn turn_span(&self, now: Stamp) -> Option<Duration> {
        match (self.phase.is_in_turn(), self.entered) {
            (true, Some(entered)) => Some(now.since(entered)),
            _ => self.took,
        }
    }

    /// Returns the time blocked by PDBs, including an ongoing block that has been reported.
    pub fn blocked_span(&self, now: Stamp) -> Duration {
        let open = self.load.blocking().filter(|_| self.is_block_told);
        self.blocked + open.map_or(Duration::ZERO, |block| now.since(block.since))
    }

    /// Updates the state from the node's row and advances its phase. `row` is `None` if the Node object was deleted.
    pub(super) fn see(
        &mut self,
        row: Option<&NodeRow>,
        (last, now): (Stamp, Stamp),
        seen: &ClusterState,
        limits: &Limits<'_>,
        out: &mut Vec<TimelineEntry>,
    ) {
        if let Some(row) = row {
            self.role = Role::of(row);
            self.zone = row.labels.get(ZONE).cloned();
            self.created = row.created;
            self.now = Identity::of(row);
            self.marks = Marks::of(&row.foreign_locks, &row.taints);
            self.was_listed |= self.marks.is_listed;
            self.readiness = row.readiness;
            self.was_cordoned &= row.cordoned;
            self.was_ill &= !row.is_ready();
            self.holder = row.cordon.as_ref().map(|note| note.holder.clone());
            self.unload(row, now, seen, out);
        }
        let next = self.next(row, now, limits);
        // Prefer the object's own timestamp if it is later than the previous observation.
        let stamp = stamp_of(row, next).filter(|stamp| *stamp > last).map_or(now, |stamp| stamp.min(now));
        if next != self.phase {
            self.go(next, stamp, row, out);
        } else if !next.is_in_turn() {
            self.rest(row, now, limits.is_rolling);
        }
        let run = row.and_then(|row| row.cordon.as_ref()?.run.as_ref());
        self.is_single |= self.phase.is_in_turn() && run.is_some() && !self.was_listed;
    }

    fn unload(&mut self, row: &NodeRow, now: Stamp, seen: &ClusterState, out: &mut Vec<TimelineEntry>) {
        let is_idle = !self.phase.is_in_turn() && (!row.cordoned || self.was_cordoned);
        if !seen.knows_pods() || (is_idle && !row.cordoned) {
            self.load = if is_idle { DrainLoad::default() } else { std::mem::take(&mut self.load).unknown() };
            return;
        }
        let before = (self.load.left, self.load.leaving);
        let was_open = self.load.blocking().map(|block| (block.since, block.words()));
        let load = std::mem::take(&mut self.load).next(&self.name, now, seen);
        if before != (load.left, load.leaving) {
            self.moved = now;
        }
        // Someone has started to drain a node that was cordoned long ago.
        self.was_cordoned &= load.leaving == 0;
        if self.is_block_told && load.blocking().is_none() {
            self.is_block_told = false;
            self.moved = now;
            if let Some((since, words)) = was_open {
                self.blocked += now.since(since);
                let text = format!("{}: no longer {words}, after {}", self.name, brief(now.since(since)));
                out.push(self.line(now, Event::Unblocked, text));
            }
        }
        self.load = load;
        let is_drained = self.load.left == 0 && self.load.total > 0;
        if self.phase == TurnPhase::Draining && is_drained && !self.has_drained {
            self.has_drained = true;
            let took = self.entered.map(|entered| format!(" in {}", brief(now.since(entered))));
            let text = format!("{} is drained{}", self.name, took.unwrap_or_default());
            out.push(self.line(now, Event::Drained, text));
        }
    }

    fn next(&self, row: Option<&NodeRow>, now: Stamp, limits: &Limits<'_>) -> TurnPhase {
        use TurnPhase as P;
        let in_turn = self.phase.is_in_turn();
        let lost = |at: TurnPhase| {
            // Time without cluster data does not count toward the timeout.
            let is_late = at == P::Away
                && self.phase == P::Away
                && limits.is_live
                && limits.sight.seen(self.since, now) > limits.gone;
            if is_late || self.phase == P::Failed { P::Failed } else { at }
        };
        let Some(row) = row else { return lost(P::Away) };
        let is_anew = self.turn.is_anew(&self.now);
        let is_out = row.cordoned && !self.was_cordoned;
        if self.marks.failed.is_some() && (in_turn || is_out) {
            return P::Failed;
        }
        match (row.is_ready(), is_out) {
            (false, _) if in_turn && (is_anew || self.phase == P::Back) => P::Back,
            (false, _) if in_turn || (is_out && !self.was_ill) => lost(P::Away),
            (false, false) if limits.is_rolling && !self.was_ill => P::Away,
            (true, true) => self.out_of_scheduling(is_anew),
            // The update is not finished while the driver marks it as in progress.
            (true, false) if in_turn && self.marks.at_work.is_some() && self.has_turned(is_anew) => P::Ready,
            // pitstop removes its taint after the final check of the node.
            (true, false) if in_turn && self.marks.is_listed && self.is_serviced(is_anew) => P::Ready,
            (true, false) if in_turn => P::Done,
            _ => self.phase,
        }
    }

    /// Returns the phase of a node that is Ready and cordoned, which is the case both before and after it is serviced.
    fn out_of_scheduling(&self, is_anew: bool) -> TurnPhase {
        use TurnPhase as P;
        let is_emptying = self.load.gone() > 0 || self.load.leaving > 0;
        match self.phase {
            P::Back | P::Ready | P::Failed => P::Ready,
            _ if is_anew && self.phase.is_in_turn() => P::Ready,
            // A restart of the API server or kubelet makes the node briefly unreachable. It has not been serviced yet.
            P::Away | P::Draining => P::Draining,
            _ if is_emptying => P::Draining,
            _ => P::Cordoned,
        }
    }

    fn has_turned(&self, is_anew: bool) -> bool {
        is_anew || self.had_cordon
    }

    /// Returns whether the node has changed or was drained. An update may change nothing visible in the API, whereas a
    /// postponed node still has its pods.
    fn is_serviced(&self, is_anew: bool) -> bool {
        let is_empty = self.load.is_known && self.load.left == 0;
        is_anew || self.phase == TurnPhase::Ready || (self.had_cordon && (self.has_drained || is_empty))
    }

    /// Returns whether the node's last update was really a crash: only its boot ID changed, and it had neither a cordon
    /// nor a tool's marker.
    pub(super) fn has_crashed(&self) -> bool {
        !self.had_cordon && self.changed == [IdentityChange::Boot] && self.marks.tool().is_none()
    }

    fn go(&mut self, next: TurnPhase, at: Stamp, row: Option<&NodeRow>, out: &mut Vec<TimelineEntry>) {
        let before = self.phase;
        if before.is_in_turn() {
            *self.spent.entry(before).or_default() += at.since(self.since);
        } else {
            self.open(at);
        }
        self.had_cordon |= matches!(next, TurnPhase::Cordoned | TurnPhase::Draining);
        let is_lapse = before == TurnPhase::Ready && matches!(next, TurnPhase::Back | TurnPhase::Away);
        if is_lapse {
            self.lapses += 1;
            self.lapsed = self.lapsed.or(Some(at));
        }
        let away = at.since(self.since);
        self.phase = next;
        self.since = at;
        self.moved = at;
        if next == TurnPhase::Done {
            self.close(at, out);
            return;
        }
        let (event, text) = if is_lapse && row.is_some() {
            (
                Event::Flapped,
                format!("{} stopped being Ready {} since its return", self.name, times(self.lapses)),
            )
        } else {
            self.words_of(next, before, away, row)
        };
        out.push(self.line(at, event, text));
    }

    fn open(&mut self, at: Stamp) {
        self.entered = Some(at);
        self.spent.clear();
        self.blocked = Duration::ZERO;
        self.had_cordon = false;
        self.has_drained = false;
        self.is_block_told = false;
        self.is_single = false;
        (self.lapses, self.lapsed) = (0, None);
        self.load.total = self.load.left;
    }

    /// Handles a node that is Ready and schedulable again after an update or a flap. Whether it reached the target is
    /// evaluated later.
    fn close(&mut self, at: Stamp, out: &mut Vec<TimelineEntry>) {
        let changed = self.turn.changes(&self.now);
        let is_silence = changed.is_empty() && !self.had_cordon;
        if is_silence {
            self.flaps += 1;
            let gone = self.spent.values().sum();
            let text = format!("{} was not Ready for {}", self.name, brief(gone));
            out.push(self.line(at, Event::Flapped, text));
            self.entered = None;
            return;
        }
        self.took = self.entered.map(|entered| at.since(entered));
        self.changed = changed;
        self.just_ended = true;
        if self.is_block_told {
            self.blocked = self.blocked_span(at);
            self.is_block_told = false;
        }
    }

    /// Handles a node that is not being updated. Any change of identity is recorded as an update whose start was
    /// missed.
    fn rest(&mut self, row: Option<&NodeRow>, now: Stamp, is_rolling: bool) {
        if row.is_some_and(NodeRow::is_ready) {
            if self.turn.is_anew(&self.now) {
                let from = self.down_since.unwrap_or(now);
                self.open(from);
                self.took = Some(now.since(from));
                self.changed = self.turn.changes(&self.now);
                self.since = now;
                self.just_ended = true;
            }
            self.down_since = None;
        } else if !is_rolling {
            self.down_since = self.down_since.or_else(|| row.and_then(|row| row.ready_since)).or(Some(now));
        }
    }

    /// Builds a timeline entry for this node.
    pub(super) fn line(&self, at: Stamp, event: Event, text: String) -> TimelineEntry {
        TimelineEntry { at, event, node: Some(self.name.clone()), text }
    }

    fn words_of(
        &self,
        next: TurnPhase,
        before: TurnPhase,
        span: Duration,
        row: Option<&NodeRow>,
    ) -> (Event, String) {
        let name = &self.name;
        let pods = match count(usize::try_from(self.load.total).unwrap_or(0), "pod") {
            pods if self.load.is_known => format!("{pods} to move"),
            _ => "its pods are unknown".to_owned(),
        };
        match next {
            TurnPhase::Cordoned => {
                let by = self.holder.as_ref().map(|holder| format!(" by {holder}")).unwrap_or_default();
                (Event::Cordoned, format!("{name} is cordoned{by}; {pods}"))
            }
            TurnPhase::Draining => (Event::Draining, format!("pods leave {name}: {pods}")),
            TurnPhase::Away if row.is_none() => {
                (Event::Away, format!("{name} is away: its Node object is removed"))
            }
            TurnPhase::Away => {
                let how = if self.readiness == Readiness::Unknown { "silent" } else { "NotReady" };
                (Event::Away, format!("{name} is away: {how}"))
            }
            TurnPhase::Back => {
                let what = self.turn.words(&self.now);
                (Event::Back, format!("{name} is back, not Ready yet: {what}"))
            }
            TurnPhase::Ready => {
                let after =
                    if before == TurnPhase::Away { format!(" after {}", brief(span)) } else { String::new() };
                (Event::Ready, format!("{name} is Ready again{after}"))
            }
            TurnPhase::Failed => {
                let why = self.marks.failed.clone();
                let why = why.unwrap_or_else(|| format!("it has not come back for {}", brief(span)));
                (Event::Failed, format!("{name} failed: {why}"))
            }
            TurnPhase::Waiting | TurnPhase::Done => (Event::Done, format!("{name} is done")),
        }
    }
}

fn stamp_of(row: Option<&NodeRow>, phase: TurnPhase) -> Option<Stamp> {
    let row = row?;
    match phase {
        TurnPhase::Cordoned | TurnPhase::Draining => row.cordon.as_ref().and_then(|note| note.since),
        TurnPhase::Away | TurnPhase::Ready | TurnPhase::Done => row.ready_since,
        TurnPhase::Waiting | TurnPhase::Back | TurnPhase::Failed => None,
    }
}
