//! Formats a simulation result as text.

use crate::domain::base::text::pluralize;
use crate::domain::base::time::{format_duration, format_timer};
use crate::domain::run::rehearsal::{BudgetLow, RehearsedBlock, SimulatedRun, StepRecord};
use crate::domain::{Rehearsal, RunState, StepKind};
use std::time::Duration;

/// Delays that resolve sooner than this are not listed.
const MIN_LISTED_DELAY: Duration = Duration::from_secs(10);
const MAX_MESSAGE_CHARS: usize = 160;
const MAX_LISTED_BUDGETS: usize = 12;

/// Formats the timeline of a simulation, followed by a section for each kind of problem.
pub(super) fn format_rehearsal(rehearsal: &Rehearsal) -> Vec<String> {
    let trial = &rehearsal.play;
    let nodes = pluralize(rehearsal.nodes.len(), "node");
    let name = if rehearsal.context.is_empty() { "an anonymized capture" } else { &rehearsal.context };
    let source = if rehearsal.taken.is_empty() {
        name.to_owned()
    } else {
        format!("{name} as of {}", rehearsal.taken)
    };
    let mut lines = vec![format!("simulated {} of {nodes} in {source}", rehearsal.kind), String::new()];
    lines.extend(format_timeline(trial));

    let end = if trial.state == RunState::Done { "done" } else { "stopped" };
    lines.push(format!("  {:>8}  {end}", format_offset(trial.took)));
    if rehearsal.times > 1 {
        let times = rehearsal.times;
        let median = format_duration(rehearsal.median);
        let slow = format_duration(rehearsal.slow);
        lines.push(String::new());
        lines.push(format!("{times} trials: median {median}, p90 {slow}"));
    }

    push_section(&mut lines, "blocking PDBs", format_blocks(&trial.blocks));
    push_section(&mut lines, "blocking PDBs in other trials", format_blocks(&rehearsal.also));

    let unplaced =
        trial.unplaced.iter().filter(|pod| !pod.ended || pod.lasted >= MIN_LISTED_DELAY).map(|pod| {
            let end = if pod.ended {
                format!("unschedulable for {}", format_duration(pod.lasted))
            } else {
                "never scheduled".to_owned()
            };
            with_suggestions(
                format!("{:>8}  {} {end}: {}", format_offset(pod.at), pod.pod, truncate(&pod.why)),
                &pod.avoid,
            )
        });
    push_section(&mut lines, "unschedulable pods", unplaced.flatten());

    let interventions = trial.person.iter().map(|intervention| {
        let node = intervention.node.as_ref().map(|node| format!("{node} ")).unwrap_or_default();
        with_suggestions(
            format!(
                "{:>8}  {node}{}: {}",
                format_offset(intervention.at),
                intervention.step.label(),
                truncate(&intervention.why)
            ),
            &intervention.avoid,
        )
    });

    push_section(&mut lines, "intervention required", interventions.flatten());
    push_section(&mut lines, "lowest PDB margins", format_budgets(&trial.budgets));
    push_section(&mut lines, "not simulated", rehearsal.unknown.iter().cloned());
    lines
}

fn push_section(lines: &mut Vec<String>, title: &str, entries: impl IntoIterator<Item = String>) {
    let mut entries = entries.into_iter().peekable();
    if entries.peek().is_some() {
        lines.push(String::new());
        lines.push(format!("{title}:"));
        lines.extend(entries.map(|entry| format!("  {entry}")));
    }
}

fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_MESSAGE_CHARS) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn format_offset(span: Duration) -> String {
    format_timer(span)
}

fn with_suggestions(text: String, suggestions: &[String]) -> Vec<String> {
    let hints = suggestions.iter().map(|suggestion| format!("{:>8}  hint: {suggestion}", ""));
    std::iter::once(text).chain(hints).collect()
}

fn format_blocks(blocks: &[RehearsedBlock]) -> impl Iterator<Item = String> + '_ {
    let listed = blocks.iter().filter(|block| !block.ended || block.lasted >= MIN_LISTED_DELAY);
    listed.flat_map(|block| {
        let start = format_offset(block.at);
        let lasted = format_duration(block.lasted);
        let end = if block.ended {
            format!("for {lasted}")
        } else {
            format!("for {lasted}, then the drain failed")
        };
        let pods = block.pods.join(", ");
        let text = format!("{start:>8}  {}: {} {end}: {} ({pods})", block.node, block.budget, block.why);
        with_suggestions(text, &block.avoid)
    })
}

fn format_budgets(budgets: &[BudgetLow]) -> Vec<String> {
    let mut sorted: Vec<&BudgetLow> = budgets.iter().collect();
    sorted.sort_by_key(|lowest| (lowest.healthy - lowest.desired, lowest.at));

    let line = |lowest: &&BudgetLow| {
        let start = format_offset(lowest.at);
        let spare = lowest.healthy - lowest.desired;
        let margin =
            if spare < 0 { format!("{} below minimum", -spare) } else { format!("{spare} above minimum") };
        format!("{start:>8}  {}: {} of {} healthy, {margin}", lowest.budget, lowest.healthy, lowest.before)
    };

    let mut lines: Vec<String> = sorted.iter().take(MAX_LISTED_BUDGETS).map(line).collect();
    if sorted.len() > MAX_LISTED_BUDGETS {
        lines.push(format!(
            "{:>8}  and {} more (use -o json to list all)",
            "",
            sorted.len() - MAX_LISTED_BUDGETS
        ));
    }
    lines
}

/// Formats one line per node for a roll, or one line per step for any other run.
fn format_timeline(trial: &SimulatedRun) -> Vec<String> {
    let mut entries: Vec<&StepRecord> =
        trial.steps.iter().filter(|step| step.step == StepKind::NodeRun).collect();
    let is_roll = !entries.is_empty();
    if !is_roll {
        entries = trial.steps.iter().filter(|step| !step.took.is_zero() || !step.well).collect();
    }
    entries.sort_by_key(|step| step.at);

    let line = |step: &&StepRecord| {
        let node = step.node.as_ref().map(ToString::to_string);
        // Everything after the first clause is transient detail.
        let first = step.message.split("; ").next().unwrap_or_default();
        let message = if step.well { first.to_owned() } else { format!("FAILED: {}", step.message) };
        let start = format_offset(step.at);

        let name = step.step.label();
        let took = format_duration(step.took);
        match node {
            // A node run's message already includes its duration.
            Some(node) if is_roll => format!("  {start:>8}  {node}: {message}"),
            Some(node) => format!("  {start:>8}  {node} {name}: {message} ({took})"),
            None => format!("  {start:>8}  {name}: {message} ({took})"),
        }
    };
    entries.iter().map(line).collect()
}
