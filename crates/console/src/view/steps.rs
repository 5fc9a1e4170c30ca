//! Renders the details of a step, most urgent first: progress, failure, checks, skipped checks and the equivalent
//! command.

use super::banner;
use super::labels;
use super::style::FrameStyle;
use super::text::{truncate_middle, wrap};
use super::theme::Tone;
use crate::Model;
use pitstop_domain::checklist::{regressions, summary};
use pitstop_domain::time::format_duration;
use pitstop_domain::{
    Gate, GateId, Outcome, PodRow, Progress, RunView, StepKind, StepState, StepView, Verdict,
};
use ratatui::text::{Line, Span};
use std::time::Duration;

const STALE_GATE_AGE: Duration = Duration::from_secs(15);
const VERDICT_WIDTH: usize = 10;
const GAUGE_WIDTH: usize = 24;

/// Renders the details of step `index` within `max_width` columns.
pub fn details<'a>(
    style: &FrameStyle,
    model: &Model,
    run: &RunView,
    index: usize,
    max_width: usize,
) -> Vec<Line<'a>> {
    let mut lines = super::roll::node_run_lines(style, model, run, index, max_width);
    if !lines.is_empty() {
        return lines;
    }
    let is_last = model.lists.run.selected.is_none_or(|index| index + 1 >= run.steps.len());
    if run.state.is_terminal() && is_last {
        lines.extend(result_lines(style, model, run, max_width));
        return lines;
    }
    let Some(view) = run.steps.get(index) else { return lines };
    lines.extend(forecast_lines(style, run, view, max_width));
    match &view.state {
        StepState::Running(_) => {
            if let Some(progress) = &view.progress {
                lines.extend(self::progress_lines(style, model, view, progress, max_width));
            } else {
                lines.extend(labeled_lines(style, Tone::Text, "", &view.step.what, max_width));
            }
        }
        StepState::Ended(Outcome::Failed(report), _) => {
            lines.extend(labeled_lines(style, Tone::Bad, "", &report.message, max_width));
            for cause in &report.causes {
                lines.extend(labeled_lines(style, Tone::Text, "cause: ", cause, max_width));
            }
            if let Some(hint) = &report.hint {
                lines.extend(labeled_lines(style, Tone::Accent, "hint: ", hint, max_width));
            }
        }
        StepState::Ended(Outcome::Done(text), _) => {
            lines.extend(labeled_lines(style, Tone::Text, "", text, max_width));
        }
        StepState::Ended(Outcome::Skipped(reason), _) => {
            lines.extend(labeled_lines(style, Tone::Text, "", reason.message(), max_width));
        }
        StepState::Ended(Outcome::Warned(text), _) => {
            lines.extend(labeled_lines(style, Tone::Warn, "", text, max_width));
        }
        StepState::Pending | StepState::Ended(Outcome::Aborted, _) => {
            lines.extend(previous_result(style, run, index, max_width));
            lines.extend(labeled_lines(style, Tone::Text, "", &view.step.what, max_width));
        }
    }
    lines.extend(gate_lines(style, model, view, max_width));
    for unchecked in &view.step.unchecked {
        lines.extend(labeled_lines(style, Tone::Warn, "not checked: ", unchecked, max_width));
    }
    if let Some(rehearsed) = &view.step.rehearsed {
        lines.extend(labeled_lines(style, Tone::Muted, "simulated: ", &rehearsed.describe(), max_width));
    }
    if !view.step.command.is_empty() {
        lines.extend(labeled_lines(style, Tone::Muted, "command: ", &view.step.command, max_width));
    }
    if let Some(undo) = &view.step.undo {
        lines.extend(labeled_lines(style, Tone::Muted, "undo: ", undo, max_width));
    }
    lines
}

/// Renders the result of the step before the current one, which the step list may be too narrow to show.
fn previous_result<'a>(style: &FrameStyle, run: &RunView, index: usize, max_width: usize) -> Vec<Line<'a>> {
    let previous =
        run.steps.get(..index).and_then(<[StepView]>::last).filter(|_| run.current() == Some(index));
    let Some((previous, StepState::Ended(outcome, _))) = previous.map(|previous| (previous, &previous.state))
    else {
        return Vec::new();
    };
    let (tone, message) = match outcome {
        Outcome::Done(message) => (Tone::Muted, message),
        Outcome::Warned(message) => (Tone::Warn, message),
        _ => return Vec::new(),
    };
    labeled_lines(style, tone, &format!("{}: ", previous.step.kind.label()), message, max_width)
}

