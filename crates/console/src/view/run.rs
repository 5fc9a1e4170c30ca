//! Draws the run pane: one line per step, with the details of the selected step below.

use super::labels;
use super::pane::{self, Title};
use super::probes;
use super::steps;
use super::style::FrameStyle;
use super::text::truncate_middle;
use super::theme::Tone;
use crate::layout::{first_row, inset, split_bottom, split_top};
use crate::list::visible_range;
use crate::{Model, MouseTarget, Pane};
use pitstop_domain::run::text::step_name;
use pitstop_domain::time::{format_duration, format_timer};
use pitstop_domain::{Outcome, RunState, RunView, StepKind, StepState, StepView, WindowState};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The width of the longest step name.
const NAME_WIDTH: usize = 17;
const MAX_NAME_WIDTH: usize = 30;
/// The combined width of all columns except the name.
const OTHER_COLUMNS_WIDTH: usize = 28;
/// The width of the state column: a glyph, a space and the longest label.
const STATE_WIDTH: usize = 9;
const DURATION_WIDTH: usize = 7;
/// A note is omitted if fewer columns than this remain.
const MIN_NOTE_WIDTH: usize = 12;

/// Draws the open run, or a placeholder if there is none.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(run) = model.open_run() else {
        let title = Title { pane: Pane::Run, after: Vec::new(), right: Vec::new() };
        let body = pane::draw_title(style, model, buf, area, title);
        let message = match model.open.and_then(|op| model.starting.get(&op)) {
            Some(request) => format!("planning {}", request.kind),
            None => "no run is open".to_owned(),
        };
        pane::draw_empty(style, buf, body, Tone::Muted, &message);
        return;
    };
    let body = pane::draw_title(style, model, buf, area, title(style, model, run));
    let is_live = !run.state.is_terminal();
    let probes = if is_live { run.watched.probes.as_slice() } else { &[] };
    let (body, strip) = split_bottom(body, probes::height(probes, usize::from(body.height)));
    probes::draw(style, buf, inset(strip, 1), probes);
    let summary = super::roll::summary(style, model, run, usize::from(inset(body, 1).width));
    let (above, body) = split_top(body, super::text::saturating_u16(summary.len()));
    style.draw_lines(buf, inset(above, 1), summary);
    let len = run.steps.len();
    let height = usize::from(body.height);
    // Show all steps if they fit. Otherwise reserve a third of the height for the details.
    let list_height = if len <= height { len } else { height - height / 3 };
    let (list, below) = split_top(body, super::text::saturating_u16(list_height));
    let selected = selected_step(model, run);
    draw_steps(style, model, buf, list, run, selected);
    let details = steps::details(style, model, run, selected, usize::from(inset(below, 2).width));
    draw_details(style, buf, below, &detail_title(model, run, selected), details);
}

/// Returns the title of the details section, which also names the step that `N` runs if that is a different one.
fn detail_title(model: &Model, run: &RunView, selected: usize) -> String {
    if run.state.is_terminal() && model.lists.run.selected.is_none() {
        return "result".to_owned();
    }
    let name = |selected: usize| run.steps.get(selected).map_or("", |view| view.step.kind.label());
    let title = format!("{} {}", selected + 1, name(selected));
    match run.current() {
        Some(next) if next != selected && matches!(run.state, RunState::Waiting | RunState::Paused) => {
            format!("{title} (N runs {} {})", next + 1, name(next))
        }
        _ => title,
    }
}

/// Returns the index of the selected step, falling back to the current and then the last step.
fn selected_step(model: &Model, run: &RunView) -> usize {
    let last = run.steps.len().saturating_sub(1);
    model.lists.run.selected.or_else(|| run.current()).unwrap_or(last).min(last)
}

fn title<'a>(style: &FrameStyle, model: &Model, run: &RunView) -> Title<'a> {
    let badge = labels::run_badge(style, model, run);
    let elapsed = format_timer(run.ended.unwrap_or(model.now).since(run.started));
    let mut badge = badge;
    if run.automatic && run.state == RunState::Running && !model.held.contains_key(&run.op) {
        badge.label = match &run.window {
            WindowState::Open(closes) => {
                format!("automatic, window closes in {}", format_duration(closes.at.since(model.now)))
            }
            WindowState::Always | WindowState::Closed { .. } => "automatic".to_owned(),
        };
    }
    let mut right = vec![style.span(Tone::Text, format!("{} {elapsed}", labels::step_counter(run)))];
    let active_runs = model.live_runs().count();
    if active_runs > 1 {
        right.push(style.span(Tone::Muted, format!("{active_runs} active runs")));
    }
    Title {
        pane: Pane::Run,
        after: vec![style.span(Tone::Strong, labels::run_title(run)), style.badge_span(&badge)],
        right,
    }
}

