//! Draws the rolling update pane: a summary of progress, stalls and the estimated end, above the node table and the
//! timeline.

use super::look::FrameStyle;
use super::pane::{self, Title};
use super::source;
use super::text::columns;
use super::theme::Tone;
use super::{listing, words};
use crate::console::layout::{first_row, inset, rows, split_bottom, split_left, split_top};
use crate::console::model::{Model, Pane};
use crate::console::mouse::Spot;
use crate::console::panes::{self, TRACKS, visible_tracks};
use crate::console::phase::{SourceState, pulse};
use crate::domain::feed::{KeptTable, Source};
use crate::domain::rolling_update::{Event, RollEnd, RollPace, RollStage, TimelineEntry, Track, TurnPhase};
use crate::domain::time::{Stamp, age};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

const WIDE: u16 = 140;
/// The width of the labels in the summary.
const LABEL: usize = 7;
const GAUGE: usize = 20;
const NEXT: usize = 4;

/// Draws the rolling update pane.
pub fn draw(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let body = pane::open(look, model, buf, area, title(look, model));
    let rolling_update = &model.watch.rolling_update;
    if !model.known.cluster.has(KeptTable::Nodes) {
        let (tone, why) = source::why_empty(model, Source::Api)
            .unwrap_or_else(|| (Tone::Unknown, "nodes are not loaded yet".to_owned()));
        pane::say_empty(look, buf, body, tone, &why);
        return;
    }
    if rolling_update.stage == RollStage::Idle {
        let (first, below) = split_top(body, 2);
        pane::say_empty(look, buf, first, Tone::Text, &rolling_update.idle_words());
        let words = "A rolling update shows here as soon as anybody starts one.";
        pane::say_empty(look, buf, below, Tone::Muted, words);
        return;
    }
    let facts = summary(look, model, body.height >= 14);
    let (top, below) = split_top(body, columns(facts.len()));
    look.put_all(buf, inset(top, 1), facts);
    let (nodes, story) = match below.height {
        _ if area.width >= WIDE => split_left(below, area.width * 3 / 5),
        0..10 => (below, Rect { height: 0, ..below }),
        tall => split_bottom(below, (tall / 3).min(12)),
    };
    draw_nodes(look, model, buf, nodes);
    draw_story(look, model, buf, if area.width >= WIDE { inset(story, 1) } else { story });
    if source::as_of(model, Source::Api).is_some() {
        pane::veil(look, buf, body);
    }
}

fn title<'a>(look: &FrameStyle, model: &Model) -> Title<'a> {
    let rolling_update = &model.watch.rolling_update;
    let mut after = Vec::new();
    if let Some(old) = source::as_of(model, Source::Api) {
        after.push(look.say(Tone::Unknown, format!("{} {old}", look.glyphs.unknown)));
    }
    let (done, total) = rolling_update.progress();
    match rolling_update.stage {
        RollStage::Idle => {}
        RollStage::Rolling { .. } if !rolling_update.is_roll() => {
            after.push(look.say(Tone::Text, "single nodes only"));
        }
        RollStage::Rolling { .. } => after.push(look.say(Tone::Busy, format!("{done} of {total}"))),
        RollStage::Ended { how: RollEnd::Complete, .. } => after.push(look.say(Tone::Good, "complete")),
        RollStage::Ended { how: RollEnd::Failed, .. } => {
            after.push(look.say(Tone::Bad, "over, with failures"));
        }
        RollStage::Ended { how: RollEnd::Stopped, .. } => after.push(look.say(Tone::Warn, "stopped")),
    }
    if rolling_update.is_roll() {
        after.push(look.say(Tone::Text, rolling_update.aim.words()));
        after.extend(rolling_update.driver.iter().map(|by| look.say(Tone::Text, format!("by {by}"))));
    }
    let mut right = Vec::new();
    let filter = &model.lists.rolling_update.query.filter;
    if !filter.is_empty() {
        right.push(look.say(Tone::Accent, format!("/{filter}")));
    }
    if model.watch.trouble.is_some() {
        right.push(look.say(Tone::Unknown, "other tools cannot be read"));
    }
    Title { pane: Pane::RollingUpdate, after, right }
}

/// Renders the summary lines, including the pod counts if `with_pods` is set.
fn summary<'a>(look: &FrameStyle, model: &Model, with_pods: bool) -> Vec<Line<'a>> {
    let rolling_update = &model.watch.rolling_update;
    let now = model.now;
    let label = |word: &str| look.say(Tone::Muted, format!("{word:<LABEL$}"));
    // A tool that only services single nodes has no overall progress to show.
    if !rolling_update.is_roll() {
        let mut lines = vec![Line::from(vec![label("now"), look.say(Tone::Text, at_work(model))])];
        if let RollPace::Stuck(stall) = rolling_update.pace(now) {
            lines.push(Line::from(vec![label("stuck"), look.say(Tone::Bad, stuck(model, &stall))]));
        }
        return lines;
    }
    let (done, total) = rolling_update.progress();
    let mut first = vec![label("done")];
    first.extend(look.gauge(done as u64, total as u64, GAUGE));
    first.push(look.say(Tone::Strong, format!("  {done}/{total}")));
    first.push(look.say(Tone::Text, format!("  {}", rolling_update.counted())));
    let mut lines = vec![Line::from(first)];
    let mut say = |word: &str, tone: Tone, text: String| {
        lines.push(Line::from(vec![label(word), look.say(tone, text)]));
    };
    if rolling_update.is_rolling() {
        say("now", Tone::Text, at_work(model));
    }
    match rolling_update.pace(now) {
        RollPace::Stuck(stall) => say("stuck", Tone::Bad, stuck(model, &stall)),
        RollPace::Quiet(words) => say("stuck", Tone::Unknown, format!("unknown: {words}")),
        RollPace::Moving => say("stuck", Tone::Muted, "no".to_owned()),
        RollPace::Blind(since) => {
            say("stuck", Tone::Unknown, format!("unknown: {}", blind(model, since)));
        }
        RollPace::Idle => {}
    }
    if rolling_update.is_rolling() && !rolling_update.is_guess() {
        say("next", Tone::Text, next(model));
    }
    say(
        "end",
        if rolling_update.is_rolling() { Tone::Text } else { Tone::Strong },
        rolling_update.end_words(now),
    );
    if let (Some(before), Some(pods), true) = (&rolling_update.before, &rolling_update.pods, with_pods) {
        let worse = pods.pending > before.pending || pods.failed > before.failed;
        let tone = if worse { Tone::Warn } else { Tone::Text };
        let troubled = match pods.troubled.first() {
            Some(first) if worse => format!("; {first}"),
            _ => String::new(),
        };
        say("pods", tone, format!("{}{troubled}", before.words(pods)));
    }
    lines
}

