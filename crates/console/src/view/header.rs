//! Draws the header: the context, the health of the data sources, the etcd quorum, the lock and the active
//! runs.

use super::banner;
use crate::model::{Model, Pane};
use crate::status::no_etcd::has_no_members;
use crate::status::phase::{describe_quorum, quorum_tone};
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{line_width, truncate_middle, width};
use crate::widgets::{labels, source};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_timer;
use pitstop_domain::run::notice::headline;
use pitstop_domain::{OpId, RunState, RunView, Source, UpdatePace};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The number of blank columns between items.
const GAP: usize = 3;
const MAX_CONTEXT_WIDTH: usize = 24;

/// Draws the header row. The source indicators keep a fixed position on the right.
pub fn draw(style: &FrameStyle, model: &Model, buf: &mut Buffer, area: Rect) {
    let indicators = source_indicators(style, model);
    let max_width = usize::from(area.width).saturating_sub(line_width(&indicators) + GAP);
    style.draw_line(buf, area, identity_line(style, model, max_width));
    style.draw_line_right(buf, area, indicators);
}

/// Renders the status line, with the state and the active runs that no pane shows. Returns `None` if there
/// are none.
pub fn status_line<'a>(
    style: &FrameStyle,
    model: &Model,
    single_pane: Option<Pane>,
    max_width: usize,
) -> Option<Line<'a>> {
    let is_shown = |pane| single_pane.is_none_or(|single| single == pane);
    let mut items = status_items(style, model, is_shown(Pane::Etcd));
    let mut runs = run_items(style, model, model.open.filter(|_| is_shown(Pane::Run)));
    if runs.len() > 1 {
        let more = style.span(Tone::Muted, format!(" +{}", runs.len() - 1));
        runs.truncate(1);
        runs[0].spans.push(more);
    }
    items.splice(items.len().min(1)..items.len().min(1), runs);

    let mut line = join_items(items, max_width.saturating_sub(2));
    (!line.spans.is_empty()).then(|| {
        line.spans.insert(0, Span::raw(" "));
        line
    })
}

/// Renders the context name, the read-only and demo badges, and the server version.
fn identity_line<'a>(style: &FrameStyle, model: &'a Model, max_width: usize) -> Line<'a> {
    let context = model.setup.policy.context.as_str();
    let read_only = model.setup.policy.read_only.then(|| style.line(Tone::Warn, "[read-only]"));
    let mut badges: Vec<Line<'a>> = read_only.into_iter().collect();
    let version = model.known.version.as_deref().map(|version| style.line(Tone::Muted, version));
    if let Some(demo) = &model.setup.demo {
        let used: usize = badges.iter().chain(&version).map(|line| line_width(line) + GAP).sum();
        let fits = used + width(context) + width(demo) + 2 * GAP < max_width;
        badges.push(style.line(Tone::Warn, if fits { format!("[{demo}]") } else { "[demo]".to_owned() }));
    }
    badges.extend(version);

    let total_width = |facts: &[Line<'_>]| -> usize { facts.iter().map(|line| line_width(line) + GAP).sum() };
    while width(context).min(MAX_CONTEXT_WIDTH) + 1 + total_width(&badges) > max_width
        && badges.pop().is_some()
    {}

    let context = match context {
        "" => style.line(Tone::Unknown, " no context"),
        context => {
            let tone = if model.setup.policy.is_protected() { Tone::Warn } else { Tone::Strong };
            let available = max_width.saturating_sub(total_width(&badges) + 1);
            style.line(tone, format!(" {}", truncate_middle(context, available, style.glyphs.ellipsis)))
        }
    };
    join_items([context].into_iter().chain(badges).collect(), max_width)
}

/// Returns the items of the status row, most urgent first. Later items are dropped if they do not fit.
fn status_items<'a>(style: &FrameStyle, model: &Model, has_etcd: bool) -> Vec<Line<'a>> {
    let mut facts: Vec<Line<'a>> = ssh_prompt_item(style, model).into_iter().collect();
    if !has_etcd && !has_no_members(model) {
        facts.push(quorum_item(style, model));
    }
    facts.extend(rolling_update_item(style, model));

    // Omit unfinished runs while the banner shows them.
    let unfinished = Some(model.known.unfinished.len())
        .filter(|unfinished| *unfinished > 0 && !model.shows_unfinished_banner);
    facts.extend(unfinished.map(|unfinished| {
        let key = if model.open_run().is_some() { ":interrupted" } else { "5" };
        style.line(Tone::Warn, format!("{}: {key} open", pluralize(unfinished, "interrupted run")))
    }));
    facts.extend(lock_item(style, model));

    facts.extend(model.background_runs.iter().map(|background| {
        let tone = if background.needs_input() { Tone::Warn } else { Tone::Busy };
        let key = if model.runs.is_empty() && !model.shows_colleagues_run() && !model.shows_unfinished() {
            "  5 open"
        } else {
            "  :ctx"
        };
        Line::from(vec![
            style.span(tone, format!("{}: {}", background.context, headline(&background.run))),
            style.span(Tone::Accent, key),
        ])
    }));
    facts
}

