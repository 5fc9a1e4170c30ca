//! The rolling update pane, with one row per node.

use super::{Column, Fit};
use crate::console::cell::{Cell, Shown, Tone, say};
use crate::console::model::Model;
use crate::domain::rolling_update::{Track, TurnPhase};
use crate::domain::time::age;

type Of = Column<Track>;

/// The columns of the rolling update table.
pub const COLUMNS: &[Of] = &[
    Of::new("NODE", Fit::name(10, 48), |_, track| say(Tone::Strong, track.name.to_string()))
        .found(&["name", "node"], |_, track| vec![track.name.to_string()])
        .sorted(|_, _| (0, String::new())),
    Of::new("PHASE", Fit::whole(0), |model, track| phase(model, track).cell())
        .found(&["state", "phase"], |_, track| vec![track.phase.to_string()])
        .sorted(|_, track| (urgency(track), String::new())),
    Of::new("FOR", Fit::right(2), |model, track| {
        let is_open = track.phase.is_in_turn();
        if is_open { say(Tone::Text, age(track.in_phase(model.now))) } else { Cell::new() }
    }),
    Of::new("TURN", Fit::right(4), |model, track| {
        track.turn_span(model.now).map(|span| say(Tone::Text, age(span))).unwrap_or_default()
    }),
    Of::new("WAITS FOR", Fit::cut(1, 34, 120), |model, track| {
        let tone = match track.phase {
            TurnPhase::Failed => Tone::Bad,
            phase if phase.is_in_turn() && track.load.block.is_some() => Tone::Bad,
            TurnPhase::Waiting | TurnPhase::Done => Tone::Muted,
            _ => Tone::Text,
        };
        say(tone, model.watch.rolling_update.waits_for(track, model.now))
    })
    .found(&["roles", "role"], |_, track| vec![track.role.word().to_owned()])
    .sorted(|_, track| (track.role as i64, String::new())),
    Of::new("VERSION", Fit::whole(3), |_, track| say(Tone::Muted, track.now.version.clone()))
        .found(&["version"], |_, track| vec![track.now.version.clone(), track.now.kernel.clone()]),
];

/// Returns a key that sorts failed nodes first, then nodes in progress (earliest first), waiting nodes, finished nodes
/// (latest first) and extra nodes.
fn urgency(track: &Track) -> i64 {
    const GROUP: i64 = 1 << 50;
    let group = match track.phase {
        _ if track.is_extra => 4,
        TurnPhase::Failed => 0,
        phase if phase.is_at_work() => 1,
        TurnPhase::Waiting => 2,
        _ => 3,
    };
    let within = match track.phase {
        phase if phase.is_at_work() => track.entered.map_or(0, |at| at.0),
        TurnPhase::Done => track.done_at.filter(|_| track.turns > 0).map_or(GROUP - 1, |at| GROUP / 2 - at.0),
        _ => 0,
    };
    group * GROUP + within
}

fn phase(model: &Model, track: &Track) -> Shown {
    let glyphs = model.glyphs();
    let (glyph, tone) = match track.phase {
        TurnPhase::Waiting => (glyphs.pending, Tone::Muted),
        TurnPhase::Cordoned => (glyphs.cordoned, Tone::Warn),
        TurnPhase::Draining => (glyphs.draining, Tone::Busy),
        TurnPhase::Away => (glyphs.rebooting, Tone::Busy),
        TurnPhase::Back => (glyphs.running, Tone::Busy),
        TurnPhase::Ready => (glyphs.skipped, Tone::Busy),
        TurnPhase::Done => (glyphs.good, Tone::Good),
        TurnPhase::Failed => (glyphs.bad, Tone::Bad),
    };
    let word = match track.phase {
        TurnPhase::Draining => format!("draining {}/{}", track.load.gone(), track.load.total),
        _ if track.is_extra => format!("{}, extra", track.phase),
        phase => phase.to_string(),
    };
    Shown::new(glyph, word, tone)
}
