//! Renders a run report as Markdown, for use in tickets or chat.

use super::page::to_markdown;
use super::steps::describe_verdict;
use super::{DecisionReport, Detail, DrivingProcess, ProbeReport, RemedyReport, RunReport, gantt};
use pitstop_domain::base::document::{Block, Document};
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::checklist::Count;
use pitstop_domain::run::progress::text::{describe_outcome, describe_probe};
use pitstop_domain::run::state_diff::StateDiff;
use pitstop_domain::{NodeName, Outcome, RunCommand, Stamp};
use std::time::Duration;

const MAX_TITLE_NODES: usize = 6;

pub(super) fn format_timestamp(at: Stamp) -> String {
    jiff::Timestamp::from_millisecond(at.0)
        .map_or_else(|_| "-".to_owned(), |at| at.strftime("%Y-%m-%d %H:%M:%SZ").to_string())
}

fn format_millis(ms: u64) -> String {
    format_duration(Duration::from_millis(ms))
}

/// Renders as much of the report as `detail` specifies.
pub fn render_report(report: &RunReport, detail: Detail) -> String {
    to_markdown(&run_document(report, detail))
}

/// Renders the whole report.
pub fn render_markdown(report: &RunReport) -> String {
    render_report(report, Detail::Full)
}

/// Arranges as much of the report as `detail` specifies. Empty sections are omitted.
pub fn run_document(report: &RunReport, detail: Detail) -> Document {
    let mut page = Document::default();
    write_header(&mut page, report);
    for line in report.summary.lines() {
        page.item(&line);
    }
    if detail != Detail::Brief {
        gantt::write(&mut page, &report.chart());
    }
    if detail != Detail::Full {
        return page;
    }

    write_remedies(&mut page, &report.remedies);
    write_overrides(&mut page, report);

    let pods = report.observed.pods.iter().map(|it| vec![it.pod.to_string(), it.how.describe()]);
    page.table("Pods that left", &["pod", "how"], pods);
    write_steps(&mut page, report);
    write_simulation(&mut page, report);
    write_node_runs(&mut page, report);
    write_decisions(&mut page, report);
    write_checks(&mut page, report);
    write_probes(&mut page, report);

    write_components(&mut page, report);
    write_predictions(&mut page, report);
    write_changes(&mut page, report);
    page.list("Before and after", report.compared.iter().map(StateDiff::describe));

    if report.left.is_empty() {
        let result = report.result.as_ref().map(|result| format!("nothing to undo: {result}"));
        page.list("Remaining changes", [result.unwrap_or_else(|| "none".to_owned())]);
    } else {
        page.list("Remaining changes", report.left.iter().cloned());
    }

    let timeline = report.timeline.iter().map(|line| format!("{} {}", format_timestamp(line.at), line.text));
    page.list("Timeline", timeline);
    page
}

pub(super) fn write_remedies(page: &mut Document, remedies: &[RemedyReport]) {
    let rows = remedies.iter().map(|it| {
        let started = format_timestamp(it.started);
        let state = it.state.label().to_owned();
        vec![started, it.by.clone(), it.budget.to_string(), it.remedy.to_string(), state, it.run.to_string()]
    });
    page.table("Remedies", &["time", "user", "PDB", "remedy", "result", "run"], rows);
}

fn write_steps(page: &mut Document, report: &RunReport) {
    let rows = report.steps.iter().map(|step| {
        let name = if step.is_undo { format!("undo: {}", step.label) } else { step.label.to_owned() };
        let unfinished = if step.attempts.is_empty() { "not reached" } else { "not finished" };
        let result = step.outcome.as_ref().map_or_else(|| unfinished.to_owned(), describe_outcome);
        let attempts = step.attempts.len().to_string();
        vec![step.number.to_string(), name, result, format_millis(step.took_ms), attempts]
    });
    page.table("Steps", &["#", "step", "result", "duration", "attempts"], rows);
}

fn write_simulation(page: &mut Document, report: &RunReport) {
    let rows = report.steps.iter().filter_map(|step| {
        let simulated = step.rehearsed.as_ref()?;
        let node = step.node.as_ref().map(|node| format!(" {node}")).unwrap_or_default();
        let actual = match &step.outcome {
            None => "not reached".to_owned(),
            Some(outcome @ Outcome::Failed(_)) => {
                format!("{}; {}", format_millis(step.took_ms), describe_outcome(outcome))
            }
            Some(_) => format_millis(step.took_ms),
        };
        Some(vec![format!("{}. {}{node}", step.number, step.label), simulated.describe(), actual])
    });
    page.table("Simulated and actual", &["step", "simulated", "actual"], rows);
}

fn write_node_runs(page: &mut Document, report: &RunReport) {
    let rows = report.node_runs.iter().map(|node_run| {
        let node = node_run.nodes.first().map(NodeName::to_string).unwrap_or_default();
        let failed = node_run.steps.iter().find_map(|step| match &step.outcome {
            Some(outcome @ Outcome::Failed(_)) => {
                Some(format!("; {}: {}", step.label, describe_outcome(outcome)))
            }
            _ => None,
        });
        let result = format!("{}{}", node_run.state.label(), failed.unwrap_or_default());
        let duration = format_millis(node_run.duration_ms());
        let started = format_timestamp(node_run.started);
        vec![node, result, duration, started, node_run.id.0.clone()]
    });
    page.table("Nodes", &["node", "result", "duration", "started", "run"], rows);
}

