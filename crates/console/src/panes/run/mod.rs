//! Draws the run pane: the run's phases and progress, above its current action, its result or the list of its
//! steps.

mod action;
mod checks;
mod drain;
mod harm;
mod probes;
pub(crate) mod roll;
mod steps;

use super::chart;
use super::frame::{self, Title};
use super::layout::{Border, PaneArea, first_row, inset, rows, split_bottom, split_top};
use crate::dialogs::step::{self, StepDialog};
use crate::model::{Model, Pane};
use crate::widgets::cell::Tone;
use crate::widgets::labels;
use crate::widgets::sheet::mark_dangerous;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, saturating_u16, width, wrap};
use action::Action;
use pitstop_domain::base::text::capitalize;
use pitstop_domain::base::time::{format_duration, format_timer};
use pitstop_domain::health::assessment::Problem;
use pitstop_domain::run::progress::{PhaseState, PhaseView, RunPhase};
use pitstop_domain::run::remote::Contact;
use pitstop_domain::{RunState, RunView, StepKind, WindowState};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The most rows that a run without a chart takes from the other panes, including its frame.
pub(super) const MAX_HEIGHT: u16 = 16;
/// The rows that the current action keeps beside a chart.
const ACTION_HEIGHT: u16 = 9;

/// The rows that a prompt keeps for its question, one fact and its keys.
const PROMPT_HEIGHT: u16 = 3;

/// Draws the open run, or a placeholder if there is none.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea) {
    // Another run may have been opened since, so the prompt decides which one is shown.
    if let Some(prompt) = model.step_prompt()
        && let Some(run) = model.run(prompt.op)
    {
        return draw_prompt(style, model, buf, area, run, prompt);
    }

    let Some(run) = model.open_run() else {
        let body = frame::draw_title(style, model, buf, area, Title::default());
        let message = match model.open.and_then(|op| model.starting.get(&op)) {
            Some(request) => format!("planning {}", request.kind),
            None => "no run is open".to_owned(),
        };
        frame::draw_empty(style, buf, body, Tone::Muted, &message);
        return;
    };

    let body = inset(frame::draw_title(style, model, buf, area, title(style, model, run)), 1);
    let Some(contact) = run.degraded_contact().filter(|contact| contact.is_stale()) else {
        return draw_body(style, model, buf, area, body, run);
    };

    let notes =
        std::iter::once("Last known state; it may have changed".to_owned()).chain(contact.hints(&run.id));
    let notes = notes.flat_map(|text| wrap(&capitalize(&text), body.width.into()));
    let lines: Vec<Line<'_>> = notes.map(|text| style.line(Tone::Unknown, text)).collect();
    let (top, body) = split_top(body, saturating_u16(lines.len()));
    style.draw_lines(buf, top, lines);
    draw_body(style, model, buf, area, body, run);
    frame::dim(style, buf, body);
}

/// Draws the run's phases above the confirmation of one of its commands.
fn draw_prompt(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: PaneArea,
    run: &RunView,
    prompt: &StepDialog,
) {
    // The corners, the pane's number and the spaces between the parts of the title.
    const TITLE_PADDING: usize = 9;

    let mut title = title(style, model, run);
    let place = format!("in {}", model.setup.policy.context);
    let name = title.name.as_deref().unwrap_or_default();
    let has_context = width(name) + width(&place) + TITLE_PADDING <= area.rect.width.into();
    if has_context {
        title.after = vec![style.span(Tone::Strong, place)];
    }
    let body = inset(frame::draw_title(style, model, buf, area, title), 1);

    let (row, body) = first_row(body);
    style.draw_line(buf, row, phase_line(style, model, run.decision_target().0, body.width.into()));

    let harm = harm::lines(style, model, run, body.width.into());
    let (top, body) =
        split_top(body, saturating_u16(harm.len()).min(body.height.saturating_sub(PROMPT_HEIGHT)));
    style.draw_lines(buf, top, harm);

    let probes = run.watched.probes.as_slice();
    let (strip, body) = split_top(body, probes::height(probes, usize::from(model.size.1 / 3)));
    probes::draw(style, buf, strip, probes);
    step::view::draw(style, model, buf, body, prompt, has_context);
    if prompt.is_irreversible && !prompt.is_withdrawn && area.border == Border::Frame {
        mark_dangerous(style, buf, area.rect);
    }
}

/// Returns the height at which the pane shows all of the open run, by drawing it off screen.
pub fn needed_height(style: &FrameStyle, model: &Model, width: u16) -> u16 {
    let limit = if model.step_prompt().is_some() { 2 * MAX_HEIGHT } else { MAX_HEIGHT };
    let rect = Rect::new(0, 0, width, limit);
    let area = PaneArea { pane: Pane::Run, rect, border: Border::Frame };
    let mut buf = Buffer::empty(rect);
    draw(style, model, &mut buf, area);

    let is_blank = |row: &Rect| row.positions().all(|position| buf[position].symbol() == " ");
    limit - saturating_u16(rows(area.body()).filter(is_blank).count())
}