/// Renders the drain forecast for the step's node in at most two lines, until the step starts and reports its own
/// progress.
fn forecast_lines<'a>(style: &FrameStyle, run: &RunView, view: &StepView, max_width: usize) -> Vec<Line<'a>> {
    let has_begun = !matches!(view.state, StepState::Pending);
    if has_begun || !matches!(view.step.kind, StepKind::Cordon | StepKind::MoveLeader | StepKind::Drain) {
        return Vec::new();
    }
    let is_own_forecast =
        |step: &&StepView| step.step.kind == StepKind::Predict && step.step.node == view.step.node;
    match run.steps.iter().rfind(is_own_forecast).map(|step| &step.state) {
        Some(StepState::Ended(Outcome::Warned(text), _)) => {
            truncated_forecast(style, Tone::Warn, text, max_width)
        }
        Some(StepState::Ended(Outcome::Done(text), _)) => {
            truncated_forecast(style, Tone::Text, text, max_width)
        }
        _ => Vec::new(),
    }
}

fn truncated_forecast<'a>(style: &FrameStyle, tone: Tone, text: &str, max_width: usize) -> Vec<Line<'a>> {
    let label = "forecast: ";
    let max_text_width = (max_width.saturating_sub(label.len()) * 2).saturating_sub(2);
    let text = super::text::truncate(text, max_text_width, style.glyphs.ellipsis).into_owned();
    let mut lines = labeled_lines(style, tone, label, &text, max_width);
    lines.truncate(2);
    lines
}

/// Renders the result of a finished run: failures, remaining problems, comparisons and the run ID.
fn result_lines<'a>(style: &FrameStyle, model: &Model, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    for view in &run.steps {
        if let StepState::Ended(Outcome::Failed(report), _) = &view.state {
            let label = format!("{} failed: ", view.step.kind.label());
            lines.extend(labeled_lines(style, Tone::Bad, &label, &report.to_line(), max_width));
        }
    }
    let ending = crate::outcome::summarize_run(model, run);
    if ending.problems.is_empty() {
        lines.extend(labeled_lines(
            style,
            Tone::Good,
            &format!("{} ", style.glyphs.good),
            &ending.success_message,
            max_width,
        ));
    }
    for problem in &ending.problems {
        lines.extend(labeled_lines(
            style,
            Tone::Warn,
            &format!("{} ", style.glyphs.warn),
            problem,
            max_width,
        ));
    }
    lines.extend(pending_replacements(style, model, run, max_width));
    for item in run.compared.iter().filter(|item| !item.is_unchanged()) {
        lines.extend(labeled_lines(style, Tone::Text, "checked: ", &item.describe(), max_width));
    }
    lines.extend(monitoring_lines(style, run, max_width));
    lines.extend(labeled_lines(style, Tone::Muted, "run ", run.id.as_str(), max_width));
    lines
}

/// Lists the replacements of evicted pods that are not Ready, each with its reason.
fn pending_replacements<'a>(
    style: &FrameStyle,
    model: &Model,
    run: &RunView,
    max_width: usize,
) -> Vec<Line<'a>> {
    let pods = model.known.cluster.pods().rows();
    let waiting = model.moved.get(&run.op).into_iter().flat_map(|moved| &moved.waiting);
    let pod_lines = |pod: &PodRow| {
        let reason = pod.waiting.as_deref().unwrap_or(crate::panes::pods::pod_status(pod).1);
        let mut lines = labeled_lines(style, Tone::Text, &format!("  {}: ", pod.key), reason, max_width);
        lines.truncate(2);
        lines
    };
    waiting.filter_map(|key| pods.get(key)).flat_map(pod_lines).collect()
}

fn monitoring_lines<'a>(style: &FrameStyle, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    for reading in &run.watched.ended {
        let (glyph, tone) = super::probes::verdict_glyph(style, reading.verdict);
        lines.extend(labeled_lines(
            style,
            tone,
            &format!("{glyph} probe {}: ", reading.name),
            &reading.message,
            max_width,
        ));
    }
    if regressions(&run.watched.components).is_empty()
        && run.watched.components.iter().any(|item| item.before.is_some())
    {
        let text = summary(&run.watched.components);
        lines.extend(labeled_lines(style, Tone::Text, "checklist: ", &text, max_width));
    }
    lines
}