fn draw_steps(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    run: &RunView,
    selected: usize,
) {
    let range = visible_range(Some(selected), run.steps.len(), usize::from(area.height));
    let (above, below) = (range.start, run.steps.len() - range.end);
    let visible = range.clone().filter_map(|index| Some((index, run.steps.get(index)?)));
    for (row, (index, view)) in crate::layout::rows(area).zip(visible) {
        style.add_click_target(row, MouseTarget::Row(Pane::Run, index));
        style.draw_line(buf, row, step_line(style, model, run, index, view, usize::from(row.width)));
        if index == selected {
            style.draw_line(buf, Rect { width: 1, ..row }, style.line(Tone::Accent, style.glyphs.selected));
            let focused = model.focus == Pane::Run && model.dialogs.is_empty();
            style.highlight_row(buf, row, focused);
        }
    }
    for (count, arrow, y) in
        [(above, style.glyphs.up, area.y), (below, style.glyphs.down, area.bottom().saturating_sub(1))]
    {
        if count > 0 {
            let row = Rect { y, height: 1.min(area.height), ..area };
            style.draw_line_right(buf, row, style.line(Tone::Muted, format!(" {arrow}{count}")));
        }
    }
}

/// Renders a step's number, name, state, duration and attempts, plus a note if it fits.
fn step_line<'a>(
    style: &FrameStyle,
    model: &Model,
    run: &RunView,
    index: usize,
    view: &StepView,
    max_width: usize,
) -> Line<'a> {
    let badge = labels::step_badge(style, run, index, view);
    let current = run.current() == Some(index) && !run.state.is_terminal();
    let mut name = step_name(&view.step);
    if view.is_undo {
        name.insert_str(0, "undo: ");
    }
    // In a run on several nodes, each step names its node.
    let is_multi_node = run.nodes.len() > 1;
    if let Some(node) =
        view.step.node.as_ref().filter(|_| is_multi_node && view.step.kind != StepKind::NodeRun)
    {
        name = format!("{name} {node}");
    }
    let name_width = if is_multi_node {
        max_width.saturating_sub(OTHER_COLUMNS_WIDTH).clamp(NAME_WIDTH, MAX_NAME_WIDTH)
    } else {
        NAME_WIDTH
    };
    let name = truncate_middle(&name, name_width, style.glyphs.ellipsis);
    let name_tone = match view.state {
        _ if current => Tone::Strong,
        StepState::Pending => Tone::Muted,
        _ => Tone::Text,
    };
    let state = format!("{} {}", badge.glyph, badge.label);
    let padding = STATE_WIDTH.saturating_sub(super::text::width(&state));
    let span = labels::step_duration(view, run, model.now).unwrap_or_default();
    let attempts = if view.attempts > 1 { format!(" x{}", view.attempts) } else { "   ".to_owned() };
    let mut spans = vec![
        style.span(Tone::Muted, format!(" {:>2} ", index + 1)),
        style.span(name_tone, format!("{name:name_width$}  ")),
        style.span(badge.tone, state),
        Span::raw(" ".repeat(padding)),
        style.span(Tone::Text, format!(" {span:>DURATION_WIDTH$}")),
        style.span(Tone::Warn, attempts),
    ];
    let used: usize = spans.iter().map(|span| super::text::width(&span.content)).sum();
    if max_width >= used + MIN_NOTE_WIDTH
        && let Some((tone, note)) = node_run_note(run, index).or_else(|| step_note(view))
    {
        spans.push(style.span(tone, format!("  {note}")));
    }
    Line::from(spans)
}

fn node_run_note(run: &RunView, index: usize) -> Option<(Tone, String)> {
    let child = run.roll.as_ref()?.node_run(index)?.child.as_deref()?;
    if !matches!(run.steps.get(index)?.state, StepState::Running(_)) {
        return None;
    }
    let view = child.steps.get(child.current()?)?;
    let text = view.progress.as_ref().map_or(String::new(), |progress| format!(": {}", progress.text));
    Some((Tone::Text, format!("{}{text}", view.step.kind.label())))
}

fn step_note(view: &StepView) -> Option<(Tone, String)> {
    match &view.state {
        StepState::Pending => view.step.not_applicable.clone().map(|reason| (Tone::Muted, reason)),
        StepState::Running(_) => view.progress.as_ref().map(|progress| (Tone::Text, progress.text.clone())),
        StepState::Ended(outcome, _) => match outcome {
            Outcome::Done(text) => Some((Tone::Muted, text.clone())),
            Outcome::Skipped(reason) => Some((Tone::Muted, reason.message().to_owned())),
            Outcome::Warned(text) => Some((Tone::Warn, text.clone())),
            Outcome::Failed(report) => Some((Tone::Bad, report.message.clone())),
            Outcome::Aborted => None,
        },
    }
}

/// Draws a titled rule and as many lines as fit, with a count of the hidden ones. Enter shows them all.
fn draw_details(style: &FrameStyle, buf: &mut Buffer, area: Rect, title: &str, lines: Vec<Line<'_>>) {
    let (rule, area) = first_row(inset(area, 2));
    style.draw_line(buf, rule, style.line(Tone::Faint, style.glyphs.rule.repeat(usize::from(rule.width))));
    let title = Line::from(vec![style.span(Tone::Strong, title.to_owned()), Span::raw(" ")]);
    style.draw_line(buf, rule, title);
    let height = usize::from(area.height);
    let hidden = lines.len().saturating_sub(height);
    style.draw_lines(buf, area, lines);
    if hidden > 0 && height > 0 {
        let last = Rect { y: area.bottom() - 1, height: 1, width: area.width + 1, ..area };
        style.draw_line_right(buf, last, style.line(Tone::Muted, format!(" {}{hidden}", style.glyphs.down)));
    }
}
