//! Summarizes a roll: progress per group, current and upcoming nodes, stuck nodes and the estimated end.

use super::labels;
use super::steps::labeled_lines;
use super::style::FrameStyle;
use super::theme::Tone;
use crate::Model;
use pitstop_domain::roll::PauseRole;
use pitstop_domain::time::{format_duration, format_timer};
use pitstop_domain::{NodeRunView, Outcome, RollGroup, RollView, RunState, RunView, Stamp, StepState};
use ratatui::text::{Line, Span};
use std::time::Duration;

const LABEL_WIDTH: usize = 6;
const NARROW_WIDTH: usize = 60;

/// Renders the summary above a roll's steps. Returns no lines for other runs.
pub fn summary<'a>(style: &FrameStyle, model: &Model, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
    let Some(roll) = &run.roll else { return Vec::new() };
    let mut lines = vec![group_progress(style, run, roll, max_width)];
    let stuck: Vec<&NodeRunView> = roll.running(run).filter(|node_run| node_run.is_stuck()).collect();
    if let Some(node_run) = stuck.first() {
        let words =
            format!("{}: {}", node_run.node, node_run.child.as_deref().map_or(String::new(), stuck_reason));
        lines.extend(first_line_only(labeled_lines(style, Tone::Bad, "stuck ", &words, max_width)));
    }
    let text = current_activity(style, run, roll, model.now, max_width.saturating_sub(LABEL_WIDTH));
    if !text.is_empty() {
        lines.extend(first_line_only(labeled_lines(style, Tone::Busy, "now   ", &text, max_width)));
    }
    if !run.state.is_terminal() {
        let text = upcoming_nodes(run, roll, model.now, max_width.saturating_sub(LABEL_WIDTH));
        if !text.is_empty() {
            lines.extend(first_line_only(labeled_lines(style, Tone::Text, "next  ", &text, max_width)));
        }
        lines.extend(first_line_only(labeled_lines(
            style,
            Tone::Text,
            "ETA   ",
            &estimated_end(run, roll),
            max_width,
        )));
    }
    lines
}

fn first_line_only(mut lines: Vec<Line<'_>>) -> Vec<Line<'_>> {
    lines.truncate(1);
    lines
}

/// Joins as many names as fit in `max_width`, at least one, and appends a count of the rest.
fn join_to_fit(names: &[String], separator: &str, max_width: usize) -> String {
    if names.is_empty() {
        return String::new();
    }
    let join_first = |count: usize| {
        let more = names.len() - count;
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        format!("{}{more}", names[..count].join(separator))
    };
    let fits = |count: &usize| super::text::width(&join_first(*count)) <= max_width;
    join_first((1..=names.len()).rev().find(fits).unwrap_or(names.len().min(1)))
}

fn short_name(group: RollGroup) -> &'static str {
    match group {
        RollGroup::ControlPlane => "cp",
        other => other.name(),
    }
}

fn group_progress<'a>(style: &FrameStyle, run: &RunView, roll: &RollView, max_width: usize) -> Line<'a> {
    let mut durations: Vec<Span<'a>> = Vec::new();
    for group in [RollGroup::ControlPlane, RollGroup::Canary, RollGroup::Workers] {
        let (done, total) = roll.progress(run, Some(group));
        if total == 0 {
            continue;
        }
        if !durations.is_empty() {
            durations.push(Span::raw("  "));
        }
        let name = if max_width < NARROW_WIDTH { short_name(group) } else { group.name() };
        let tone = if done == total { Tone::Good } else { Tone::Strong };
        durations.push(style.span(Tone::Muted, format!("{name} ")));
        durations.push(style.span(tone, format!("{done}/{total}")));
    }
    let count_ended = |predicate: fn(&Outcome) -> bool| {
        let has_outcome = |node_run: &&NodeRunView| {
            run.steps
                .get(node_run.step)
                .is_some_and(|view| matches!(&view.state, StepState::Ended(outcome, _) if predicate(outcome)))
        };
        roll.node_runs.iter().filter(has_outcome).count()
    };
    let failed = count_ended(|outcome| matches!(outcome, Outcome::Failed(_) | Outcome::Aborted));
    let skipped = count_ended(|outcome| matches!(outcome, Outcome::Skipped(_)));
    for (count, label, tone) in [(failed, "failed", Tone::Bad), (skipped, "skipped", Tone::Warn)] {
        if count > 0 {
            durations.push(style.span(tone, format!("   {count} {label}")));
        }
    }
    Line::from(durations)
}

/// Describes the current step of a node run, such as `worker-3 drain 2/5`.
fn node_activity(node_run: &NodeRunView, now: Stamp) -> String {
    let Some(child) = node_run.child.as_deref() else { return node_run.node.to_string() };
    let step = child.current().and_then(|index| child.steps.get(index));
    let Some(view) = step else { return node_run.node.to_string() };
    let counts = view.progress.as_ref().and_then(|progress| Some((progress.done?, progress.total?)));
    let counts = counts.map_or_else(String::new, |(done, total)| format!(" {done}/{total}"));
    let elapsed =
        labels::step_duration(view, child, now).map_or_else(String::new, |elapsed| format!(" {elapsed}"));
    format!("{} {}{counts}{elapsed}", node_run.node, view.step.kind.label())
}

