//! Draws the rolling update pane: a summary of progress, stalls and the estimated end, above the chart or the
//! node table, and the latest events.

use super::applications;
use crate::model::{Model, Pane};
use crate::panes::frame::{self, Title};
use crate::panes::layout::{PaneArea, first_row, inset, rows, split_bottom, split_top};
use crate::panes::{TRACKS, chart, listing, visible_tracks};
use crate::status::phase::source_state;
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{saturating_u16, wrap};
use crate::widgets::{labels, source};
use pitstop_domain::base::text::and_more;
use pitstop_domain::base::time::format_age;
use pitstop_domain::cluster::feed::SourceState;
use pitstop_domain::observe::verdict::{Judgment, Topic, UpdateVerdict};
use pitstop_domain::observe::watched_update::{NodePhase, TimelineEntry, TimelineEvent};
use pitstop_domain::{NodeTracker, Source, Stamp, TableKind, UpdateEnd, UpdatePace, UpdateStage};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;

/// The width of the labels in the summary.
const LABEL_WIDTH: usize = 7;
const GAUGE_WIDTH: usize = 20;
const MAX_UPCOMING_NODES: usize = 4;
const MIN_CHART_PANE_HEIGHT: u16 = 12;

/// Draws the rolling update pane.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: PaneArea) {
    let rolling_update = &model.watch.update;
    let judgment = Judgment::of(rolling_update, &model.known.cluster, model.now);
    let body = frame::draw_title(style, model, buf, area, title(style, model, &judgment));
    if !model.known.cluster.was_listed(TableKind::Nodes) {
        let (tone, reason) = source::unavailable_message(model, Source::Api)
            .unwrap_or_else(|| (Tone::Unknown, "nodes not loaded yet".to_owned()));
        frame::draw_empty(style, buf, body, tone, &reason);
        return;
    }

    if rolling_update.stage == UpdateStage::Idle {
        let state = rolling_update.describe_idle();
        let height = wrap(&state, usize::from(inset(body, 1).width)).len() + 1;
        let (first, below) = split_top(body, saturating_u16(height));
        frame::draw_empty(style, buf, first, Tone::Text, &state);
        let text = "Rolling updates appear here, whichever user or tool starts them.";
        frame::draw_empty(style, buf, below, Tone::Muted, text);
        return;
    }

    let has_chart =
        rolling_update.is_recognized() && !model.lists_tracks() && body.height >= MIN_CHART_PANE_HEIGHT;
    let max_width = usize::from(inset(body, 1).width);
    let mut affected = applications::lines(style, model, usize::from(body.height / 4).max(1), max_width);
    let is_outage_worst =
        judgment.causes.first().is_some_and(|cause| matches!(cause.topic, Topic::Outage(..)));
    if let Some(line) = cause_line(style, &judgment, max_width) {
        affected.insert(if is_outage_worst { affected.len() } else { 0 }, line);
    }
    // The applications say more than the counts of pods.
    let mut facts = summary(style, model, has_chart, body.height >= 14 && affected.is_empty(), max_width);
    facts.splice(1..1, affected);

    let (top, below) = split_top(body, saturating_u16(facts.len()) + u16::from(body.height >= 24));
    style.draw_lines(buf, inset(top, 1), facts.into_iter().map(|line| style.shorten_names(line, max_width)));
    let enter = if applications::can_open(model) { "Enter pod   " } else { "" };
    if has_chart {
        draw_chart(style, model, buf, below);
        frame::draw_hint(style, buf, area, &format!("{enter}j table   t events   F unblock   Esc back"));
    } else {
        draw_table(style, model, buf, below);
        if rolling_update.is_recognized() && model.lists.rolling_update.selected.is_some() {
            frame::draw_hint(style, buf, area, "Enter details   Esc chart");
        } else if !enter.is_empty() {
            frame::draw_hint(style, buf, area, enter.trim_end());
        }
    }
    if source::stale_label(model, Source::Api).is_some() {
        frame::dim(style, buf, body);
    }
}

/// Draws the chart, and the latest events in any rows that it does not need.
fn draw_chart(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let update = &model.watch.update;
    let nodes = update.chart(model.now);
    let apps = update.applications().chart(usize::from(area.height / 4));
    let (top, timeline) = split_top(area, saturating_u16(nodes.len() + apps.len() + chart::OVERHEAD));
    chart::draw(style, buf, inset(top, 1), &nodes, &apps, update.is_rolling().then_some(model.now));
    draw_timeline(style, model, buf, timeline);
}