fn progress_lines<'a>(
    style: &FrameStyle,
    model: &Model,
    view: &StepView,
    progress: &Progress,
    max_width: usize,
) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    let deadline = banner::deadline_label(model, Some(view));
    if let Some((done, total)) = progress.done.zip(progress.total).filter(|(_, total)| *total > 0) {
        let mut spans = style.gauge(done, total, GAUGE_WIDTH.min(max_width / 3));
        let percent = u128::from(done.min(total)) * 100 / u128::from(total);
        spans.push(style.span(Tone::Strong, format!("  {percent}%")));
        spans.push(style.span(Tone::Muted, format!("  {deadline}")));
        lines.push(Line::from(spans));
    } else if !deadline.is_empty() {
        lines.push(style.line(Tone::Muted, deadline + &banner::extend_hint(model)));
    }
    // The banner already shows this text, so repeat it only if there is nothing else.
    if lines.is_empty() && progress.items.is_empty() {
        lines.extend(labeled_lines(style, Tone::Text, "", &progress.text, max_width));
    }
    lines.extend(progress.items.iter().map(|item| progress_item_line(style, Tone::Text, item, max_width)));
    lines.extend(progress.ended.iter().map(|item| progress_item_line(style, Tone::Muted, item, max_width)));
    lines
}

/// Renders a progress item and its reason on one truncated line. Enter shows it in full.
fn progress_item_line<'a>(style: &FrameStyle, tone: Tone, item: &str, max_width: usize) -> Line<'a> {
    let (name, reason) = item.split_once(": ").unwrap_or((item, ""));
    let reason = reason.rsplit(": ").next().unwrap_or_default();
    let max_width = max_width.saturating_sub(4);
    let name = truncate_middle(
        name,
        max_width - super::text::width(reason).min(max_width / 2),
        style.glyphs.ellipsis,
    );
    let reason = super::text::truncate(reason, max_width - super::text::width(&name), style.glyphs.ellipsis);
    Line::from(vec![
        style.span(Tone::Muted, format!("{} ", style.glyphs.dot)),
        style.span(tone, format!("{name}  {reason}")),
    ])
}

/// Renders the step's checks with their evidence, blocking checks first.
fn gate_lines<'a>(style: &FrameStyle, model: &Model, view: &StepView, max_width: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    let (passing, blocking): (Vec<&Gate>, Vec<&Gate>) =
        view.gates.iter().partition(|gate| gate.verdict.allows_progress());
    for gate in blocking.into_iter().chain(passing) {
        let badge = labels::verdict_badge(style, &gate.verdict);
        let age = model.now.since(gate.at);
        let stale_note = if age > STALE_GATE_AGE && matches!(view.state, StepState::Running(_)) {
            format!(" (checked {} ago)", format_duration(age))
        } else {
            String::new()
        };
        let label = format!("{} {:VERDICT_WIDTH$}  ", badge.glyph, badge.label);
        let has_offenders = !gate.verdict.allows_progress() && !gate.offenders.is_empty();
        let text = if has_offenders {
            format!("{}{stale_note}", gate.condition)
        } else if gate.verdict.allows_progress() && gate.verdict != Verdict::Unknown {
            format!("{}{stale_note}", non_empty_or(&gate.evidence, &gate.condition))
        } else {
            format!("{}: {}{stale_note}", gate.condition, gate.evidence)
        };
        let text = match &gate.verdict {
            Verdict::Accepted(reason) => format!("{text}; accepted: {reason}"),
            _ => text,
        };
        let mut rendered = labeled_lines(style, Tone::Text, &label, &text, max_width);
        if let Some(first) = rendered.first_mut().and_then(|line| line.spans.first_mut()) {
            first.style = style.theme.style(badge.tone);
        }
        lines.extend(rendered);
        // List each offender with its details.
        for offender in gate.offenders.iter().filter(|_| has_offenders) {
            let label = format!("  {} ", style.glyphs.dot);
            lines.extend(self::labeled_lines(
                style,
                Tone::Warn,
                &label,
                &offender.line(model.now),
                max_width,
            ));
        }
    }
    if view.gates.is_empty() && matches!(view.state, StepState::Pending) && !view.step.gates.is_empty() {
        let names = GateId::join(&view.step.gates);
        lines.extend(labeled_lines(style, Tone::Muted, "checks: ", &names, max_width));
    }
    lines
}

fn non_empty_or<'t>(text: &'t str, other: &'t str) -> &'t str {
    if text.is_empty() { other } else { text }
}

/// Wraps `text` after `label`, indenting the continuation lines.
pub fn labeled_lines<'a>(
    style: &FrameStyle,
    tone: Tone,
    label: &str,
    text: &str,
    max_width: usize,
) -> Vec<Line<'a>> {
    let indent = super::text::width(label).min(max_width / 2);
    let label_tone = if tone == Tone::Text { Tone::Muted } else { tone };
    let mut lines = Vec::new();
    for (index, part) in wrap(text, max_width.saturating_sub(indent)).into_iter().enumerate() {
        let head = if index == 0 { label.to_owned() } else { " ".repeat(indent) };
        lines.push(Line::from(vec![
            style.span(label_tone, head),
            Span::styled(part, style.theme.style(tone)),
        ]));
    }
    lines
}
