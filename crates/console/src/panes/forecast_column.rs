//! The column of the node table that says what stands in the way of each node's maintenance.

use super::{Column, ColumnWidth, SortKey};
use crate::model::Model;
use crate::status::obstacles::{self, EtcdEffect};
use crate::widgets::cell::{Cell, Tone, text_cell};
use pitstop_domain::NodeRow;
use pitstop_domain::forecast::drain::ObstacleKind;

const NAME: &str = "drain";
const MAX_WIDTH: u16 = 40;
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

/// Returns how many nodes the filter or the order cannot take into account yet.
pub(super) fn count_missing(model: &Model) -> usize {
    if !nodes_query_uses_forecasts(model) {
        return 0;
    }
    model.known.cluster.nodes.keys().filter(|node| obstacles::of_drain(model, node).is_none()).count()
}

/// Only what would stop the work gets a color, because a forecast is not a problem. A flag is routine.
pub(crate) fn obstacle_tone(kind: ObstacleKind) -> Tone {
    match kind {
        ObstacleKind::Budget | ObstacleKind::Stuck | ObstacleKind::Capacity | ObstacleKind::Loss => {
            Tone::Warn
        }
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

/// Joins as many phrases as the column can hold, and counts the others.
fn join_phrases(phrases: Vec<(Tone, String)>) -> Cell {
    const COUNT_WIDTH: usize = " +9".len();

    let total = phrases.len();
    let mut cell = Cell::new();
    let mut used = 0;
    for (index, (tone, phrase)) in phrases.into_iter().enumerate() {
        let text = if index == 0 { phrase } else { format!(", {phrase}") };
        let reserved = if index + 1 < total { COUNT_WIDTH } else { 0 };
        used += text.len();
        if index > 0 && used + reserved > usize::from(MAX_WIDTH) {
            cell.push((Tone::Muted, format!(" +{}", total - index)));
            break;
        }
        cell.push((tone, text));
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
