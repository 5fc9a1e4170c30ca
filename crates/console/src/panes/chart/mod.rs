//! Draws the timeline chart of an update. If not every node has a row, those that matter most do, above a
//! cell for each node.

mod cells;

use super::layout::{first_row, rows, split_bottom};
use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{saturating_u16, width};
use pitstop_domain::Stamp;
use pitstop_domain::observe::chart::{BarKind, ChartRow, RowState};
use pitstop_domain::observe::watched_update::format_hour_minute;
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::{Line, Span};

/// The rows of the axis and the legend.
pub const OVERHEAD: usize = 2;
/// The smallest height at which a chart is worth drawing.
pub const MIN_HEIGHT: u16 = 5;
/// With at most this many nodes left out, a count replaces the cells.
const MAX_COUNTED: usize = 12;
const MINUTE: i64 = 60_000;
/// The distances between two labels of the axis, in minutes.
const TICKS: [i64; 11] = [1, 2, 5, 10, 15, 30, 60, 120, 240, 720, 1440];
const LABEL_SPACING: usize = 9;

/// Draws `nodes` in `area`, and `apps` below them. `now` is `None` once the update has ended.
pub fn draw(
    style: &FrameStyle,
    buf: &mut Buffer,
    area: Rect,
    nodes: &[ChartRow],
    apps: &[ChartRow],
    now: Option<Stamp>,
) {
    let max_width = usize::from(area.width);
    let capacity = usize::from(area.height).saturating_sub(OVERHEAD + apps.len());
    let has_cells = nodes.len() > capacity + MAX_COUNTED && capacity >= 4;
    let cells = if has_cells { cells::lines(style, nodes, max_width, capacity / 2) } else { Vec::new() };
    let mut shown = select(nodes, capacity - cells.len());
    shown.extend(apps);

    let names: Vec<&str> = shown.iter().map(|row| row.node.as_str()).collect();
    let names = style.names.fit_column(&names, max_width / 4 + 8);
    let name_width = names.iter().map(|name| width(name)).max().unwrap_or(0).max(8);
    let note_width = (max_width / 5).clamp(14, 32);
    let scale = Scale::new(&shown, now, max_width.saturating_sub(name_width + note_width + 2));
    let (axis, body) = first_row(area);
    style.draw_line(buf, axis, style.line(Tone::Muted, " ".repeat(name_width + 1) + &scale.labels(now)));

    let mut lines: Vec<Line<'_>> = Vec::new();
    for (row, name) in shown.iter().zip(names) {
        let padding = " ".repeat(name_width + 1 - width(&name).min(name_width));
        let (name_tone, note_tone) = tones(row);
        let mut spans = vec![style.span(name_tone, format!("{name}{padding}"))];
        spans.extend(bar_spans(style, row, &scale, now));
        spans.push(style.span(note_tone, format!(" {}", style.names.fit_sentence(&row.note, note_width))));
        lines.push(Line::from(spans));
    }

    let omitted = if has_cells { 0 } else { nodes.len() + apps.len() - shown.len() };
    lines.push(legend(style, &shown, omitted, name_width, max_width));

    let (body, bottom) = split_bottom(body, saturating_u16(cells.len()));
    style.draw_lines(buf, body, lines);
    for (rect, line) in rows(bottom).zip(cells) {
        style.draw_line(buf, rect, line);
    }
}

/// Picks at most `count` rows, in their order: failed and active nodes, the first that will block, and the
/// neighbors of the present.
fn select(nodes: &[ChartRow], count: usize) -> Vec<&ChartRow> {
    let is_ahead = |row: &ChartRow| matches!(row.state, RowState::Pending | RowState::WillBlock);
    let present = nodes.iter().position(is_ahead).unwrap_or(nodes.len());
    let first_block = nodes.iter().position(|row| row.state == RowState::WillBlock);
    let rank = |index: &usize| match nodes[*index].state {
        RowState::Failed => (0, 0),
        _ if Some(*index) == first_block => (1, 0),
        RowState::Active => (2, *index),
        _ => (3, index.abs_diff(present)),
    };

    let mut picked: Vec<usize> = (0..nodes.len()).collect();
    if picked.len() > count {
        picked.select_nth_unstable_by_key(count, |index| (rank(index), *index));
        picked.truncate(count);
        picked.sort_unstable();
    }
    picked.into_iter().map(|index| &nodes[index]).collect()
}

fn tones(row: &ChartRow) -> (Tone, Tone) {
    let is_blocked = row
        .bars
        .iter()
        .rfind(|bar| bar.kind != BarKind::Expected)
        .is_some_and(|bar| bar.kind == BarKind::Blocked);
    match row.state {
        RowState::Failed => (Tone::Bad, Tone::Bad),
        RowState::Active if is_blocked => (Tone::Strong, Tone::Warn),
        RowState::Active => (Tone::Strong, Tone::Busy),
        RowState::WillBlock | RowState::Skipped => (Tone::Text, Tone::Warn),
        RowState::Pending => (Tone::Muted, Tone::Muted),
        RowState::Done => (Tone::Text, Tone::Muted),
    }
}

