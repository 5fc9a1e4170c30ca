//! Decides whether another worker may start, given the cluster-wide unavailability limit and each zone's
//! share of it.

use super::{MaxUnavailable, RollNode, zone};
use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::node::NodeRow;
use std::collections::{BTreeMap, BTreeSet};

/// The workers that currently accept no pods, with their zones.
pub type Unavailable = BTreeMap<NodeName, Option<String>>;

/// Returns the workers that are not Ready, cordoned, about to reboot or `in_progress`. Nodes in `ignored` are
/// intentionally out of service and do not count.
pub fn unavailable_workers(
    rows: &Table<NodeRow>,
    is_control_plane: impl Fn(&NodeName) -> bool,
    in_progress: &BTreeSet<NodeName>,
    ignored: &BTreeSet<NodeName>,
) -> Unavailable {
    let workers = rows.values().filter(|row| !is_control_plane(&row.name) && !ignored.contains(&row.name));
    let unavailable = workers.filter(|row| {
        !row.is_ready() || row.cordoned || row.is_reboot_pending || in_progress.contains(&row.name)
    });
    let mut found: Unavailable = unavailable.map(|row| (row.name.clone(), zone(row))).collect();
    // A node whose Node object was deleted is unavailable too.
    for node in in_progress.iter().filter(|node| !rows.contains_key(*node)) {
        found.insert(node.clone(), None);
    }
    found
}

/// The result of choosing the next worker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum QuotaDecision {
    /// The worker at this index of the waiting list may start.
    Next(usize),
    /// No worker may start, for the given reason.
    Full(String),
}

/// Picks the first waiting worker from the zone with the fewest unavailable nodes.
///
/// Each zone may have at most its share of the limit in progress, rounded up. For example, a limit of three
/// across three zones allows one node per zone.
pub fn next_worker(
    waiting: &[&RollNode],
    (unavailable, in_progress): (&Unavailable, &BTreeSet<NodeName>),
    quota: MaxUnavailable,
    all: &[&RollNode],
) -> QuotaDecision {
    let limit = quota.resolve(all.len());
    let zones: BTreeSet<&Option<String>> = all.iter().map(|candidate| &candidate.zone).collect();
    let share = limit.div_ceil(zones.len().max(1));

    // A node that is already unavailable does not count against itself.
    let fits =
        |candidate: &RollNode| unavailable.keys().filter(|node| **node != candidate.node).count() < limit;
    let mut best: Option<(usize, usize)> = None;
    for (index, candidate) in waiting.iter().enumerate().filter(|(_, candidate)| fits(candidate)) {
        let in_zone =
            || unavailable.iter().filter(|(_, zone)| **zone == candidate.zone).map(|(node, _)| node);
        let missing = in_zone().filter(|node| **node != candidate.node).count();
        let running = in_zone().filter(|node| in_progress.contains(*node)).count();
        if running < share && best.is_none_or(|(least, _)| missing < least) {
            best = Some((missing, index));
        }
    }

    if let Some((_, index)) = best {
        return QuotaDecision::Next(index);
    }

    let rule = if unavailable.len() < limit {
        format!("{share} per zone across {}", pluralize(zones.len(), "zone"))
    } else {
        format!("{limit} at a time")
    };
    QuotaDecision::Full(format!("{} unavailable (limit {rule})", abbreviate(unavailable.keys(), 3)))
}
