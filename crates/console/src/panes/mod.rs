//! The six panes, each with its columns and its drawing, and the layout, filters and keys that they share.

pub mod budgets;
mod chart;
mod column;
pub(crate) mod detail;
mod etcd;
pub mod filter;
pub(crate) mod forecast_column;
pub(crate) mod frame;
pub mod layout;
pub(crate) mod listing;
pub(crate) mod log;
pub(crate) mod navigation;
mod node_layout;
mod nodes;
mod order;
pub(crate) mod run;
mod short_values;
#[cfg(test)]
mod tests;
pub(crate) mod watched_update;

pub use budgets::{COLUMNS as BUDGETS, block_reason, budget_nodes, lasting_block};
pub use column::{Column, ColumnWidth, SortKey, sortable_names};
pub use etcd::{COLUMNS as MEMBERS, history_cell, row_count as etcd_row_count};
pub use forecast_column::nodes_query_uses_forecasts;
pub use log::visible_log;
pub use nodes::{load_tone, node_columns, pod_count};
pub use order::{OrderCache, filter_and_sort, parse_filter};
pub use watched_update::COLUMNS as TRACKS;

use crate::model::{Model, Pane};
use crate::widgets::cell::Tone;
use order::Tally;
use pitstop_domain::base::table::KeySetId;
use pitstop_domain::base::text::natural_cmp;
use pitstop_domain::{BudgetKey, BudgetRow, MemberRow, NodeName, NodeRow, NodeTracker, Source, TableKind};

/// A summary of all rows in a pane.
pub struct PaneSummary<'m> {
    pub source: Source,
    /// The table that must be loaded first, and its number of rows.
    pub table: Option<(TableKind, usize)>,
    /// Counts of the rows that need attention.
    pub counts: Vec<(Tone, String)>,
    pub empty_message: &'m str,
    pub footnote: Option<String>,
    /// How to find the rows that matter, if not all rows are visible.
    pub hint: Option<&'static str>,
}

/// Returns the summary of `pane`, or `None` if that pane has none.
pub fn summarize(model: &Model, pane: Pane) -> Option<PaneSummary<'_>> {
    match pane {
        Pane::Nodes => Some(nodes::summarize(model)),
        Pane::Etcd => Some(etcd::summarize(model)),
        Pane::Budgets => Some(budgets::summarize(model)),
        Pane::Log | Pane::Run | Pane::WatchedUpdate => None,
    }
}

/// Returns the columns that the focused pane can be sorted by, in the order that `s` cycles through them.
pub fn sort_columns(model: &Model) -> Vec<&'static str> {
    match model.focus {
        Pane::Nodes => sortable_names(node_columns(model)),
        Pane::Etcd => sortable_names(MEMBERS),
        Pane::Budgets => sortable_names(BUDGETS),
        Pane::WatchedUpdate => sortable_names(TRACKS),
        Pane::Log | Pane::Run => Vec::new(),
    }
}

/// Returns the filtered and sorted nodes.
pub fn visible_nodes(model: &Model) -> Vec<&NodeRow> {
    model.lists.node_order.visible(
        model,
        node_columns(model),
        &model.lists.nodes.query,
        all_nodes(model),
        None,
    )
}

pub fn count_cordoned(model: &Model) -> usize {
    model.lists.node_order.count(Tally::Cordoned, &model.known.cluster.nodes, |row| row.cordoned)
}

fn all_nodes(model: &Model) -> (KeySetId, Vec<&NodeRow>) {
    (model.known.cluster.nodes.key_set_id(), model.known.cluster.sorted_nodes())
}

fn all_budgets(model: &Model) -> (KeySetId, Vec<&BudgetRow>) {
    let budgets = model.known.cluster.budgets();
    (budgets.key_set_id(), budgets.values().collect())
}

/// Returns why the filter of `pane` is invalid, if it is.
pub fn filter_error(model: &Model, pane: Pane) -> Option<String> {
    let text = &model.lists.query(pane).filter;
    match pane {
        Pane::Nodes => parse_filter(node_columns(model), text).error(),
        Pane::Budgets if text.contains('=') => {
            Some("Label selectors apply to nodes and pods only".to_owned())
        }
        _ => None,
    }
}

/// Returns the filtered and sorted etcd members.
pub fn visible_members(model: &Model) -> Vec<&MemberRow> {
    let etcd = model.known.cluster.etcd.iter();
    let mut rows: Vec<&MemberRow> = etcd.flat_map(|etcd| etcd.all_members()).collect();
    rows.sort_by_key(|row| (&row.name, row.id));
    filter_and_sort(model, MEMBERS, &model.lists.etcd.query, rows)
}

