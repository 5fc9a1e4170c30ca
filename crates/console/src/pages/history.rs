//! The columns of the run history.

use crate::model::Model;
use crate::model::history::PastRun;
use crate::model::list::Query;
use crate::panes::{Column, ColumnWidth, filter_and_sort};
use crate::widgets::cell::{Cell, StatusBadge, Tone, text_cell, text_or_placeholder};
use pitstop_domain::RunState;
use pitstop_domain::base::time::format_age;

type RunColumn = Column<PastRun>;

/// The columns of the run history.
pub const COLUMNS: &[RunColumn] = &[
    RunColumn::new("RUN", ColumnWidth::name(20, 60), |_, run| text_cell(Tone::Strong, &*run.title))
        .filter_by(&["name"], |_, run| vec![run.title.clone()]),
    RunColumn::new("STATUS", ColumnWidth::fit_content(0), status_cell)
        .filter_by(&["state", "status"], |model, run| vec![state(model, run).label().to_owned()]),
    RunColumn::new("STARTED", ColumnWidth::right_aligned(1), |model, run| {
        text_cell(Tone::Text, format!("{} ago", format_age(model.now.since(run.at))))
    }),
    RunColumn::new("DURATION", ColumnWidth::right_aligned(2), |model, run| {
        text_or_placeholder(model.glyphs(), Tone::Text, run.took.map(format_age).unwrap_or_default())
    }),
    RunColumn::new("CONTEXT", ColumnWidth::flexible(1, 12, 40), |model, run| {
        let is_current = run.context == model.setup.policy.context;
        text_cell(if is_current { Tone::Muted } else { Tone::Warn }, &*run.context)
    })
    .filter_by(&["context", "ctx"], |_, run| vec![run.context.clone()]),
    RunColumn::new("ID", ColumnWidth::fit_content(3), |_, run| text_cell(Tone::Muted, run.run.as_str()))
        .filter_by(&["id"], |_, run| vec![run.run.to_string()]),
];

/// Returns the runs that match the page's search, newest first, and the index of the selected one.
pub fn visible(model: &Model) -> (Vec<&PastRun>, usize) {
    let query = Query { filter: model.page.search.text.clone(), ..Query::default() };
    let runs = filter_and_sort(model, COLUMNS, &query, model.known.history.runs.iter().collect());
    let selected = runs.iter().position(|run| Some(&run.run) == model.page.run.as_ref());
    (runs, selected.unwrap_or(0))
}

/// Returns the state of a run. For an active run of this console, it is more recent than the journal's.
fn state(model: &Model, run: &PastRun) -> RunState {
    model.live_runs().find(|live| live.id == run.run).map_or(run.state, |live| live.state)
}

fn status_cell(model: &Model, run: &PastRun) -> Cell {
    let glyphs = model.glyphs();
    let state = state(model, run);
    let (glyph, tone) = match state {
        RunState::Done => (glyphs.good, Tone::Good),
        RunState::Running => (glyphs.running, Tone::Busy),
        RunState::Failed => (glyphs.bad, Tone::Bad),
        RunState::Aborted => (glyphs.stopped, Tone::Warn),
        _ => (glyphs.waiting, Tone::Warn),
    };
    StatusBadge::new(glyph, state.label(), tone).cell()
}
