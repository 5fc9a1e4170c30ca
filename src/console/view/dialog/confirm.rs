//! Draws confirmation dialogs.
//!
//! Cancel has the focus. The confirming key is spelled out, and dimmed until the dialog is armed.

use super::facts;
use super::sheet::{Sheet, room};
use crate::console::alarm::{is_silent, refusal};
use crate::console::dialog::FactTone::Attention;
use crate::console::dialog::rehearsal::fact;
use crate::console::dialog::{Choice, Confirm, Fact, Prompt, QuitAsk, StepQuestion};
use crate::console::keymap::{Code, Command, Key};
use crate::console::layout::{rows, split_left};
use crate::console::model::Model;
use crate::console::mouse::Spot;
use crate::console::preflight;
use crate::console::view::look::FrameStyle;
use crate::console::view::text::{columns, cut, width, wrap};
use crate::console::view::theme::Tone;
use crate::console::view::words;
use crate::domain::guard::ConfirmLevel;
use crate::domain::kinds::Kind;
use crate::domain::roll::RollAction;
use crate::domain::undo::brief;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The maximum text width of a confirmation dialog.
pub(super) const WIDTH: u16 = 78;
/// The width of `[ Cancel ] Esc` and the padding after it.
const CANCEL: u16 = 18;
/// Below this height, options are laid out in two columns.
const TIGHT: u16 = 22;

/// Returns the reason the nodes cannot or should not be rebooted now, if any.
fn hindered(model: &Model, confirm: &Confirm) -> Option<String> {
    let request = &confirm.request;
    if !request.kind.rules().reboots || confirm.earlier.is_some() {
        return None;
    }
    let silent = request.nodes.iter().find(|node| request.kind == Kind::Reboot && is_silent(model, node));
    let silent = silent.map(|node| format!("{node} does not answer, so it cannot be asked to reboot"));
    silent.or_else(|| request.nodes.iter().find_map(|node| refusal(model, node)))
}

/// Draws the dialog that confirms the start of a run.
pub fn confirm(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, confirm: &Confirm) {
    let room = room(area, WIDTH);
    let armed = confirm.prompt.is_armed(model.now);
    let tight = area.height < TIGHT;
    let mut bottom = notice(look, confirm.notice.as_deref(), room);
    let first = bottom.len();
    let choices = if tight { choices_in_pairs(look, confirm, room) } else { choices(look, confirm, room) };
    bottom.extend(choices);
    let cancelled = confirm.at.is_none();
    let does = confirm.request.kind.rules().does;
    let what = match &confirm.level {
        ConfirmLevel::TypeContext(_) => "context's name",
        ConfirmLevel::TypeName(text) if confirm.is_for_all() && text.parse::<usize>().is_ok() => {
            "number of blocks"
        }
        _ if confirm.request.resolve.is_some() => "name",
        _ if confirm.request.nodes.is_empty() => "word",
        _ => match confirm.request.roll.as_ref().map(|roll| &roll.action) {
            Some(RollAction::Upgrade(_)) => "version",
            Some(_) if confirm.request.nodes.len() > 1 => "number of nodes",
            _ => "node's name",
        },
    };
    let is_asked = confirm.level != ConfirmLevel::Key;
    let named = confirm.name().filter(|_| is_asked || !confirm.prompt.typed.is_empty());
    if let Some(name) = named {
        bottom.extend(typed(look, &confirm.prompt, what, name, room));
        if !tight {
            bottom.push(Line::default());
        }
        bottom.push(buttons(look, armed, cancelled, "Enter", does));
    } else {
        let is_ambiguous = confirm.name().is_some_and(|name| name.starts_with('y'));
        bottom.push(buttons(look, armed, cancelled, if is_ambiguous { "y Enter" } else { "y" }, does));
    }
    let mut all = confirm.facts.clone();
    preflight::annotate(model, confirm, hindered(model, confirm), &mut all);
    let rehearsed =
        fact(model, &confirm.request).filter(|_| confirm.earlier.is_none() && confirm.also.is_empty());
    all.splice(0..0, rehearsed);
    let pinned = asking(look, buf, area, &confirm.title, &all, bottom, confirm.scroll);
    spots(look, pinned, named.is_none());
    // Skip the hint line above the options. The compact layout has no hint, and two options per row.
    let (across, skip) = if tight { (2, 0) } else { (1, 1) };
    for at in 0..confirm.choices.len() {
        let row = rows(pinned).nth(first + skip + at / across);
        let Some(row) = row else { continue };
        let wide = row.width / columns(across);
        let place = Rect { x: row.x + wide * columns(at % across), width: wide, ..row };
        look.spot(place, Spot::Choice(at));
    }
}

