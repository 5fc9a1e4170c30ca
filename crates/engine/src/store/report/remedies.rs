//! Links remedies, which are runs of their own, to the run or the watched update that they unblocked.
//!
//! A remedy belongs to a run if it started meanwhile, in the same context and on one of that run's nodes.
//! This also holds for a remedy from another terminal, and for old journals.

use crate::store::journal::Record;
use pitstop_domain::observe::watched_update::format_hour_minute;
use pitstop_domain::{BudgetKey, NodeName, PodKey, Remedy, RunId, RunState, Stamp};
use serde::Serialize;

/// A remedy that was applied during a run or an update.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RemedyReport {
    pub run: RunId,
    pub budget: BudgetKey,
    pub remedy: Remedy,
    pub by: String,
    pub started: Stamp,
    pub ended: Option<Stamp>,
    pub state: RunState,
    pub pods: Vec<PodKey>,
    /// The changes that the remedy has left in place.
    pub left: Vec<String>,
    #[serde(skip)]
    pub(super) apps: pitstop_domain::observe::impact::AppRecord,
}

impl RemedyReport {
    pub(super) fn new(record: &Record) -> Option<Self> {
        let view = record.view.as_ref()?;
        let resolution = view.resolve.as_ref()?;
        Some(Self {
            run: record.header.run.clone(),
            budget: resolution.budget.clone(),
            remedy: resolution.remedy,
            by: record.header.holder.clone(),
            started: record.header.at,
            ended: view.ended,
            state: record.state(),
            pods: resolution.targets.iter().map(|target| target.pod.clone()).collect(),
            left: record.describe_leftovers(),
            apps: record.checkpoint.impact.without_unobserved_blame(record.checkpoint.impact.apps.clone()),
        })
    }

    /// Describes the remedy, such as `surge for PDB shop/web at 22:40 (reverted at 22:43)`.
    pub fn describe(&self) -> String {
        let is_reverted = self.remedy.makes_temporary_change() && self.left.is_empty();
        let end = match self.ended.filter(|_| self.state == RunState::Done) {
            Some(ended) if is_reverted => format!(" (reverted at {})", format_hour_minute(ended)),
            Some(_) => String::new(),
            None => format!(" ({})", self.state.label()),
        };
        format!("{} for PDB {} at {}{end}", self.remedy, self.budget, format_hour_minute(self.started))
    }
}

/// When and where remedies count as part of a run or an update.
pub(super) struct Occasion<'a> {
    pub context: &'a str,
    pub from: Stamp,
    pub to: Stamp,
    pub nodes: &'a [NodeName],
}

impl<'a> Occasion<'a> {
    /// Returns the occasion of a run that drains nodes.
    pub(super) fn of_run(record: &'a Record) -> Option<Self> {
        let header = &record.header;
        let last_event = record.events.last().map_or(header.at, |event| event.at);
        let to = if record.is_alive { Stamp(i64::MAX) } else { last_event };
        let drains = header.kind.rules().drains;
        drains.then_some(Self { context: &header.context, from: header.at, to, nodes: &header.nodes })
    }

    pub(super) fn includes(&self, remedy: &Record) -> bool {
        let header = &remedy.header;
        header.kind == pitstop_domain::Kind::Resolve
            && header.context == self.context
            && (self.from..=self.to).contains(&header.at)
            && header.nodes.iter().any(|node| self.nodes.contains(node))
    }

    /// Returns the remedies among `records`, oldest first.
    pub(super) fn remedies(&self, records: &[Record]) -> Vec<RemedyReport> {
        let mut found: Vec<RemedyReport> =
            records.iter().filter(|record| self.includes(record)).filter_map(RemedyReport::new).collect();
        found.sort_by_key(|remedy| remedy.started);
        found
    }
}

/// Returns the run among `records` that `remedy` unblocked, if any. For a roll, that is the roll and not its
/// node run.
pub fn unblocked_run<'r>(remedy: &Record, records: &'r [Record]) -> Option<&'r Record> {
    let is_unblocked =
        |run: &&Record| Occasion::of_run(run).is_some_and(|occasion| occasion.includes(remedy));
    records.iter().filter(is_unblocked).min_by_key(|run| run.header.parent.is_some())
}