fn blind(model: &Model, since: Stamp) -> String {
    let span = age(model.now.since(since));
    if let Some(report) = model.known.cluster.trouble(KeptTable::Nodes) {
        return format!("the nodes cannot be read for {span}: {}", report.message);
    }
    match pulse(model, Source::Api) {
        SourceState::Live(_) => "the API answers again; reading the nodes".to_owned(),
        _ => format!("the API has not answered for {span}"),
    }
}

fn stuck(model: &Model, stall: &crate::domain::rolling_update::Stall) -> String {
    let more = model.watch.rolling_update.stalls(model.now).len().saturating_sub(1);
    let more = if more > 0 { format!(" (+{more} more)") } else { String::new() };
    let way = if stall.budget.is_some() { "  B resolves" } else { "" };
    let span = age(model.now.since(stall.since));
    format!("for {span}: {}{more}{way}", stall.why)
}

/// Lists the nodes in progress, such as `worker-7 draining 3/5 2m10s`.
fn at_work(model: &Model) -> String {
    let rolling_update = &model.watch.rolling_update;
    let busy = rolling_update.at_work();
    if busy.is_empty() {
        return "no node is being updated".to_owned();
    }
    let words = busy.iter().map(|track| {
        let span = age(track.in_phase(model.now));
        match track.phase {
            TurnPhase::Draining => {
                format!("{} draining {}/{} {span}", track.name, track.load.gone(), track.load.total)
            }
            phase => format!("{} {phase} {span}", track.name),
        }
    });
    words.collect::<Vec<_>>().join(", ")
}

/// Lists the waiting nodes by role and name, because their actual order is unknown.
fn next(model: &Model) -> String {
    let waiting: Vec<&Track> = model
        .watch
        .rolling_update
        .in_phase(TurnPhase::Waiting)
        .into_iter()
        .filter(|track| !track.was_ill)
        .collect();
    if waiting.is_empty() {
        return "none".to_owned();
    }
    let named: Vec<&str> = waiting.iter().take(NEXT).map(|track| track.name.as_str()).collect();
    let left = if waiting.len() > NEXT { format!(" … ({} left)", waiting.len()) } else { String::new() };
    format!("{}{left}", named.join(", "))
}

fn draw_nodes(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let tracks = visible_tracks(model);
    if tracks.is_empty() {
        return pane::say_empty(look, buf, area, Tone::Muted, listing::NO_MATCH);
    }
    let columns: Vec<_> = TRACKS.iter().collect();
    let focused = model.focus == Pane::RollingUpdate && model.dialogs.is_empty();
    let how = (
        panes::selected(model, Pane::RollingUpdate),
        &(|_: &Track| false) as &dyn Fn(&Track) -> bool,
        focused,
    );
    let shown = listing::rows(look, model, buf, area, &columns, &tracks, how, Pane::RollingUpdate);
    for (place, at) in rows(area).skip(1).zip(shown) {
        look.spot(place, Spot::Row(Pane::RollingUpdate, at));
    }
}

/// Draws the most recent timeline entries, newest last.
fn draw_story(look: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let (head, body) = first_row(area);
    if body.height == 0 {
        return;
    }
    let timeline = &model.watch.rolling_update.timeline;
    let began = model.watch.rolling_update.began().map(words::time_of_day).unwrap_or_default();
    let dropped = match timeline.dropped() {
        0 => String::new(),
        number => format!(", {number} older lines dropped"),
    };
    look.put(buf, head, look.line(Tone::Muted, format!(" since {began}{dropped}")));
    let skip = timeline.iter().len().saturating_sub(usize::from(body.height));
    for (row, line) in rows(body).zip(timeline.iter().skip(skip)) {
        look.put(buf, row, story_line(look, line));
    }
}

fn story_line<'a>(look: &FrameStyle, line: &TimelineEntry) -> Line<'a> {
    let (glyph, tone) = match line.event {
        Event::Blocked | Event::Stuck | Event::Unwatched | Event::Flapped | Event::GivenUp => {
            (look.glyphs.warn, Tone::Warn)
        }
        Event::Failed => (look.glyphs.bad, Tone::Bad),
        Event::Done | Event::Ended => (look.glyphs.good, Tone::Good),
        _ => (" ", Tone::Muted),
    };
    Line::from(vec![
        look.say(Tone::Muted, format!(" {} ", words::time_of_day(line.at))),
        look.say(tone, format!("{glyph} ")),
        look.say(Tone::Text, line.text.clone()),
    ])
}
