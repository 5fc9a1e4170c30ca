//! Draws the pods of a drain as a table, with blocked pods first.

use crate::panes::ColumnWidth;
use crate::panes::layout::{inset, split_top};
use crate::widgets::cell::{StatusBadge, Tone};
use crate::widgets::style::FrameStyle;
use crate::widgets::table::{self, ColumnHeader, TableRow};
use crate::widgets::text::saturating_u16;
use pitstop_domain::ClusterState;
use pitstop_domain::run::progress::{EvictionStatus, PodProgress};
use ratatui::buffer::Buffer;
use ratatui::layout::Rect;
use ratatui::text::Line;
use std::collections::BTreeMap;

const COLUMNS: [ColumnHeader; 4] = [
    ("POD", ColumnWidth::name(18, 52)),
    ("STATUS", ColumnWidth::fit_content(0)),
    // The banner and the PDB pane also name it.
    ("PDB", ColumnWidth::fit_content(2)),
    ("REASON", ColumnWidth::flexible(0, 28, u16::MAX)),
];
/// Below this width, PDBs are shown without their namespace, which is also the pod's.
const MIN_WIDTH_FOR_NAMESPACE: u16 = 100;

/// Draws as many pods as fit and a count of the rest, and returns the unused area. If the drain `is_stalled`,
/// the pods that wait for a PDB count as blocked, as they do in the banner.
pub fn draw(
    style: &FrameStyle,
    cluster: &ClusterState,
    buf: &mut Buffer,
    area: Rect,
    pods: &[PodProgress],
    is_stalled: bool,
) -> Rect {
    let status_of = |pod: &PodProgress| match pod.status {
        EvictionStatus::Waiting if is_stalled && pod.budget.is_some() => EvictionStatus::Blocked,
        status => status,
    };

    let capacity = usize::from(area.height.saturating_sub(1));
    let shown = if pods.len() <= capacity { pods.len() } else { capacity.saturating_sub(1).max(1) };
    let (visible, hidden) = pods.split_at(shown.min(pods.len()));
    let row = |pod: &PodProgress| {
        let is_done = pod.status == EvictionStatus::Done;
        let cells = vec![
            style.line(if is_done { Tone::Muted } else { Tone::Strong }, pod.pod.to_string()),
            style.cell_line(badge(style, status_of(pod)).cell()),
            style.line(Tone::Text, describe_budget(style, cluster, pod, area.width)),
            style.line(if is_done { Tone::Muted } else { Tone::Text }, pod.reason.clone()),
        ];
        TableRow { cells, selected: false, marked: false }
    };

    let rows: Vec<TableRow<'_>> = visible.iter().map(row).collect();
    let (list, rest) = split_top(area, saturating_u16(rows.len() + 1));
    table::draw(style, buf, list, &COLUMNS, &rows, true, None);
    if hidden.is_empty() {
        return rest;
    }

    let mut groups: BTreeMap<EvictionStatus, usize> = BTreeMap::new();
    for pod in hidden {
        *groups.entry(status_of(pod)).or_default() += 1;
    }

    let counts = groups.into_iter().map(|(status, count)| {
        let StatusBadge { glyph, label, tone } = badge(style, status);
        style.span(tone, format!("{glyph} {count} more {}   ", label.to_lowercase()))
    });
    let (last, rest) = split_top(rest, 1);
    style.draw_line(buf, inset(last, 2), counts.collect::<Line<'_>>());
    rest
}

/// Returns the PDB that delays the pod, or else the one that covers it. Of a pod that is gone, that is unknown.
fn describe_budget(style: &FrameStyle, cluster: &ClusterState, pod: &PodProgress, width: u16) -> String {
    let row = cluster.pods().rows().get(&pod.pod);
    let covering = || Some(&cluster.budgets_covering(row?).next()?.key);
    match pod.budget.as_ref().or_else(covering) {
        Some(budget) if width >= MIN_WIDTH_FOR_NAMESPACE => budget.to_string(),
        Some(budget) => budget.name.to_string(),
        None if row.is_some() && cluster.has_pods_and_budgets() => style.glyphs.none.to_owned(),
        None => String::new(),
    }
}

fn badge(style: &FrameStyle, status: EvictionStatus) -> StatusBadge {
    let glyphs = style.glyphs;
    let (glyph, label, tone) = match status {
        EvictionStatus::Blocked => (glyphs.bad, "Blocked", Tone::Bad),
        EvictionStatus::Stuck => (glyphs.bad, "Stuck", Tone::Bad),
        EvictionStatus::Unknown => (glyphs.unknown, "Unknown", Tone::Unknown),
        EvictionStatus::Waiting => (glyphs.pending, "Waiting", Tone::Text),
        EvictionStatus::Evicting => (glyphs.running, "Evicting", Tone::Busy),
        EvictionStatus::Terminating => (glyphs.draining, "Terminating", Tone::Busy),
        EvictionStatus::Replacing => (glyphs.delayed, "Replacing", Tone::Busy),
        EvictionStatus::Done => (glyphs.done, "Evicted", Tone::Good),
    };
    StatusBadge::new(glyph, label, tone)
}
