//! Builds the report of a run from its journal.
//!
//! The journal is the only input, so the report is complete even if several processes drove the run, and is identical
//! in the console, on the command line and years later. Field names are stable. Times are milliseconds since the Unix
//! epoch.

mod escape;
mod markdown;
mod steps;
#[cfg(test)]
mod tests;

pub use markdown::markdown;
pub use steps::{AttemptAccount, GateAccount, StepAccount};

use crate::domain::checklist::ExpectedComponent;
use crate::domain::found::LeftDifference;
use crate::domain::ids::{NodeName, PodKey, RunId};
use crate::domain::plan::Kind;
use crate::domain::probe::{Moment, ProbeReading};
use crate::domain::run::text::{self, LogEntry};
use crate::domain::run::{RunChange, RunCommand, RunEvent, RunState, RunView, told_result};
use crate::domain::time::Stamp;
use crate::engine::journal::{Announced, JournalHeader, Record, turns};
use serde::Serialize;

/// A process that drove the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DrivingProcess {
    /// The user who ran the process, as `user@host`.
    pub by: String,
    /// How the run was confirmed: `key`, `typed` or `flag`.
    pub confirmed: String,
    pub at: Stamp,
    pub program: String,
    pub pid: u32,
}

/// A command that a user gave during the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DecisionAccount {
    pub at: Stamp,
    /// The user who gave the command, as `user@host`.
    pub by: String,
    /// One-based step number.
    pub step: usize,
    pub name: &'static str,
    pub order: RunCommand,
    pub words: String,
}

/// A change that the run requested, and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ChangeAccount {
    pub at: Stamp,
    /// One-based step number.
    pub step: usize,
    pub change: String,
    /// When the response arrived, or `None` if the process exited first.
    pub answered: Option<Stamp>,
    /// Whether the change succeeded, or `None` if that is unknown.
    pub done: Option<bool>,
    /// The error message, if the change failed.
    pub answer: String,
}

/// The predicted and actual result of evicting a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PredictionAccount {
    pub pod: PodKey,
    pub predicted: String,
    /// Number of requests sent for the pod.
    pub asked: usize,
    pub accepted: Option<Stamp>,
    pub happened: String,
}

/// A probe reading taken at a significant point of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProbeAccount {
    pub at: Stamp,
    pub moment: Moment,
    pub reading: ProbeReading,
}

/// One entry in the report's timeline.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ReportLine {
    pub at: Stamp,
    pub text: String,
}

/// The full report of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RunReport {
    pub id: RunId,
    pub kind: Kind,
    /// The operation, such as `reboot` or `upgrade to v1.36.3`.
    pub what: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub result: Option<String>,
    pub nodes: Vec<NodeName>,
    pub context: String,
    /// The run's state, which is `interrupted` if its process exited without recording a result.
    pub state: RunState,
    pub started: Stamp,
    pub ended: Option<Stamp>,
    /// The processes that drove the run, in order.
    pub sessions: Vec<DrivingProcess>,
    pub decisions: Vec<DecisionAccount>,
    pub steps: Vec<StepAccount>,
    /// For a roll, the reports of its node runs, in order.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub turns: Vec<Self>,
    pub changes: Vec<ChangeAccount>,
    pub predictions: Vec<PredictionAccount>,
    /// Probe readings: the baseline, those taken in pauses, and the final one.
    pub probes: Vec<ProbeAccount>,
    pub components: Vec<ExpectedComponent>,
    pub compared: Vec<LeftDifference>,
    pub left: Vec<String>,
    /// All events in chronological order.
    pub timeline: Vec<ReportLine>,
    pub is_torn: bool,
    /// The flags that recorded commands need in order to reach the run's cluster now, if they lack them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_flags: Option<String>,
}

impl RunReport {
    /// Builds the report from a parsed journal.
    pub fn new(record: &Record) -> Self {
        let view = record.view.as_ref();
        let header = &record.header;
        Self {
            id: header.run.clone(),
            kind: header.kind,
            what: view.map_or_else(|| header.kind.to_string(), RunView::doing),
            result: view.filter(|_| record.state() == RunState::Done).map(told_result),
            nodes: header.nodes.clone(),
            context: header.context.clone(),
            state: record.state(),
            started: header.at,
            ended: view.and_then(|view| view.ended),
            sessions: std::iter::once(header).chain(&record.later).map(session).collect(),
            decisions: record.events.iter().filter_map(|event| decision(view?, event)).collect(),
            steps: steps::all(record),
            turns: turns(record).iter().map(Self::new).collect(),
            changes: record.changes.iter().map(change).collect(),
            predictions: predictions(record),
            probes: record.events.iter().flat_map(probes).collect(),
            components: view.map(|view| view.watched.components.clone()).unwrap_or_default(),
            compared: view.map(|view| view.compared.clone()).unwrap_or_default(),
            left: record.left(),
            timeline: timeline(record),
            is_torn: record.is_torn,
            missing_flags: record.missing_flags(),
        }
    }