/// Returns the filtered and sorted PDBs.
pub fn visible_budgets(model: &Model) -> Vec<&BudgetRow> {
    model.lists.budget_order.visible(model, BUDGETS, &model.lists.budgets.query, all_budgets(model), None)
}

/// Returns the nodes of a roll and any extra nodes. Outside a roll, returns only the nodes that are or were
/// under maintenance.
pub fn visible_tracks(model: &Model) -> Vec<&NodeTracker> {
    let roll = &model.watch.update;
    let rows: Vec<&NodeTracker> = if roll.is_recognized() {
        roll.sorted_nodes().chain(roll.surge_nodes()).collect()
    } else {
        roll.touched_nodes().collect()
    };

    let by_name: fn(&NodeTracker, &NodeTracker) -> _ =
        |a, b| a.role.cmp(&b.role).then_with(|| natural_cmp(a.name.as_str(), b.name.as_str()));
    let lists = &model.lists;
    lists.track_order.visible(
        model,
        TRACKS,
        &lists.rolling_update.query,
        (KeySetId::default(), rows),
        Some(by_name),
    )
}

/// Returns the index of the selected row among the visible rows of `pane`, if there is one.
pub fn selected_index(model: &Model, pane: Pane) -> Option<usize> {
    let lists = &model.lists;
    match pane {
        Pane::Nodes => lists.nodes.position_by(&visible_nodes(model), |row| &row.name),
        Pane::Etcd => lists.etcd.position(&member_keys(model)),
        Pane::Budgets => lists.budgets.position_by(&visible_budgets(model), |row| &row.key),
        Pane::Log => {
            let number = lists.log.selected?;
            let keys = line_keys(model);
            keys.len().checked_sub(1).map(|last| keys.partition_point(|key| *key < number).min(last))
        }
        Pane::WatchedUpdate => lists.rolling_update.position(&track_keys(model)),
        Pane::Run => {
            let run = model.open_run()?;
            lists.run.selected.or_else(|| run.current()).or(run.steps.len().checked_sub(1))
        }
    }
}

/// Returns the names of the visible nodes.
pub fn node_keys(model: &Model) -> Vec<NodeName> {
    visible_nodes(model).into_iter().map(|row| row.name.clone()).collect()
}

/// Returns the names of the visible nodes in the rolling update pane.
pub fn track_keys(model: &Model) -> Vec<NodeName> {
    visible_tracks(model).into_iter().map(|track| track.name.clone()).collect()
}

/// Returns the IDs of the visible etcd members.
pub fn member_keys(model: &Model) -> Vec<u64> {
    visible_members(model).into_iter().map(|row| row.id).collect()
}

/// Returns the keys of the visible PDBs.
pub fn budget_keys(model: &Model) -> Vec<BudgetKey> {
    visible_budgets(model).into_iter().map(|row| row.key.clone()).collect()
}

/// Returns the sequence numbers of the visible log lines.
pub fn line_keys(model: &Model) -> Vec<u64> {
    visible_log(model).into_iter().map(|(number, _)| number).collect()
}

/// Returns whether the lowercase `term` occurs in the searchable text of any row of `pane`.
pub fn contains_term(model: &Model, pane: Pane, term: &str) -> bool {
    fn any_row_contains<'m, R: 'static>(
        model: &Model,
        columns: &[Column<R>],
        mut rows: impl Iterator<Item = &'m R>,
        term: &str,
    ) -> bool {
        rows.any(|row| order::searchable_text(model, columns, row).contains(term))
    }

    let cluster = &model.known.cluster;
    match pane {
        Pane::Nodes => model.lists.node_order.contains(model, node_columns(model), term, all_nodes(model)),
        Pane::Etcd => {
            any_row_contains(model, MEMBERS, cluster.etcd.iter().flat_map(|etcd| etcd.all_members()), term)
        }
        Pane::Budgets => model.lists.budget_order.contains(model, BUDGETS, term, all_budgets(model)),
        Pane::Log => {
            model.log.iter().any(|(_, line)| log::searchable_text(line).to_lowercase().contains(term))
        }
        Pane::Run => false,
        Pane::WatchedUpdate => any_row_contains(model, TRACKS, model.watch.update.counted_nodes(), term),
    }
}