fn draw_table(style: &FrameStyle, model: &Model, buf: &mut Buffer, below: Rect) {
    let tracks = visible_tracks(model);
    // The timeline gets a third of the height, and any rows that the nodes do not need.
    let spare = below.height.saturating_sub(saturating_u16(tracks.len() + 2));
    let (nodes, timeline) =
        split_bottom(below, if below.height < 9 { spare } else { spare.max(below.height / 3) });
    if tracks.is_empty() {
        frame::draw_empty(style, buf, nodes, Tone::Muted, listing::NO_MATCH);
    } else {
        listing::TablePane::new(model, Pane::WatchedUpdate, TRACKS, &tracks)
            .draw_rows(style, model, buf, nodes, true);
    }
    draw_timeline(style, model, buf, timeline);
}

fn tone_of(verdict: UpdateVerdict) -> Tone {
    match verdict {
        UpdateVerdict::Ok => Tone::Good,
        UpdateVerdict::Slow => Tone::Warn,
        UpdateVerdict::Unknown => Tone::Unknown,
        UpdateVerdict::Stuck | UpdateVerdict::Failing => Tone::Bad,
    }
}

/// Renders the worst cause of the verdict that has no line of its own in the pane.
fn cause_line<'a>(style: &FrameStyle, judgment: &Judgment, max_width: usize) -> Option<Line<'a>> {
    let mut causes = judgment.causes.iter().filter(|cause| {
        cause.verdict != UpdateVerdict::Ok
            && matches!(cause.topic, Topic::Node(_) | Topic::Fault(_) | Topic::Workload(_))
    });
    let cause = causes.next()?;
    let glyph = if cause.verdict == UpdateVerdict::Failing { style.glyphs.bad } else { style.glyphs.unknown };
    let text = format!("{glyph} {}{}", cause.text, and_more(causes.count()));
    Some(style.line(tone_of(cause.verdict), style.names.fit_sentence(&text, max_width)))
}

fn title<'a>(style: &FrameStyle, model: &Model, judgment: &Judgment) -> Title<'a> {
    let rolling_update = &model.watch.update;
    let mut after = Vec::new();
    if let Some(stale_label) = source::stale_label(model, Source::Api) {
        after.push(style.span(Tone::Unknown, format!("{} {stale_label}", style.glyphs.unknown)));
    }

    let (done, total) = rolling_update.progress();
    match rolling_update.stage {
        UpdateStage::Idle => {}
        UpdateStage::Rolling { .. } if !rolling_update.is_recognized() => {}
        UpdateStage::Rolling { .. } => {
            after.push(style.span(tone_of(judgment.verdict), judgment.verdict.label()));
            after.push(style.span(Tone::Busy, format!("{done} of {total}")));
        }
        UpdateStage::Ended { how: UpdateEnd::Complete, .. } => after.push(style.span(Tone::Good, "complete")),
        UpdateStage::Ended { how: UpdateEnd::Failed, .. } => {
            after.push(style.span(Tone::Bad, "ended with failures"));
        }
        UpdateStage::Ended { how: UpdateEnd::Unknown, .. } => {
            after.push(style.span(Tone::Warn, "result unknown"));
        }
        UpdateStage::Ended { how: UpdateEnd::Stopped, .. } => after.push(style.span(Tone::Warn, "stopped")),
    }

    if rolling_update.assistance.mandate.is_some() {
        after.push(style.span(Tone::Accent, "resolving blocks"));
    }
    if rolling_update.is_recognized() {
        after.push(style.span(Tone::Text, rolling_update.target.describe()));
        after.extend(rolling_update.driver().map(|driver| style.span(Tone::Text, format!("by {driver}"))));
    }

    let mut right = Vec::new();
    let filter = &model.lists.rolling_update.query.filter;
    if !filter.is_empty() {
        right.push(style.span(Tone::Accent, format!("/{filter}")));
    }
    if model.watch.error.is_some() {
        right.push(style.span(Tone::Unknown, "cannot detect other tools"));
    }
    Title { name: None, after, right }
}