/// Returns the reason a node run is not progressing.
pub fn stuck_reason(child: &RunView) -> String {
    if let Some(reason) = &child.held {
        return reason.clone();
    }
    child
        .steps
        .iter()
        .find_map(|view| match &view.state {
            StepState::Ended(Outcome::Failed(report), _) => Some(report.message.clone()),
            _ => None,
        })
        .unwrap_or_else(|| "awaiting input".to_owned())
}

/// Lists the nodes in progress. If there are none, describes what the next node is waiting for.
pub fn current_activity(
    style: &FrameStyle,
    run: &RunView,
    roll: &RollView,
    now: Stamp,
    max_width: usize,
) -> String {
    let active: Vec<String> = roll.running(run).map(|node_run| node_activity(node_run, now)).collect();
    if active.is_empty() && !run.state.is_terminal() {
        return pacing_status(roll, now);
    }
    join_to_fit(&active, &format!(" {} ", style.glyphs.dot), max_width)
}

fn pacing_status(roll: &RollView, now: Stamp) -> String {
    let until = roll.until.filter(|until| *until > now && !roll.paced.is_empty());
    let remaining = until.map_or_else(String::new, |until| format!(", {}", format_timer(until.since(now))));
    format!("{}{remaining}", roll.paced)
}

/// Lists the queued nodes. While others are in progress, also shows what delays the next one.
fn upcoming_nodes(run: &RunView, roll: &RollView, now: Stamp, max_width: usize) -> String {
    let names: Vec<String> = roll
        .queue
        .iter()
        .filter_map(|step| roll.node_run(*step))
        .map(|node_run| node_run.node.0.clone().into())
        .collect();
    let has_work = roll.running(run).next().is_some();
    let pacing = if has_work { pacing_status(roll, now) } else { String::new() };
    match (names.is_empty(), pacing.is_empty()) {
        (true, _) => pacing,
        (false, true) => join_to_fit(&names, ", ", max_width),
        (false, false) => {
            let remaining = max_width.saturating_sub(super::text::width(&pacing) + 2);
            format!("{}; {pacing}", join_to_fit(&names, ", ", remaining))
        }
    }
}

/// Estimates the remaining time from the median duration of the completed nodes.
fn estimated_end(run: &RunView, roll: &RollView) -> String {
    let duration = |role: Option<PauseRole>| {
        let mut durations: Vec<Duration> = roll
            .node_runs
            .iter()
            .filter(|node_run| role.is_none_or(|role| node_run.group.role() == role))
            .filter_map(|node_run| match &run.steps.get(node_run.step)?.state {
                StepState::Ended(Outcome::Done(_) | Outcome::Warned(_), duration) => Some(*duration),
                _ => None,
            })
            .collect();
        durations.sort();
        durations.get(durations.len() / 2).copied()
    };
    let mut remaining = Duration::ZERO;
    for role in [PauseRole::ControlPlane, PauseRole::Worker] {
        let of_role = |node_run: &&NodeRunView| node_run.group.role() == role;
        let is_pending = |node_run: &&NodeRunView| {
            run.steps.get(node_run.step).is_some_and(|view| !matches!(view.state, StepState::Ended(..)))
        };
        let count = roll.node_runs.iter().filter(of_role).filter(is_pending).count();
        if count == 0 {
            continue;
        }
        let Some(per_node) = duration(Some(role)).or_else(|| duration(None)) else {
            return "available after the first node".to_owned();
        };
        let workers =
            roll.node_runs.iter().filter(|node_run| node_run.group != RollGroup::ControlPlane).count();
        let concurrency =
            if role == PauseRole::Worker { roll.options.max_unavailable.resolve(workers) } else { 1 };
        let rounds = u32::try_from(count.div_ceil(concurrency)).unwrap_or(u32::MAX);
        remaining += (per_node + roll.options.interval(role)).saturating_mul(rounds);
    }
    let (done, total) = roll.progress(run, None);
    format!("in about {}, {done} of {total} done", format_duration(remaining))
}

/// Renders the previous, current and next step of the node run at step `step_index` of the roll.
pub fn node_run_lines<'a>(
    style: &FrameStyle,
    model: &Model,
    run: &RunView,
    step_index: usize,
    max_width: usize,
) -> Vec<Line<'a>> {
    let child = run
        .roll
        .as_ref()
        .and_then(|roll| roll.node_run(step_index))
        .and_then(|node_run| node_run.child.as_deref());
    let Some(child) = child else { return Vec::new() };
    let Some(current) = child.current().or_else(|| child.steps.len().checked_sub(1)) else {
        return Vec::new();
    };
    let mut lines = Vec::new();
    let state = labels::run_state_badge(style, child.state);
    lines.push(Line::from(vec![
        style.span(Tone::Muted, format!("run {}  ", child.id)),
        style.state_span(state.tone, state.glyph, &state.label),
    ]));
    let from = current.saturating_sub(1);
    for (index, view) in child.steps.iter().enumerate().skip(from).take(3) {
        if view.step.not_applicable.is_some() {
            continue;
        }
        let badge = labels::step_badge(style, child, index, view);
        let elapsed = labels::step_duration(view, child, model.now).unwrap_or_default();
        lines.push(Line::from(vec![
            style.span(Tone::Muted, format!("{:>2}/{} ", index + 1, child.steps.len())),
            style.span(Tone::Text, format!("{:<17} ", view.step.kind.label())),
            style.state_span(badge.tone, badge.glyph, &badge.label),
            style.span(Tone::Text, format!(" {elapsed}")),
        ]));
        if index == current && child.state != RunState::Done {
            lines.extend(super::steps::details(style, model, child, index, max_width));
        }
    }
    lines
}
