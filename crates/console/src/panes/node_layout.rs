//! Decides which columns of the node table matter most, for the cluster and for what the console is doing.

use super::nodes::{NodeColumn, node_columns};
use crate::model::Model;
use crate::status::no_etcd::has_no_members;
use pitstop_domain::NodeRow;

/// A longer name gives way to the pool, which it usually repeats.
const MAX_POOLED_NAME_WIDTH: u16 = 22;

/// Returns the columns for the `visible` rows.
pub(super) fn columns(model: &Model, visible: &[&NodeRow]) -> Vec<NodeColumn> {
    let mut columns = node_columns(model).to_vec();
    if has_no_members(model) {
        columns.retain(|column| column.name() != "etcd");
    }

    if visible.iter().any(|row| row.pool().is_some() || row.zone().is_some()) {
        columns.iter_mut().for_each(prefer_placement);
    }
    columns
}

/// Where nodes are interchangeable, their pool, version and zone identify them better than their roles do.
fn prefer_placement(column: &mut NodeColumn) {
    let width = column.width;
    column.width = match column.name() {
        "name" => super::ColumnWidth { max: MAX_POOLED_NAME_WIDTH, ..width },
        "pool" => width.featured(2),
        "version" => width.featured(3),
        "zone" => width.featured(4),
        "pods" | "roles" => width.minor(5),
        _ => width,
    };
}