fn draw_body(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea, body: Rect, run: &RunView) {
    let max_width = usize::from(body.width);
    let probes = if run.state.is_terminal() { &[] } else { run.watched.probes.as_slice() };
    let (body, strip) =
        split_bottom(body, probes::height(probes, usize::from(body.height.max(model.size.1 / 3))));
    probes::draw(style, buf, strip, probes);

    let (hidden, hint) = if let Some(selected) = model.lists.run.selected.filter(|_| model.lists_steps()) {
        let below = steps::draw_list(style, model, buf, body, run, selected);
        draw_step(style, model, buf, below, run, selected);
        (0, "Enter details   Esc back")
    } else {
        let mut summary = vec![phase_line(style, model, run, max_width)];
        if run.keeps_surge() && run.state == RunState::Running {
            summary.push(
                style.line(Tone::Text, "lasts until the update has passed these pods; 6 shows the update"),
            );
        }
        summary.extend(roll::summary(style, model, run, max_width));
        summary.extend(harm::lines(style, model, run, max_width));
        let (top, body) = split_top(body, saturating_u16(summary.len()));
        style.draw_lines(buf, top, summary.into_iter().map(|line| style.shorten_names(line, max_width)));
        let body = draw_chart(style, model, buf, body, run);
        (draw_current(style, model, buf, body, run), "j all steps")
    };

    let more = (hidden > 0).then(|| format!("{}{hidden} more: Enter   ", style.glyphs.down));
    if frame::is_focused(model, area.pane) {
        frame::draw_hint(style, buf, area, &format!("{}{hint}", more.unwrap_or_default()));
    }
}

/// Draws the chart of a roll at the bottom of `area` if the current action leaves room for it, and returns
/// the rest.
fn draw_chart(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, run: &RunView) -> Rect {
    let available = area.height.saturating_sub(ACTION_HEIGHT);
    if run.roll.is_none() || available < chart::MIN_HEIGHT {
        return area;
    }
    let nodes = run.chart(model.now, &model.watch.update);
    let (rest, bottom) = split_bottom(area, available.min(saturating_u16(nodes.len() + chart::OVERHEAD)));
    chart::draw(style, buf, bottom, &nodes, &[], run.ended.is_none().then_some(model.now));
    rest
}

/// Draws the current action or the result, and returns the number of lines that did not fit.
fn draw_current(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, run: &RunView) -> usize {
    if run.state.is_terminal() {
        let lines = steps::result_lines(style, model, run, area.width.into());
        let hidden = lines.len().saturating_sub(area.height.into());
        style.draw_lines(buf, area, lines);
        return hidden;
    }
    let index = roll::featured_step(run).or_else(|| run.current());
    index.map_or(0, |index| draw_step(style, model, buf, area, run, index))
}

/// Draws step `index` or, if it is the run of a node, that run's phases and current step.
fn draw_step(
    style: &FrameStyle,
    model: &Model,
    buf: &mut Buffer,
    area: Rect,
    run: &RunView,
    index: usize,
) -> usize {
    let node_run = run.roll.as_ref().and_then(|roll| roll.node_run(index));
    let Some((node, child)) =
        node_run.and_then(|node_run| Some((&node_run.node, node_run.child.as_deref()?)))
    else {
        let is_node_run = run.steps.get(index).is_some_and(|view| view.step.kind == StepKind::NodeRun);
        if is_node_run {
            let lines = roll::idle_node_lines(style, run, index, area.width.into());
            style.draw_lines(buf, area, lines);
            return 0;
        }
        return Action { style, model, run, index }.draw(buf, area);
    };

    let (row, below) = first_row(area);
    let name = style.span(Tone::Strong, format!("{}  ", style.names.short(node.as_str())));
    let mut line =
        phase_line(style, model, child, usize::from(area.width).saturating_sub(width(&name.content)));
    line.spans.insert(0, name);
    style.draw_line(buf, row, line);

    let index = child.current().unwrap_or(child.steps.len().saturating_sub(1));
    Action { style, model, run: child, index }.draw(buf, below)
}

