//! Handles removed and added nodes. A replacement takes over the update of the node that it replaces.
//!
//! Kubernetes does not record which new node replaces which old one. A new node therefore starts as a *surge
//! node*, a removed node is kept as *gone*, and [`Matcher`] pairs them. A node that returns under its own
//! name undoes its pairing.

use super::deleted_nodes::DeletedNodes;
use super::surge::{Arrival, SurgeVersions};
use crate::base::ids::NodeName;
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use crate::cluster::node::pool::AKS_POOL_LABEL;
use crate::cluster::node::{NodeRow, Readiness};
use crate::cluster::state::ClusterState;
use crate::observe::timing::{NODE_PHASE, POD_MOVE};
use crate::observe::watched_update::extent::facts::Facts;
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::prediction::timings::Timings;
use crate::observe::watched_update::summary::timeline::{Entries, TimelineEntry, TimelineEvent};
use crate::observe::watched_update::{NodePhase, NodeTracker, Role, UpdateTarget};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a removed node waits for a better replacement before a doubtful one is accepted.
const DOUBTFUL_MATCH_DELAY: Duration = Duration::from_mins(2);

/// A role and a node pool.
type Group<'a> = (Role, Option<&'a str>);

fn group(track: &NodeTracker) -> Group<'_> {
    (track.role, track.pool.as_deref())
}

/// How unlikely a spare is to be the replacement of a node. The fields are in order of importance, and less
/// is better.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_in_another_pool: bool,
    has_same_software: bool,
    is_not_ready: bool,
    arrived: Option<Stamp>,
}

impl Rank {
    fn new(old: &NodeTracker, new: &NodeTracker) -> Self {
        Self {
            is_in_another_pool: new.pool != old.pool,
            has_same_software: old.now.has_same_software(&new.now),
            is_not_ready: new.readiness != Readiness::Ready,
            arrived: new.arrival.map(|arrival| arrival.at),
        }
    }
}

/// What the update has shown so far about how it replaces nodes.
struct Matcher<'a> {
    sync: &'a NodeSync<'a>,
    cluster: &'a ClusterState,
    now: Stamp,
    /// The nodes that joined in this observation.
    added: &'a BTreeSet<NodeName>,
    /// The groups that have members, unlike a new pool that takes over from an old one.
    established: BTreeSet<Group<'a>>,
    /// The groups whose machines return under their own names, so that their surge nodes are temporary.
    reimaged: BTreeSet<Group<'a>>,
    /// Whether a surge node has replaced a node.
    has_surged: bool,
    down_timeout: Duration,
}

impl<'a> Matcher<'a> {
    fn new(
        sync: &'a NodeSync<'a>,
        cluster: &'a ClusterState,
        added: &'a BTreeSet<NodeName>,
        now: Stamp,
    ) -> Self {
        let mut established = BTreeSet::new();
        let mut reimaged = BTreeSet::new();
        let mut renamed = BTreeSet::new();
        let mut has_surged = false;
        for track in sync.fleet.tracks.values().filter(|track| !track.is_extra) {
            established.insert(group(track));
            if track.replaces.is_some() {
                renamed.insert(group(track));
                has_surged |= track.arrival.is_some();
            } else if track.start.uid != track.now.uid {
                reimaged.insert(group(track));
            }
        }

        reimaged.retain(|group| !renamed.contains(group));
        let down_timeout = sync.timings.down_timeout();
        Self { sync, cluster, now, added, established, reimaged, has_surged, down_timeout }
    }

    /// Returns the names of removed nodes with those of their replacements, earliest removal first within a
    /// zone.
    fn pairs(&self) -> Vec<(NodeName, NodeName)> {
        let mut spares: Vec<&NodeTracker> =
            self.sync.fleet.surge_nodes().filter(|track| track.is_spare()).collect();
        let mut unmatched: Vec<&NodeTracker> = self.sync.awaiting_replacement().collect();
        unmatched.sort_by_key(|track| track.since);

        let mut pairs = Vec::new();
        // The first round keeps an early removal from taking the only spare in another node's zone.
        for needs_same_zone in [true, false] {
            for old in std::mem::take(&mut unmatched) {
                match self.best_spare(old, &spares, needs_same_zone) {
                    Some(index) => pairs.push((old.name.clone(), spares.remove(index).name.clone())),
                    None => unmatched.push(old),
                }
            }
        }
        pairs
    }

