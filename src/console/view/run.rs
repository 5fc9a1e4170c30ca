//! Draws the run pane: one line per step, with the details of the selected step below.

use super::look::FrameStyle;
use super::pane::{self, Title};
use super::probes;
use super::steps;
use super::text::cut_middle;
use super::theme::Tone;
use super::words;
use crate::console::layout::{first_row, inset, split_bottom, split_top};
use crate::console::list::window;
use crate::console::model::{Model, Pane};
use crate::console::mouse::Spot;
use crate::domain::plan::StepKind;
use crate::domain::run::text::name as name_of;
use crate::domain::run::{Outcome, RunState, RunView, StepState, StepView};
use crate::domain::time::{brief, clock};
use crate::domain::window::Opening;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The width of the longest step name.
const NAME: usize = 17;
const MOST_NAME: usize = 30;
/// The combined width of all columns except the name.
const OTHERS: usize = 28;
/// The width of the state column: a glyph, a space and the longest label.
const STATE: usize = 9;
const SPAN: usize = 7;
/// A note is omitted if fewer columns than this remain.
const LEAST_NOTE: usize = 12;

/// Draws the open run, or a placeholder if there is none.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let Some(run) = model.open_run() else {
        let title = Title { pane: Pane::Run, after: Vec::new(), right: Vec::new() };
        let body = pane::open(look, model, buf, area, title);
        let words = match model.open.and_then(|op| model.starting.get(&op)) {
            Some(request) => format!("{} is being planned", request.kind),
            None => "no run is open".to_owned(),
        };
        pane::say_empty(look, buf, body, Tone::Muted, &words);
        return;
    };
    let body = pane::open(look, model, buf, area, title(look, model, run));
    let is_live = !run.state.is_over();
    let probes = if is_live { run.watched.probes.as_slice() } else { &[] };
    let (body, strip) = split_bottom(body, probes::rows(probes, usize::from(body.height)));
    probes::draw(look, buf, inset(strip, 1), probes);
    let head = super::roll::summary(look, model, run, usize::from(inset(body, 1).width));
    let (above, body) = split_top(body, super::text::columns(head.len()));
    look.put_all(buf, inset(above, 1), head);
    let len = run.steps.len();
    let tall = usize::from(body.height);
    // Show all steps if they fit. Otherwise reserve a third of the height for the details.
    let listed = if len <= tall { len } else { tall - tall / 3 };
    let (list, below) = split_top(body, super::text::columns(listed));
    let at = shown_step(model, run);
    draw_steps(look, model, buf, list, run, at);
    let details = steps::details(look, model, run, at, usize::from(inset(below, 2).width));
    draw_details(look, buf, below, &detail_title(model, run, at), details);
}

/// Returns the title of the details section, which also names the step that `N` runs if that is a different one.
fn detail_title(model: &Model, run: &RunView, at: usize) -> String {
    if run.state.is_over() && model.lists.run.selected.is_none() {
        return "how it ended".to_owned();
    }
    let name = |at: usize| run.steps.get(at).map_or("", |view| view.step.kind.label());
    let title = format!("{} {}", at + 1, name(at));
    match run.current() {
        Some(next) if next != at && matches!(run.state, RunState::Waiting | RunState::Paused) => {
            format!("{title} (N runs {} {})", next + 1, name(next))
        }
        _ => title,
    }
}

/// Returns the index of the selected step, falling back to the current and then the last step.
fn shown_step(model: &Model, run: &RunView) -> usize {
    let last = run.steps.len().saturating_sub(1);
    model.lists.run.selected.or_else(|| run.current()).unwrap_or(last).min(last)
}

fn title<'a>(look: &FrameStyle, model: &Model, run: &RunView) -> Title<'a> {
    let shown = words::run_now(look, model, run);
    let span = clock(run.ended.unwrap_or(model.now).since(run.started));
    let mut shown = shown;
    if run.automatic && run.state == RunState::Running && !model.held.contains_key(&run.op) {
        shown.word = match &run.window {
            Opening::Open(closes) => {
                format!("automatic, window closes in {}", brief(closes.at.since(model.now)))
            }
            Opening::Always | Opening::Closed { .. } => "automatic".to_owned(),
        };
    }
    let mut right = vec![look.say(Tone::Text, format!("{} {span}", words::place(run)))];
    let lives = model.live_runs().count();
    if lives > 1 {
        right.push(look.say(Tone::Muted, format!("one of {lives} runs")));
    }
    Title {
        pane: Pane::Run,
        after: vec![look.say(Tone::Strong, words::title(run)), look.shown(&shown)],
        right,
    }
}

