//! The timeline chart of an update: a row per node and a bar per phase. The console draws it, and reports
//! include it.

use super::impact::{AppOutage, AppRecord};
use super::watched_update::{NodePhase, NodeTracker, WatchedUpdate};
use crate::base::ids::NodeName;
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_age, format_duration};
use std::collections::BTreeMap;
use std::time::Duration;

enum_table! {
    /// What a bar stands for.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
    pub enum BarKind {
        /// Checks, a patch or anything else that has no bar of its own.
        Other => "other",
        Drain => "drain",
        Blocked => "blocked",
        /// Empty and still Ready. A quick reboot passes without the node ever being reported as down.
        Drained => "drained",
        Down => "down",
        Verify => "verify",
        Expected => "expected",
        AppDegraded => "degraded",
        AppDown => "outage",
    }

    /// Returns the name in a legend.
    pub fn label(self) -> &'static str;
}

impl BarKind {
    pub(crate) fn of_phase(phase: NodePhase) -> Self {
        match phase {
            NodePhase::Cordoned | NodePhase::Draining => Self::Drain,
            NodePhase::Down | NodePhase::Back | NodePhase::Failed => Self::Down,
            NodePhase::Ready => Self::Verify,
            NodePhase::Waiting | NodePhase::Done => Self::Other,
        }
    }
}

/// A period in a node's update.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Bar {
    pub kind: BarKind,
    pub from: Stamp,
    pub to: Stamp,
}

/// The state of a node, ordered from most to least in need of attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum RowState {
    Failed,
    Active,
    WillBlock,
    Pending,
    Skipped,
    Done,
}

/// One node or application of the chart.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChartRow {
    pub node: NodeName,
    /// The node's pool, or else its role.
    pub group: String,
    pub state: RowState,
    /// The bars in chronological order. There are none if the node's times are unknown.
    pub bars: Vec<Bar>,
    /// What the node is waiting for, or how long it took.
    pub note: String,
}

impl ChartRow {
    pub fn new(node: &NodeName, group: &str, state: RowState) -> Self {
        Self { node: node.clone(), group: group.to_owned(), state, bars: Vec::new(), note: String::new() }
    }

    /// Appends a bar, or lengthens the last one if it is of the same kind.
    pub fn push(&mut self, kind: BarKind, from: Stamp, to: Stamp) {
        match self.bars.last_mut() {
            _ if to <= from => {}
            Some(last) if last.kind == kind && from.since(last.to) < Duration::from_secs(1) => last.to = to,
            _ => self.bars.push(Bar { kind, from, to }),
        }
    }

    /// Returns the time from the start of the first bar to the end of the last one that is not merely
    /// expected.
    pub fn duration(&self) -> Option<Duration> {
        let last = self.bars.iter().rfind(|bar| bar.kind != BarKind::Expected)?;
        Some(last.to.since(self.bars.first()?.from))
    }

    /// Appends the phases that were observed for `track`, and returns the end of the last one.
    pub(crate) fn push_phases(&mut self, track: &NodeTracker, now: Stamp) -> Option<Stamp> {
        let mut at = track.entered?;
        let mut spent: BTreeMap<BarKind, Duration> = BTreeMap::new();
        let current = track.phase.is_unfinished().then(|| (track.phase, track.time_in_phase(now)));
        for (phase, span) in track.spent.iter().map(|(phase, span)| (*phase, *span)).chain(current) {
            *spent.entry(BarKind::of_phase(phase)).or_default() += span;
        }

        if let Some(drain) = spent.get_mut(&BarKind::Drain) {
            let drained = track.emptied_after.map_or(Duration::ZERO, |after| drain.saturating_sub(after));
            *drain -= drained;
            let blocked = track.blocked_duration(now).min(*drain);
            *drain -= blocked;
            spent.extend([(BarKind::Blocked, blocked), (BarKind::Drained, drained)]);
        }

        for (kind, span) in spent {
            self.push(kind, at, at.plus(span));
            at = at.plus(span);
        }
        Some(at)
    }
}