    /// Returns the index of the spare that most likely replaces `old`.
    fn best_spare(&self, old: &NodeTracker, spares: &[&NodeTracker], needs_same_zone: bool) -> Option<usize> {
        let is_candidate =
            |new: &NodeTracker| (!needs_same_zone || new.zone == old.zone) && self.fits(old, new);
        let candidates = spares.iter().enumerate().filter(|(_, new)| is_candidate(new));
        candidates.min_by_key(|(_, new)| Rank::new(old, new)).map(|(index, _)| index)
    }

    /// Returns whether `new` may be taken for the replacement of `old` now.
    fn fits(&self, old: &NodeTracker, new: &NodeTracker) -> bool {
        let has_waited = |delay: Duration| old.has_been_gone_for(delay.min(self.down_timeout), self.now);
        if new.role != old.role {
            return false;
        }
        if new.pool != old.pool && self.established.contains(&group(new)) {
            // The new node comes from a scale-up of another pool, unless it has not been labeled yet.
            return new.pool.is_none() && has_waited(DOUBTFUL_MATCH_DELAY);
        }

        // A node that joins while another is missing is its replacement.
        if self.added.contains(&new.name) {
            return true;
        }
        // The old node is expected back under its own name.
        if self.reimaged.contains(&group(old)) {
            return false;
        }

        // AKS reimages a node under its name and deletes the surge node afterward.
        let is_aks =
            self.cluster.nodes.get(&new.name).is_some_and(|row| row.labels.contains_key(AKS_POOL_LABEL));
        if is_aks && new.pool == old.pool && !old.is_karpenter_update && !self.has_surged {
            return has_waited(self.down_timeout);
        }
        !self.is_doubtful(old, new) || has_waited(DOUBTFUL_MATCH_DELAY)
    }

    /// Returns whether `new`, which joined before `old` was removed, may have joined for another reason.
    fn is_doubtful(&self, old: &NodeTracker, new: &NodeTracker) -> bool {
        // Karpenter starts the replacement before it removes a node.
        if old.is_karpenter_update {
            return false;
        }
        let target = self.sync.facts.target;
        let is_scale_up = matches!(target, UpdateTarget::Version(_))
            && !target.is_met(new)
            && old.now.has_same_software(&new.now);
        // It may replace a node in its own zone that was removed before the watch started.
        let is_late = new.arrival.is_none_or(|arrival| Some(arrival.at) >= self.sync.facts.stage.began());
        let is_stray = is_late && old.zone.is_some() && new.zone.is_some() && old.zone != new.zone;
        is_scale_up || (is_stray && !self.has_surged)
    }
}

/// Adds, removes and pairs the trackers of a fleet.
pub(crate) struct NodeSync<'a> {
    pub fleet: &'a mut Fleet,
    pub timings: &'a mut Timings,
    pub deleted: &'a mut DeletedNodes,
    pub facts: Facts<'a>,
    /// Whether more pods are pending than before the update.
    pub has_more_pending_pods: bool,
}

