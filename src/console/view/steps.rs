//! Renders the details of a step, most urgent first: progress, failure, checks, skipped checks and the equivalent
//! command.

use super::call;
use super::look::FrameStyle;
use super::text::{cut_middle, wrap};
use super::theme::Tone;
use super::words;
use crate::console::model::Model;
use crate::domain::checklist::{summary, worse};
use crate::domain::gate::{Gate, GateId, Verdict};
use crate::domain::plan::StepKind;
use crate::domain::pod::PodRow;
use crate::domain::run::{Outcome, Progress, RunView, StepState, StepView};
use crate::domain::time::brief;
use ratatui::text::{Line, Span};
use std::time::Duration;

const FRESH: Duration = Duration::from_secs(15);
const VERDICT: usize = 10;
const GAUGE: usize = 24;

/// Renders the details of step `index` within `max_width` columns.
pub fn details<'a>(look: &FrameStyle, model: &Model, run: &RunView, at: usize, room: usize) -> Vec<Line<'a>> {
    let mut lines = super::roll::child(look, model, run, at, room);
    if !lines.is_empty() {
        return lines;
    }
    let is_last = model.lists.run.selected.is_none_or(|at| at + 1 >= run.steps.len());
    if run.state.is_over() && is_last {
        lines.extend(ending(look, model, run, room));
        return lines;
    }
    let Some(view) = run.steps.get(at) else { return lines };
    lines.extend(forecast(look, run, view, room));
    match &view.state {
        StepState::Running(_) => {
            if let Some(progress) = &view.progress {
                lines.extend(self::progress(look, model, view, progress, room));
            } else {
                lines.extend(said(look, Tone::Text, "", &view.step.what, room));
            }
        }
        StepState::Ended(Outcome::Failed(report), _) => {
            lines.extend(said(look, Tone::Bad, "", &report.message, room));
            for cause in &report.causes {
                lines.extend(said(look, Tone::Text, "because ", cause, room));
            }
            if let Some(hint) = &report.hint {
                lines.extend(said(look, Tone::Accent, "next: ", hint, room));
            }
        }
        StepState::Ended(Outcome::Done(text), _) => lines.extend(said(look, Tone::Text, "", text, room)),
        StepState::Ended(Outcome::Skipped(why), _) => {
            lines.extend(said(look, Tone::Text, "", why.words(), room));
        }
        StepState::Ended(Outcome::Warned(text), _) => lines.extend(said(look, Tone::Warn, "", text, room)),
        StepState::Pending | StepState::Ended(Outcome::Aborted, _) => {
            lines.extend(before(look, run, at, room));
            lines.extend(said(look, Tone::Text, "", &view.step.what, room));
        }
    }
    lines.extend(gates(look, model, view, room));
    for unchecked in &view.step.unchecked {
        lines.extend(said(look, Tone::Warn, "not checked: ", unchecked, room));
    }
    if let Some(rehearsed) = &view.step.rehearsed {
        lines.extend(said(look, Tone::Muted, "rehearsed: ", &rehearsed.words(), room));
    }
    if !view.step.command.is_empty() {
        lines.extend(said(look, Tone::Muted, "same as: ", &view.step.command, room));
    }
    if let Some(undo) = &view.step.undo {
        lines.extend(said(look, Tone::Muted, "undo: ", undo, room));
    }
    lines
}

/// Renders the result of the step before the current one, which the step list may be too narrow to show.
fn before<'a>(look: &FrameStyle, run: &RunView, at: usize, room: usize) -> Vec<Line<'a>> {
    let last = run.steps.get(..at).and_then(<[StepView]>::last).filter(|_| run.current() == Some(at));
    let Some((last, StepState::Ended(outcome, _))) = last.map(|last| (last, &last.state)) else {
        return Vec::new();
    };
    let (tone, words) = match outcome {
        Outcome::Done(words) => (Tone::Muted, words),
        Outcome::Warned(words) => (Tone::Warn, words),
        _ => return Vec::new(),
    };
    said(look, tone, &format!("{}: ", last.step.kind.label()), words, room)
}