/// Makes Cancel clickable, and the confirming key too if `has_key` is set.
pub(super) fn spots(look: &FrameStyle, pinned: Rect, has_key: bool) {
    let Some(row) = rows(pinned).last() else { return };
    let (cancel, confirm) = split_left(row, CANCEL);
    look.spot(cancel, Spot::Key(Key::of(Code::Esc)));
    if has_key {
        look.spot(confirm, Spot::Key(Key::char('y')));
    }
}

/// Draws the dialog that confirms a command on a run.
pub fn ask(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, ask: &StepQuestion) {
    let room = room(area, WIDTH);
    let armed = ask.prompt.is_armed(model.now);
    let mut bottom = notice(look, ask.notice.as_deref(), room);
    let does = match ask.command {
        Command::Retry => "retry",
        Command::Skip => "skip",
        Command::Abort => "abort",
        _ => "run",
    };
    bottom.push(buttons(look, armed, true, "y", does));
    let pinned = asking(look, buf, area, &ask.title, &ask.facts, bottom, ask.scroll);
    spots(look, pinned, true);
}

/// Draws the quit confirmation, which lists the active runs and what they have changed.
pub fn quit(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, quit: &QuitAsk) {
    let room = room(area, WIDTH);
    let mut facts = Vec::new();
    let away = model.away.iter().filter(|away| away.is_live()).map(|away| &away.run);
    for run in model.live_runs().chain(away) {
        let state = words::run(look, run.state);
        let words = format!("{} {}, step {}", state.glyph, state.word, words::place(run));
        facts.push(Fact::plain(&words::title(run), words));
        let changed = brief(run);
        facts.push(if changed.is_empty() {
            Fact::plain("changed now", "nothing")
        } else {
            Fact::toned(Attention, "changed now", changed)
        });
    }
    facts
        .extend(model.starting.values().map(|request| Fact::plain(&request.kind.to_string(), "is starting")));
    let words = if model.setup.demo.is_some() {
        "The simulated cluster ends with the console"
    } else {
        "What is changed stays. Resume later, or abort first to undo"
    };
    facts.push(Fact::plain("quitting", words));
    let mut bottom = notice(look, quit.notice.as_deref(), room);
    bottom.push(buttons(look, quit.prompt.is_armed(model.now), true, "y", "quit"));
    let pinned = asking(look, buf, area, "Quit while work is under way?", &facts, bottom, 0);
    spots(look, pinned, true);
}

/// Draws a prompt with a scrollable list of facts above the `bottom` lines, and returns the area of those lines.
pub(super) fn asking(
    look: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    title: &str,
    list: &[Fact],
    bottom: Vec<Line<'_>>,
    scroll: usize,
) -> Rect {
    let room = room(area, WIDTH);
    let height = usize::from(area.height).saturating_sub(bottom.len() + 3);
    let body = facts::fitting(look, list, room, height);
    Sheet {
        title: title.to_owned(),
        tone: Tone::Accent,
        body,
        scroll: Some(scroll),
        asks: true,
        bottom,
        room,
    }
    .draw(look, buf, area)
    .pinned
}

/// Renders a warning followed by a blank line, or nothing if there is no notice.
pub(super) fn notice<'a>(look: &FrameStyle, notice: Option<&str>, room: usize) -> Vec<Line<'a>> {
    let Some(notice) = notice else { return Vec::new() };
    wrap(&format!("{} {notice}", look.glyphs.warn), room)
        .into_iter()
        .map(|line| look.line(Tone::Warn, line))
        .chain([Line::default()])
        .collect()
}

