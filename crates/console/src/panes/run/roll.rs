//! Summarizes a roll: progress per group, and the current and upcoming nodes.

use super::steps::labeled_lines;
use crate::model::Model;
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, width};
use pitstop_domain::base::text::{and_more, capitalize};
use pitstop_domain::base::time::format_timer;
use pitstop_domain::run::progress::EvictionStatus;
use pitstop_domain::{NodeName, NodeRunView, Outcome, RollGroup, RollView, RunView, Stamp, StepState};
use ratatui::text::{Line, Span};

const NARROW_WIDTH: usize = 100;
/// The most nodes that are listed by name.
const MAX_NAMES: usize = 12;

/// Renders the lines below a roll's progress bar. Returns no lines for other runs.
pub fn summary<'a>(style: &FrameStyle, model: &Model, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
    let Some(roll) = &run.roll else { return Vec::new() };
    let mut progress = group_progress(style, run, roll, max_width);
    if run.state.is_terminal() || run.steps.last().is_some_and(|view| view.is_undo) {
        return vec![progress];
    }

    if !roll.queue.is_empty() {
        let names = roll.queue.iter().filter_map(|step| run.steps.get(*step)?.step.node.as_ref());
        let available = max_width.saturating_sub(line_width(&progress) + "   next ".len());
        let names = join_to_fit(names.map(ToString::to_string), roll.queue.len(), available);
        progress.spans.extend([style.span(Tone::Muted, "   next "), style.span(Tone::Text, names)]);
    }

    let count = roll.running(run).count();
    let active = (count > 1).then(|| current_activity(run, roll, model.now, max_width));
    let pacing = (!roll.paced.is_empty()).then(|| {
        let text = pacing_status(roll, model.now);
        let starts_with_node = run.nodes.iter().any(|node| text.starts_with(node.as_str()));
        if starts_with_node { text } else { capitalize(&text) }
    });
    std::iter::once(progress)
        .chain(active.into_iter().chain(pacing).map(|text| style.line(Tone::Busy, text)))
        .collect()
}

/// Returns the step of the node run that most needs attention: a stuck one, one with blocked pods, or else
/// the first.
pub fn featured_step(run: &RunView) -> Option<usize> {
    let has_blocked_pods = |child: &RunView| {
        let progress = child.current().and_then(|index| child.steps.get(index)?.progress.as_ref());
        progress
            .and_then(|progress| progress.pods.first())
            .is_some_and(|pod| pod.status <= EvictionStatus::Stuck)
    };
    let rank = |node_run: &&NodeRunView| {
        (!node_run.is_stuck(), !node_run.child.as_deref().is_some_and(has_blocked_pods))
    };
    run.roll.as_ref()?.running(run).min_by_key(rank).map(|node_run| node_run.step)
}

/// Returns the node that any run is working on.
pub fn featured_node(run: &RunView) -> Option<&NodeName> {
    let step = featured_step(run).or_else(|| run.current()).and_then(|index| run.steps.get(index));
    step.and_then(|view| view.step.node.as_ref()).or(run.single_node())
}

/// Describes a node of the roll that has no run in progress: its result, or what is planned for it.
pub fn idle_node_lines<'a>(
    style: &FrameStyle,
    run: &RunView,
    index: usize,
    max_width: usize,
) -> Vec<Line<'a>> {
    let view = &run.steps[index];
    let text = match &view.state {
        StepState::Ended(outcome, _) => {
            capitalize(&pitstop_domain::run::progress::text::describe_outcome(outcome))
        }
        _ if run.current() == Some(index) => format!("Next: {}", view.step.what),
        _ => capitalize(&view.step.what),
    };
    labeled_lines(style, Tone::Text, "", &text, max_width)
}

/// Joins as many of `total` names as fit in `max_width`, at least one, and appends a count of the rest.
fn join_to_fit(names: impl Iterator<Item = String>, total: usize, max_width: usize) -> String {
    let names: Vec<String> = names.take(MAX_NAMES).collect();
    let join_first = |count: usize| {
        let more = and_more(total.saturating_sub(count));
        format!("{}{more}", names[..count].join(", "))
    };
    let fits = |count: &usize| width(&join_first(*count)) <= max_width;
    join_first((1..=names.len()).rev().find(fits).unwrap_or(names.len().min(1)))
}

fn short_name(group: RollGroup) -> &'static str {
    match group {
        RollGroup::ControlPlane => "cp",
        other => other.name(),
    }
}

fn group_progress<'a>(style: &FrameStyle, run: &RunView, roll: &RollView, max_width: usize) -> Line<'a> {
    let mut spans: Vec<Span<'a>> = Vec::new();
    for group in [RollGroup::ControlPlane, RollGroup::Canary, RollGroup::Workers] {
        let (done, total) = roll.progress(run, Some(group));
        if total == 0 {
            continue;
        }
        if !spans.is_empty() {
            spans.push(Span::raw("  "));
        }
        let name = if max_width < NARROW_WIDTH { short_name(group) } else { group.name() };
        let tone = if done == total { Tone::Good } else { Tone::Strong };
        spans.push(style.span(Tone::Muted, format!("{name} ")));
        spans.push(style.span(tone, format!("{done}/{total}")));
    }

    let count_ended = |predicate: fn(&Outcome) -> bool| {
        let has_outcome = |node_run: &&NodeRunView| {
            run.steps
                .get(node_run.step)
                .is_some_and(|view| matches!(&view.state, StepState::Ended(outcome, _) if predicate(outcome)))
        };
        roll.node_runs.iter().filter(has_outcome).count()
    };
    let failed = count_ended(|outcome| matches!(outcome, Outcome::Failed(_)));

    // The next process continues the node that a handover has stopped.
    let is_continued = run.is_handing_over() || run.is_handed_over();
    let stopped = if is_continued { 0 } else { count_ended(|outcome| *outcome == Outcome::Aborted) };
    let skipped = count_ended(|outcome| matches!(outcome, Outcome::Skipped(_)));
    for (count, label, tone) in
        [(failed, "failed", Tone::Bad), (stopped, "stopped", Tone::Warn), (skipped, "skipped", Tone::Warn)]
    {
        if count > 0 {
            spans.push(style.span(tone, format!("   {count} {label}")));
        }
    }
    Line::from(spans)
}

/// Describes the current step of a node run, such as `worker-3 drain 2/5`.
fn node_activity(node_run: &NodeRunView, now: Stamp) -> String {
    let Some(child) = node_run.child.as_deref() else { return node_run.node.to_string() };
    let step = child.current().and_then(|index| child.steps.get(index));
    let Some(view) = step else { return node_run.node.to_string() };
    let counts = view.progress.as_ref().and_then(|progress| Some((progress.done?, progress.total?)));
    let counts = counts.map_or_else(String::new, |(done, total)| format!(" {done}/{total}"));
    let elapsed = crate::widgets::labels::step_duration(view, child, now)
        .map_or_else(String::new, |elapsed| format!(" {elapsed}"));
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
pub fn current_activity(run: &RunView, roll: &RollView, now: Stamp, max_width: usize) -> String {
    match roll.running(run).count() {
        0 => pacing_status(roll, now),
        count => {
            join_to_fit(roll.running(run).map(|node_run| node_activity(node_run, now)), count, max_width)
        }
    }
}

fn pacing_status(roll: &RollView, now: Stamp) -> String {
    let until = roll.until.filter(|until| *until > now && !roll.paced.is_empty());
    let remaining = until.map_or_else(String::new, |until| format!(", {}", format_timer(until.since(now))));
    format!("{}{remaining}", roll.paced)
}
