//! Quotes what the active, new and next nodes report while an update stands still.

use super::differences::{Comparison, Difference, ReadNode};
use super::{NodePhase, NodeTracker, TimelineEntry, TimelineEvent, WatchedUpdate};
use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::detail::NodeDetails;
use crate::cluster::state::ClusterState;
use crate::observe::timing::{NODE_PHASE, POD_MOVE, QUIET};
use crate::remedy::budgets_blocking;
use serde::Serialize;
use std::collections::BTreeSet;

/// How many nodes of each part are read.
const PER_PART: usize = 2;
/// How many of the next nodes are searched for a blocked one.
const MAX_SEARCHED: usize = 200;

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Quote {
    pub node: NodeName,
    pub text: String,
    /// When it was read.
    pub at: Stamp,
    #[serde(skip)]
    topic: String,
}

/// Why a node is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Part {
    New,
    Active,
    Next,
    Finished,
}

#[derive(Debug, Clone, Default)]
pub(super) struct Quotes {
    requested: Vec<(NodeName, Part)>,
    requested_at: Option<Stamp>,
    current: Vec<Quote>,
    /// The topics that the timeline has.
    reported: BTreeSet<(NodeName, String)>,
}

impl WatchedUpdate {
    /// Returns what the nodes reported when they were last read, unless the update has moved since.
    pub fn quotes(&self) -> &[Quote] {
        &self.quotes.current
    }

    fn is_standing_still(&self, now: Stamp) -> bool {
        let is_quiet = self.totals().moved.is_some_and(|at| now.since(at) >= QUIET);
        self.is_rolling() && !self.has_only_cordons() && (is_quiet || !self.stalls(now).is_empty())
    }

    /// Returns the nodes to describe, if that is due. Pass the answer to [`Self::apply_node_details`].
    pub fn take_due_nodes(&mut self, now: Stamp, cluster: &ClusterState) -> Option<Vec<NodeName>> {
        // Listing a node's Events makes the API server read all of them.
        let is_long_idle = self.idle_for(now).is_some_and(|idle| idle > NODE_PHASE);
        let interval = if is_long_idle { NODE_PHASE } else { POD_MOVE };
        let is_recent = self.quotes.requested_at.is_some_and(|at| now.since(at) < interval);
        if is_recent || !self.is_live || !self.is_standing_still(now) {
            return None;
        }
        // A node that reboots on time needs no explanation.
        if self.active_nodes().iter().any(|track| track.phase == NodePhase::Down)
            && self.stalls(now).is_empty()
        {
            return None;
        }

        self.quotes.requested = self.nodes_to_read(now, cluster);
        self.quotes.requested_at = Some(now);
        let has_subjects = self.quotes.requested.iter().any(|(_, part)| *part != Part::Finished);
        has_subjects.then(|| self.quotes.requested.iter().map(|(node, _)| node.clone()).collect())
    }

    fn nodes_to_read(&self, now: Stamp, cluster: &ClusterState) -> Vec<(NodeName, Part)> {
        let stalled: Vec<NodeName> = self.stalls(now).into_iter().filter_map(|stall| stall.node).collect();
        let mut active: Vec<&NodeTracker> = self.unfinished_nodes().collect();
        active.sort_by_key(|track| !stalled.contains(&track.name));

        let mut finished = self.in_phase(NodePhase::Done);
        finished.sort_by_key(|track| std::cmp::Reverse((track.role, track.done_at)));
        let mut new: Vec<&NodeTracker> = self.surge_nodes().collect();
        new.sort_by_key(|track| std::cmp::Reverse(track.created));
        // Between two nodes, a tool may still be validating the last one.
        if active.is_empty()
            && self.totals().pending() > 0
            && finished.first().is_some_and(|it| it.updates > 0)
        {
            active.push(finished.remove(0));
        }

        let pools: BTreeSet<_> = self.touched_nodes().map(|track| &track.pool).collect();
        let passed = self.skipped_nodes().filter(|track| pools.contains(&track.pool));
        let mut next: Vec<&NodeTracker> =
            self.sorted_nodes().filter(|it| it.is_pending()).chain(passed).take(MAX_SEARCHED).collect();
        next.sort_by_cached_key(|track| {
            let has_marked_pod =
                cluster.pods().on_node(&track.name).iter().any(|pod| pod.do_not_disrupt.is_some());
            !has_marked_pod && budgets_blocking(cluster, &track.name).is_empty()
        });

        let mut nodes = Vec::new();
        for (tracks, part) in
            [(new, Part::New), (active, Part::Active), (next, Part::Next), (finished, Part::Finished)]
        {
            let existing = tracks.into_iter().filter(|track| !track.is_gone).take(PER_PART);
            nodes.extend(existing.map(|track| (track.name.clone(), part)));
        }
        nodes
    }

