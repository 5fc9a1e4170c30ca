//! Formats a simulation result as text.

use crate::domain::plan::StepKind;
use crate::domain::rehearsal::{Lowest, Played, Rehearsal, RehearsedBlock, Stretch};
use crate::domain::run::RunState;
use crate::domain::text::count;
use crate::domain::time::{brief, clock};
use std::time::Duration;

/// Delays that resolve sooner than this are not listed.
const WORTH_A_LINE: Duration = Duration::from_secs(10);
const LONGEST: usize = 160;
const MOST: usize = 12;

/// Formats the timeline of a simulation, followed by a section for each kind of problem.
pub(super) fn lines(rehearsal: &Rehearsal) -> Vec<String> {
    let play = &rehearsal.play;
    let nodes = count(rehearsal.nodes.len(), "node");
    let of = if rehearsal.taken.is_empty() {
        rehearsal.context.clone()
    } else {
        format!("{} as of {}", rehearsal.context, rehearsal.taken)
    };
    let mut lines = vec![format!("{} of {nodes} on a copy of {of}", rehearsal.kind), String::new()];
    lines.extend(timeline(play));
    let end = if play.state == RunState::Done { "done" } else { "stops here" };
    lines.push(format!("  {:>8}  {end}", at(play.took)));
    if rehearsal.times > 1 {
        let (times, median, slow) = (rehearsal.times, brief(rehearsal.median), brief(rehearsal.slow));
        lines.push(String::new());
        lines
            .push(format!("played {times} times: {median} by the median, one in ten takes {slow} or longer"));
    }
    section(&mut lines, "budgets that block", blocks(&play.blocks));
    section(&mut lines, "and with other timings", blocks(&rehearsal.also));
    let unplaced = play.unplaced.iter().filter(|pod| !pod.ended || pod.lasted >= WORTH_A_LINE).map(|pod| {
        let end = if pod.ended {
            format!("waits {} for a node", brief(pod.lasted))
        } else {
            "never gets a node".to_owned()
        };
        with(format!("{:>8}  {} {end}: {}", at(pod.at), pod.pod, short(&pod.why)), &pod.avoid)
    });
    section(&mut lines, "pods without a node", unplaced.flatten());
    let person = play.person.iter().map(|one| {
        let node = one.node.as_ref().map(|node| format!("{node} ")).unwrap_or_default();
        with(format!("{:>8}  {node}{}: {}", at(one.at), one.step.label(), short(&one.why)), &one.avoid)
    });
    section(&mut lines, "needs you", person.flatten());
    section(&mut lines, "budgets at their lowest", budgets(&play.budgets));
    section(&mut lines, "unknown on the copy", rehearsal.unknown.iter().cloned());
    lines
}

fn section(lines: &mut Vec<String>, title: &str, entries: impl IntoIterator<Item = String>) {
    let mut entries = entries.into_iter().peekable();
    if entries.peek().is_some() {
        lines.push(String::new());
        lines.push(format!("{title}:"));
        lines.extend(entries.map(|entry| format!("  {entry}")));
    }
}

fn short(text: &str) -> String {
    match text.char_indices().nth(LONGEST) {
        Some((end, _)) => format!("{}...", &text[..end]),
        None => text.to_owned(),
    }
}

fn at(span: Duration) -> String {
    clock(span)
}

fn with(text: String, avoid: &[String]) -> Vec<String> {
    let helps = avoid.iter().map(|help| format!("{:>8}  helps: {help}", ""));
    std::iter::once(text).chain(helps).collect()
}

fn blocks(blocks: &[RehearsedBlock]) -> impl Iterator<Item = String> + '_ {
    let worth = blocks.iter().filter(|block| !block.ended || block.lasted >= WORTH_A_LINE);
    worth.flat_map(|block| {
        let (began, lasted) = (at(block.at), brief(block.lasted));
        let end = if block.ended {
            format!("for {lasted}")
        } else {
            format!("for {lasted}, then the drain gave up")
        };
        let pods = block.pods.join(", ");
        let text = format!("{began:>8}  {}: {} {end}: {} ({pods})", block.node, block.budget, block.why);
        with(text, &block.avoid)
    })
}

fn budgets(budgets: &[Lowest]) -> Vec<String> {
    let mut sorted: Vec<&Lowest> = budgets.iter().collect();
    sorted.sort_by_key(|one| (one.healthy - one.desired, one.at));
    let line = |one: &&Lowest| {
        let (began, spare) = (at(one.at), one.healthy - one.desired);
        let room = if spare < 0 { format!("{} too few", -spare) } else { format!("{spare} to spare") };
        format!("{began:>8}  {}: {} of {} healthy, {room}", one.budget, one.healthy, one.before)
    };
    let mut lines: Vec<String> = sorted.iter().take(MOST).map(line).collect();
    if sorted.len() > MOST {
        lines.push(format!("{:>8}  and {} more (-o json has all)", "", sorted.len() - MOST));
    }
    lines
}

/// Formats one line per node for a roll, or one line per step for any other run.
fn timeline(play: &Played) -> Vec<String> {
    let mut turns: Vec<&Stretch> = play.steps.iter().filter(|step| step.step == StepKind::Turn).collect();
    let is_roll = !turns.is_empty();
    if !is_roll {
        turns = play.steps.iter().filter(|step| !step.took.is_zero() || !step.well).collect();
    }
    turns.sort_by_key(|step| step.at);
    let line = |step: &&Stretch| {
        let node = step.node.as_ref().map(ToString::to_string);
        // Everything after the first clause is transient detail.
        let first = step.words.split("; ").next().unwrap_or_default();
        let words = if step.well { first.to_owned() } else { format!("FAILED: {}", step.words) };
        let (began, name, took) = (at(step.at), step.step.label(), brief(step.took));
        match node {
            // A node run's message already includes its duration.
            Some(node) if is_roll => format!("  {began:>8}  {node}: {words}"),
            Some(node) => format!("  {began:>8}  {node} {name}: {words} ({took})"),
            None => format!("  {began:>8}  {name}: {words} ({took})"),
        }
    };
    turns.iter().map(line).collect()
}
