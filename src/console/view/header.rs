//! Draws the header: the context, the health of the data sources, the etcd quorum, the lock and the active runs.

use super::call;
use super::look::FrameStyle;
use super::source;
use super::text::{columns, cut_middle, line_width, width};
use super::theme::Tone;
use super::words;
use crate::console::model::Model;
use crate::console::phase::{quorum_tone, quorum_words};
use crate::domain::feed::Source;
use crate::domain::notice::headline;
use crate::domain::rolling_update::RollPace;
use crate::domain::run::{RunState, RunView};
use crate::domain::text::count;
use crate::domain::time::clock;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The number of blank columns between items.
const GAP: usize = 3;
const MOST_CONTEXT: usize = 24;

/// Draws the first header row. The source indicators keep a fixed position on the right.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let lamps = liveness(look, model);
    let room = usize::from(area.width).saturating_sub(line_width(&lamps) + GAP);
    look.put(buf, area, identity(look, model, room));
    look.put_right(buf, area, lamps);
}

/// Draws the second header row, with the state that no pane shows and the active runs. It may be empty.
pub fn status(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect, has_etcd: bool) {
    let right = fit_right(look, runs(look, model), area, 2);
    let room = usize::from(area.width).saturating_sub(line_width(&right) + GAP);
    let mut line = join(facts(look, model, has_etcd), room.saturating_sub(1));
    line.spans.insert(0, Span::raw(" "));
    look.put(buf, Rect { width: columns(room), ..area }, line);
    look.put_right(buf, area, right);
}

/// Renders the context name, the read-only and demo badges, and the server version.
fn identity<'a>(look: &FrameStyle, model: &'a Model, room: usize) -> Line<'a> {
    let context = model.setup.policy.context.as_str();
    let read_only = model.setup.policy.read_only.then(|| look.line(Tone::Warn, "[read-only]"));
    let mut others: Vec<Line<'a>> = read_only.into_iter().collect();
    let version = model.known.version.as_deref().map(|version| look.line(Tone::Muted, version));
    if let Some(demo) = &model.setup.demo {
        let taken: usize = others.iter().chain(&version).map(|line| line_width(line) + GAP).sum();
        let is_whole = taken + width(context) + width(demo) + 2 * GAP < room;
        others.push(look.line(Tone::Warn, if is_whole { format!("[{demo}]") } else { "[demo]".to_owned() }));
    }
    others.extend(version);
    let needs = |facts: &[Line<'_>]| -> usize { facts.iter().map(|line| line_width(line) + GAP).sum() };
    while width(context).min(MOST_CONTEXT) + 1 + needs(&others) > room && others.pop().is_some() {}
    let context = match context {
        "" => look.line(Tone::Unknown, " no context"),
        context => {
            let tone = if model.setup.policy.is_protected() { Tone::Warn } else { Tone::Strong };
            let left = room.saturating_sub(needs(&others) + 1);
            look.line(tone, format!(" {}", cut_middle(context, left, look.glyphs.ellipsis)))
        }
    };
    join([context].into_iter().chain(others).collect(), room)
}

/// Returns the items of the status row, most urgent first. Later items are dropped if they do not fit.
fn facts<'a>(look: &FrameStyle, model: &Model, has_etcd: bool) -> Vec<Line<'a>> {
    let mut facts: Vec<Line<'a>> = questions(look, model).into_iter().collect();
    facts.extend((!has_etcd).then(|| quorum(look, model)));
    facts.extend(rolling_update(look, model));
    // Omit unfinished runs while the banner shows them.
    let open = Some(model.known.unfinished.len()).filter(|open| *open > 0 && !model.is_calling);
    facts.extend(open.map(|open| {
        let key = if model.open_run().is_some() { ":orphans" } else { "5" };
        look.line(Tone::Warn, format!("{}: {key} open", count(open, "interrupted run")))
    }));
    facts.extend(lock(look, model));
    facts.extend(model.away.iter().map(|away| {
        let tone = if away.waits() { Tone::Warn } else { Tone::Busy };
        look.line(tone, format!("{}: {}", away.context, headline(&away.run)))
    }));
    facts
}