fn write_decisions(page: &mut Document, report: &RunReport) {
    let rows = report.decisions.iter().map(|decision| {
        let step = format!("{}. {}", decision.step, decision.name);
        vec![format_timestamp(decision.at), decision.by.clone(), step, decision.description.clone()]
    });
    page.table("Confirmations and decisions", &["time", "user", "step", "action"], rows);
}

fn write_checks(page: &mut Document, report: &RunReport) {
    let rows = report.steps.iter().flat_map(|step| {
        step.gates.iter().map(|check| {
            vec![
                format!("{}. {}", step.number, step.label),
                check.gate.name.to_string(),
                describe_verdict(&check.gate.verdict),
                check.gate.evidence.clone(),
                format!("{} total, {} failed", check.readings, check.closed),
                check.age_ms.map_or_else(|| "-".to_owned(), format_millis),
            ]
        })
    });
    page.table("Checks", &["step", "check", "result", "details", "samples", "age"], rows);
}

fn write_probes(page: &mut Document, report: &RunReport) {
    let rows = report.probes.iter().map(|ProbeReport { at, moment, reading }| {
        let result = describe_probe(*moment, reading);
        vec![format_timestamp(*at), moment.label().to_owned(), reading.target.clone(), result]
    });
    page.table("Probes", &["time", "", "target", "result"], rows);
}

fn write_components(page: &mut Document, report: &RunReport) {
    let format_count = |count: Count| format!("{} of {}", count.ready, count.expected);
    let rows = report.components.iter().map(|component| {
        let verdict = if component.is_acceptable() || component.is_unknown { "" } else { "degraded" };
        let before = component.before.map_or_else(|| "not counted".to_owned(), format_count);
        let now = if component.is_unknown { "not counted".to_owned() } else { format_count(component.now) };
        vec![component.name.clone(), before, now, verdict.to_owned()]
    });
    page.table("Checklist", &["component", "before", "latest", ""], rows);
}

fn write_predictions(page: &mut Document, report: &RunReport) {
    let rows = report.predictions.iter().map(|prediction| {
        vec![prediction.pod.to_string(), prediction.predicted.clone(), prediction.happened.clone()]
    });
    page.table("Predicted and actual", &["pod", "predicted", "actual"], rows);
}

fn write_changes(page: &mut Document, report: &RunReport) {
    let rows = report.changes.iter().map(|change| {
        let response = match change.done {
            Some(true) => "done".to_owned(),
            Some(false) => format!("refused: {}", change.answer),
            None => "unknown (the process exited first)".to_owned(),
        };
        vec![format_timestamp(change.at), change.step.to_string(), change.description.clone(), response]
    });
    page.table("Changes", &["requested", "step", "change", "result"], rows);
}

fn write_header(page: &mut Document, report: &RunReport) {
    let budget = report.remedy.as_ref().map(|remedy| format!("{} on ", remedy.budget)).unwrap_or_default();
    let subject = format!("{} {budget}{}", report.what, abbreviate(&report.nodes, MAX_TITLE_NODES));
    let title = format!("{}: {}", subject.trim_end(), report.state.label());
    page.blocks.push(Block::Title(title));

    for line in report.summary.lead() {
        page.item(&line);
    }
    if let Some(result) = &report.result {
        page.item(result);
    }
    if let Some(reason) = &report.reason {
        page.item(&format!("reason: {reason}"));
    }

    page.labeled(&[("run:", report.id.as_str()), ("in context", &report.context)]);
    if let Some(flags) = &report.missing_flags {
        page.labeled(&[("commands recorded in this report require", flags)]);
    }

    let until = report.ended.map_or_else(|| "(not finished)".to_owned(), format_timestamp);
    let took = format_millis(report.duration_ms());
    page.item(&format!("from {} to {until}, {took}", format_timestamp(report.started)));

    for (index, session) in report.sessions.iter().enumerate() {
        let DrivingProcess { by, requested_by, confirmed, at, program, pid } = session;
        let by = requested_by.as_ref().map_or_else(|| by.clone(), |user| format!("{by} for {user}"));
        let verb = if index == 0 { "started" } else { "resumed" };
        let at = format_timestamp(*at);
        page.item(&format!("{verb} by {by} at {at} (confirmed: {confirmed}; pitstop {program}, PID {pid})"));
    }

    let failed = report.steps.iter().find_map(|step| match &step.outcome {
        Some(Outcome::Failed(failure)) => Some(format!("failed at {}: {}", step.label, failure.to_line())),
        _ => None,
    });
    if let Some(line) = failed {
        page.item(&line);
    }
    if report.is_torn {
        page.item("the last journal line is truncated (a process was killed)");
    }
}

fn write_overrides(page: &mut Document, report: &RunReport) {
    let list = report.decisions.iter().filter_map(|DecisionReport { at, by, name, command, .. }| {
        let RunCommand::Accept { gate, reason, .. } = command else { return None };
        Some(format!("{}: check {gate} at {name}, by {by} ({reason})", format_timestamp(*at)))
    });
    page.list("Overridden checks", list);
}
