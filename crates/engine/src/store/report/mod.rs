//! Builds the report of a run from its journal.
//!
//! Journals are the only input, so the report is complete even if several processes drove the run, and is
//! identical in the console, on the command line and years later. Field names are stable. Times are
//! milliseconds since the Unix epoch.

mod escape;
mod gantt;
mod history;
mod impact;
mod markdown;
mod page;
mod problems;
mod remedies;
mod steps;
mod summary;
#[cfg(test)]
mod tests;
mod update;

pub use history::{is_update_id, rank_blocks, run_report, update_report};
pub use impact::{Departure, ObservedImpact, PodDeparture};
pub use markdown::{render_markdown, render_report, run_document};
pub use page::to_markdown;
pub use remedies::{RemedyReport, unblocked_run};
pub use steps::{AttemptReport, GateReport, StepReport};
pub use summary::Summary;
pub use update::UpdateReport;

use super::journal::{AnnouncedChange, JournalHeader, Record, read_node_runs};
use pitstop_domain::base::time::millis;
use pitstop_domain::observe::block_log::BlockLog;
use pitstop_domain::run::progress::text::{self, LogEntry};
use pitstop_domain::run::state_diff::StateDiff;
use pitstop_domain::{
    ExpectedComponent, Kind, NodeName, PodKey, ProbeReading, ReportTrigger, RunChange, RunCommand, RunEvent,
    RunId, RunResult, RunState, RunView, Stamp,
};
use serde::Serialize;
use std::collections::BTreeMap;

/// How much of a report to render.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Detail {
    /// The summary without its chart, whose source only some trackers can display.
    Brief,
    Summary,
    Full,
}

/// A process that drove the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DrivingProcess {
    /// The user who ran the process, as `user@host`.
    pub by: String,
    /// The user who created the process's Job with `--detach`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub requested_by: Option<String>,
    /// How the run was confirmed: `key`, `typed` or `flag`.
    pub confirmed: String,
    pub at: Stamp,
    pub program: String,
    pub pid: u32,
}

/// A command that a user gave during the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct DecisionReport {
    pub at: Stamp,
    /// The user who gave the command, as `user@host`.
    pub by: String,
    /// One-based step number.
    pub step: usize,
    pub name: &'static str,
    #[serde(rename = "order")]
    pub command: RunCommand,
    #[serde(rename = "words")]
    pub description: String,
}

/// A change that the run requested, and its result.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ChangeReport {
    pub at: Stamp,
    /// One-based step number.
    pub step: usize,
    /// The stable text that identifies the change.
    pub change: String,
    #[serde(skip)]
    pub description: String,
    /// When the response arrived, or `None` if the process exited first.
    pub answered: Option<Stamp>,
    /// Whether the change succeeded, or `None` if that is unknown.
    pub done: Option<bool>,
    /// The error message, if the change failed.
    pub answer: String,
}

/// The predicted and actual result of evicting a pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct PredictionReport {
    pub pod: PodKey,
    pub predicted: String,
    /// Number of requests sent for the pod.
    #[serde(rename = "asked")]
    pub requests: usize,
    pub accepted: Option<Stamp>,
    pub happened: String,
}

/// A probe reading taken at a significant point of the run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct ProbeReport {
    pub at: Stamp,
    pub moment: ReportTrigger,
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
    /// How the cluster differed from the run's goal, if the run has failed for that reason.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub unmet_goal: Option<String>,
    pub nodes: Vec<NodeName>,
    pub context: String,
    /// The run's state, which is `interrupted` if its process exited without recording a result.
    pub state: RunState,
    pub started: Stamp,
    pub ended: Option<Stamp>,
    /// The processes that drove the run, in order.
    pub sessions: Vec<DrivingProcess>,
    pub decisions: Vec<DecisionReport>,
    pub steps: Vec<StepReport>,
    /// For a roll, the reports of its node runs, in order.
    #[serde(skip_serializing_if = "Vec::is_empty", rename = "turns")]
    pub node_runs: Vec<Self>,
    pub changes: Vec<ChangeReport>,
    pub predictions: Vec<PredictionReport>,
    /// Probe readings: the baseline, those taken in pauses, and the final one.
    pub probes: Vec<ProbeReport>,
    pub components: Vec<ExpectedComponent>,
    pub compared: Vec<StateDiff>,
    pub left: Vec<String>,
    /// All events in chronological order.
    pub timeline: Vec<ReportLine>,
    pub is_torn: bool,
    /// The flags that recorded commands need in order to reach the run's cluster now, if they lack them.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub missing_flags: Option<String>,
    pub summary: Summary,
    /// The remedies that unblocked the run, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub remedies: Vec<RemedyReport>,
    #[serde(skip_serializing_if = "BlockLog::is_empty")]
    pub blocks: BlockLog,
    /// The checks that were accepted when the run was started, each with its reason.
    #[serde(skip)]
    accepted: BTreeMap<String, String>,
    /// The value of `--reason`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reason: Option<String>,
    /// The remedy that this run has applied, if it is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remedy: Option<RemedyReport>,
    /// What the run and its node runs were observed to do.
    pub observed: ObservedImpact,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<pitstop_domain::observe::impact::ComponentFault>,
    #[serde(skip)]
    snapshots: Vec<String>,
    /// Until when the run is known to have lasted.
    #[serde(skip)]
    as_of: Stamp,
}

