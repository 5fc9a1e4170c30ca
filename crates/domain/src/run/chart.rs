//! The timeline chart of pitstop's own runs.

use super::plan::StepKind;
use super::progress::{Outcome, RunView, StepState};
use super::roll::NodeRunView;
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_duration};
use crate::observe::chart::{BarKind, ChartRow, RowState};
use crate::observe::watched_update::WatchedUpdate;
use std::time::Duration;

impl RunView {
    /// Returns the chart's rows for a roll. The view keeps only the start and end of a finished node, so its
    /// phases come from the `observed` update.
    pub fn chart(&self, now: Stamp, observed: &WatchedUpdate) -> Vec<ChartRow> {
        let Some(roll) = &self.roll else { return Vec::new() };
        let now = self.ended.unwrap_or(now);
        let is_queued = |node: &NodeRunView| {
            self.steps.get(node.step).is_some_and(|view| view.state == StepState::Pending)
        };
        let mut reached: Vec<&NodeRunView> = roll.node_runs.iter().filter(|node| !is_queued(node)).collect();
        reached.sort_by_key(|node| (node.began, node.step));

        let mut rows: Vec<ChartRow> =
            reached.into_iter().map(|node| self.node_row(node, now, observed)).collect();
        let mut durations: Vec<Duration> =
            rows.iter().filter(|row| row.state == RowState::Done).filter_map(ChartRow::duration).collect();
        durations.sort();

        let typical = if self.ended.is_none() { durations.get(durations.len() / 2).copied() } else { None };
        let mut free_at = roll.until.unwrap_or(now).max(now);
        let mut active = 0;
        for row in rows.iter_mut().filter(|row| row.state == RowState::Active) {
            let end = row.bars.first().zip(typical).map_or(now, |(first, typical)| first.from.plus(typical));
            row.push(BarKind::Expected, now, end);
            free_at = free_at.max(end);
            active += 1;
        }

        let queue: Vec<&NodeRunView> = roll
            .queue
            .iter()
            .filter_map(|step| roll.node_run(*step))
            .filter(|node| is_queued(node))
            .collect();

        for wave in queue.chunks(active.max(1)) {
            let end = free_at.plus(typical.unwrap_or_default());
            for node in wave {
                let blocker =
                    self.blocks.get(&node.node).and_then(|blocks| blocks.first()).map(|block| &block.budget);
                let state = if blocker.is_some() { RowState::WillBlock } else { RowState::Pending };
                let mut row = ChartRow::new(&node.node, node.group.name(), state);
                row.push(BarKind::Expected, free_at, end);
                row.note =
                    if node.postponed > 0 { "postponed".to_owned() } else { prefixed("PDB ", blocker) };
                rows.push(row);
            }
            free_at = end;
        }
        rows
    }

    fn node_row(&self, node: &NodeRunView, now: Stamp, observed: &WatchedUpdate) -> ChartRow {
        let state = match self.steps.get(node.step).map(|view| &view.state) {
            Some(StepState::Ended(Outcome::Done(_) | Outcome::Warned(_), _)) => RowState::Done,
            Some(StepState::Ended(Outcome::Failed(_), _)) => RowState::Failed,
            Some(StepState::Ended(..)) => RowState::Skipped,
            _ => RowState::Active,
        };

        let mut row = ChartRow::new(&node.node, node.group.name(), state);
        if let Some(began) = node.began {
            let ended = if state == RowState::Active { now } else { node.ended.unwrap_or(now) };
            let mut at = began;
            let track = observed.track(&node.node);
            if let Some(track) =
                track.filter(|track| track.entered.is_some_and(|at| (began..=ended).contains(&at)))
            {
                row.push(BarKind::Other, began, track.entered.unwrap_or(began));
                at = row.push_phases(track, now).unwrap_or(began);
            }

            row.push(BarKind::Other, at, ended);
            if let Some((down, back)) = node.down {
                row.bars.retain(|bar| bar.from < down);
                if let Some(last) = row.bars.last_mut() {
                    last.to = down;
                }
                row.push(BarKind::Down, down, back.unwrap_or(ended));
                row.push(BarKind::Verify, back.unwrap_or(ended), ended);
            }
        }

        let step = node.child.as_deref().and_then(|child| child.steps.get(child.current()?));
        row.note = match state {
            RowState::Active => step.map(|view| view.step.kind.label().to_owned()).unwrap_or_default(),
            RowState::Failed => "failed".to_owned(),
            RowState::Done => row.duration().map(format_duration).unwrap_or_default(),
            _ => "not done".to_owned(),
        };
        row
    }
}

impl BarKind {
    /// Returns the kind of bar for a step of a run.
    pub fn of_step(kind: StepKind) -> Self {
        use StepKind as S;
        match kind {
            S::WaitForPods | S::Drain | S::Residual => Self::Drain,
            S::Reboot | S::Down | S::Back | S::Power | S::Join => Self::Down,
            S::Verify | S::Uncordon | S::Settle | S::HealthAfter | S::WorkloadRecovery => Self::Verify,
            _ => Self::Other,
        }
    }
}
