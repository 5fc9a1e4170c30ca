//! Condenses the report of a run into the few lines and the chart with which it opens.

use super::{RemedyReport, RunReport, StepReport};
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::observe::block_log::BlockLog;
use pitstop_domain::observe::chart::{BarKind, ChartRow, RowState};
use pitstop_domain::observe::watched_update::format_hour_minute;
use pitstop_domain::run::progress::text::describe_probe;
use pitstop_domain::{NodeName, ReportTrigger, RunCommand, RunState, StepKind};
use serde::Serialize;
use std::time::Duration;

/// The most entries in one line of the summary. The details have all of them.
const MAX_ENTRIES: usize = 4;
const MAX_PROBLEMS: usize = 5;
const MAX_WAITS: usize = 3;
const MIN_WAIT: Duration = Duration::from_secs(10);

/// The lines of a summary. An empty one is omitted.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Summary {
    /// What went wrong. Outages are also part of `impact`.
    pub problems: Vec<String>,
    pub impact: Vec<String>,
    /// The applications that were unhealthy for other reasons.
    pub unrelated: Vec<String>,
    /// Where the etcd snapshots are, newest first.
    pub snapshots: Vec<String>,
    pub decisions: Vec<String>,
    pub still_changed: Vec<String>,
    pub longest_waits: Vec<String>,
}

impl Summary {
    pub(super) fn of_run(report: &RunReport) -> Self {
        Self {
            problems: super::problems::describe(report),
            impact: impact(report),
            unrelated: report.observed.apps.unrelated_statements(),
            snapshots: report.with_node_runs().rev().flat_map(|run| run.snapshots.clone()).collect(),
            decisions: decisions(report),
            still_changed: still_changed(report),
            longest_waits: longest_waits(report),
        }
    }

    /// Formats the lines with which a report opens.
    pub(super) fn lead(&self) -> Vec<String> {
        self.problems.iter().take(MAX_PROBLEMS).map(|problem| format!("Problem: {problem}")).collect()
    }

    /// Formats one line per topic. The impact and what is still changed are never shortened.
    pub(super) fn lines(&self) -> Vec<String> {
        let more = self.problems.iter().skip(MAX_PROBLEMS).cloned().collect();
        let impact = self.impact.iter().filter(|entry| !self.problems.contains(entry)).cloned().collect();
        let topics = [
            ("More problems", &more, usize::MAX),
            ("Impact", &impact, usize::MAX),
            ("Not attributed to the maintenance", &self.unrelated, MAX_ENTRIES),
            ("Decisions", &self.decisions, MAX_ENTRIES),
            ("Still changed", &self.still_changed, usize::MAX),
            ("etcd snapshot", &self.snapshots, MAX_ENTRIES),
            ("Longest waits", &self.longest_waits, MAX_ENTRIES),
        ];

        let format = |(title, entries, limit): (&str, &Vec<String>, usize)| {
            let more = (entries.len() > limit).then(|| format!("and {} more", entries.len() - limit));
            format!("{title}: {}", join(entries.iter().take(limit).chain(&more), "; "))
        };
        topics.into_iter().filter(|(_, entries, _)| !entries.is_empty()).map(format).collect()
    }
}

impl RunReport {
    /// Returns the run itself and its node runs.
    pub(super) fn with_node_runs(&self) -> impl DoubleEndedIterator<Item = &Self> {
        std::iter::once(self).chain(&self.node_runs)
    }

    /// Returns a row for each node that the run has worked on.
    pub(super) fn chart(&self) -> Vec<ChartRow> {
        if !self.node_runs.is_empty() {
            return self.node_runs.iter().flat_map(Self::chart).collect();
        }
        let state = if self.state == RunState::Done { RowState::Done } else { RowState::Failed };
        let row = |node: &NodeName| {
            let mut row = ChartRow::new(node, "", state);
            for step in self.steps.iter().filter(|step| step.node.as_ref().is_none_or(|other| other == node))
            {
                self.push_step(&mut row, step);
            }
            row
        };
        self.nodes.iter().map(row).collect()
    }

