//! Draws a large update as one cell per node, grouped by pool.

use crate::widgets::cell::Tone;
use crate::widgets::style::FrameStyle;
use crate::widgets::text::{truncate, width};
use pitstop_domain::observe::chart::{ChartRow, RowState};
use ratatui::text::Line;
use std::collections::BTreeMap;

const NAME_WIDTH: usize = 13;
const COUNT_WIDTH: usize = 10;

/// Renders the cells and their legend in at most `max_height` lines, which must be at least two. If they do
/// not fit, a cell stands for several nodes and shows the one that most needs attention.
pub fn lines<'a>(
    style: &FrameStyle,
    nodes: &[ChartRow],
    max_width: usize,
    max_height: usize,
) -> Vec<Line<'a>> {
    let columns = max_width.saturating_sub(NAME_WIDTH + COUNT_WIDTH + 1).max(1);
    let height = max_height - 1;
    let mut groups: BTreeMap<&str, Vec<RowState>> = BTreeMap::new();
    for row in nodes {
        groups.entry(&row.group).or_default().push(row.state);
    }
    if groups.len() > height {
        groups = BTreeMap::from([("all pools", nodes.iter().map(|row| row.state).collect())]);
    }

    let fits = |size: &usize| {
        groups.values().map(|states| states.len().div_ceil(size * columns)).sum::<usize>() <= height
    };
    let per_cell = (1..=nodes.len()).find(fits).unwrap_or(1);

    let mut lines = Vec::new();
    for (name, states) in &groups {
        let cells: Vec<RowState> =
            states.chunks(per_cell).filter_map(|chunk| chunk.iter().min().copied()).collect();
        let done = states.iter().filter(|state| **state == RowState::Done).count();
        let name = truncate(name, NAME_WIDTH, style.glyphs.ellipsis);
        let padding = " ".repeat(NAME_WIDTH.saturating_sub(width(&name)));
        let mut label = format!("{name}{padding}{:>COUNT_WIDTH$} ", format!("{done}/{}", states.len()));
        for part in cells.chunks(columns) {
            let mut spans = vec![style.span(Tone::Text, label)];
            for run in part.chunk_by(|a, b| a == b) {
                let (glyph, tone, _) = appearance(style, run[0]);
                spans.push(style.span(tone, glyph.repeat(run.len())));
            }
            lines.push(Line::from(spans));
            label = " ".repeat(NAME_WIDTH + COUNT_WIDTH + 1);
        }
    }

    let unit =
        if per_cell == 1 { "1 node per cell".to_owned() } else { format!("{per_cell} nodes per cell") };
    let mut legend = vec![style.span(Tone::Muted, format!("{unit:<0$} ", NAME_WIDTH + COUNT_WIDTH))];
    let states = [
        RowState::Done,
        RowState::Active,
        RowState::Pending,
        RowState::WillBlock,
        RowState::Skipped,
        RowState::Failed,
    ];

    for state in states.into_iter().filter(|state| nodes.iter().any(|row| row.state == *state)) {
        let (glyph, tone, label) = appearance(style, state);
        legend.extend([style.span(tone, glyph), style.span(Tone::Muted, format!(" {label}  "))]);
    }
    lines.push(Line::from(legend));
    lines
}

fn appearance(style: &FrameStyle, state: RowState) -> (&'static str, Tone, &'static str) {
    let glyphs = style.glyphs;
    match state {
        RowState::Failed => (glyphs.bad, Tone::Bad, "failed"),
        RowState::Active => (glyphs.running, Tone::Busy, "active"),
        RowState::WillBlock => (glyphs.will_block, Tone::Warn, "will block"),
        RowState::Pending => (glyphs.pending, Tone::Muted, "pending"),
        RowState::Skipped => (glyphs.skipped, Tone::Warn, "not done"),
        RowState::Done => (glyphs.good, Tone::Good, "done"),
    }
}
