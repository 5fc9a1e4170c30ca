//! Determines which nodes a rolling update includes.
//!
//! Tools process roles in order and node pools one at a time, so a role or pool that an update passes by is
//! not waited for. It is included as soon as the update reaches it.

use super::facts::Facts;
use super::fleet::Fleet;
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::state::ClusterState;
use crate::observe::watched_update::{NodePhase, NodeTracker, Role, UpdateStage, UpdateTarget};
use std::collections::BTreeSet;

impl NodeTracker {
    /// Returns whether someone is working on the node, as opposed to it being unexpectedly down.
    fn is_being_serviced(&self) -> bool {
        self.phase.is_unfinished()
            && (self.had_cordon || self.is_gone || self.baseline.differs_from(&self.now))
    }

    /// Returns whether the node shows that the update includes its pool.
    fn proves_pool(&self) -> bool {
        self.is_marked() || (self.phase == NodePhase::Done && !self.is_retired)
    }

    /// A drain can have any reason. Karpenter, for one, disrupts nodes of any pool at any time.
    fn suggests_pool(&self) -> bool {
        (self.is_being_serviced() || (self.updates > 0 && self.had_cordon)) && !self.is_karpenter_update
    }

    /// Returns whether the node was deleted although nothing shows that the update includes its pool.
    pub(crate) fn has_left_another_pool(&self) -> bool {
        self.is_gone && self.is_in_other_pool
    }
}

/// Marks the nodes that the update has passed by. Once it has ended, no further pool is included.
pub(crate) fn update_scope(fleet: &mut Fleet, facts: Facts<'_>, cluster: &ClusterState) {
    let has_ended = matches!(facts.stage, UpdateStage::Ended { .. });
    // kured reboots any node that needs it, in any order.
    let includes_all = facts.args.is_explicit() || facts.selector.is_some() || facts.driver.is_kured();
    let scope = Scope { facts, fleet };
    let first_role = scope.first_role();

    // A tool that runs on each node that it updates cannot reach the others.
    let has_agent = |track: &NodeTracker| {
        cluster
            .pods()
            .on_node(&track.name)
            .iter()
            .any(|pod| pod.is_daemon() && pod.application().contains("kured"))
    };
    let needs_agent =
        facts.driver.is_kured() && !facts.args.is_explicit() && fleet.tracks.values().any(has_agent);

    let pools = scope.pools();
    let is_open_ended = scope.is_open_ended();
    for track in fleet.tracks.values_mut() {
        let is_included = track.phase == NodePhase::Done
            || track.is_marked()
            || track.is_being_serviced()
            || track.is_held_back;
        let is_other_pool = track.role == Role::Worker && !pools.is_empty() && !pools.contains(&track.pool);
        let is_passed =
            if has_ended { track.is_skipped } else { !is_included && (is_other_pool || is_open_ended) };
        track.is_in_other_pool = is_other_pool && !includes_all && !track.is_karpenter_update;
        let is_leaving = track.marks.is_interrupted && track.phase != NodePhase::Done;
        let is_out_of_reach =
            needs_agent && track.phase == NodePhase::Waiting && !is_included && !has_agent(track);
        track.is_skipped =
            is_leaving || is_out_of_reach || ((is_passed || track.role < first_role) && !includes_all);
    }
}

/// The roles and pools that the update has reached or passed by.
#[derive(Clone, Copy)]
pub(crate) struct Scope<'a> {
    pub facts: Facts<'a>,
    pub fleet: &'a Fleet,
}

impl<'a> Scope<'a> {
    /// Returns the first role in which a node is not merely waiting.
    fn first_role(self) -> Role {
        let is_involved = |track: &&NodeTracker| {
            track.phase != NodePhase::Waiting || track.updates > 0 || track.is_marked()
        };
        let involved = self.fleet.tracks.values().filter(|track| !track.is_extra).filter(is_involved);
        involved.map(|track| track.role).min().unwrap_or(Role::ControlPlane)
    }

    /// Returns the worker pools that the update has reached. `None` stands for the nodes without a pool
    /// label.
    fn pools(self) -> BTreeSet<Option<String>> {
        let workers = || self.fleet.tracks.values().filter(|track| track.role == Role::Worker);
        // Until the update has shown where it works, its first drain is the only clue.
        let has_proof =
            workers().any(|track| track.is_marked() || (track.proves_pool() && track.updates > 0));
        let involved = workers().filter(|track| {
            !track.is_extra && (track.proves_pool() || (!has_proof && track.suggests_pool()))
        });
        let mut pools: BTreeSet<&Option<String>> = BTreeSet::new();
        pools.extend(involved.map(|track| &track.pool));
        // A surge node with the target version announces the next pool.
        if !pools.is_empty() && matches!(self.facts.target, UpdateTarget::Version(_)) {
            let surges = workers().filter(|track| track.is_extra && self.facts.target.is_met(track));
            pools.extend(surges.map(|track| &track.pool));
        }
        pools.into_iter().cloned().collect()
    }

    /// Returns whether only Karpenter is active, and nothing shows which other nodes it will replace.
    fn is_open_ended(self) -> bool {
        let touched = || self.fleet.tracks.values().filter(|track| !track.is_extra && track.is_touched());
        let has_new_software = |track: &NodeTracker| {
            track.updates > 0 && track.changed.iter().any(|change| change.is_software())
        };
        touched().any(|track| track.is_karpenter_update)
            && touched()
                .all(|track| (track.is_karpenter_update || !track.had_cordon) && !has_new_software(track))
    }

    /// Returns the nodes that the update has passed by and that do not match its target.
    pub fn skipped_nodes(self) -> impl Iterator<Item = &'a NodeTracker> {
        let skipped = self.fleet.tracks.values().filter(|track| track.is_skipped && !track.is_extra);
        // Other tools update the control plane separately, or cannot reach it.
        let covers_all_roles = self.facts.driver.is_kured();
        skipped.filter(move |track| {
            (covers_all_roles || track.role == Role::Worker) && track.phase != NodePhase::Done
        })
    }

    /// Describes the skipped nodes, such as `2 nodes in pool batch`.
    pub(crate) fn describe_skipped(self) -> Option<String> {
        let count = self.skipped_nodes().count();
        let pools: BTreeSet<&str> = self.skipped_nodes().filter_map(|track| track.pool.as_deref()).collect();
        let place = match pools.len() {
            0 => String::new(),
            _ if self.skipped_nodes().any(|track| track.pool.is_none()) => String::new(),
            1 => format!(" in pool {}", abbreviate(pools, 1)),
            _ => format!(" in pools {}", abbreviate(pools, 3)),
        };
        let has_workers = self.skipped_nodes().any(|track| track.role == Role::Worker);
        let noun = if has_workers { "node" } else { "control-plane node" };
        (count > 0).then(|| format!("{}{place}", pluralize(count, noun)))
    }

    /// Describes what may still follow although every included node is done, if anything.
    pub(crate) fn describe_final_wait(self) -> Option<String> {
        let skipped = if self.facts.driver.is_kured() { None } else { self.describe_skipped() };
        if let Some(skipped) = skipped {
            return Some(format!("waiting briefly in case the update continues with {skipped}"));
        }
        let is_presumed = |track: &NodeTracker| track.arrival.is_some_and(|arrival| !arrival.is_observed);
        let has_surge = self.fleet.tracks.values().any(|track| track.is_extra || is_presumed(track));
        has_surge.then(|| "waiting briefly for the number of nodes to settle".to_owned())
    }
}