fn appearance(style: &FrameStyle, kind: BarKind) -> (&'static str, Tone) {
    let [other, drain, down, verify] = style.glyphs.bars;
    match kind {
        BarKind::Other | BarKind::Drained => (other, Tone::Muted),
        BarKind::Drain => (drain, Tone::Busy),
        BarKind::Blocked => (style.glyphs.waiting, Tone::Warn),
        BarKind::AppDown => (style.glyphs.bad, Tone::Bad),
        BarKind::Down => (down, Tone::Accent),
        BarKind::AppDegraded => (style.glyphs.warn, Tone::Warn),
        BarKind::Verify => (verify, Tone::Good),
        BarKind::Expected => (style.glyphs.pending, Tone::Muted),
    }
}

fn bar_spans<'a>(style: &FrameStyle, row: &ChartRow, scale: &Scale, now: Option<Stamp>) -> Vec<Span<'a>> {
    let mut cells = vec![(" ", Tone::Text); scale.columns];
    let present = now.map(|now| scale.column(now));
    for bar in &row.bars {
        let first = scale.column(bar.from);
        let last = scale.column(bar.to);
        // A bar within one column does not displace its predecessor, unless it is the one to act on.
        let is_needed = cells[first].0 == " " || matches!(bar.kind, BarKind::Blocked | BarKind::AppDown);
        cells[first..last.max(first + usize::from(is_needed))].fill(appearance(style, bar.kind));
    }

    if let Some(present) = present {
        cells[present] = (style.glyphs.bar, Tone::Muted);
        if row.state == RowState::WillBlock {
            let start = row.bars.first().map_or(0, |bar| scale.column(bar.from));
            cells[start.max(present + 1).min(scale.columns - 1)] = (style.glyphs.will_block, Tone::Warn);
        }
    }
    cells.chunk_by(|a, b| a == b).map(|run| style.span(run[0].1, run[0].0.repeat(run.len()))).collect()
}

fn legend<'a>(
    style: &FrameStyle,
    shown: &[&ChartRow],
    omitted: usize,
    name_width: usize,
    max_width: usize,
) -> Line<'a> {
    let more = if omitted > 0 { format!("{omitted} more") } else { String::new() };
    let is_used = |kind: &BarKind| shown.iter().flat_map(|row| &row.bars).any(|bar| bar.kind == *kind);
    let mut entries: Vec<_> = BarKind::ALL
        .into_iter()
        .filter(is_used)
        .map(|kind| (appearance(style, kind), kind.label()))
        .collect();
    if shown.iter().any(|row| row.state == RowState::WillBlock) {
        entries.push(((style.glyphs.will_block, Tone::Warn), "will block"));
    }

    // The legend starts under the bars only if it fits there.
    let needed: usize = entries.iter().map(|(_, label)| label.len() + 4).sum();
    let indent = name_width.min(max_width.saturating_sub(needed));
    let mut spans = vec![style.span(Tone::Muted, format!("{more:<indent$} "))];
    for ((glyph, tone), label) in entries {
        spans.extend([style.span(tone, glyph), style.span(Tone::Muted, format!(" {label}  "))]);
    }
    Line::from(spans)
}

/// Maps times to columns.
struct Scale {
    from: i64,
    to: i64,
    columns: usize,
}

impl Scale {
    fn new(shown: &[&ChartRow], now: Option<Stamp>, columns: usize) -> Self {
        let bars = || shown.iter().flat_map(|row| &row.bars);
        let from = bars().map(|bar| bar.from).chain(now).min().unwrap_or_default().0;
        let mut to = bars().map(|bar| bar.to).chain(now).max().unwrap_or_default().0;
        if let Some(Stamp(now)) = now {
            // A distant future must not squeeze the past, and the present needs some room after it.
            let past = now - from;
            to = to.clamp(now + past / 8, now + (past * 4).max(20 * MINUTE));
        }
        Self { from, to: to.max(from + MINUTE), columns: columns.max(1) }
    }

    fn column(&self, at: Stamp) -> usize {
        let last = i64::try_from(self.columns - 1).unwrap_or(0);
        let column = (at.0 - self.from).saturating_mul(last) / (self.to - self.from);
        usize::try_from(column.clamp(0, last)).unwrap_or(0)
    }

    /// Returns the axis, on which each time starts at its column.
    fn labels(&self, now: Option<Stamp>) -> String {
        let mut axis = " ".repeat(self.columns + LABEL_SPACING);
        let mut write = |column: usize, text: &str| {
            let is_free = axis[column.saturating_sub(1)..=column + text.len()].trim().is_empty();
            if is_free {
                axis.replace_range(column..column + text.len(), text);
            }
        };

        if let Some(now) = now {
            write(self.column(now).saturating_sub(1), "now");
        }

        let fits = |step: &i64| self.column(Stamp(self.from + step)) >= LABEL_SPACING;
        if let Some(step) = TICKS.into_iter().map(|minutes| minutes * MINUTE).find(fits) {
            let ticks = (self.from / step + 1..).map(|number| Stamp(number * step));
            for at in ticks.take_while(|at| at.0 <= self.to) {
                write(self.column(at), &format_hour_minute(at));
            }
        }
        axis.trim_end().to_owned()
    }
}
