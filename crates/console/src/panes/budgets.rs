//! The PodDisruptionBudget pane.

use super::{Column, ColumnWidth, PaneSummary};
use crate::model::Model;
use crate::widgets::cell::{Cell, StatusBadge, Tone, text_cell, text_or_placeholder};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::forecast::drain::always_blocks;
use pitstop_domain::remedy::{BudgetFacts, short_summary};
use pitstop_domain::{BudgetRow, NodeName, Source, TableKind};
use std::collections::BTreeMap;

type PdbColumn = Column<BudgetRow>;

/// The columns of the PDB table.
pub const COLUMNS: &[PdbColumn] = &[
    PdbColumn::new("NAME", ColumnWidth::name(27, 60), |_, row| text_cell(Tone::Strong, row.key.to_string()))
        .filter_by(&["name"], |_, row| vec![row.key.name.to_string(), row.key.to_string()])
        .sort_by(|_, _| (0, String::new())),
    PdbColumn::new("DISRUPTIONS", ColumnWidth::fit_content(0), |model, row| allowed_badge(model, row).cell())
        .filter_by(&["state"], |model, row| match urgency(model, row) {
            0 => vec!["never".to_owned(), "blocked".to_owned()],
            1 => vec!["blocked".to_owned()],
            _ => vec!["free".to_owned()],
        })
        .sort_by(|model, row| {
            let is_in_the_way = model.blocking_pdbs.contains(&row.key);
            (if is_in_the_way { -1 } else { urgency(model, row) }, String::new())
        }),
    PdbColumn::new("HEALTHY", ColumnWidth::right_aligned(3), |_, row| {
        text_cell(status_tone(row), format!("{}/{}", row.healthy, row.expected))
    })
    .filter_by(&["pods"], |_, _| Vec::new())
    .sort_by(|_, row| (-i64::from(row.expected), String::new())),
    PdbColumn::new("DESIRED", ColumnWidth::right_aligned(4), |_, row| {
        text_cell(status_tone(row), row.desired.to_string())
    })
    .filter_by(&["allowed"], |_, _| Vec::new())
    .sort_by(|_, row| (row.allowed.into(), String::new())),
    PdbColumn::new("POLICY", ColumnWidth::fit_content(6), |_, row| {
        text_cell(Tone::Muted, row.demand.to_string())
    })
    .filter_by(&["asks"], |_, row| vec![row.demand.to_string()]),
    PdbColumn::new("NODES", ColumnWidth::flexible(5, 24, 40).steady(24), nodes_cell)
        .filter_by(&["node"], |model, row| {
            budget_nodes(model, row).into_keys().map(|node| node.0.into()).collect()
        }),
    PdbColumn::new("NOTES", ColumnWidth::flexible(1, 26, 60).steady(60).wrapping(), notes_cell)
        .filter_by(&["namespace", "ns"], |_, row| vec![row.key.namespace.to_string()]),
];

/// Counts the PDBs that block a drain or, if there are none, those that never allow a disruption.
pub(super) fn summarize(model: &Model) -> PaneSummary<'_> {
    let pdbs = model.known.cluster.budgets();
    let blocking = model.blocking_pdbs.len();
    let never = model
        .lists
        .budget_order
        .count(super::Tally::AlwaysBlocking, pdbs, |row| lasting_block(model, row).is_some());
    let verb = |number: usize| if number == 1 { "blocks" } else { "block" };
    let has_run = model.open_run().is_some_and(|run| !run.state.is_terminal());
    // The run counts blocked pods, and a different number next to it would only confuse.
    let count = match (blocking, has_run) {
        (0, _) => (never > 0).then(|| (Tone::Text, format!("{never} always {}", verb(never)))),
        (1, true) => Some((Tone::Warn, "1 blocks this drain".to_owned())),
        (_, true) => Some((Tone::Warn, "blockers of this drain first".to_owned())),
        (_, false) => Some((Tone::Warn, format!("{blocking} {} a drain", verb(blocking)))),
    };

    PaneSummary {
        source: Source::Api,
        table: Some((TableKind::Budgets, pdbs.len())),
        counts: count.into_iter().collect(),
        empty_message: "no PodDisruptionBudgets found",
        footnote: None,
        hint: None,
    }
}