    /// Returns the run's duration in milliseconds. An unfinished run is measured up to its last timeline entry.
    pub fn took_ms(&self) -> u64 {
        let last = self.ended.or_else(|| self.timeline.last().map(|moment| moment.at));
        let took = last.map_or(std::time::Duration::ZERO, |last| last.since(self.started));
        u64::try_from(took.as_millis()).unwrap_or(u64::MAX)
    }
}

fn session(header: &JournalHeader) -> DrivingProcess {
    DrivingProcess {
        by: header.holder.clone(),
        confirmed: header.confirmed.clone(),
        at: header.at,
        program: header.program.clone(),
        pid: header.pid,
    }
}

fn name(view: &RunView, step: usize) -> &'static str {
    view.steps.get(step).map_or("?", |view| view.step.kind.label())
}

fn decision(view: &RunView, event: &RunEvent) -> Option<DecisionAccount> {
    let RunChange::Decided { step, order, by } = &event.change else { return None };
    Some(DecisionAccount {
        at: event.at,
        by: by.clone(),
        step: step + 1,
        name: name(view, *step),
        order: order.clone(),
        words: text::decision(order),
    })
}

fn change(change: &Announced) -> ChangeAccount {
    let answer = change.answer.as_ref();
    ChangeAccount {
        at: change.at,
        step: change.step + 1,
        change: change.change.words(),
        answered: answer.map(|(at, ..)| *at),
        done: answer.map(|(_, done, _)| *done),
        answer: answer.map(|(.., words)| words.clone()).unwrap_or_default(),
    }
}

fn predictions(record: &Record) -> Vec<PredictionAccount> {
    let mut list: Vec<PredictionAccount> = Vec::new();
    let forecast = record.events.iter().filter_map(|event| match &event.change {
        RunChange::Forecast { pods, .. } => Some(pods),
        _ => None,
    });
    for forecast in forecast.flatten() {
        let one = happened(record, &forecast.pod, forecast.words.clone());
        match list.iter_mut().find(|known| known.pod == forecast.pod) {
            Some(known) => *known = one,
            None => list.push(one),
        }
    }
    list
}

fn happened(record: &Record, pod: &PodKey, predicted: String) -> PredictionAccount {
    let asked: Vec<&Announced> =
        record.changes.iter().filter(|known| known.change.pod() == Some(pod)).collect();
    let done = |change: &&Announced| change.answer.as_ref().filter(|(_, done, _)| *done).map(|(at, ..)| *at);
    let accepted = asked.iter().find_map(done);
    let refusal = asked.iter().rev().find_map(|change| match &change.answer {
        Some((_, false, words)) => Some(words.clone()),
        _ => None,
    });
    let happened = match (accepted, asked.len(), refusal) {
        (Some(_), 1, _) => "evicted at the first request".to_owned(),
        (Some(_), times, Some(why)) => {
            format!("evicted at request {times}; refused before: {why}")
        }
        (Some(_), times, None) => format!("evicted at request {times}"),
        (None, 0, _) => "was not asked".to_owned(),
        (None, _, Some(why)) => format!("did not go: {why}"),
        (None, _, None) => "was asked, and the answer was not seen".to_owned(),
    };
    PredictionAccount { pod: pod.clone(), predicted, asked: asked.len(), accepted, happened }
}

fn timeline(record: &Record) -> Vec<ReportLine> {
    let Some(view) = &record.view else { return Vec::new() };
    let mut moments: Vec<ReportLine> =
        record.events.iter().flat_map(|event| self::moments(view, event)).collect();
    moments.extend(record.changes.iter().map(|change| ReportLine {
        at: change.at,
        text: format!("{}: asks: {}", name(view, change.step), change.change.words()),
    }));
    for change in &record.changes {
        if let Some((at, false, words)) = &change.answer {
            let text = format!("{}: refused: {}: {words}", name(view, change.step), change.change.words());
            moments.push(ReportLine { at: *at, text });
        }
    }
    moments.sort_by_key(|moment| moment.at);
    moments
}

/// Returns the timeline entries for an event. Events that have their own table, such as check results, produce none.
fn moments(view: &RunView, event: &RunEvent) -> Vec<ReportLine> {
    let has_a_table = matches!(
        event.change,
        RunChange::State { .. }
            | RunChange::GateRead { .. }
            | RunChange::Borrowed { .. }
            | RunChange::Compared { .. }
            | RunChange::Deleted { .. }
            | RunChange::TurnBegan { .. }
            | RunChange::Queued { .. }
    );
    let told = if has_a_table { Vec::new() } else { text::tell(view, event) };
    let words = |told: LogEntry| match told.step {
        Some(step) => format!("{}: {}", name(view, step), told.line()),
        None => told.text,
    };
    told.into_iter().map(|told| ReportLine { at: event.at, text: words(told) }).collect()
}

fn probes(event: &RunEvent) -> Vec<ProbeAccount> {
    let RunChange::Measured { moment, probes } = &event.change else { return Vec::new() };
    let one =
        |reading: &ProbeReading| ProbeAccount { at: event.at, moment: *moment, reading: reading.clone() };
    probes.iter().map(one).collect()
}
