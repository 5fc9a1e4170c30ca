//! Renders the list of a run's steps and the result of a finished run.

use crate::input::mouse::MouseTarget;
use crate::model::list::visible_range;
use crate::model::{Model, Pane};
use crate::panes::layout::{first_row, rows, split_top};
use crate::widgets::cell::Tone;
use crate::widgets::labels;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{saturating_u16, shorten_uuids, truncate_middle, width};
use pitstop_domain::run::progress::text::step_name;
use pitstop_domain::{Outcome, PodRow, RunView, StepKind, StepState, StepView};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The width of the name column, without and with node names.
const NAME_WIDTH: (usize, usize) = (20, 32);

/// Draws the steps around the `selected` one above a rule, and returns the area that is left for its details.
pub fn draw_list(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    run: &RunView,
    selected: usize,
) -> Rect {
    let len = run.steps.len();
    let height = usize::from(area.height);
    // Show all steps if they fit. Otherwise reserve a third of the height for the details.
    let (list, below) =
        split_top(area, saturating_u16(if len <= height { len } else { height - height / 3 }));
    let range = visible_range(Some(selected), len, list.height.into());

    for (row, index) in rows(list).zip(range.clone()) {
        style.add_click_target(row, MouseTarget::Row(Pane::Run, index));
        let mut line = step_line(style, model, run, index);
        let cursor = if index == selected { style.glyphs.selected } else { " " };
        line.spans.splice(
            ..0,
            [style.span(Tone::Accent, cursor), style.span(Tone::Muted, format!("{:>3}", index + 1))],
        );
        style.draw_sentence(buf, row, line);
        if index == selected {
            style.highlight_row(buf, row);
        }
    }

    let (rule, below) = first_row(below);
    style.draw_line(buf, rule, style.line(Tone::Faint, style.glyphs.rule.repeat(rule.width.into())));
    if range.len() < len {
        let position = format!(" {}-{} of {len}", range.start + 1, range.end);
        style.draw_line_right(buf, rule, style.line(Tone::Muted, position));
    }
    below
}

/// Returns a step's name, followed by its node unless all steps of the run are for the same one.
pub fn step_title(run: &RunView, view: &StepView) -> String {
    let is_node_implied = run.nodes.len() == 1
        || matches!(view.step.kind, StepKind::NodeRun | StepKind::Lock | StepKind::Unlock);
    let node = view.step.node.as_ref().filter(|_| !is_node_implied).map(|node| format!(" {node}"));
    format!("{}{}", step_name(&view.step), node.unwrap_or_default())
}

/// Renders a step's state, name, duration and result.
pub fn step_line<'a>(style: &FrameStyle, model: &Model, run: &RunView, index: usize) -> Line<'a> {
    let view = &run.steps[index];
    let badge = labels::step_badge(style, run, index, view);
    let name_width = if run.nodes.len() == 1 { NAME_WIDTH.0 } else { NAME_WIDTH.1 };
    let name = format!("{}{}", if view.is_undo { "undo: " } else { "" }, step_title(run, view));
    let name = style.names.shorten_to(&name, name_width);
    let name = truncate_middle(&name, name_width, style.glyphs.ellipsis);
    let name_tone = match view.state {
        _ if run.current() == Some(index) && !run.state.is_terminal() => Tone::Strong,
        StepState::Pending => Tone::Muted,
        _ => Tone::Text,
    };

    let duration = labels::step_duration(view, run, model.now).unwrap_or_default();
    let attempt = if view.attempts > 1 { format!("attempt {}: ", view.attempts) } else { String::new() };
    let (tone, note) = step_note(view).unwrap_or((Tone::Muted, &badge.label));
    Line::from(vec![
        Span::raw("  "),
        style.span(badge.tone, badge.glyph),
        style.span(name_tone, format!(" {name:name_width$}")),
        style.span(Tone::Muted, format!("{duration:>6}  ")),
        style.span(Tone::Warn, attempt),
        style.span(tone, shorten_uuids(note)),
    ])
}

fn step_note(view: &StepView) -> Option<(Tone, &str)> {
    match &view.state {
        StepState::Pending => view.step.not_applicable.as_deref().map(|reason| (Tone::Muted, reason)),
        StepState::Running(_) | StepState::Ended(Outcome::Aborted, _) => None,
        StepState::Ended(Outcome::Done(text), _) => Some((Tone::Muted, text)),
        StepState::Ended(Outcome::Skipped(reason), _) => Some((Tone::Muted, reason.message())),
        StepState::Ended(Outcome::Warned(text), _) => Some((Tone::Warn, text)),
        StepState::Ended(Outcome::Failed(report), _) => Some((Tone::Bad, &report.message)),
    }
}

/// Renders the result of a finished run: failures, remaining problems, comparisons and the run ID.
pub fn result_lines<'a>(style: &FrameStyle, model: &Model, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    for view in &run.steps {
        if let StepState::Ended(Outcome::Failed(report), _) = &view.state {
            let label = format!("{} failed: ", view.step.kind.label());
            lines.extend(labeled_lines(style, Tone::Bad, &label, &report.to_line(), max_width));
        }
    }

    let ending = crate::status::outcome::summarize_run(model, run);
    if ending.problems.is_empty() {
        lines.extend(labeled_lines(
            style,
            Tone::Good,
            &format!("{} ", style.glyphs.done),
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

    let notes = run.goal.iter().flat_map(|goal| goal.notes.clone());
    for text in pitstop_domain::run::progress::text::describe_outages(run).into_iter().chain(notes) {
        lines.extend(labeled_lines(style, Tone::Text, "  ", &text, max_width));
    }
    lines.extend(pending_replacements(style, model, run, max_width));
    for item in run.compared.iter().filter(|item| !item.is_unchanged() && !item.is_expected) {
        lines.extend(labeled_lines(style, Tone::Text, "changed: ", &item.describe(), max_width));
    }
    lines.extend(probe_lines(style, run, max_width));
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
    let waiting = model.evicted_pods.get(&run.op).into_iter().flat_map(|moved| &moved.waiting);
    let pod_lines = |pod: &PodRow| {
        let reason = pod.waiting.as_deref().unwrap_or(crate::dialogs::pod_list::columns::pod_status(pod).1);
        let mut lines = labeled_lines(
            style,
            Tone::Text,
            &format!("  {}: ", style.names.short(&pod.key.name)),
            reason,
            max_width,
        );
        lines.truncate(2);
        lines
    };
    waiting.filter_map(|key| pods.get(key)).flat_map(pod_lines).collect()
}

fn probe_lines<'a>(style: &FrameStyle, run: &RunView, max_width: usize) -> Vec<Line<'a>> {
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
    lines
}

/// Wraps `text` after `label`, indenting the continuation lines.
pub fn labeled_lines<'a>(
    style: &FrameStyle,
    tone: Tone,
    label: &str,
    text: &str,
    max_width: usize,
) -> Vec<Line<'a>> {
    let indent = width(label).min(max_width / 2);
    let label_tone = if tone == Tone::Text { Tone::Muted } else { tone };
    let mut lines = Vec::new();
    for (index, part) in
        style.wrap_sentence(&shorten_uuids(text), max_width.saturating_sub(indent)).into_iter().enumerate()
    {
        let head = if index == 0 { label.to_owned() } else { " ".repeat(indent) };
        lines.push(Line::from(vec![style.span(label_tone, head), style.span(tone, part)]));
    }
    lines
}