/// Renders the drain forecast for the step's node in at most two lines, until the step starts and reports its own
/// progress.
fn forecast<'a>(look: &FrameStyle, run: &RunView, view: &StepView, room: usize) -> Vec<Line<'a>> {
    let has_begun = !matches!(view.state, StepState::Pending);
    if has_begun || !matches!(view.step.kind, StepKind::Cordon | StepKind::MoveLeader | StepKind::Drain) {
        return Vec::new();
    }
    let is_its = |step: &&StepView| step.step.kind == StepKind::Predict && step.step.node == view.step.node;
    match run.steps.iter().rfind(is_its).map(|step| &step.state) {
        Some(StepState::Ended(Outcome::Warned(text), _)) => short(look, Tone::Warn, text, room),
        Some(StepState::Ended(Outcome::Done(text), _)) => short(look, Tone::Text, text, room),
        _ => Vec::new(),
    }
}

fn short<'a>(look: &FrameStyle, tone: Tone, text: &str, room: usize) -> Vec<Line<'a>> {
    let label = "forecast: ";
    let most = (room.saturating_sub(label.len()) * 2).saturating_sub(2);
    let text = super::text::cut(text, most, look.glyphs.ellipsis).into_owned();
    let mut lines = said(look, tone, label, &text, room);
    lines.truncate(2);
    lines
}

/// Renders the result of a finished run: failures, remaining problems, comparisons and the run ID.
fn ending<'a>(look: &FrameStyle, model: &Model, run: &RunView, room: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    for view in &run.steps {
        if let StepState::Ended(Outcome::Failed(report), _) = &view.state {
            let label = format!("{} failed: ", view.step.kind.label());
            lines.extend(said(look, Tone::Bad, &label, &report.line(), room));
        }
    }
    let ending = crate::console::ending::ending(model, run);
    if ending.ills.is_empty() {
        lines.extend(said(look, Tone::Good, &format!("{} ", look.glyphs.good), &ending.well, room));
    }
    for ill in &ending.ills {
        lines.extend(said(look, Tone::Warn, &format!("{} ", look.glyphs.warn), ill, room));
    }
    lines.extend(without_place(look, model, run, room));
    for one in run.compared.iter().filter(|one| !one.is_same()) {
        lines.extend(said(look, Tone::Text, "checked: ", &one.words(), room));
    }
    lines.extend(watched(look, run, room));
    lines.extend(said(look, Tone::Muted, "run ", run.id.as_str(), room));
    lines
}

/// Lists the replacements of evicted pods that are not Ready, each with its reason.
fn without_place<'a>(look: &FrameStyle, model: &Model, run: &RunView, room: usize) -> Vec<Line<'a>> {
    let pods = model.known.cluster.pods().rows();
    let waiting = model.moved.get(&run.op).into_iter().flat_map(|moved| &moved.waiting);
    let words = |pod: &PodRow| {
        let why = pod.waiting.as_deref().unwrap_or(crate::console::panes::pods::state(pod).1);
        let mut lines = said(look, Tone::Text, &format!("  {}: ", pod.key), why, room);
        lines.truncate(2);
        lines
    };
    waiting.filter_map(|key| pods.get(key)).flat_map(words).collect()
}

fn watched<'a>(look: &FrameStyle, run: &RunView, room: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    for reading in &run.watched.ended {
        let (glyph, tone) = super::probes::sign(look, reading.verdict);
        lines.extend(said(look, tone, &format!("{glyph} probe {}: ", reading.name), &reading.words, room));
    }
    if worse(&run.watched.components).is_empty()
        && run.watched.components.iter().any(|one| one.before.is_some())
    {
        let words = summary(&run.watched.components);
        lines.extend(said(look, Tone::Text, "checklist: ", &words, room));
    }
    lines
}

fn progress<'a>(
    look: &FrameStyle,
    model: &Model,
    view: &StepView,
    progress: &Progress,
    room: usize,
) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    let until = call::deadline(model, Some(view));
    if let Some((done, total)) = progress.done.zip(progress.total).filter(|(_, total)| *total > 0) {
        let mut spans = look.gauge(done, total, GAUGE.min(room / 3));
        let percent = u128::from(done.min(total)) * 100 / u128::from(total);
        spans.push(look.say(Tone::Strong, format!("  {percent}%")));
        spans.push(look.say(Tone::Muted, format!("  {until}")));
        lines.push(Line::from(spans));
    } else if !until.is_empty() {
        lines.push(look.line(Tone::Muted, until + &call::more_time(model)));
    }
    // The banner already shows this text, so repeat it only if there is nothing else.
    if lines.is_empty() && progress.items.is_empty() {
        lines.extend(said(look, Tone::Text, "", &progress.text, room));
    }
    lines.extend(progress.items.iter().map(|item| in_short(look, Tone::Text, item, room)));
    lines.extend(progress.ended.iter().map(|item| in_short(look, Tone::Muted, item, room)));
    lines
}

