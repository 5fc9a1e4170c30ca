//! Decides which columns of the node table matter most, for the cluster and for what the console is doing.

use super::layout::{Border, PaneArea};
use super::nodes::{NodeColumn, node_columns, state_badge};
use super::{ColumnWidth, forecast_column};
use crate::model::Model;
use crate::model::usage;
use crate::status::no_etcd::has_no_members;
use crate::status::phase::{NodePhase, node_phase};
use crate::widgets::cell::{Cell, Tone};
use pitstop_domain::NodeRow;

/// A longer name gives way to the pool, which it usually repeats.
const MAX_POOLED_NAME_WIDTH: u16 = 22;
/// A narrower pane has no space for the forecast in a column of its own.
const MIN_WIDTH_FOR_FORECAST: u16 = 54;

/// Returns the columns for the `visible` rows.
pub(super) fn columns(model: &Model, visible: &[&NodeRow], area: PaneArea) -> Vec<NodeColumn> {
    let mut columns = node_columns(model).to_vec();
    if has_no_members(model) {
        columns.retain(|column| column.name() != "etcd");
    }

    if visible.iter().any(|row| row.pool().is_some() || row.zone().is_some()) {
        columns.iter_mut().for_each(prefer_placement);
    }
    // Of the two resources, the scarcer one decides where pods fit.
    let loads = || visible.iter().filter_map(|row| usage::displayed(model, row));
    if loads().map(|load| load.memory.percent()).max() > loads().map(|load| load.cpu.percent()).max() {
        for column in columns.iter_mut().filter(|column| column.name() == "cpu") {
            column.width = column.width.minor(column.width.drop_order + 1);
        }
    }
    if model.open_run().is_some_and(|run| !model.is_quiet(run)) {
        // The etcd pane is beside the table then.
        for column in columns.iter_mut().filter(|column| column.name() == "etcd") {
            column.width = column.width.minor(2);
        }
    }

    if area.border == Border::Compact || area.body().width < MIN_WIDTH_FOR_FORECAST {
        columns.retain(|column| column.name() != forecast_column::NAME);
        for column in &mut columns {
            if column.name() == "state" {
                column.width = ColumnWidth::flexible(0, 16, u16::MAX).growing_first();
                column.cell = status_and_forecast;
            } else if column.width.drop_order > 0 {
                column.width = ColumnWidth { is_major: false, is_featured: false, ..column.width };
            }
        }
    }
    columns
}

/// Adds the forecast to the status of a Ready node. Any other status is longer, and matters more.
fn status_and_forecast(model: &Model, row: &NodeRow) -> Cell {
    let mut cell = state_badge(model, row).cell();
    if node_phase(model, row) == NodePhase::Ready {
        cell.push((Tone::Text, "  ".to_owned()));
        cell.extend((forecast_column::COLUMN.cell)(model, row));
    }
    cell
}

/// Where nodes are interchangeable, their pool, version and zone identify them better than their roles do.
fn prefer_placement(column: &mut NodeColumn) {
    let width = column.width;
    column.width = match column.name() {
        "name" => ColumnWidth { max: MAX_POOLED_NAME_WIDTH, ..width },
        "pool" => width.featured(2),
        "version" => width.featured(3),
        "zone" => width.featured(4),
        "pods" | "roles" => width.minor(5),
        _ => width,
    };
}