    fn push_step(&self, row: &mut ChartRow, step: &StepReport) {
        let kind = BarKind::of_step(step.kind);
        for attempt in &step.attempts {
            let mut at = attempt.began;
            let ended = attempt.ended.unwrap_or(self.as_of);
            let mut blocks: Vec<_> =
                self.blocks.blocks().iter().filter(|block| block.node == row.node).collect();
            blocks.sort_by_key(|block| block.since);
            for block in blocks.into_iter().filter(|block| (attempt.began..ended).contains(&block.since)) {
                row.push(kind, at, block.since);
                row.push(BarKind::Blocked, block.since.max(at), block.until);
                at = at.max(block.until);
            }
            row.push(kind, at, ended);
        }
    }
}

fn impact(report: &RunReport) -> Vec<String> {
    let mut entries = report.observed.statements();
    for probe in report.probes.iter().filter(|probe| probe.moment == ReportTrigger::End) {
        entries.push(format!(
            "probe {}: {}",
            probe.reading.target,
            describe_probe(probe.moment, &probe.reading)
        ));
    }
    entries
}

fn decisions(report: &RunReport) -> Vec<String> {
    let mut entries: Vec<String> =
        report.remedy.iter().chain(&report.remedies).map(RemedyReport::describe).collect();
    entries.extend(report.accepted.iter().map(|(check, reason)| format!("accepted {check} ({reason})")));

    for decision in &report.decisions {
        let is_routine = matches!(
            decision.command,
            RunCommand::Confirm(_)
                | RunCommand::Named { .. }
                | RunCommand::Automatic
                | RunCommand::Extend { .. }
        );

        if !is_routine {
            entries.push(format!(
                "{} at {} ({})",
                decision.description,
                format_hour_minute(decision.at),
                decision.name
            ));
        }
    }
    entries
}

fn still_changed(report: &RunReport) -> Vec<String> {
    let of_remedies = report.remedies.iter().flat_map(|remedy| &remedy.left);
    let left: Vec<String> = report.left.iter().chain(of_remedies).cloned().collect();
    if !left.is_empty() {
        return left;
    }
    vec![match (report.ended, report.state) {
        (None, _) => "unknown, because the run has recorded no result".to_owned(),
        // A cordon or a drain is a change that is meant to stay.
        (Some(_), RunState::Done) => "nothing other than the result".to_owned(),
        (Some(_), _) => "nothing to undo; completed steps stay in effect".to_owned(),
    }]
}

fn longest_waits(report: &RunReport) -> Vec<String> {
    let mut blocks = BlockLog::default();
    let mut waits: Vec<(Duration, String)> = Vec::new();
    for run in report.with_node_runs() {
        blocks.merge(&run.blocks);

        // The time of a roll's node is that of its steps, and the time of a blocked drain is that of its PDB.
        let is_own_wait = |step: &&StepReport| {
            step.kind != StepKind::NodeRun && (step.kind != StepKind::Drain || run.blocks.is_empty())
        };
        for step in run.steps.iter().filter(is_own_wait) {
            let span = Duration::from_millis(step.took_ms);
            let node = step.node.as_ref().filter(|_| report.nodes.len() > 1);
            waits.push((
                span,
                format!(
                    "{}{} {}",
                    step.label,
                    pitstop_domain::base::text::prefixed(" of ", node),
                    format_duration(span)
                ),
            ));
        }
    }

    waits.extend(blocks.totals().iter().map(|total| (total.total, format!("PDB {}", total.describe()))));
    waits.sort_by_key(|(span, _)| std::cmp::Reverse(*span));
    waits.into_iter().filter(|(span, _)| *span >= MIN_WAIT).take(MAX_WAITS).map(|(_, text)| text).collect()
}
