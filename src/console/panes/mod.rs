//! The contents of the list panes, with one module per pane.
//!
//! Each module defines a table of columns. A column's title, width, cell, sort key and filter names all live in that
//! table.

mod budgets;
mod column;
mod etcd;
mod log;
mod nodes;
pub mod pods;
mod rolling_update;
#[cfg(test)]
mod tests;

pub use budgets::{COLUMNS as BUDGETS, block_note, budget_nodes, waiting};
pub use column::{Column, Fit, Rank, orders, visible};
pub use etcd::COLUMNS as MEMBERS;
pub use log::visible_log;
pub use nodes::{COLUMNS as NODES, pods_on};
pub use rolling_update::COLUMNS as TRACKS;

use super::cell::Tone;
use super::model::{Model, Pane};
use crate::domain::budget::BudgetRow;
use crate::domain::etcd::MemberRow;
use crate::domain::feed::{KeptTable, Source};
use crate::domain::ids::{BudgetKey, NodeName};
use crate::domain::node::NodeRow;
use crate::domain::rolling_update::Track;
use crate::domain::text::natural;

/// A summary of all rows in a pane.
pub struct About<'m> {
    pub source: Source,
    /// The table that must be loaded first, and its number of rows.
    pub table: Option<(KeptTable, usize)>,
    /// Counts of the rows that need attention.
    pub counts: Vec<(Tone, String)>,
    pub empty: &'m str,
    pub below: Option<String>,
}

/// Returns the summary of `pane`, or `None` if that pane has none.
pub fn about(model: &Model, pane: Pane) -> Option<About<'_>> {
    match pane {
        Pane::Nodes => Some(nodes::about(model)),
        Pane::Etcd => Some(etcd::about(model)),
        Pane::Budgets => Some(budgets::about(model)),
        Pane::Log | Pane::Run | Pane::RollingUpdate => None,
    }
}

/// Returns the columns that `pane` can be sorted by, in the order that `s` cycles through them.
pub fn orders_of(pane: Pane) -> Vec<&'static str> {
    match pane {
        Pane::Nodes => orders(NODES),
        Pane::Etcd => orders(MEMBERS),
        Pane::Budgets => orders(BUDGETS),
        Pane::RollingUpdate => orders(TRACKS),
        Pane::Log | Pane::Run => Vec::new(),
    }
}

/// Returns the filtered and sorted nodes.
pub fn visible_nodes(model: &Model) -> Vec<&NodeRow> {
    visible(model, NODES, &model.lists.nodes, model.known.cluster.nodes_in_order())
}

/// Returns the filtered and sorted etcd members.
pub fn visible_members(model: &Model) -> Vec<&MemberRow> {
    let etcd = model.known.cluster.etcd.iter();
    let mut rows: Vec<&MemberRow> = etcd.flat_map(|etcd| etcd.all_members()).collect();
    rows.sort_by_key(|row| (&row.name, row.id));
    visible(model, MEMBERS, &model.lists.etcd, rows)
}

/// Returns the filtered and sorted PDBs.
pub fn visible_budgets(model: &Model) -> Vec<&BudgetRow> {
    visible(model, BUDGETS, &model.lists.budgets, model.known.cluster.budgets().values().collect())
}

/// Returns the nodes of a roll and any extra nodes. Outside a roll, returns only the nodes that are or were under
/// maintenance.
pub fn visible_tracks(model: &Model) -> Vec<&Track> {
    let roll = &model.watch.rolling_update;
    let mut rows: Vec<&Track> = if roll.is_roll() {
        roll.members().into_iter().chain(roll.extras()).collect()
    } else {
        roll.turned().collect()
    };
    rows.sort_by(|a, b| a.role.cmp(&b.role).then_with(|| natural(a.name.as_str(), b.name.as_str())));
    visible(model, TRACKS, &model.lists.rolling_update, rows)
}

/// Returns the index of the selected row among the visible rows of `pane`, if there is one.
pub fn selected(model: &Model, pane: Pane) -> Option<usize> {
    let lists = &model.lists;
    match pane {
        Pane::Nodes => lists.nodes.position(&node_keys(model)),
        Pane::Etcd => lists.etcd.position(&member_keys(model)),
        Pane::Budgets => lists.budgets.position(&budget_keys(model)),
        Pane::Log => {
            let number = lists.log.selected?;
            let keys = line_keys(model);
            keys.len().checked_sub(1).map(|last| keys.partition_point(|known| *known < number).min(last))
        }
        Pane::RollingUpdate => lists.rolling_update.position(&track_keys(model)),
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
pub fn mentions(model: &Model, pane: Pane, word: &str) -> bool {
    fn any<'m, R: 'static>(
        model: &Model,
        columns: &[Column<R>],
        mut rows: impl Iterator<Item = &'m R>,
        word: &str,
    ) -> bool {
        rows.any(|row| column::text(model, columns, row).to_lowercase().contains(word))
    }
    let known = &model.known.cluster;
    match pane {
        Pane::Nodes => any(model, NODES, known.nodes.values(), word),
        Pane::Etcd => any(model, MEMBERS, known.etcd.iter().flat_map(|etcd| etcd.all_members()), word),
        Pane::Budgets => any(model, BUDGETS, known.budgets().values(), word),
        Pane::Log => model.log.iter().any(|(_, line)| log::words(line).to_lowercase().contains(word)),
        Pane::Run => false,
        Pane::RollingUpdate => any(model, TRACKS, model.watch.rolling_update.members().into_iter(), word),
    }
}