fn join_items(facts: Vec<Line<'_>>, max_width: usize) -> Line<'_> {
    let mut spans = Vec::new();
    let mut used = 0;
    for fact in facts {
        let item_width = line_width(&fact) + if used > 0 { GAP } else { 0 };
        if used + item_width > max_width {
            continue;
        }
        if used > 0 {
            spans.push(Span::raw(" ".repeat(GAP)));
        }
        used += item_width;
        spans.extend(fact.spans);
    }
    Line::from(spans)
}

fn source_indicators<'a>(style: &FrameStyle, model: &Model) -> Line<'a> {
    let mut spans = Vec::new();
    for source in [Source::Api, Source::Etcd, Source::Ssh] {
        if !spans.is_empty() {
            spans.push(Span::raw("  "));
        }
        spans.extend(source::badge(style, model, source));
    }
    spans.push(Span::raw(" "));
    Line::from(spans)
}

fn quorum_item<'a>(style: &FrameStyle, model: &Model) -> Line<'a> {
    let Some(text) = describe_quorum(model) else {
        return style.line(Tone::Unknown, format!("etcd {} unknown", style.glyphs.unknown));
    };
    match quorum_tone(model) {
        Tone::Unknown => {
            let age =
                source::stale_label(model, Source::Etcd).map(|age| format!(" {age}")).unwrap_or_default();
            style.line(Tone::Unknown, format!("{} {text}{age}", style.glyphs.unknown))
        }
        tone => style.line(tone, text),
    }
}

fn lock_item<'a>(style: &FrameStyle, model: &Model) -> Option<Line<'a>> {
    let lease = model.known.cluster.lock.as_ref()?;
    if lease.run.as_ref().is_some_and(|id| model.live_runs().any(|run| run.id == *id)) {
        return None;
    }

    let holder = &lease.holder;
    let text = match (&lease.failure_note, lease.is_stale(model.now)) {
        (Some(_), _) => crate::status::handover::describe_lock(model)
            .unwrap_or_else(|| format!("Lock abandoned by {holder}")),
        (None, true) => format!("Lock held by {holder} expired"),
        (None, false) => {
            // A run ID starts with the kind of run.
            let run = lease.run.as_ref().and_then(|run| run.as_str().split('-').next().map(str::to_owned));
            let node = lease.node.as_ref().map(|node| format!(" of {node}")).unwrap_or_default();
            let state =
                crate::status::service::colleagues_run(model).and_then(describe_position).unwrap_or_default();
            format!("{holder}: {}{node}{state}", run.unwrap_or_else(|| "maintenance".to_owned()))
        }
    };

    let key = if model.shows_colleagues_run() && !model.shows_unfinished() { "  5 open" } else { "  l open" };
    let text = truncate_middle(
        &style.names.shorten_in(&text),
        usize::from(model.size.0).saturating_sub(key.len() + 3),
        style.glyphs.ellipsis,
    )
    .into_owned();
    Some(Line::from(vec![style.span(Tone::Warn, text), style.span(Tone::Accent, key)]))
}

fn describe_position(run: &RunView) -> Option<String> {
    let (target, step) = run.decision_target();
    let state = if target.state == RunState::Failed { "failed" } else { "is" };
    Some(format!(" {state} at {}", target.steps.get(step?)?.step.kind.label()))
}

fn ssh_prompt_item<'a>(style: &FrameStyle, model: &Model) -> Option<Line<'a>> {
    let count = model.known.ssh_prompts.len();
    (count > 0).then(|| style.line(Tone::Warn, format!("{} SSH prompt: a", style.glyphs.warn)))
}

/// Renders the progress of a rolling update, such as `rolling 4/12, ends about 14:32`.
fn rolling_update_item<'a>(style: &FrameStyle, model: &Model) -> Option<Line<'a>> {
    let roll = &model.watch.update;
    let is_own = model.open_run().is_some_and(|run| run.roll.is_some());
    let is_shown =
        is_own || model.focus == Pane::WatchedUpdate || banner::rolling_update_banner(style, model).is_some();
    let text = roll.headline(model.now).filter(|_| !is_shown)?;
    if matches!(roll.pace(model.now), UpdatePace::Stuck(_)) && !roll.is_tentative() {
        let (done, total) = roll.progress();
        return Some(style.line(Tone::Warn, format!("update stuck {done}/{total}")));
    }
    Some(style.line(Tone::Busy, text))
}

/// Renders the active runs other than the `shown` one, starting with those that need the user.
fn run_items<'a>(style: &FrameStyle, model: &Model, shown: Option<OpId>) -> Vec<Line<'a>> {
    let mut active: Vec<&RunView> =
        model.live_runs().filter(|run| Some(run.op) != shown && !model.is_quiet(run)).collect();
    let needs_input = |run: &RunView| matches!(run.state, RunState::Waiting | RunState::Failed);
    active.sort_by_key(|run| !(needs_input(run) || model.stalled_drains.contains_key(&run.op)));
    let mut lines: Vec<Line<'a>> = active.into_iter().map(|run| run_item(style, model, run)).collect();
    lines.extend(model.starting.values().filter(|request| !request.kind.rules().only_schedulability).map(
        |request| {
            let node = request.nodes.first().map(|node| format!(" {node}")).unwrap_or_default();
            style.line(Tone::Busy, format!("{}{node} starting", request.kind))
        },
    ));
    lines
}

/// Renders a run, such as `▶ reboot cp-1 42s`.
fn run_item<'a>(style: &FrameStyle, model: &Model, run: &RunView) -> Line<'a> {
    let badge = labels::run_badge(style, model, run);
    let elapsed = format_timer(run.ended.unwrap_or(model.now).since(run.started));
    Line::from(vec![
        style.span(badge.tone, format!("{} ", badge.glyph)),
        style.span(Tone::Strong, style.names.shorten_in(&labels::run_title(run))),
        style.span(Tone::Text, format!(" {elapsed}")),
    ])
}