fn choices<'a>(look: &FrameStyle, confirm: &Confirm, room: usize) -> Vec<Line<'a>> {
    let flags = confirm.choices.iter().map(|choice| width(&choice.flag)).max().unwrap_or(0);
    let line = |(at, choice): (usize, &Choice)| {
        let chosen = confirm.at == Some(at);
        let cursor = if chosen { look.glyphs.selected } else { " " };
        let switch = if choice.on { "[x]" } else { "[ ]" };
        let padding = " ".repeat(flags - width(&choice.flag));
        let words = cut(&choice.words, room.saturating_sub(flags + 10), look.glyphs.ellipsis).into_owned();
        Line::from(vec![
            look.say(Tone::Accent, format!("{cursor} ")),
            look.say(if choice.on { Tone::Warn } else { Tone::Text }, format!("{switch} ")),
            look.say(if chosen { Tone::Strong } else { Tone::Text }, choice.flag.clone()),
            look.say(Tone::Muted, format!("{padding}  {words}")),
        ])
    };
    let mut lines: Vec<Line<'a>> = confirm.choices.iter().enumerate().map(line).collect();
    if !lines.is_empty() {
        let is_needed = confirm.at.is_none() && confirm.choices.iter().any(|choice| choice.is_needed);
        let words =
            if is_needed { "Options: Space turns on what is needed" } else { "Options: arrows, Space" };
        lines.insert(0, look.line(Tone::Muted, words));
        lines.push(Line::default());
    }
    lines
}

/// Renders the options two per line, without descriptions.
fn choices_in_pairs<'a>(look: &FrameStyle, confirm: &Confirm, room: usize) -> Vec<Line<'a>> {
    let pair = |(pair, chunk): (usize, &[Choice])| {
        let mut spans = Vec::new();
        for (at, choice) in chunk.iter().enumerate() {
            let chosen = confirm.at == Some(pair * 2 + at);
            let cursor = if chosen { look.glyphs.selected } else { " " };
            let switch = if choice.on { "[x]" } else { "[ ]" };
            let text = format!("{switch} {}", choice.flag);
            let padding = " ".repeat((room / 2).saturating_sub(width(&text) + 1));
            spans.push(look.say(Tone::Accent, cursor));
            spans.push(look.say(if choice.on { Tone::Warn } else { Tone::Text }, format!("{text}{padding}")));
        }
        Line::from(spans)
    };
    confirm.choices.chunks(2).enumerate().map(pair).collect()
}

/// Renders the instruction to type `name` and the input field, which shows whether the text matches.
pub(super) fn typed<'a>(
    look: &FrameStyle,
    prompt: &Prompt,
    what: &str,
    name: &str,
    room: usize,
) -> Vec<Line<'a>> {
    let wide = (width(name) + 4).max(24).min(room);
    let typed = cut(&prompt.typed, wide.saturating_sub(2), look.glyphs.ellipsis).into_owned();
    let padding = " ".repeat(wide.saturating_sub(width(&typed) + 1));
    let tone = if name.starts_with(&prompt.typed) { Tone::Strong } else { Tone::Bad };
    let field = look.theme.field();
    let mut spans = vec![
        Span::styled(typed, look.theme.of(tone).patch(field)),
        Span::styled(" ", look.theme.of(Tone::Call)),
        Span::styled(padding, field),
    ];
    if !name.starts_with(&prompt.typed) {
        spans.push(look.say(Tone::Bad, format!("  {} does not match", look.glyphs.bad)));
    } else if name == prompt.typed {
        spans.push(look.say(Tone::Good, format!("  {} matches", look.glyphs.good)));
    }
    vec![
        Line::from(vec![
            look.say(Tone::Text, format!("Type the {what}: ")),
            look.say(Tone::Strong, name.to_owned()),
        ]),
        Line::from(spans),
    ]
}

/// Renders the Cancel button and the confirming key, which is dimmed until `armed`.
pub(super) fn buttons<'a>(
    look: &FrameStyle,
    armed: bool,
    cancelled: bool,
    key: &str,
    does: &str,
) -> Line<'a> {
    let cancel = if cancelled {
        Span::styled("[ Cancel ]", look.theme.of(Tone::Strong).patch(look.theme.selection(true)))
    } else {
        look.say(Tone::Text, "  Cancel  ")
    };
    let mut spans = vec![cancel, look.say(Tone::Muted, " Esc    ")];
    if armed {
        spans.push(look.say(Tone::Accent, key.to_owned()));
        spans.push(look.say(Tone::Text, format!(" {does}")));
    } else {
        spans.push(look.say(Tone::Faint, format!("{key} {does}, in a moment")));
    }
    Line::from(spans)
}