impl NodeSync<'_> {
    /// Brings the set of tracked nodes in line with the cluster.
    pub(crate) fn run(&mut self, now: Stamp, cluster: &ClusterState, entries: &mut Entries) {
        let is_gone = |track: &&NodeTracker| !track.is_gone && !cluster.nodes.contains_key(&track.name);
        let removed: Vec<NodeName> =
            self.fleet.tracks.values().filter(is_gone).map(|track| track.name.clone()).collect();
        if !removed.is_empty() {
            let is_updating = self.facts.stage.is_rolling() && !self.facts.is_incidental(self.fleet);
            let surges = SurgeVersions::of(self.fleet);
            for name in &removed {
                self.handle_removed(name, is_updating, &surges, now, entries);
            }
        }

        let mut added: BTreeSet<NodeName> = BTreeSet::new();
        for row in cluster.nodes.values() {
            if let Some(track) = self.fleet.tracks.get_mut(&row.name).filter(|track| !track.is_retired) {
                // A node with the same name may have been created again.
                track.is_gone = false;
            } else if self.facts.selects(row) && !self.reclaim(row, now, cluster, entries) {
                self.add_surge_node(row, Some(Arrival { at: now, is_observed: true }), now);
                added.insert(row.name.clone());
            }
        }

        if self.awaiting_replacement().next().is_some() {
            let pairs = Matcher::new(self, cluster, &added, now).pairs();
            for (old, new) in pairs {
                self.replace(&old, &new, added.remove(&new), now, entries);
            }
            self.retire_scaled_down_nodes(now, entries);
            self.forget_nodes_of_other_pools(now, entries);
        }
        entries.extend(added.iter().filter_map(|name| Some(self.fleet.tracks.get(name)?.joined_entry())));
    }

    fn awaiting_replacement(&self) -> impl Iterator<Item = &NodeTracker> {
        self.fleet.tracks.values().filter(|track| track.is_gone && !track.is_retired)
    }

    /// Keeps a removed node as gone if the update has removed it, so that a replacement is expected.
    /// Otherwise forgets it.
    fn handle_removed(
        &mut self,
        name: &NodeName,
        is_updating: bool,
        surges: &SurgeVersions,
        now: Stamp,
        entries: &mut Entries,
    ) {
        let Some(track) = self.fleet.tracks.get_mut(name) else { return };
        let is_included = !track.is_skipped || track.role != Role::Worker;
        let is_part_of_update = if track.phase.is_unfinished() {
            is_included || track.had_cordon
        } else if track.marks.is_surplus || track.was_unready {
            // An autoscaler or a repair has removed it.
            false
        } else {
            (is_updating && is_included) || surges.differ_from(track)
        };

        // A provider deletes the Node of a lost machine only once it is not Ready.
        let is_deliberate =
            track.readiness == Readiness::Ready && !track.is_in_other_pool && !track.marks.is_surplus;
        let is_drained = track.phase.is_unfinished() && track.had_cordon;
        self.deleted.add(name.clone(), now, is_part_of_update && (is_drained || is_deliberate));

        if is_part_of_update && !track.is_extra {
            track.is_gone = true;
            track.abandon_drain(now);
            return;
        }

        entries.push(track.removed_entry(now));
        self.fleet.tracks.remove(name);
    }

    fn add_surge_node(&mut self, row: &NodeRow, arrival: Option<Arrival>, now: Stamp) {
        let mut track = NodeTracker::new(row, now);
        track.is_extra = true;
        track.arrival = arrival;
        track.was_unready = !row.is_ready();
        track.was_cordoned = row.cordoned;
        self.fleet.tracks.insert(row.name.clone(), track);
    }

    /// Continues the update of the removed node `old` under the name `new`.
    fn replace(&mut self, old: &NodeName, new: &NodeName, is_new: bool, now: Stamp, entries: &mut Entries) {
        let (Some(mut track), Some(surge)) = (self.fleet.tracks.remove(old), self.fleet.tracks.remove(new))
        else {
            return;
        };
        track.replaces.get_or_insert_with(|| old.clone());
        track.name = surge.name;
        track.arrival = surge.arrival.filter(|_| !is_new);
        track.is_gone = false;
        track.was_cordoned = false;
        track.has_earlier_cordon = false;
        entries.push(track.timeline_entry(
            now,
            TimelineEvent::Added,
            format!("{new} probably replaced {old}"),
        ));
        self.fleet.tracks.insert(new.clone(), track);
    }

    /// Hands an update back to a removed node that has returned under its own name. Its supposed replacement
    /// is a surge node again. Returns whether `row` is such a node.
    fn reclaim(&mut self, row: &NodeRow, now: Stamp, cluster: &ClusterState, entries: &mut Entries) -> bool {
        if !self.facts.stage.is_rolling() {
            return false;
        }

        let stands_in = |track: &&NodeTracker| {
            track.replaces.as_ref() == Some(&row.name)
                && track.updates + u32::from(track.phase.is_unfinished()) <= 1
        };
        let Some(surge) =
            self.fleet.tracks.values().find(stands_in).and_then(|track| cluster.nodes.get(&track.name))
        else {
            return false;
        };
        let Some(mut track) = self.fleet.tracks.remove(&surge.name) else { return false };

        self.add_surge_node(surge, track.arrival.take(), now);
        self.timings.samples.retain(|sample| sample.node != surge.name);
        track.name = row.name.clone();
        track.replaces = None;

        if !track.phase.is_unfinished() {
            track.phase = NodePhase::Down;
            track.updates = 0;
            track.took = None;
            track.baseline = track.start.clone();
        }

        let text = format!("{} joined again; {} is a surge node", row.name, surge.name);
        entries.push(track.timeline_entry(now, TimelineEvent::Added, text));
        self.fleet.tracks.insert(row.name.clone(), track);
        true
    }

    /// Such a node is awaited for a while, because it may be the first of the update's next pool.
    fn forget_nodes_of_other_pools(&mut self, now: Stamp, entries: &mut Entries) {
        let is_due =
            |track: &NodeTracker| track.has_left_another_pool() && track.has_been_gone_for(NODE_PHASE, now);
        let due: Vec<NodeName> =
            self.awaiting_replacement().filter(|it| is_due(it)).map(|it| it.name.clone()).collect();
        for name in due {
            entries.extend(self.fleet.tracks.remove(&name).map(|track| track.removed_entry(now)));
        }
    }

    /// Stops waiting for the replacement of nodes that an autoscaler removed. In a rolling update, such a
    /// node is done once no more pods are pending than before.
    fn retire_scaled_down_nodes(&mut self, now: Stamp, entries: &mut Entries) {
        let is_due =
            |track: &&NodeTracker| track.may_be_scaled_down() && track.has_been_gone_for(POD_MOVE, now);
        let due: Vec<NodeName> =
            self.awaiting_replacement().filter(is_due).map(|track| track.name.clone()).collect();
        if due.is_empty() {
            return;
        }

        let is_roll = self.facts.is_recognized(self.fleet);
        // Pending pods mean that the autoscaler will still add a node.
        if is_roll && self.has_more_pending_pods {
            return;
        }

        for name in &due {
            let Some(mut track) = self.fleet.tracks.remove(name) else { continue };
            entries.push(track.removed_entry(now));
            if is_roll {
                track.is_retired = true;
                track.phase = NodePhase::Done;
                track.done_at = Some(track.since);
                track.took = track.entered.map(|entered| track.since.since(entered));
                track.updates += 1;
                self.fleet.tracks.insert(name.clone(), track);
            }
        }
    }
}

