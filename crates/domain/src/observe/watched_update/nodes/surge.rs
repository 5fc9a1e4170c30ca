//! Tracks surge nodes, which join before the node that they may replace is removed.
//!
//! A new node may just as well come from a scale-up, so it is no evidence of an update and does not count as
//! progress. It stays apart until it replaces a node, is removed again or turns out to be an ordinary node.

use crate::base::ids::{NodeName, Text};
use crate::base::time::Stamp;
use crate::cluster::state::ClusterState;
use crate::cluster::update_tool::UpdateTool;
use crate::observe::timing::NODE_UPDATE;
use crate::observe::watched_update::extent::facts::Facts;
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::observe::FORGET_AFTER;
use crate::observe::watched_update::{IdentityChange, NodeTracker, Role, UpdateStage, UpdateTarget};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Nodes that are created this close together belong to one surge.
const SURGE_SPREAD: Duration = Duration::from_mins(2);

/// When a surge node joined the cluster.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Arrival {
    pub(crate) at: Stamp,
    /// Whether the node was seen to join. Otherwise it is only presumed to be a surge node, because of its
    /// age.
    pub(crate) is_observed: bool,
}

/// The kubelet versions of the surge nodes, by role and pool.
pub(super) struct SurgeVersions(BTreeSet<(Role, Option<String>, Text)>);

impl SurgeVersions {
    pub(crate) fn of(fleet: &Fleet) -> Self {
        let known = fleet.surge_nodes().filter(|track| !track.now.version.is_empty());
        Self(known.map(|track| (track.role, track.pool.clone(), track.now.version.clone())).collect())
    }

    /// Returns whether a surge node in the pool of `track` runs another version, which a scale-up would not
    /// cause.
    pub(super) fn differ_from(&self, track: &NodeTracker) -> bool {
        let version = &track.now.version;
        let differs = |(role, pool, other): &(Role, Option<String>, Text)| {
            *role == track.role && *pool == track.pool && other != version
        };
        !version.is_empty() && self.0.iter().any(differs)
    }
}

/// Presumes at the first observation that the newest nodes of each pool are surge nodes, if they have
/// just joined.
pub(crate) fn presume_surge_nodes(fleet: &mut Fleet, now: Stamp, cluster: &ClusterState) {
    // kops usually removes a node first, so a new node has already replaced one.
    if fleet
        .tracks
        .values()
        .any(|track| track.marks.tool().and_then(UpdateTool::from_id) == Some(UpdateTool::Kops))
    {
        return;
    }
    let Some(oldest) = fleet.tracks.values().filter_map(|track| track.created).min() else { return };

    let mut pools: BTreeMap<(Role, Option<&str>), Vec<&NodeTracker>> = BTreeMap::new();
    for track in fleet.tracks.values() {
        pools.entry((track.role, track.pool.as_deref())).or_default().push(track);
    }

    let mut surges: Vec<(NodeName, Stamp)> = Vec::new();
    for tracks in pools.values() {
        let updating = || tracks.iter().filter(|track| track.midway);
        let cordons = updating().filter_map(|track| cluster.nodes.get(&track.name)?.cordon.as_ref()?.since);
        let started = cordons.min().unwrap_or(now);
        let idle = tracks.iter().filter(|track| !track.midway && track.marks.to_come.is_none());
        let mut recent: Vec<(&NodeName, Stamp)> =
            idle.filter_map(|track| Some((&track.name, track.created?))).collect();
        recent.retain(|(_, at)| started.since(*at) < NODE_UPDATE && at.since(oldest) > NODE_UPDATE);
        recent.sort_by_key(|(_, at)| Reverse(*at));

        let newest = recent.first().map_or(now, |(_, at)| *at);
        let together = recent.iter().filter(|(_, at)| newest.since(*at) < SURGE_SPREAD).count();
        recent.truncate(together.max(updating().count()));
        surges.extend(recent.into_iter().map(|(name, at)| (name.clone(), at)));
    }

    for (name, at) in surges {
        if let Some(track) = fleet.tracks.get_mut(&name) {
            track.is_extra = true;
            track.arrival = Some(Arrival { at, is_observed: false });
        }
    }
}

/// Turns the surge nodes that prove to be ordinary nodes into members.
pub(crate) fn promote_surge_nodes(fleet: &mut Fleet, facts: Facts<'_>, now: Stamp) {
    if fleet.surge_nodes().next().is_none() {
        return;
    }

    let members = || fleet.tracks.values().filter(|track| !track.is_extra);
    let is_quiet = !(members().any(|track| track.phase.is_unfinished())
        || (facts.stage.is_rolling() && facts.is_recognized(fleet)));
    let has_updates = members().any(|track| track.updates > 0);
    let outdated = outdated_versions(fleet, facts);
    for track in fleet.tracks.values_mut().filter(|track| track.is_extra) {
        let joined = track.arrival.map_or(track.since, |arrival| arrival.at);
        // A surge node is drained before its removal, which happens after the other nodes are done or in
        // a rollback.
        let (may_be_temporary, idle_since) = match facts.stage {
            UpdateStage::Idle => (false, joined),
            UpdateStage::Rolling { .. } => (has_updates || fleet.has_surge_evidence, joined),
            UpdateStage::Ended { at, .. } => (joined <= at, joined.max(at)),
        };

        let is_ordinary = if track.phase.is_unfinished() {
            track.is_single_node_run || (track.had_cordon && !may_be_temporary)
        } else {
            (track.just_ended && !track.has_crashed()) || (is_quiet && now.since(idle_since) > FORGET_AFTER)
        };

        if is_ordinary || track.marks.to_come.is_some() || outdated.contains(&track.now.version) {
            track.is_extra = false;
            track.arrival = None;
        }
    }
}

/// Returns the kubelet versions that the update is known to replace.
fn outdated_versions(fleet: &Fleet, facts: Facts<'_>) -> BTreeSet<Text> {
    let has_upgraded =
        |track: &NodeTracker| track.updates > 0 && track.changed.contains(&IdentityChange::Version);
    let outdated: BTreeSet<&Text> = if let Some(version) = &facts.args.to_version {
        let target = UpdateTarget::Version(version.clone());
        fleet.surge_nodes().filter(|track| !target.is_met(track)).map(|track| &track.now.version).collect()
    } else if facts.stage.is_rolling() {
        let upgraded = fleet.tracks.values().filter(|track| has_upgraded(track));
        let is_target = |version: &Text| matches!(facts.target, UpdateTarget::Version(to) if version == to);
        upgraded.map(|track| &track.start.version).filter(|version| !is_target(version)).collect()
    } else {
        BTreeSet::new()
    };
    outdated.into_iter().filter(|version| !version.is_empty()).cloned().collect()
}

/// Counts a cordon as evidence of an update if a surge node with another version is waiting to take over.
pub(crate) fn note_surge_evidence(fleet: &mut Fleet) {
    let versions = SurgeVersions::of(fleet);
    let is_cordoned = |track: &&NodeTracker| {
        track.phase.is_active() && track.had_cordon && !track.is_single_node_run && !track.marks.is_surplus
    };
    let mut cordoned = fleet.tracks.values().filter(|track| !track.is_extra).filter(is_cordoned);
    fleet.has_surge_evidence |= cordoned.any(|track| versions.differ_from(track));
}