/// Renders a progress item and its reason on one truncated line. Enter shows it in full.
fn in_short<'a>(look: &FrameStyle, tone: Tone, item: &str, room: usize) -> Line<'a> {
    let (name, why) = item.split_once(": ").unwrap_or((item, ""));
    let why = why.rsplit(": ").next().unwrap_or_default();
    let room = room.saturating_sub(4);
    let name = cut_middle(name, room - super::text::width(why).min(room / 2), look.glyphs.ellipsis);
    let why = super::text::cut(why, room - super::text::width(&name), look.glyphs.ellipsis);
    Line::from(vec![
        look.say(Tone::Muted, format!("{} ", look.glyphs.dot)),
        look.say(tone, format!("{name}  {why}")),
    ])
}

/// Renders the step's checks with their evidence, blocking checks first.
fn gates<'a>(look: &FrameStyle, model: &Model, view: &StepView, room: usize) -> Vec<Line<'a>> {
    let mut lines = Vec::new();
    let (open, closed): (Vec<&Gate>, Vec<&Gate>) = view.gates.iter().partition(|gate| gate.verdict.is_open());
    for gate in closed.into_iter().chain(open) {
        let shown = words::verdict(look, &gate.verdict);
        let age = model.now.since(gate.at);
        let old = if age > FRESH && matches!(view.state, StepState::Running(_)) {
            format!(" (read {} ago)", brief(age))
        } else {
            String::new()
        };
        let label = format!("{} {:VERDICT$}  ", shown.glyph, shown.word);
        let is_blamed = !gate.verdict.is_open() && !gate.offenders.is_empty();
        let text = if is_blamed {
            format!("{}{old}", gate.asks)
        } else if gate.verdict.is_open() && gate.verdict != Verdict::Unknown {
            format!("{}{old}", or(&gate.evidence, &gate.asks))
        } else {
            format!("{}: {}{old}", gate.asks, gate.evidence)
        };
        let text = match &gate.verdict {
            Verdict::Accepted(reason) => format!("{text}; accepted: {reason}"),
            _ => text,
        };
        let mut said = said(look, Tone::Text, &label, &text, room);
        if let Some(first) = said.first_mut().and_then(|line| line.spans.first_mut()) {
            first.style = look.theme.of(shown.tone);
        }
        lines.extend(said);
        // List each offender with its details.
        for offender in gate.offenders.iter().filter(|_| is_blamed) {
            let label = format!("  {} ", look.glyphs.dot);
            lines.extend(self::said(look, Tone::Warn, &label, &offender.line(model.now), room));
        }
    }
    if view.gates.is_empty() && matches!(view.state, StepState::Pending) && !view.step.gates.is_empty() {
        let names = GateId::join(&view.step.gates);
        lines.extend(said(look, Tone::Muted, "reads: ", &names, room));
    }
    lines
}

fn or<'t>(text: &'t str, other: &'t str) -> &'t str {
    if text.is_empty() { other } else { text }
}

/// Wraps `text` after `label`, indenting the continuation lines.
pub fn said<'a>(look: &FrameStyle, tone: Tone, label: &str, text: &str, room: usize) -> Vec<Line<'a>> {
    let indent = super::text::width(label).min(room / 2);
    let label_tone = if tone == Tone::Text { Tone::Muted } else { tone };
    let mut lines = Vec::new();
    for (at, part) in wrap(text, room.saturating_sub(indent)).into_iter().enumerate() {
        let head = if at == 0 { label.to_owned() } else { " ".repeat(indent) };
        lines.push(Line::from(vec![look.say(label_tone, head), Span::styled(part, look.theme.of(tone))]));
    }
    lines
}