/// Returns why the PDB always blocks a drain, if it does.
pub fn lasting_block(model: &Model, row: &BudgetRow) -> Option<String> {
    always_blocks(&model.known.cluster, row, model.now)
}

/// Ranks a PDB: 0 if it always blocks a drain, 1 if it allows none of its pods a disruption now, and 2 otherwise.
fn urgency(model: &Model, row: &BudgetRow) -> i64 {
    if lasting_block(model, row).is_some() {
        0
    } else if row.allowed <= 0 && row.expected > 0 {
        1
    } else {
        2
    }
}

/// Mutes the figures of a PDB whose status is out of date.
fn status_tone(row: &BudgetRow) -> Tone {
    if row.is_current() { Tone::Text } else { Tone::Muted }
}

fn allowed_badge(model: &Model, row: &BudgetRow) -> StatusBadge {
    let glyphs = model.glyphs();
    if lasting_block(model, row).is_some() {
        return StatusBadge::new(glyphs.bad, "0 allowed", Tone::Warn);
    }
    match row.allowed {
        _ if !row.is_current() => StatusBadge::new(glyphs.unknown, "stale", Tone::Unknown),
        _ if row.expected == 0 => StatusBadge::new(glyphs.skipped, "no pods", Tone::Muted),
        ..=0 => StatusBadge::new(glyphs.warn, "0 allowed", Tone::Warn),
        allowed => StatusBadge::new(glyphs.good, format!("{allowed} allowed"), Tone::Good),
    }
}

/// Collects facts about a PDB and its pods from cached rows, or returns `None` if the pods are not loaded.
fn cached_facts(model: &Model, budget: &BudgetRow) -> Option<BudgetFacts> {
    let cluster = &model.known.cluster;
    cluster.was_listed(TableKind::Pods).then(|| BudgetFacts::from_state(budget, cluster, model.now))
}

/// Briefly describes why a PDB blocks eviction, using cached rows. Returns `None` if it blocks nothing or the
/// pods are not loaded.
pub fn block_reason(model: &Model, budget: &BudgetRow) -> Option<String> {
    short_summary(&cached_facts(model, budget)?)
}

/// Counts the pods that a PDB covers on each node.
pub fn budget_nodes(model: &Model, budget: &BudgetRow) -> BTreeMap<NodeName, usize> {
    let mut nodes = BTreeMap::new();
    for node in model.known.cluster.pods_covered_by(budget).filter_map(|pod| pod.node.as_ref()) {
        *nodes.entry(node.clone()).or_insert(0) += 1;
    }
    nodes
}

/// Lists the nodes that run the PDB's pods, with a count if there are several on one node.
fn nodes_cell(model: &Model, row: &BudgetRow) -> Cell {
    if !model.known.cluster.was_listed(TableKind::Pods) {
        return text_cell(Tone::Unknown, model.glyphs().unknown);
    }
    let entries = budget_nodes(model, row).into_iter().map(|(node, pods)| match pods {
        1 => node.to_string(),
        pods => format!("{node} x{pods}"),
    });
    text_or_placeholder(model.glyphs(), Tone::Text, entries.collect::<Vec<_>>().join(", "))
}

/// Shows why the PDB blocks eviction, that its status is stale, or how many of its pods are being evicted.
fn notes_cell(model: &Model, row: &BudgetRow) -> Cell {
    let tone = if model.blocking_pdbs.contains(&row.key) { Tone::Warn } else { Tone::Text };
    if let Some(note) = block_reason(model, row).or_else(|| lasting_block(model, row)) {
        text_cell(tone, note)
    } else if !row.is_current() {
        text_cell(Tone::Unknown, "status is out of date")
    } else if !row.disrupted.is_empty() {
        text_cell(Tone::Busy, format!("evicting {}", pluralize(row.disrupted.len(), "pod")))
    } else {
        Cell::new()
    }
}