impl AppRecord {
    /// Returns a row for each of the `limit` applications that were affected most, worst first.
    pub fn chart(&self, limit: usize) -> Vec<ChartRow> {
        let mut rows = Vec::new();
        let mut listed = Vec::new();
        for worst in self.notable() {
            if listed.len() == limit || listed.contains(&&worst.app) {
                continue;
            }
            listed.push(&worst.app);

            let state = if worst.is_over { RowState::Done } else { RowState::Failed };
            let mut row = ChartRow::new(&worst.app.path().into(), "", state);
            let mut periods: Vec<&AppOutage> = self
                .caused()
                .chain(self.unrelated.iter().filter(|it| it.is_suspected))
                .filter(|outage| outage.app == worst.app)
                .collect();
            periods.sort_by_key(|outage| outage.from);
            for outage in &periods {
                row.push(
                    if outage.is_down() { BarKind::AppDown } else { BarKind::AppDegraded },
                    outage.from,
                    outage.until,
                );
            }

            let total =
                periods.iter().filter(|it| it.is_down() == worst.is_down()).map(|it| it.duration()).sum();
            row.note = if worst.is_over {
                format!("{} {}", format_age(total), worst.state())
            } else {
                format!("still {}", worst.state())
            };
            rows.push(row);
        }
        rows
    }
}

impl WatchedUpdate {
    /// Returns the chart's rows: the nodes that the update has reached, in that order, the pending ones,
    /// and those that have joined.
    pub fn chart(&self, now: Stamp) -> Vec<ChartRow> {
        let new_row = |track: &NodeTracker, state| {
            ChartRow::new(&track.name, track.pool.as_deref().unwrap_or(track.role.label()), state)
        };
        let mut reached: Vec<&NodeTracker> =
            self.counted_nodes().filter(|track| !track.is_pending()).collect();
        reached
            .sort_by_key(|track| (track.entered.filter(|_| track.is_touched()), track.role, track.done_at));

        let mut rows = Vec::new();
        for track in reached {
            let mut row = new_row(track, row_state(track.phase));
            if track.is_touched() && row.push_phases(track, now).is_some() && row.bars.is_empty() {
                // Only the result of the update was observed.
                row.push(BarKind::Other, track.entered.unwrap_or(now), track.done_at.unwrap_or(now));
            }
            if row.state == RowState::Active {
                row.push(BarKind::Expected, now, self.timings.expected_end(track, now).unwrap_or(now));
            }

            row.note = match row.state {
                RowState::Done => row.duration().map_or_else(|| "done earlier".to_owned(), format_duration),
                _ => chart_note(track, now),
            };
            rows.push(row);
        }

        let blocks = self.expected_blocks().iter().rev();
        let blockers: BTreeMap<_, _> =
            blocks.flat_map(|block| block.nodes.iter().map(move |node| (node, &block.budget))).collect();
        for turn in self.queue(now) {
            let blocker = blockers.get(&turn.track.name);
            let mut row =
                new_row(turn.track, if blocker.is_some() { RowState::WillBlock } else { RowState::Pending });
            if let Some((start, end)) = turn.expected.filter(|_| self.is_rolling()) {
                row.push(BarKind::Expected, start, end);
            }
            row.note = prefixed("PDB ", blocker);
            rows.push(row);
        }

        // Some tools never delete the Node that a new one replaces.
        for track in self.surge_nodes().filter(|track| self.is_rolling() && track.phase == NodePhase::Done) {
            let note = if track.was_unready { "new, not Ready" } else { "new" };
            rows.push(ChartRow { note: note.to_owned(), ..new_row(track, RowState::Skipped) });
        }
        rows
    }
}

fn chart_note(track: &NodeTracker, now: Stamp) -> String {
    match (track.phase, track.load.blocking()) {
        (NodePhase::Cordoned | NodePhase::Draining, Some(block)) => format!("PDB {}", block.budget),
        (NodePhase::Draining, None) => track.describe_drain_progress(),
        (NodePhase::Waiting, _) => "not Ready".to_owned(),
        (phase, _) => format!("{phase} {}", format_age(track.time_in_phase(now))),
    }
}

fn row_state(phase: NodePhase) -> RowState {
    match phase {
        NodePhase::Done => RowState::Done,
        NodePhase::Failed => RowState::Failed,
        NodePhase::Waiting => RowState::Skipped,
        _ => RowState::Active,
    }
}