impl RunReport {
    /// Builds the report from a parsed journal.
    pub fn new(record: &Record) -> Self {
        Self::with_remedies(record, Vec::new())
    }

    fn with_remedies(record: &Record, remedies: Vec<RemedyReport>) -> Self {
        let view = record.view.as_ref();
        let header = &record.header;
        let mut node_runs = read_node_runs(record);
        for run in &mut node_runs {
            run.is_alive |= record.is_alive && run.is_unfinished();
        }

        let observed = ObservedImpact::new(record, &node_runs, &remedies);
        let mut report = Self {
            id: header.run.clone(),
            kind: header.kind,
            what: view.map_or_else(|| header.kind.to_string(), RunView::operation_name),
            result: view
                .filter(|_| record.state() == RunState::Done)
                .map(|view| RunResult::of(view).headline()),
            unmet_goal: view.and_then(RunView::goal_failure).map(|failure| failure.message.clone()),
            nodes: header.nodes.clone(),
            context: header.context.clone(),
            state: record.state(),
            started: header.at,
            ended: view.and_then(|view| view.ended),
            sessions: std::iter::once(header).chain(&record.later_headers).map(driving_process).collect(),
            decisions: record.events.iter().filter_map(|event| decision_report(view?, event)).collect(),
            steps: steps::step_reports(record),
            node_runs: node_runs.iter().map(Self::new).collect(),
            changes: record.changes.iter().map(change_report).collect(),
            predictions: prediction_reports(record, &observed),
            probes: record.events.iter().flat_map(probe_reports).collect(),
            components: view.map(|view| view.watched.components.clone()).unwrap_or_default(),
            compared: view.map(|view| view.compared.clone()).unwrap_or_default(),
            left: record.describe_leftovers(),
            timeline: build_timeline(record),
            is_torn: record.is_torn,
            missing_flags: record.missing_flags(),
            summary: Summary::default(),
            remedies,
            blocks: record.checkpoint.drain.blocks.clone(),
            accepted: record.plan().map(|plan| plan.accept.clone()).unwrap_or_default(),
            reason: record.plan().and_then(|plan| plan.drain.reason.clone()),
            remedy: RemedyReport::new(record),
            observed,
            faults: record.checkpoint.impact.faults.clone(),
            snapshots: problems::snapshots(&record.checkpoint),
            as_of: in_progress_at(record).unwrap_or_else(|| record.last_activity()),
        };
        report.summary = Summary::of_run(&report);
        report
    }

    /// Returns the run's duration in milliseconds. An interrupted run is measured up to its last event.
    pub fn duration_ms(&self) -> u64 {
        millis(self.ended.unwrap_or(self.as_of).since(self.started))
    }
}

/// Returns the current time if a process is driving the run. Its journal is silent while it waits.
fn in_progress_at(record: &Record) -> Option<Stamp> {
    let has_ended = record.view.as_ref().is_some_and(|view| view.ended.is_some());
    (record.is_alive && !has_ended).then(pitstop_backend::clock::now)
}

fn driving_process(header: &JournalHeader) -> DrivingProcess {
    DrivingProcess {
        by: header.holder.clone(),
        requested_by: header.requested_by.clone(),
        confirmed: header.confirmed.clone(),
        at: header.at,
        program: header.program.clone(),
        pid: header.pid,
    }
}

fn step_label(view: &RunView, step: usize) -> &'static str {
    view.steps.get(step).map_or("?", |view| view.step.kind.label())
}

fn decision_report(view: &RunView, event: &RunEvent) -> Option<DecisionReport> {
    let RunChange::Decided { step, command: order, by } = &event.change else { return None };
    Some(DecisionReport {
        at: event.at,
        by: by.clone(),
        step: step + 1,
        name: step_label(view, *step),
        command: order.clone(),
        description: text::describe_command(order),
    })
}

