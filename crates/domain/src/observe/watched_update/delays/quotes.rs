//! Quotes what the active, new and next nodes report while an update stands still.

use crate::base::ids::NodeName;
use crate::base::time::Stamp;
use crate::cluster::detail::NodeDetails;
use crate::cluster::state::ClusterState;
use crate::observe::timing::{NODE_PHASE, POD_MOVE, QUIET};
use crate::observe::watched_update::nodes::differences::{Difference, Peers, ReadNode};
use crate::observe::watched_update::{NodePhase, NodeTracker, TimelineEntry, TimelineEvent, WatchedUpdate};
use crate::remedy::budgets_blocking;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeSet;

/// How many nodes of each purpose are read.
const PER_PURPOSE: usize = 2;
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
enum Purpose {
    /// It has joined and not replaced a node yet.
    New,
    Active,
    Next,
    /// It shows what is usual, and is not quoted itself.
    Finished,
}

#[derive(Debug, Clone)]
struct Subject {
    node: NodeName,
    purpose: Purpose,
}

/// The cycle of a quote: [`Quotes::take_due_nodes`] selects the nodes, the caller reads them,
/// [`Quotes::apply`] finds what sets them apart, and [`Quotes::report`] adds that to the timeline.
#[derive(Debug, Clone, Default)]
pub(crate) struct Quotes {
    requested: Vec<Subject>,
    requested_at: Option<Stamp>,
    pub current: Vec<Quote>,
    /// The topics that the timeline has.
    reported: BTreeSet<(NodeName, String)>,
}

impl Quotes {
    /// Returns the nodes to read, if that is due.
    pub fn take_due_nodes(
        &mut self,
        update: &WatchedUpdate,
        now: Stamp,
        cluster: &ClusterState,
    ) -> Option<Vec<NodeName>> {
        // Listing a node's Events makes the API server read all of them.
        let is_long_idle = update.idle_for(now).is_some_and(|idle| idle > NODE_PHASE);
        let interval = if is_long_idle { NODE_PHASE } else { POD_MOVE };
        let is_recent = self.requested_at.is_some_and(|at| now.since(at) < interval);
        if is_recent || !update.coverage.is_live || !is_standing_still(update, now) {
            return None;
        }

        // A node that reboots on time needs no explanation.
        let is_rebooting = update.fleet.active().iter().any(|track| track.phase == NodePhase::Down);
        if is_rebooting && update.stalls(now).is_empty() {
            return None;
        }

        self.requested = select_subjects(update, now, cluster);
        self.requested_at = Some(now);
        if self.requested.iter().all(|subject| subject.purpose == Purpose::Finished) {
            return None;
        }
        Some(self.requested.iter().map(|subject| subject.node.clone()).collect())
    }

    /// Replaces the quotes. Events before `since` are ignored. Returns the next nodes that are held back.
    pub fn apply(&mut self, details: &NodeDetails, since: Stamp, cluster: &ClusterState) -> Vec<NodeName> {
        let Some(at) = self.requested_at else { return Vec::new() };
        let mut read = Vec::new();
        for subject in &self.requested {
            if let (Some(row), Some(Ok(detail))) =
                (cluster.nodes.get(&subject.node), details.get(&subject.node))
            {
                read.push((subject.purpose, ReadNode { row, detail }));
            }
        }
        let all: Vec<ReadNode<'_>> = read.iter().map(|(_, node)| *node).collect();

        self.current.clear();
        let mut held_back = Vec::new();
        for Subject { node: name, purpose } in &self.requested {
            let title = match purpose {
                Purpose::New => format!("the new node {name}"),
                Purpose::Active => name.to_string(),
                Purpose::Next => format!("the waiting node {name}"),
                Purpose::Finished => continue,
            };

            let mut differences = Vec::new();
            if let Some(Err(error)) = details.get(name) {
                differences
                    .push(Difference { topic: String::new(), text: format!("cannot be read: {error}") });
            } else if let Some(&node) = all.iter().find(|node| node.row.name == *name) {
                let (references, label) = references_for(node, *purpose, &read);
                differences = Peers { references, label, all: &all, since }.differences_of(node);
                if *purpose == Purpose::Next && is_held_back(node, since, cluster) {
                    held_back.push(name.clone());
                }
            }

            for Difference { topic, text } in differences {
                self.current.push(Quote { node: name.clone(), text: format!("{title} {text}"), at, topic });
            }
        }
        held_back
    }

