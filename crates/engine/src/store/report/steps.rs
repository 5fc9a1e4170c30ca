//! The per-step part of a run report: every attempt and the last result of every check.

use crate::store::journal::Record;
use pitstop_domain::base::time::millis;
use pitstop_domain::run::rehearsal::SimulatedResult;
use pitstop_domain::{Gate, NodeName, Outcome, RunChange, RunView, Stamp, Verdict};
use serde::Serialize;

/// One attempt to run a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct AttemptReport {
    pub began: Stamp,
    /// When the attempt ended, or `None` if it is still running or its process exited first.
    pub ended: Option<Stamp>,
    /// Duration in milliseconds.
    pub took_ms: Option<u64>,
    pub outcome: Option<Outcome>,
}

/// The last result of a check within a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct GateReport {
    #[serde(flatten)]
    pub gate: Gate,
    /// Number of times the check was evaluated.
    pub readings: usize,
    /// Number of evaluations that did not pass.
    pub closed: usize,
    /// Age of the check's data when the step ended, in milliseconds.
    pub age_ms: Option<u64>,
}

/// A step's attempts, outcome and checks.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct StepReport {
    /// One-based step number.
    pub number: usize,
    pub name: &'static str,
    #[serde(skip)]
    pub label: &'static str,
    #[serde(skip)]
    pub kind: pitstop_domain::StepKind,
    pub node: Option<NodeName>,
    pub what: String,
    pub is_undo: bool,
    /// The attempts in order. Empty if the step never started.
    pub attempts: Vec<AttemptReport>,
    /// Total duration of all finished attempts, in milliseconds.
    pub took_ms: u64,
    pub outcome: Option<Outcome>,
    pub gates: Vec<GateReport>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rehearsed: Option<SimulatedResult>,
}

/// Builds a report for every step by replaying the journal's events.
pub(super) fn step_reports(record: &Record) -> Vec<StepReport> {
    let Some(view) = &record.view else { return Vec::new() };
    let mut steps = empty_reports(view);
    for event in &record.events {
        match &event.change {
            RunChange::StepStarted { step, .. } if *step < steps.len() => {
                let attempt = AttemptReport { began: event.at, ended: None, took_ms: None, outcome: None };
                steps[*step].attempts.push(attempt);
            }
            RunChange::StepEnded { step, outcome, took_ms, .. } if *step < steps.len() => {
                record_step_end(&mut steps[*step], event.at, outcome, *took_ms);
            }
            RunChange::GateRead { step, gate } if *step < steps.len() => record_gate(&mut steps[*step], gate),
            _ => {}
        }
    }
    steps
}

fn empty_reports(view: &RunView) -> Vec<StepReport> {
    let to_report = |(index, view): (usize, &pitstop_domain::run::progress::StepView)| StepReport {
        number: index + 1,
        name: view.step.kind.name(),
        label: view.step.kind.label(),
        kind: view.step.kind,
        node: view.step.node.clone(),
        what: view.step.what.clone(),
        is_undo: view.is_undo,
        attempts: Vec::new(),
        took_ms: 0,
        outcome: None,
        gates: Vec::new(),
        rehearsed: view.step.rehearsed.as_deref().cloned(),
    };
    view.steps.iter().enumerate().map(to_report).collect()
}

fn record_step_end(step: &mut StepReport, at: Stamp, outcome: &Outcome, took_ms: u64) {
    step.outcome = Some(outcome.clone());
    step.took_ms += took_ms;
    // A skipped step has no open attempt.
    if let Some(attempt) = step.attempts.last_mut().filter(|attempt| attempt.ended.is_none()) {
        attempt.ended = Some(at);
        attempt.took_ms = Some(took_ms);
        attempt.outcome = Some(outcome.clone());
    }
    for gate_report in &mut step.gates {
        gate_report.age_ms = Some(millis(at.since(gate_report.gate.at)));
    }
}

fn record_gate(step: &mut StepReport, gate: &Gate) {
    let failures = usize::from(!gate.verdict.allows_progress());
    match step.gates.iter_mut().find(|existing| existing.gate.name == gate.name) {
        Some(existing) => {
            existing.gate = gate.clone();
            existing.readings += 1;
            existing.closed += failures;
        }
        None => {
            step.gates.push(GateReport { gate: gate.clone(), readings: 1, closed: failures, age_ms: None });
        }
    }
}

/// Returns the text that the report shows for a verdict.
pub(super) fn describe_verdict(verdict: &Verdict) -> String {
    match verdict {
        Verdict::Passed => "passed".to_owned(),
        Verdict::Failed => "FAILED".to_owned(),
        Verdict::Unknown => "UNKNOWN".to_owned(),
        Verdict::NotApplicable => "not applicable".to_owned(),
        Verdict::Accepted(reason) => format!("overridden: {reason}"),
    }
}
