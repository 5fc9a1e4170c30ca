//! Compares the nodes with their state before the update, and keeps the outages that it did not plan.

use crate::base::ids::NodeName;
use crate::base::shared::Unstored;
use crate::base::time::Stamp;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use crate::health::closing::{Fault, Link, NodeReturns, NodeStanding, ProblemsBefore};
use crate::health::record::{HealthRecord, NodeHealth, Reading, Readings, Trend, trend};
use crate::observe::impact::{NodeOutage, NodeOutageTracker, NodeReadiness};
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE};
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::harm::blame::UpdateWork;
use crate::observe::watched_update::summary::ending::OBSERVATION;
use crate::observe::watched_update::{NodePhase, NodeTracker, UpdateStage, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct NodeHealthLog {
    before: Option<HealthRecord>,
    problems_before: Option<ProblemsBefore>,
    outages: Vec<NodeOutage>,
    /// The nodes whose current outage is their update. Their trackers report it.
    planned: BTreeSet<NodeName>,
    pub returns: NodeReturns,
    /// The nodes that are not Ready now, except those in progress.
    pub faults: Vec<Fault>,
    /// What the Ready nodes report, such as DiskPressure, and repeated outages and reboots.
    pub problems: Vec<Fault>,
    #[serde(skip)]
    awaited_until: Unstored<Stamp>,
    #[serde(skip)]
    tracker: Unstored<NodeOutageTracker>,
}

impl NodeHealthLog {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Discards the record of the previous update. A node that is down at the moment stays in it.
    pub fn reset(&mut self) {
        self.before = None;
        self.problems_before = None;
        self.returns = NodeReturns::default();
        self.faults.clear();
        self.problems.clear();
        self.outages.retain(|outage| !outage.is_over);
    }

    pub fn unplanned_outages(&self) -> impl Iterator<Item = &NodeOutage> {
        self.outages.iter().filter(|outage| outage.is_over || !self.planned.contains(&outage.node))
    }

    /// Returns whether a node on which the result depends still has time to become Ready.
    pub fn is_settling(&self, now: Stamp) -> bool {
        now < *self.awaited_until
    }

    pub fn observe(&mut self, work: &UpdateWork<'_>, now: Stamp) {
        let UpdateWork { update, cluster, .. } = *work;
        self.follow_outages(update, now, cluster);
        if update.stage == UpdateStage::Idle {
            return;
        }

        // After the end, the result can only improve.
        if update.is_rolling() {
            self.follow_returns(work, now);
        }
        let found = [self.find_faults(update, now, cluster), self.find_problems(work, now)];
        for (known, found) in [&mut self.faults, &mut self.problems].into_iter().zip(found) {
            if update.is_rolling() || found.len() < known.len() {
                *known = found;
            }
        }
    }

    fn follow_outages(&mut self, update: &WatchedUpdate, now: Stamp, cluster: &ClusterState) {
        let known = self.outages.len();
        self.tracker.observe_all(cluster.nodes.values().map(NodeReadiness::of), now, &mut self.outages);
        if matches!(update.stage, UpdateStage::Ended { .. }) {
            self.outages.truncate(known);
        }

        for outage in self.outages.iter().filter(|outage| !outage.is_over) {
            if update.track(&outage.node).is_some_and(|track| is_planned_down(track, &update.fleet)) {
                self.planned.insert(outage.node.clone());
            }
        }

        // From the end, because only the latest outage of a node can be the planned one.
        for index in (0..self.outages.len()).rev() {
            let NodeOutage { node, is_over, .. } = &self.outages[index];
            let is_latest = || self.outages[index + 1..].iter().all(|later| later.node != *node);
            if *is_over && self.planned.contains(node) && is_latest() {
                self.planned.remove(node);
                self.outages.remove(index);
            }
        }
    }

    fn follow_returns(&mut self, work: &UpdateWork<'_>, now: Stamp) {
        let UpdateWork { update, cluster, .. } = *work;
        self.returns.observe(&cluster.nodes, now, |node| update.track(node).is_none_or(is_announced));
        for row in cluster.nodes.values() {
            let in_service = update.track(&row.name).filter(|track| !track.phase.is_unfinished());
            if let (Some(track), Some(_)) = (in_service, work.returned_at(&row.name)) {
                self.returns
                    .add(row, track.start.uid == track.now.uid && track.start.boot_id != track.now.boot_id);
            }
        }
    }

    fn find_faults(&mut self, update: &WatchedUpdate, now: Stamp, cluster: &ClusterState) -> Vec<Fault> {
        let before = self.before.get_or_insert_with(|| {
            let nodes = old_nodes(update, cluster).map(|row| (row.name.clone(), NodeHealth::of(row)));
            HealthRecord { nodes: Readings::complete(nodes), ..HealthRecord::default() }
        });

        let mut faults = Vec::new();
        *self.awaited_until = Stamp::default();
        for row in cluster.nodes.values().filter(|row| !row.is_ready()) {
            let name = &row.name;
            let (state, unlinked) = match trend(before.nodes.get(name), &Reading::Known(NodeHealth::of(row)))
            {
                Trend::Worse(state) => (state, Link::Unrelated),
                Trend::NoWorse { earlier_fault: Some(state) } => (state, Link::Earlier),
                _ => continue,
            };

            let since = row.ready_since.or(row.created).unwrap_or(now);
            let (link, timeout) = match update.track(name).map(|track| stake_of(track, row, update)) {
                Some(Stake::InProgress) => continue,
                Some(Stake::Added) => (Link::Update, NODE_PHASE),
                Some(Stake::NotDone) => (Link::Update, NODE_UPDATE),
                Some(Stake::Unobserved) => (Link::Suspected, NODE_UPDATE),
                Some(Stake::None) | None => (unlinked, std::time::Duration::ZERO),
            };

            // A node's clock can be ahead, and a node without timestamps must not be awaited forever.
            let began = update.began().unwrap_or(now);
            let latest = update.track(name).map_or(began, |track| track.since.max(began));
            *self.awaited_until = (*self.awaited_until).max(since.min(latest).plus(timeout));

            let cordon = if row.cordoned { ", which is cordoned," } else { "" };
            faults.push(Fault::of_node(name, link, format!("{name}{cordon} {state}")));
        }
        faults
    }

    fn find_problems(&mut self, work: &UpdateWork<'_>, now: Stamp) -> Vec<Fault> {
        let UpdateWork { update, cluster, .. } = *work;
        let before =
            self.problems_before.get_or_insert_with(|| ProblemsBefore::record(old_nodes(update, cluster)));
        let ready = cluster.nodes.values().filter(|row| row.is_ready());
        let problems = before.compare(ready.filter_map(|row| {
            let track = update.track(&row.name)?;
            let standing = match work.returned_at(&row.name) {
                // A node sets up its network and its agents after it becomes Ready.
                Some(at) if now.since(at) < OBSERVATION => return None,
                Some(_) if track.is_extra => NodeStanding::Updated(None),
                Some(_) => NodeStanding::Updated(track.replaces.as_ref().or(Some(&row.name))),
                None if track.phase.is_unfinished() => return None,
                None if track.phase == NodePhase::Done && has_changed_unobserved(row, update) => {
                    NodeStanding::Unobserved
                }
                None => NodeStanding::Untouched,
            };
            Some((row, standing))
        }));
        self.returns.faults().chain(problems).collect()
    }
}

fn has_changed_unobserved(row: &NodeRow, update: &WatchedUpdate) -> bool {
    update.coverage.missed.is_some_and(|missed| missed.contains(row.ready_since.max(row.created)))
}

/// Why the result depends on a node that is not Ready.
enum Stake {
    /// The node's phase decides.
    InProgress,
    Added,
    /// It is cordoned, or lacks the version that the user asked for.
    NotDone,
    /// It went down in a part of the update that was not observed.
    Unobserved,
    None,
}

fn stake_of(track: &NodeTracker, row: &NodeRow, update: &WatchedUpdate) -> Stake {
    let fleet = &update.fleet;
    // A pitstop roll adds no nodes, and an autoscaler's removal is no part of an update.
    if track.is_extra && !track.is_skipped && !fleet.is_listed && !track.marks.is_surplus {
        return Stake::Added;
    }
    if !fleet.counts_node(track) {
        return Stake::None;
    }
    if track.phase.is_unfinished() {
        return Stake::InProgress;
    }

    let lacks_version = update.args.to_version.is_some() && track.phase == NodePhase::Waiting;
    if track.marks.is_surplus {
        Stake::None
    } else if track.is_out_of_service() || lacks_version {
        Stake::NotDone
    } else if has_changed_unobserved(row, update) {
        Stake::Unobserved
    } else {
        Stake::None
    }
}

/// Returns whether a cordon or a mark has announced that the node goes down, for an update or permanently.
fn is_announced(track: &NodeTracker) -> bool {
    let marks = &track.marks;
    track.had_cordon
        || track.is_unschedulable
        || marks.at_work.is_some()
        || marks.is_surplus
        || marks.is_interrupted
}

/// A node that fails again after its return is not down as planned.
fn is_planned_down(track: &NodeTracker, fleet: &Fleet) -> bool {
    let is_taken = track.had_cordon || track.marks.at_work.is_some();
    track.phase.is_unfinished()
        && is_taken
        && track.lapses == 0
        && (track.is_extra || fleet.counts_node(track))
}

/// A surge adds its first nodes before anything shows that an update has begun, so they count as new.
fn old_nodes<'a>(update: &WatchedUpdate, cluster: &'a ClusterState) -> impl Iterator<Item = &'a NodeRow> {
    cluster.nodes.values().filter(|row| update.track(&row.name).is_none_or(|track| !track.is_extra))
}
