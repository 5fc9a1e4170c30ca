//! The rolling update pane, with one row per node.

pub(crate) mod applications;
pub(crate) mod view;

use super::{Column, ColumnWidth};
use crate::model::Model;
use crate::widgets::cell::{Cell, StatusBadge, Tone, text_cell};
use pitstop_domain::NodeTracker;
use pitstop_domain::base::time::format_age;
use pitstop_domain::observe::watched_update::NodePhase;

type TrackColumn = Column<NodeTracker>;

/// The columns of the rolling update table.
pub const COLUMNS: &[TrackColumn] = &[
    TrackColumn::new("NODE", ColumnWidth::name(10, 48), |_, track| {
        text_cell(Tone::Strong, track.name.to_string())
    })
    .filter_by(&["name", "node"], |_, track| vec![track.name.to_string()])
    .with_labels(|model, track| Some(&model.known.cluster.nodes.get(&track.name)?.labels))
    .sort_by(|_, _| (0, String::new())),
    TrackColumn::new("PHASE", ColumnWidth::fit_content(0), |model, track| phase_badge(model, track).cell())
        .filter_by(&["state", "phase"], |_, track| vec![track.phase.to_string()])
        .sort_by(|_, track| (urgency(track), String::new())),
    TrackColumn::new("ELAPSED", ColumnWidth::right_aligned(2), |model, track| {
        let is_open = track.phase.is_unfinished();
        if is_open { text_cell(Tone::Text, format_age(track.time_in_phase(model.now))) } else { Cell::new() }
    }),
    TrackColumn::new("DURATION", ColumnWidth::right_aligned(4), |model, track| {
        track
            .update_duration(model.now)
            .map(|span| text_cell(Tone::Text, format_age(span)))
            .unwrap_or_default()
    }),
    TrackColumn::new("WAITING FOR", ColumnWidth::flexible(1, 34, 120), |model, track| {
        let tone = match track.phase {
            NodePhase::Failed => Tone::Bad,
            phase if phase.is_unfinished() && track.load.block.is_some() => Tone::Bad,
            _ if model.watch.update.expected_block_at(&track.name).is_some() => Tone::Warn,
            NodePhase::Waiting | NodePhase::Done => Tone::Muted,
            _ => Tone::Text,
        };
        text_cell(tone, model.watch.update.status_detail(track, model.now))
    })
    .filter_by(&["roles", "role"], |_, track| vec![track.role.label().to_owned()])
    .sort_by(|_, track| (track.role as i64, String::new())),
    TrackColumn::new("VERSION", ColumnWidth::fit_content(3), |_, track| {
        text_cell(Tone::Muted, track.now.version.to_string())
    })
    .filter_by(&["version"], |_, track| vec![track.now.version.to_string(), track.now.kernel.to_string()]),
];

/// Returns a key that sorts failed nodes first, then nodes in progress (earliest first), waiting nodes,
/// finished nodes (latest first) and idle surge nodes.
fn urgency(track: &NodeTracker) -> i64 {
    // Larger than any time in milliseconds, so that the offset orders nodes only within their group.
    const GROUP: i64 = 1 << 50;

    let group = match track.phase {
        NodePhase::Waiting | NodePhase::Done if track.is_extra => 4,
        NodePhase::Failed => 0,
        phase if phase.is_active() => 1,
        NodePhase::Waiting => 2,
        _ => 3,
    };

    let offset = match track.phase {
        phase if phase.is_active() => track.entered.map_or(0, |at| at.0),
        NodePhase::Done => {
            track.done_at.filter(|_| track.updates > 0).map_or(GROUP - 1, |at| GROUP / 2 - at.0)
        }
        _ => 0,
    };
    group * GROUP + offset
}

fn phase_badge(model: &Model, track: &NodeTracker) -> StatusBadge {
    let glyphs = model.glyphs();
    let (glyph, tone) = match track.phase {
        NodePhase::Done if track.is_extra => (glyphs.pending, Tone::Muted),
        NodePhase::Waiting => (glyphs.pending, Tone::Muted),
        NodePhase::Cordoned => (glyphs.cordoned, Tone::Warn),
        NodePhase::Draining => (glyphs.draining, Tone::Busy),
        NodePhase::Down => (glyphs.rebooting, Tone::Busy),
        NodePhase::Back => (glyphs.running, Tone::Busy),
        NodePhase::Ready => (glyphs.skipped, Tone::Busy),
        NodePhase::Done => (glyphs.good, Tone::Good),
        NodePhase::Failed => (glyphs.bad, Tone::Bad),
    };

    let label = match track.phase {
        NodePhase::Draining => track.describe_drain_progress(),
        NodePhase::Waiting | NodePhase::Done if track.is_extra => "surge".to_owned(),
        phase => phase.to_string(),
    };
    StatusBadge::new(glyph, label, tone)
}