    /// Drops the quotes once the update moves. Returns entries for new ones if nothing else explains it.
    pub fn report(&mut self, update: &WatchedUpdate, now: Stamp) -> Vec<TimelineEntry> {
        if self.current.is_empty() || !update.is_rolling() {
            return Vec::new();
        }
        if !is_standing_still(update, now) {
            self.current.clear();
            self.requested_at = None;
            return Vec::new();
        }

        let is_unexplained = match update.stalls(now).first() {
            Some(stall) => stall.budget.is_none(),
            None => update.fleet.totals().moved.is_some_and(|at| now.since(at) >= POD_MOVE * 2),
        };

        let mut entries = Vec::new();
        for quote in &self.current {
            let is_due = is_unexplained || update.track(&quote.node).is_some_and(|track| track.is_held_back);
            if is_due && self.reported.insert((quote.node.clone(), quote.topic.clone())) {
                let entry = TimelineEntry::new(now, TimelineEvent::Evidence, quote.text.clone());
                entries.push(TimelineEntry { node: Some(quote.node.clone()), ..entry });
            }
        }
        entries
    }
}

fn is_standing_still(update: &WatchedUpdate, now: Stamp) -> bool {
    let is_quiet = update.fleet.totals().moved.is_some_and(|at| now.since(at) >= QUIET);
    update.is_rolling() && !update.is_incidental() && (is_quiet || !update.stalls(now).is_empty())
}

/// Selects the few nodes that are most likely to explain a standstill.
fn select_subjects(update: &WatchedUpdate, now: Stamp, cluster: &ClusterState) -> Vec<Subject> {
    let fleet = &update.fleet;
    let mut new: Vec<&NodeTracker> = fleet.surge_nodes().collect();
    new.sort_by_key(|track| Reverse(track.created));

    let mut finished = fleet.in_phase(NodePhase::Done);
    finished.sort_by_key(|track| Reverse((track.role, track.done_at)));

    let stalled: Vec<NodeName> = update.stalls(now).into_iter().filter_map(|stall| stall.node).collect();
    let mut active: Vec<&NodeTracker> = fleet.unfinished().collect();
    active.sort_by_key(|track| !stalled.contains(&track.name));

    // Between two nodes, a tool may still be validating the last one.
    let is_between_nodes = active.is_empty() && fleet.totals().pending() > 0;
    if is_between_nodes && finished.first().is_some_and(|track| track.updates > 0) {
        active.push(finished.remove(0));
    }

    let next = next_nodes(update, cluster);
    let mut subjects = Vec::new();
    for (tracks, purpose) in
        [(new, Purpose::New), (active, Purpose::Active), (next, Purpose::Next), (finished, Purpose::Finished)]
    {
        let existing = tracks.into_iter().filter(|track| !track.is_gone).take(PER_PURPOSE);
        subjects.extend(existing.map(|track| Subject { node: track.name.clone(), purpose }));
    }
    subjects
}

/// Returns the nodes that the update has not reached, first those whose drain a pod or a PDB would block.
fn next_nodes<'a>(update: &'a WatchedUpdate, cluster: &ClusterState) -> Vec<&'a NodeTracker> {
    // A tool may have passed by a node of its pool only because it cannot drain it.
    let pools: BTreeSet<_> = update.fleet.touched().map(|track| (track.role, &track.pool)).collect();
    let passed = update.skipped_nodes().filter(|track| pools.contains(&(track.role, &track.pool)));
    let pending = update.fleet.sorted().filter(|track| track.is_pending());

    let mut next: Vec<&NodeTracker> = pending.chain(passed).take(MAX_SEARCHED).collect();
    next.sort_by_cached_key(|track| {
        let has_marked_pod =
            cluster.pods().on_node(&track.name).iter().any(|pod| pod.do_not_disrupt.is_some());
        !has_marked_pod && budgets_blocking(cluster, &track.name).is_empty()
    });
    next
}

/// Returns the nodes that show what is usual for `node`, and what to call them.
fn references_for<'a>(
    node: ReadNode<'_>,
    purpose: Purpose,
    read: &[(Purpose, ReadNode<'a>)],
) -> (Vec<ReadNode<'a>>, &'static str) {
    let is_peer = |other: &ReadNode<'_>| {
        other.row.name != node.row.name && other.row.is_control_plane() == node.row.is_control_plane()
    };
    let peers = |wanted: &[Purpose]| -> Vec<ReadNode<'a>> {
        let matching = read.iter().filter(|(purpose, other)| wanted.contains(purpose) && is_peer(other));
        matching.map(|(_, other)| *other).collect()
    };

    let finished = peers(&[Purpose::Finished]);
    if !finished.is_empty() {
        return (finished, "finished nodes");
    }

    // Before any node is finished, the old ones show what is usual.
    let old = if purpose == Purpose::Active {
        peers(&[Purpose::Next])
    } else {
        peers(&[Purpose::Next, Purpose::Active])
    };
    (old, "other nodes")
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