fn draw_steps(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, run: &RunView, at: usize) {
    let range = window(Some(at), run.steps.len(), usize::from(area.height));
    let (above, below) = (range.start, run.steps.len() - range.end);
    let visible = range.clone().filter_map(|index| Some((index, run.steps.get(index)?)));
    for (row, (index, view)) in crate::console::layout::rows(area).zip(visible) {
        look.spot(row, Spot::Row(Pane::Run, index));
        look.put(buf, row, step_line(look, model, run, index, view, usize::from(row.width)));
        if index == at {
            look.put(buf, Rect { width: 1, ..row }, look.line(Tone::Accent, look.glyphs.selected));
            let focused = model.focus == Pane::Run && model.dialogs.is_empty();
            look.select(buf, row, focused);
        }
    }
    for (count, sign, y) in
        [(above, look.glyphs.up, area.y), (below, look.glyphs.down, area.bottom().saturating_sub(1))]
    {
        if count > 0 {
            let row = Rect { y, height: 1.min(area.height), ..area };
            look.put_right(buf, row, look.line(Tone::Muted, format!(" {sign}{count}")));
        }
    }
}

/// Renders a step's number, name, state, duration and attempts, plus a note if it fits.
fn step_line<'a>(
    look: &FrameStyle,
    model: &Model,
    run: &RunView,
    index: usize,
    view: &StepView,
    room: usize,
) -> Line<'a> {
    let shown = words::step(look, run, index, view);
    let current = run.current() == Some(index) && !run.state.is_over();
    let mut name = name_of(&view.step);
    if view.is_undo {
        name.insert_str(0, "undo: ");
    }
    // In a run on several nodes, each step names its node.
    let several = run.nodes.len() > 1;
    if let Some(node) = view.step.node.as_ref().filter(|_| several && view.step.kind != StepKind::Turn) {
        name = format!("{name} {node}");
    }
    let wide = if several { room.saturating_sub(OTHERS).clamp(NAME, MOST_NAME) } else { NAME };
    let name = cut_middle(&name, wide, look.glyphs.ellipsis);
    let name_tone = match view.state {
        _ if current => Tone::Strong,
        StepState::Pending => Tone::Muted,
        _ => Tone::Text,
    };
    let state = format!("{} {}", shown.glyph, shown.word);
    let padding = STATE.saturating_sub(super::text::width(&state));
    let span = words::span_of(view, run, model.now).unwrap_or_default();
    let attempts = if view.attempts > 1 { format!(" x{}", view.attempts) } else { "   ".to_owned() };
    let mut spans = vec![
        look.say(Tone::Muted, format!(" {:>2} ", index + 1)),
        look.say(name_tone, format!("{name:wide$}  ")),
        look.say(shown.tone, state),
        Span::raw(" ".repeat(padding)),
        look.say(Tone::Text, format!(" {span:>SPAN$}")),
        look.say(Tone::Warn, attempts),
    ];
    let taken: usize = spans.iter().map(|span| super::text::width(&span.content)).sum();
    if room >= taken + LEAST_NOTE
        && let Some((tone, note)) = of_turn(run, index).or_else(|| note(view))
    {
        spans.push(look.say(tone, format!("  {note}")));
    }
    Line::from(spans)
}

fn of_turn(run: &RunView, at: usize) -> Option<(Tone, String)> {
    let child = run.roll.as_ref()?.turn(at)?.child.as_deref()?;
    if !matches!(run.steps.get(at)?.state, StepState::Running(_)) {
        return None;
    }
    let view = child.steps.get(child.current()?)?;
    let text = view.progress.as_ref().map_or(String::new(), |progress| format!(": {}", progress.text));
    Some((Tone::Text, format!("{}{text}", view.step.kind.label())))
}

fn note(view: &StepView) -> Option<(Tone, String)> {
    match &view.state {
        StepState::Pending => view.step.not_applicable.clone().map(|why| (Tone::Muted, why)),
        StepState::Running(_) => view.progress.as_ref().map(|progress| (Tone::Text, progress.text.clone())),
        StepState::Ended(outcome, _) => match outcome {
            Outcome::Done(text) => Some((Tone::Muted, text.clone())),
            Outcome::Skipped(why) => Some((Tone::Muted, why.words().to_owned())),
            Outcome::Warned(text) => Some((Tone::Warn, text.clone())),
            Outcome::Failed(report) => Some((Tone::Bad, report.message.clone())),
            Outcome::Aborted => None,
        },
    }
}

/// Draws a titled rule and as many lines as fit, with a count of the hidden ones. Enter shows them all.
fn draw_details(look: &FrameStyle, buf: &mut Buffer, area: Rect, title: &str, lines: Vec<Line<'_>>) {
    let (rule, area) = first_row(inset(area, 2));
    look.put(buf, rule, look.line(Tone::Faint, look.glyphs.rule.repeat(usize::from(rule.width))));
    let title = Line::from(vec![look.say(Tone::Strong, title.to_owned()), Span::raw(" ")]);
    look.put(buf, rule, title);
    let room = usize::from(area.height);
    let hidden = lines.len().saturating_sub(room);
    look.put_all(buf, area, lines);
    if hidden > 0 && room > 0 {
        let last = Rect { y: area.bottom() - 1, height: 1, width: area.width + 1, ..area };
        look.put_right(buf, last, look.line(Tone::Muted, format!(" {}{hidden}", look.glyphs.down)));
    }
}
