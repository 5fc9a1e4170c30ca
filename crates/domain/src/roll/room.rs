//! Decides whether another worker may start, given the cluster-wide unavailability limit and each zone's share of it.

use super::{Quota, Turn, zone};
use crate::ids::NodeName;
use crate::node::NodeRow;
use crate::table::Table;
use crate::text::count;
use std::collections::{BTreeMap, BTreeSet};

/// The workers that currently accept no pods, with their zones.
pub type Unavailable = BTreeMap<NodeName, Option<String>>;

/// Returns the workers that are not Ready, cordoned or `in_progress`. Nodes in `ignored` are intentionally out of
/// service and do not count.
pub fn unavailable(
    rows: &Table<NodeRow>,
    is_master: impl Fn(&NodeName) -> bool,
    ours: &BTreeSet<NodeName>,
    meant: &BTreeSet<NodeName>,
) -> Unavailable {
    let of_cluster = rows.values().filter(|row| !is_master(&row.name) && !meant.contains(&row.name));
    let away = of_cluster.filter(|row| !row.is_ready() || row.cordoned || ours.contains(&row.name));
    let mut found: Unavailable = away.map(|row| (row.name.clone(), zone(row))).collect();
    // A node whose Node object was deleted is unavailable too.
    for node in ours.iter().filter(|node| !rows.contains_key(*node)) {
        found.insert(node.clone(), None);
    }
    found
}

/// The result of choosing the next worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaRoom {
    /// The worker at this index of the waiting list may start.
    Next(usize),
    /// No worker may start, for the given reason.
    Full(String),
}

/// Picks the first waiting worker from the zone with the fewest unavailable nodes.
///
/// Each zone may have at most its share of the limit in progress, rounded up. For example, a limit of three across
/// three zones allows one node per zone.
pub fn room(
    waiting: &[&Turn],
    (away, ours): (&Unavailable, &BTreeSet<NodeName>),
    quota: Quota,
    all: &[&Turn],
) -> QuotaRoom {
    let most = quota.of(all.len());
    let zones: BTreeSet<&Option<String>> = all.iter().map(|turn| &turn.zone).collect();
    let share = most.div_ceil(zones.len().max(1));
    let lacks =
        |turn: &Turn| away.iter().filter(|(node, zone)| **zone == turn.zone && **node != turn.node).count();
    let turns =
        |turn: &Turn| away.iter().filter(|(node, zone)| **zone == turn.zone && ours.contains(*node)).count();
    // A node that is already unavailable does not count against itself.
    let fits = |turn: &Turn| away.keys().filter(|node| **node != turn.node).count() < most;
    let mut best: Option<(usize, usize)> = None;
    for (at, turn) in waiting.iter().enumerate().filter(|(_, turn)| fits(turn)) {
        let missing = lacks(turn);
        if turns(turn) < share && best.is_none_or(|(least, _)| missing < least) {
            best = Some((missing, at));
        }
    }
    if let Some((_, at)) = best {
        return QuotaRoom::Next(at);
    }
    let names: Vec<&str> = away.keys().take(3).map(NodeName::as_str).collect();
    let more = away.len().saturating_sub(names.len());
    let more = if more > 0 { format!(" and {more} more") } else { String::new() };
    let list = names.join(", ");
    if away.len() < most {
        let of = count(zones.len(), "zone");
        return QuotaRoom::Full(format!("{list}{more} away: no more than {share} at a time in each of {of}"));
    }
    QuotaRoom::Full(format!("{list}{more} away: no more than {most} at a time"))
}