fn title<'a>(style: &FrameStyle, model: &Model, run: &RunView) -> Title<'a> {
    let mut badge = labels::run_badge(style, model, run);
    let contact = run.contact.as_ref().filter(|_| run.ended.is_none());
    let is_stale = contact.is_some_and(Contact::is_stale);
    if run.automatic
        && run.state == RunState::Running
        && !model.stalled_drains.contains_key(&run.op)
        && !is_stale
    {
        badge.label = match &run.window {
            _ if run.paused_by.is_some() => "pausing".to_owned(),
            _ if run.brake().is_some() => "held".to_owned(),
            WindowState::Open(closes) => {
                format!("automatic, window closes in {}", format_duration(closes.at.since(model.now)))
            }
            WindowState::Always | WindowState::Closed { .. } => "automatic".to_owned(),
        };
    }

    let remedy =
        run.resolve.iter().map(|it| style.span(Tone::Text, format!("{} for {}", it.remedy, it.budget)));
    let contact = contact.filter(|_| !is_stale).map(|contact| style.span(Tone::Text, contact.label()));
    let elapsed = format_timer(run.ended.unwrap_or(model.now).since(run.started));
    let mut right = vec![style.span(Tone::Text, elapsed)];
    right.extend(time_left(style, model, run));

    let active_runs = model.live_runs().count();
    right.extend((active_runs > 1).then(|| style.span(Tone::Muted, format!("{active_runs} active runs"))));
    Title {
        name: Some(
            style.names.shorten_to(&capitalize(&labels::run_title(run)), usize::from(model.size.0 / 3)),
        ),
        after: std::iter::once(style.badge_span(&badge)).chain(remedy).chain(contact).collect(),
        right,
    }
}

/// Estimates the time left, unless that depends on the user or on another tool.
fn time_left<'a>(style: &FrameStyle, model: &Model, run: &RunView) -> Option<Span<'a>> {
    let is_stopped = run.state == RunState::Failed || model.stalled_drains.contains_key(&run.op);
    if run.state.is_terminal() || run.keeps_surge() || is_stopped {
        return None;
    }
    let has_fault = crate::status::run_checks::problems_of(model, run).iter().any(Problem::is_alarm);
    if has_fault || crate::model::history::has_outrun_estimate(model, run) {
        return Some(style.span(Tone::Warn, "time left unknown"));
    }

    let estimate = model.known.history.typical.of_run(run, model.now);
    let basis = if estimate.remaining.is_measured || model.size.0 < 100 { "" } else { " (default estimate)" };
    Some(style.span(Tone::Muted, format!("about {} left{basis}", estimate.remaining.rounded())))
}

/// Renders the phases on one line. If they do not fit, drops the connecting
/// lines, and then the phases that are furthest from the current one.
fn phase_line<'a>(style: &FrameStyle, model: &Model, run: &RunView, max_width: usize) -> Line<'a> {
    let mut phases = run.phases(model.now);
    // After an abort, the remaining phases will not run.
    if phases.last().is_some_and(|phase| phase.span.phase == RunPhase::Undo) {
        phases.retain(|phase| phase.state != PhaseState::Pending);
    }

    let current = phases.iter().rposition(|phase| phase.state != PhaseState::Pending).unwrap_or(0);
    let connector = format!(" {} ", style.glyphs.rule);
    let render = |range: std::ops::Range<usize>, separator: &str| {
        let count =
            |number: usize| (number > 0).then(|| vec![style.span(Tone::Muted, format!("{number} more"))]);
        let items = phases[range.clone()].iter().map(|phase| phase_spans(style, phase));
        let items: Vec<_> =
            count(range.start).into_iter().chain(items).chain(count(phases.len() - range.end)).collect();
        Line::from(items.join(&style.span(Tone::Faint, separator.to_owned())))
    };

    let around = |count: usize| crate::model::list::visible_range(Some(current), phases.len(), count);
    let count = phases.len().min(max_width / 8);
    let complete = std::iter::once(render(around(count), &connector));
    let mut candidates = complete.chain((1..=count).rev().map(|count| render(around(count), "  ")));
    candidates.find(|line| line_width(line) <= max_width).unwrap_or_else(|| render(around(1), "  "))
}

fn phase_spans<'a>(style: &FrameStyle, phase: &PhaseView) -> Vec<Span<'a>> {
    let glyphs = style.glyphs;
    let (glyph, tone, name_tone) = match phase.state {
        PhaseState::Pending => (glyphs.pending, Tone::Muted, Tone::Muted),
        PhaseState::Waiting => (glyphs.waiting, Tone::Warn, Tone::Strong),
        PhaseState::Running => (glyphs.running, Tone::Busy, Tone::Strong),
        PhaseState::Done => (glyphs.done, Tone::Good, Tone::Text),
        PhaseState::Warned => (glyphs.warn, Tone::Warn, Tone::Text),
        PhaseState::Skipped => (glyphs.skipped, Tone::Muted, Tone::Muted),
        PhaseState::Failed => (glyphs.bad, Tone::Bad, Tone::Bad),
        PhaseState::Stopped => (glyphs.stopped, Tone::Warn, Tone::Warn),
    };
    vec![style.span(tone, format!("{glyph} ")), style.span(name_tone, style.names.shorten_in(&phase.title))]
}