fn join(facts: Vec<Line<'_>>, room: usize) -> Line<'_> {
    let mut spans = Vec::new();
    let mut taken = 0;
    for fact in facts {
        let wide = line_width(&fact) + if taken > 0 { GAP } else { 0 };
        if taken + wide > room {
            continue;
        }
        if taken > 0 {
            spans.push(Span::raw(" ".repeat(GAP)));
        }
        taken += wide;
        spans.extend(fact.spans);
    }
    Line::from(spans)
}

fn liveness<'a>(look: &FrameStyle, model: &Model) -> Line<'a> {
    let mut spans = Vec::new();
    for source in [Source::Api, Source::Etcd, Source::Ssh] {
        if !spans.is_empty() {
            spans.push(Span::raw("  "));
        }
        spans.extend(source::badge(look, model, source));
    }
    Line::from(spans)
}

fn quorum<'a>(look: &FrameStyle, model: &Model) -> Line<'a> {
    let Some(words) = quorum_words(model) else {
        return look.line(Tone::Unknown, format!("etcd {} unknown", look.glyphs.unknown));
    };
    match quorum_tone(model) {
        Tone::Unknown => {
            let age = source::as_of(model, Source::Etcd).map(|age| format!(" {age}")).unwrap_or_default();
            look.line(Tone::Unknown, format!("{} {words}{age}", look.glyphs.unknown))
        }
        tone => look.line(tone, words),
    }
}

fn lock<'a>(look: &FrameStyle, model: &Model) -> Option<Line<'a>> {
    let lease = model.known.cluster.lock.as_ref()?;
    if lease.run.as_ref().is_some_and(|id| model.live_runs().any(|run| run.id == *id)) {
        return None;
    }
    let holder = &lease.holder;
    let words = match (&lease.failure_note, lease.is_stale(model.now)) {
        (Some(_), _) => format!("Lock left behind by {holder}"),
        (None, true) => format!("Lock of {holder} has expired"),
        (None, false) => {
            // A run ID starts with the kind of run.
            let run = lease.run.as_ref().and_then(|run| run.as_str().split('-').next().map(str::to_owned));
            let node = lease.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
            format!("Locked by {holder}: {}{node}", run.unwrap_or_else(|| "maintenance".to_owned()))
        }
    };
    Some(look.line(Tone::Warn, words))
}

fn questions<'a>(look: &FrameStyle, model: &Model) -> Option<Line<'a>> {
    let count = model.known.questions.len();
    (count > 0).then(|| look.line(Tone::Warn, format!("{} SSH asks: a", look.glyphs.warn)))
}

/// Renders the progress of a rolling update, such as `rolling 4/12, ends about 14:32`.
fn rolling_update<'a>(look: &FrameStyle, model: &Model) -> Option<Line<'a>> {
    let roll = &model.watch.rolling_update;
    let words = roll.headline(model.now).filter(|_| !call::is_rolling_update_told(look, model))?;
    if matches!(roll.pace(model.now), RollPace::Stuck(_)) && !roll.is_guess() {
        let (done, total) = roll.progress();
        return Some(look.line(Tone::Warn, format!("roll stuck {done}/{total}")));
    }
    Some(look.line(Tone::Busy, words))
}

/// Renders the active runs, starting with those that need the user.
fn runs<'a>(look: &FrameStyle, model: &Model) -> Vec<Line<'a>> {
    let mut all: Vec<&RunView> = model.live_runs().collect();
    let waits = |run: &RunView| matches!(run.state, RunState::Waiting | RunState::Failed);
    all.sort_by_key(|run| !(waits(run) || model.held.contains_key(&run.op)));
    let mut lines: Vec<Line<'a>> = all.into_iter().map(|run| one_run(look, model, run)).collect();
    lines.extend(model.starting.values().map(|request| {
        let node = request.nodes.first().map(|node| format!(" {node}")).unwrap_or_default();
        look.line(Tone::Busy, format!("{}{node} starting", request.kind))
    }));
    lines
}

/// Renders a run, such as `▶ reboot cp-1 7/16 01:42`.
fn one_run<'a>(look: &FrameStyle, model: &Model, run: &RunView) -> Line<'a> {
    let shown = words::run_now(look, model, run);
    let span = clock(run.ended.unwrap_or(model.now).since(run.started));
    let place = words::place(run);
    Line::from(vec![
        look.say(shown.tone, format!("{} ", shown.glyph)),
        look.say(Tone::Strong, words::title(run)),
        look.say(Tone::Text, format!(" {place} {span}")),
    ])
}

/// Joins as many runs as fit in `1/divisor` of the row and appends a count of the rest.
fn fit_right<'a>(look: &FrameStyle, runs: Vec<Line<'a>>, row: Rect, share: u16) -> Line<'a> {
    let room = usize::from(row.width / share);
    let total = runs.len();
    let mut spans = Vec::new();
    let mut taken = 0;
    for (at, run) in runs.into_iter().enumerate() {
        let wide = line_width(&run) + 2;
        if taken + wide + 3 > room && at > 0 {
            spans.push(look.say(Tone::Muted, format!("  +{}", total - at)));
            break;
        }
        if at > 0 {
            spans.push(Span::raw("  "));
        }
        taken += wide;
        spans.extend(run.spans);
    }
    spans.push(Span::raw(" "));
    Line::from(spans)
}