fn change_report(change: &AnnouncedChange) -> ChangeReport {
    let response = change.result.as_ref();
    ChangeReport {
        at: change.at,
        step: change.step + 1,
        change: change.change.journal_key(),
        description: change.change.describe(),
        answered: response.map(|(at, ..)| *at),
        done: response.map(|(_, done, _)| *done),
        answer: response.map(|(.., message)| message.clone()).unwrap_or_default(),
    }
}

fn prediction_reports(record: &Record, observed: &ObservedImpact) -> Vec<PredictionReport> {
    let mut reports: Vec<PredictionReport> = Vec::new();
    let forecast = record.events.iter().filter_map(|event| match &event.change {
        RunChange::Forecast { pods, .. } => Some(pods),
        _ => None,
    });

    for forecast in forecast.flatten() {
        let mut report = prediction_report(record, &forecast.pod, forecast.description.clone());
        if report.accepted.is_none()
            && let Some(departure) = observed.pods.iter().find(|it| it.pod == forecast.pod)
        {
            report.happened = departure.how.describe();
        }
        match reports.iter_mut().find(|existing| existing.pod == forecast.pod) {
            Some(existing) => *existing = report,
            None => reports.push(report),
        }
    }
    reports
}

fn prediction_report(record: &Record, pod: &PodKey, predicted: String) -> PredictionReport {
    let requests: Vec<&AnnouncedChange> =
        record.changes.iter().filter(|announced| announced.change.pod() == Some(pod)).collect();
    let done =
        |change: &&AnnouncedChange| change.result.as_ref().filter(|(_, done, _)| *done).map(|(at, ..)| *at);
    let accepted = requests.iter().find_map(done);
    let refusal = requests.iter().rev().find_map(|change| match &change.result {
        Some((_, false, message)) => Some(message.clone()),
        _ => None,
    });

    let happened = match (accepted, requests.len(), refusal) {
        (Some(_), 1, _) => "evicted on the first attempt".to_owned(),
        (Some(_), attempts, Some(reason)) => {
            format!("evicted on attempt {attempts}; previously refused: {reason}")
        }
        (Some(_), attempts, None) => format!("evicted on attempt {attempts}"),
        (None, 0, _) => "eviction not requested".to_owned(),
        (None, _, Some(reason)) => format!("not evicted: {reason}"),
        (None, _, None) => "eviction requested, no response received".to_owned(),
    };
    PredictionReport { pod: pod.clone(), predicted, requests: requests.len(), accepted, happened }
}

fn build_timeline(record: &Record) -> Vec<ReportLine> {
    let Some(view) = &record.view else { return Vec::new() };
    let mut entries: Vec<ReportLine> =
        record.events.iter().flat_map(|event| self::timeline_entries(view, event)).collect();
    let mut refusals = Vec::new();
    for AnnouncedChange { step, change, at, result, .. } in &record.changes {
        let label = step_label(view, *step);
        let change = change.describe();
        entries.push(ReportLine { at: *at, text: format!("{label}: requested to {change}") });
        if let Some((at, false, message)) = result {
            refusals.push(ReportLine {
                at: *at,
                text: format!("{label}: request to {change} refused ({message})"),
            });
        }
    }

    entries.extend(refusals);
    entries.sort_by_key(|entry| entry.at);
    entries
}

/// Returns the timeline entries for an event. Events that have their own table, such as check results,
/// produce none.
fn timeline_entries(view: &RunView, event: &RunEvent) -> Vec<ReportLine> {
    let has_own_table = matches!(
        event.change,
        RunChange::State { .. }
            | RunChange::GateRead { .. }
            | RunChange::TemporaryChanges { .. }
            | RunChange::Compared { .. }
            | RunChange::Deleted { .. }
            | RunChange::DataLost { .. }
            | RunChange::NodeRunStarted { .. }
            | RunChange::Queued { .. }
    );

    let logged = if has_own_table { Vec::new() } else { text::log_entries(view, event) };
    let format_entry = |logged: LogEntry| match logged.step {
        Some(step) => format!("{}: {}", step_label(view, step), logged.to_line()),
        None => logged.text,
    };
    logged.into_iter().map(|logged| ReportLine { at: event.at, text: format_entry(logged) }).collect()
}

fn probe_reports(event: &RunEvent) -> Vec<ProbeReport> {
    let RunChange::Measured { moment, probes } = &event.change else { return Vec::new() };
    let to_report =
        |reading: &ProbeReading| ProbeReport { at: event.at, moment: *moment, reading: reading.clone() };
    probes.iter().map(to_report).collect()
}
