//! The periods in which nodes were not Ready.

use super::whole_seconds;
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, prefixed};
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::health::record::{Health, NodeHealth, Trend};
use crate::observe::timing::WATCH_LAG;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// Beyond this many periods, the shortest finished one is dropped.
const CAPACITY: usize = 200;
const MAX_LISTED: usize = 5;

/// The part of a Node that shows an outage.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeReadiness {
    pub name: NodeName,
    pub health: NodeHealth,
    pub since: Option<Stamp>,
}

impl NodeReadiness {
    pub fn of(row: &NodeRow) -> Self {
        Self { name: row.name.clone(), health: NodeHealth::of(row), since: row.ready_since }
    }
}

impl_row!(NodeReadiness, name, NodeName);

/// A period in which a node that had been Ready was not.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeOutage {
    pub node: NodeName,
    pub from: Stamp,
    /// The end of the outage or, unless it `is_over`, of its observation.
    pub until: Stamp,
    pub is_over: bool,
    /// Whether it has ended with the deletion of the Node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_deleted: bool,
    /// The kubelet's reason, if it gave one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

impl NodeOutage {
    pub fn duration(&self) -> Duration {
        self.until.since(self.from)
    }

    fn sequel(&self) -> &'static str {
        if self.is_deleted {
            ", and then deleted"
        } else if self.is_over {
            ""
        } else {
            ", with no recovery observed"
        }
    }
}

/// Describes the outages, longest first. Nodes that failed and returned together share a statement.
pub fn describe_node_outages<'a>(outages: impl IntoIterator<Item = &'a NodeOutage>) -> Vec<String> {
    let mut outages: Vec<&NodeOutage> = outages.into_iter().collect();
    outages.sort_by_key(|outage| (outage.is_over, std::cmp::Reverse(outage.duration())));

    let mut groups: Vec<Vec<&NodeOutage>> = Vec::new();
    for outage in outages {
        let is_alike = |first: &NodeOutage| {
            first.from.max(outage.from).since(first.from.min(outage.from)) <= WATCH_LAG
                && first.duration().abs_diff(outage.duration()) <= WATCH_LAG
                && (first.sequel(), &first.why) == (outage.sequel(), &outage.why)
        };
        match groups.iter_mut().find(|group| is_alike(group[0])) {
            Some(group) => group.push(outage),
            None => groups.push(vec![outage]),
        }
    }

    let describe = |mut group: Vec<&NodeOutage>| {
        let longest = group[0];
        group.sort_by_key(|outage| &outage.node);
        format!(
            "{} {} not Ready for {}{}{}",
            abbreviate(group.iter().map(|outage| &outage.node), MAX_LISTED),
            if group.len() == 1 { "was" } else { "were" },
            whole_seconds(longest.duration()),
            longest.sequel(),
            prefixed(": ", longest.why.as_ref())
        )
    };
    groups.into_iter().map(describe).collect()
}

/// Keeps a list of [`NodeOutage`]s up to date. A node that is not Ready when it is first seen has none.
#[derive(Debug, Clone, Default)]
pub struct NodeOutageTracker {
    last: BTreeMap<NodeName, NodeHealth>,
}

impl NodeOutageTracker {
    /// Applies a list of all nodes.
    pub fn observe_all(
        &mut self,
        rows: impl IntoIterator<Item = NodeReadiness>,
        now: Stamp,
        outages: &mut Vec<NodeOutage>,
    ) {
        let mut earlier = std::mem::take(&mut self.last);
        for row in rows {
            self.last.extend(earlier.remove_entry(&row.name));
            self.observe(row, now, outages);
        }

        for outage in outages.iter_mut().filter(|it| !it.is_over && !self.last.contains_key(&it.node)) {
            (outage.is_over, outage.is_deleted) = (true, true);
        }
    }

    pub fn observe(&mut self, row: NodeReadiness, now: Stamp, outages: &mut Vec<NodeOutage>) {
        let health = row.health;
        let before = self.last.insert(row.name.clone(), health.clone());

        // The node's own time is used for a change that is seen late, as after an outage of the API.
        let changed_at = match row.since {
            Some(at) if now.since(at) > WATCH_LAG => at,
            _ => now,
        };

        if let Some(open) = outages.iter_mut().rfind(|it| !it.is_over && it.node == row.name) {
            open.is_over = health.is_ready;
            open.until = if health.is_ready && changed_at > open.from { changed_at } else { now };
            open.why = health.message.or(open.why.take());
        } else if before.is_some_and(|before| matches!(health.trend_since(&before), Trend::Worse(_))) {
            let node = row.name;
            let why = health.message;
            outages.push(NodeOutage {
                node,
                from: changed_at,
                until: now,
                is_over: false,
                is_deleted: false,
                why,
            });
            drop_shortest(outages);
        }
    }

    pub fn remove(&mut self, node: &NodeName, now: Stamp, outages: &mut [NodeOutage]) {
        self.last.remove(node);
        if let Some(open) = outages.iter_mut().rfind(|it| !it.is_over && it.node == *node) {
            (open.until, open.is_over, open.is_deleted) = (now, true, true);
        }
    }
}

fn drop_shortest(outages: &mut Vec<NodeOutage>) {
    if outages.len() <= CAPACITY {
        return;
    }
    let finished = outages.iter().enumerate().filter(|(_, outage)| outage.is_over);
    if let Some((shortest, _)) = finished.min_by_key(|(_, outage)| outage.duration()) {
        outages.remove(shortest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(name: &str, is_ready: bool, since: i64) -> NodeReadiness {
        let health = NodeHealth { is_ready, message: None };
        NodeReadiness { name: name.into(), health, since: Some(Stamp(since * 1000)) }
    }

    #[test]
    fn records_only_nodes_that_were_ready() {
        let mut tracker = NodeOutageTracker::default();
        let mut outages = Vec::new();
        for (at, is_ready) in [(0, true), (100, false), (180, true)] {
            let rows = [node("dead", false, 0), node("w1", is_ready, at), node("w2", is_ready, at)];
            tracker.observe_all(rows, Stamp(at * 1000), &mut outages);
        }
        assert_eq!(describe_node_outages(&outages), ["w1, w2 were not Ready for 80s"]);
    }

    #[test]
    fn dates_a_late_observation_by_the_node() {
        let mut tracker = NodeOutageTracker::default();
        let mut outages = Vec::new();
        tracker.observe(node("w1", true, 0), Stamp(0), &mut outages);
        tracker.observe(node("w1", false, 40), Stamp(100_000), &mut outages);
        tracker.remove(&"w1".into(), Stamp(110_000), &mut outages);
        assert_eq!((outages[0].duration(), outages[0].is_deleted), (Duration::from_secs(70), true));
    }
}