/// Renders the summary lines, including the pod counts if `with_pods` is set. A chart shows the current and
/// next nodes itself.
fn summary<'a>(
    style: &FrameStyle,
    model: &Model,
    has_chart: bool,
    with_pods: bool,
    max_width: usize,
) -> Vec<Line<'a>> {
    let rolling_update = &model.watch.update;
    let now = model.now;
    let label = |name: &str| style.span(Tone::Muted, format!("{name:<LABEL_WIDTH$}"));
    // A tool that only services single nodes has no overall progress to show.
    if !rolling_update.is_recognized() {
        let mut lines = vec![Line::from(vec![label("now"), style.span(Tone::Text, current_activity(model))])];
        if let UpdatePace::Stuck(stall) = rolling_update.pace(now)
            && !rolling_update.is_incidental()
        {
            lines.push(Line::from(vec![label("stuck"), style.span(Tone::Bad, stall_summary(model, &stall))]));
        }
        return lines;
    }

    let (done, total) = rolling_update.progress();
    let mut first = vec![label("done")];
    first.extend(style.gauge(done as u64, total as u64, GAUGE_WIDTH));
    first.push(style.span(Tone::Strong, format!("  {done}/{total}")));
    first.push(style.span(Tone::Text, format!("  {}", rolling_update.describe_counts())));

    let mut lines = vec![Line::from(first)];
    let mut push_line = |name: &str, tone: Tone, text: String| {
        let mut parts = style.wrap_sentence(&text, max_width.saturating_sub(LABEL_WIDTH)).into_iter();
        let first = parts.next().unwrap_or_default();
        lines.push(Line::from(vec![label(name), style.span(tone, first)]));
        let rest: Vec<String> = parts.collect();
        lines.extend(
            (!rest.is_empty()).then(|| Line::from(vec![label(""), style.span(tone, rest.join(" "))])),
        );
    };

    if rolling_update.is_rolling() && !has_chart {
        push_line("now", Tone::Text, current_activity(model));
    }

    match rolling_update.pace(now) {
        UpdatePace::Stuck(stall) => push_line("stuck", Tone::Bad, stall_summary(model, &stall)),
        UpdatePace::Quiet(text) => push_line("slow", Tone::Warn, text),
        UpdatePace::Blind(since) => {
            push_line("pace", Tone::Unknown, format!("unknown: {}", unobserved_reason(model, since)));
        }
        UpdatePace::Moving | UpdatePace::Idle => {}
    }

    let remedies = if rolling_update.is_rolling() {
        rolling_update.assistance.running().map(str::to_owned).collect()
    } else {
        rolling_update.describe_remedies()
    };
    if !remedies.is_empty() {
        push_line("remedy", Tone::Text, remedies.join("; "));
    }
    let blocks: Vec<_> = rolling_update.unassisted_blocks().collect();
    if let [block, others @ ..] = &blocks[..] {
        let more = if others.is_empty() { String::new() } else { format!(" (+{} more)", others.len()) };
        push_line("ahead", Tone::Warn, format!("{}{more}", block.describe(now)));
    }
    if let [loss, others @ ..] = rolling_update.expected_losses() {
        let more = if others.is_empty() { String::new() } else { format!(" (+{} more)", others.len()) };
        push_line("ahead", Tone::Warn, format!("{loss}{more}"));
    }
    if rolling_update.is_rolling() && !rolling_update.is_tentative() && !has_chart {
        push_line("next", Tone::Text, upcoming_nodes(model));
    }

    push_line(
        if rolling_update.is_rolling() { "ETA" } else { "ended" },
        if rolling_update.is_rolling() { Tone::Text } else { Tone::Strong },
        rolling_update.describe_eta(now),
    );
    if !rolling_update.is_rolling() {
        push_line("", Tone::Muted, rolling_update.describe_not_compared());
    }

    if let (Some(before), Some(pods), true) =
        (&rolling_update.census.before, &rolling_update.census.current, with_pods)
    {
        let worse = pods.pending > before.pending || pods.failed > before.failed;
        let tone = if worse { Tone::Warn } else { Tone::Text };
        let example = match pods.troubled.first() {
            Some(first) if worse => format!("; {first}"),
            _ => String::new(),
        };
        push_line("pods", tone, format!("{}{example}", before.describe_changes(pods)));
    }
    lines
}

fn unobserved_reason(model: &Model, since: Stamp) -> String {
    let elapsed = format_age(model.now.since(since));
    if let Some(report) = model.known.cluster.failure(TableKind::Nodes) {
        return format!("unable to list nodes for {elapsed} ({})", report.message);
    }
    match source_state(model, Source::Api) {
        SourceState::Live(_) => "API server reachable again; listing nodes".to_owned(),
        _ => format!("API server unreachable for {elapsed}"),
    }
}

