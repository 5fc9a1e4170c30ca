//! The column of the node table that says what stands in the way of each node's maintenance.

use super::{Column, ColumnWidth, SortKey};
use crate::model::Model;
use crate::model::forecasts::SMALL_CLUSTER;
use crate::status::obstacles::{self, BlockedNodes, EtcdEffect};
use crate::widgets::cell::{Cell, Tone, text_cell};
use pitstop_domain::NodeRow;
use pitstop_domain::health::drain_obstacles::ObstacleKind;

pub(super) const NAME: &str = "drain";
const MAX_WIDTH: u16 = 80;
/// The filter values that are not a kind of obstacle.
const QUORUM: &str = "quorum";
const BLOCKED: &str = "blocked";
const CLEAR: &str = "clear";

pub(super) const COLUMN: Column<NodeRow> =
    Column::new("IF DRAINED", ColumnWidth::flexible(1, 19, MAX_WIDTH).growing_first().steady(19), cell)
        .filter_by(&[NAME], terms)
        .sort_by(sort_key);

/// Returns whether the filter or the order of the node table needs a forecast for every node.
pub fn nodes_query_uses_forecasts(model: &Model) -> bool {
    let query = &model.lists.nodes.query;
    let filter = query.filter.to_lowercase();
    let mut words = ObstacleKind::ALL.map(ObstacleKind::name).into_iter().chain([NAME, BLOCKED, CLEAR]);
    query.sort == NAME || words.any(|word| filter.contains(word))
}

/// Returns the counts for the pane's title.
pub(super) fn counts(model: &Model, blocked: BlockedNodes) -> Vec<(Tone, String)> {
    let mut counts = Vec::new();
    if blocked.count > 0 {
        let bound = if blocked.unknown > 0 { "at least " } else { "" };
        counts.push((Tone::Warn, format!("{bound}{} blocked", blocked.count)));
    }

    // The filter or the order cannot take these into account yet.
    if blocked.unknown > 0 && nodes_query_uses_forecasts(model) {
        counts.push((Tone::Unknown, format!("{} without a forecast", blocked.unknown)));
    }
    counts
}

/// Returns how to find the blocked nodes, if there may be some.
pub(super) fn hint(model: &Model, blocked: BlockedNodes) -> Option<&'static str> {
    let is_partial = model.known.cluster.nodes.len() > SMALL_CLUSTER && obstacles::can_forecast(model);
    if !model.lists.nodes.query.filter.is_empty() {
        None
    } else if is_partial {
        Some("/blocked forecasts every node")
    } else if blocked.count > 0 {
        Some("/blocked lists the blocked nodes")
    } else {
        None
    }
}

/// Only what would stop the work gets a color, because a forecast is not a problem. A flag is routine.
pub(crate) fn obstacle_tone(kind: ObstacleKind) -> Tone {
    match kind {
        ObstacleKind::Budget
        | ObstacleKind::Stuck
        | ObstacleKind::LastReplica
        | ObstacleKind::Data
        | ObstacleKind::HostData
        | ObstacleKind::Capacity
        | ObstacleKind::Loss => Tone::Warn,
        ObstacleKind::OnePerNode => Tone::Muted,
        _ => Tone::Text,
    }
}

fn cell(model: &Model, row: &NodeRow) -> Cell {
    let etcd = EtcdEffect::of(model, row);
    let mut phrases: Vec<(Tone, String)> = Vec::new();
    if let Some(text) = etcd.obstacle() {
        let tone = if etcd == EtcdEffect::LosesQuorum { Tone::Warn } else { Tone::Text };
        phrases.push((tone, text.to_owned()));
    }

    match obstacles::of_drain(model, &row.name) {
        None if phrases.is_empty() => return text_cell(Tone::Unknown, model.glyphs().unknown),
        None => phrases.push((Tone::Unknown, "pods unknown".to_owned())),
        Some(drain) if drain.found.is_empty() && !phrases.is_empty() => {}
        Some(drain) => {
            let parts = drain.summary().into_iter();
            phrases.extend(parts.map(|(kind, text)| (kind.map_or(Tone::Muted, obstacle_tone), text)));
        }
    }
    if etcd == EtcdEffect::Unknown {
        phrases.push((Tone::Unknown, "etcd unknown".to_owned()));
    }

    join_phrases(phrases)
}

/// Joins the phrases, most serious first. The table cuts what its column cannot hold.
fn join_phrases(phrases: Vec<(Tone, String)>) -> Cell {
    let mut cell = Cell::new();
    for (index, (tone, phrase)) in phrases.into_iter().enumerate() {
        cell.push((tone, if index == 0 { phrase } else { format!(", {phrase}") }));
    }
    cell
}

fn terms(model: &Model, row: &NodeRow) -> Vec<String> {
    let etcd = EtcdEffect::of(model, row);
    let mut terms = Vec::from_iter(etcd.obstacle().map(|_| QUORUM));
    if let Some(drain) = obstacles::of_drain(model, &row.name) {
        terms.extend(drain.found.iter().map(|obstacle| obstacle.kind.name()));
        if drain.is_blocked() {
            terms.push(BLOCKED);
        }
        if drain.found.is_empty() && etcd == EtcdEffect::Harmless {
            terms.push(CLEAR);
        }
    }
    terms.dedup();
    terms.into_iter().map(str::to_owned).collect()
}

/// Sorts the most serious obstacles first, then the unknown nodes, and the clear ones last.
fn sort_key(model: &Model, row: &NodeRow) -> SortKey {
    let etcd = EtcdEffect::of(model, row);
    let rank = match obstacles::of_drain(model, &row.name).map(|drain| drain.found.first()) {
        _ if etcd.obstacle().is_some() => -1,
        Some(Some(worst)) => worst.kind as i64,
        Some(None) if etcd == EtcdEffect::Harmless => i64::MAX,
        Some(None) | None => i64::MAX - 1,
    };
    (rank, String::new())
}