impl NodeTracker {
    /// Returns whether a surge node is there to stay, and is not being updated or removed itself.
    fn is_spare(&self) -> bool {
        !self.is_gone
            && !self.phase.is_unfinished()
            && !self.marks.is_surplus
            && !self.marks.has_karpenter_taint
    }

    /// Returns whether a removed node has been missing for longer than `delay`, or for so long that it counts
    /// as failed.
    fn has_been_gone_for(&self, delay: Duration, now: Stamp) -> bool {
        self.phase == NodePhase::Failed || self.phase == NodePhase::Down && self.time_in_phase(now) > delay
    }

    pub(crate) fn joined_entry(&self) -> TimelineEntry {
        let at = self.arrival.map_or(self.since, |arrival| arrival.at);
        self.timeline_entry(at, TimelineEvent::Added, format!("{} joined", self.name))
    }

    fn removed_entry(&self, at: Stamp) -> TimelineEntry {
        let tool = if self.marks.is_interrupted {
            Some("its provider")
        } else if self.marks.is_surplus {
            Some("cluster-autoscaler")
        } else if self.is_karpenter_update {
            Some("Karpenter")
        } else {
            None
        };
        let subject = if self.is_extra && tool.is_none() { "surge node " } else { "" };
        let text = format!("{subject}{} was removed{}", self.name, prefixed(" by ", tool));
        self.timeline_entry(at, TimelineEvent::Removed, text)
    }
}