    pub fn apply_node_details(&mut self, details: &NodeDetails, cluster: &ClusterState) {
        let (Some(at), Some(began)) = (self.quotes.requested_at, self.began()) else { return };
        let since = self.missed.map_or(began, |missed| missed.from);
        let requested = self.quotes.requested.clone();
        let read = |name: &NodeName| {
            Some(ReadNode { row: cluster.nodes.get(name)?, detail: details.get(name)?.as_ref().ok()? })
        };
        let all: Vec<ReadNode<'_>> = requested.iter().filter_map(|(name, _)| read(name)).collect();

        self.quotes.current.clear();
        for (name, part) in &requested {
            let subject = match part {
                Part::New => format!("the new node {name}"),
                Part::Active => name.to_string(),
                Part::Next => format!("the waiting node {name}"),
                Part::Finished => continue,
            };
            let quote = |it: Difference| Quote {
                node: name.clone(),
                text: format!("{subject} {}", it.text),
                at,
                topic: it.topic,
            };
            if let Some(Err(error)) = details.get(name) {
                self.quotes.current.push(quote(Difference {
                    topic: String::new(),
                    text: format!("cannot be read: {error}"),
                }));
            }
            let Some(node) = read(name) else { continue };

            // Before any node is finished, the old ones show what is usual.
            let peers = |wanted: &[Part]| -> Vec<ReadNode<'_>> {
                let others = requested.iter().filter(|(other, part)| other != name && wanted.contains(part));
                others
                    .filter_map(|(other, _)| read(other))
                    .filter(|it| it.row.is_control_plane() == node.row.is_control_plane())
                    .collect()
            };
            let (references, label) = match peers(&[Part::Finished]) {
                finished if !finished.is_empty() => (finished, "finished nodes"),
                _ if *part == Part::Active => (peers(&[Part::Next]), "other nodes"),
                _ => (peers(&[Part::Next, Part::Active]), "other nodes"),
            };
            self.quotes
                .current
                .extend(Comparison { references, label, all: &all, since }.of(node).into_iter().map(quote));

            if let Some(track) = self.tracks.get_mut(name).filter(|_| *part == Part::Next) {
                track.is_held_back |= is_held_back(node, since, cluster);
            }
        }
    }

    /// Drops the quotes once the update moves, and adds new ones to the timeline if nothing else explains it.
    pub(super) fn report_quotes(&mut self, now: Stamp) {
        if self.quotes.current.is_empty() || !self.is_rolling() {
            return;
        }
        if !self.is_standing_still(now) {
            self.quotes.current.clear();
            self.quotes.requested_at = None;
            return;
        }

        let is_unexplained = match self.stalls(now).first() {
            Some(stall) => stall.budget.is_none(),
            None => self.totals().moved.is_some_and(|at| now.since(at) >= POD_MOVE * 2),
        };
        let Quotes { current, reported, .. } = &mut *self.quotes;
        for quote in current {
            let is_due =
                is_unexplained || self.tracks.get(&quote.node).is_some_and(|track| track.is_held_back);
            if is_due && reported.insert((quote.node.clone(), quote.topic.clone())) {
                let entry = TimelineEntry::new(now, TimelineEvent::Evidence, quote.text.clone());
                self.timeline.push(TimelineEntry { node: Some(quote.node.clone()), ..entry });
            }
        }
    }
}

/// Returns whether an Event reports that work on the node is blocked, and names one of its pods or their PDB.
fn is_held_back(node: ReadNode<'_>, since: Stamp, cluster: &ClusterState) -> bool {
    let name = &node.row.name;
    let mut obstacles: Vec<String> =
        budgets_blocking(cluster, name).iter().map(ToString::to_string).collect();
    obstacles.extend(cluster.pods().on_node(name).iter().map(|pod| pod.key.to_string()));

    let mut events = node.events(since).filter_map(|event| event.text.split_once(':'));
    events.any(|(reason, message)| {
        reason.contains("Blocked") && obstacles.iter().any(|it| message.contains(it))
    })
}