fn stall_summary(model: &Model, stall: &pitstop_domain::observe::watched_update::Stall) -> String {
    let more = model.watch.update.stalls(model.now).len().saturating_sub(1);
    let more = if more > 0 { format!(" (+{more} more)") } else { String::new() };
    format!("{}{more}", stall.why)
}

/// Lists the nodes in progress, such as `worker-7 draining 3/5 2m10s`.
fn current_activity(model: &Model) -> String {
    let rolling_update = &model.watch.update;
    let busy = rolling_update.active_nodes();
    if busy.is_empty() {
        return "no node is being updated".to_owned();
    }

    let descriptions = busy.iter().map(|track| {
        let elapsed = format_age(track.time_in_phase(model.now));
        match track.phase {
            NodePhase::Draining => {
                format!("{} draining {}/{} {elapsed}", track.name, track.load.evicted(), track.load.total)
            }
            phase => format!("{} {phase} {elapsed}", track.name),
        }
    });
    descriptions.collect::<Vec<_>>().join(", ")
}

/// Lists the waiting nodes by role and name, because their actual order is unknown.
fn upcoming_nodes(model: &Model) -> String {
    let waiting: Vec<&NodeTracker> = model
        .watch
        .update
        .in_phase(NodePhase::Waiting)
        .into_iter()
        .filter(|track| !track.was_unready)
        .collect();
    if waiting.is_empty() {
        return "none".to_owned();
    }
    let names: Vec<&str> = waiting.iter().take(MAX_UPCOMING_NODES).map(|track| track.name.as_str()).collect();
    let remaining = if waiting.len() > MAX_UPCOMING_NODES {
        format!(" … ({} left)", waiting.len())
    } else {
        String::new()
    };
    format!("{}{remaining}", names.join(", "))
}

/// Draws the most recent timeline entries, newest last.
fn draw_timeline(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let (head, body) = first_row(area);
    if body.height == 0 {
        return;
    }

    let timeline = &model.watch.update.timeline;
    let began = model.watch.update.began().map(labels::time_of_day).unwrap_or_default();
    let dropped = match timeline.dropped() {
        0 => String::new(),
        number => format!(", {number} older lines dropped"),
    };

    style.draw_line(buf, head, style.line(Tone::Faint, style.glyphs.rule.repeat(head.width.into())));
    let title =
        [style.span(Tone::Strong, " Events "), style.span(Tone::Muted, format!("since {began}{dropped} "))];
    style.draw_line(buf, head, Line::from_iter(title));

    let latest: Vec<&TimelineEntry> =
        model.watch.update.visible_timeline().rev().take(usize::from(body.height)).collect();
    for (row, line) in rows(body).zip(latest.into_iter().rev()) {
        style.draw_sentence(buf, row, timeline_line(style, line));
    }
}

fn timeline_line<'a>(style: &FrameStyle, line: &TimelineEntry) -> Line<'a> {
    let (glyph, tone) = match line.event {
        TimelineEvent::Blocked
        | TimelineEvent::WillBlock
        | TimelineEvent::WillStrand
        | TimelineEvent::JobFailed
        | TimelineEvent::AppDegraded
        | TimelineEvent::AppUnstable
        | TimelineEvent::ForcedDeletion
        | TimelineEvent::PodLost
        | TimelineEvent::Stuck
        | TimelineEvent::RemedyDeclined
        | TimelineEvent::Unwatched
        | TimelineEvent::Flapped
        | TimelineEvent::GivenUp => (style.glyphs.warn, Tone::Warn),
        TimelineEvent::Failed | TimelineEvent::AppDown | TimelineEvent::RemedyFailed => {
            (style.glyphs.bad, Tone::Bad)
        }
        TimelineEvent::Done | TimelineEvent::AppRecovered | TimelineEvent::RemedyCompleted => {
            (style.glyphs.good, Tone::Good)
        }
        _ => (" ", Tone::Muted),
    };

    Line::from(vec![
        style.span(Tone::Muted, format!(" {} ", labels::time_of_day(line.at))),
        style.span(tone, format!("{glyph} ")),
        style.span(Tone::Text, line.text.clone()),
    ])
}
