//! Separates the cordons that a tool has found from those that it has set.
//!
//! kured leaves a node cordoned if it was so before. Such a node is done once the tool has let go of it, and its
//! earlier drain is no part of the update.

use crate::base::time::Stamp;
use crate::cluster::actor::Actor;
use crate::cluster::node::NodeRow;
use crate::cluster::state::ClusterState;
use crate::cluster::update_tool::UpdateTool;
use crate::observe::timing::WATCH_LAG;
use crate::observe::watched_update::extent::driver::is_rolling_tool;
use crate::observe::watched_update::extent::fleet::Fleet;
use crate::observe::watched_update::{NodePhase, NodeTracker, UpdateMarkers};

/// Marks the cordons that are older than a tool's work. `has_tool` is whether one was already known to drive
/// the update. Returns whether a node that seemed to be in progress is waiting again.
pub(crate) fn separate(fleet: &mut Fleet, has_tool: bool, now: Stamp, cluster: &ClusterState) -> bool {
    if !fleet.tracks.values().any(is_undecided) {
        return false;
    }

    let arrival = if has_tool { None } else { tool_arrival(fleet, now, cluster) };
    let is_other_cordon_new =
        cluster.nodes.values().any(|row| is_newly_cordoned(row, fleet) && !has_run(row));

    let is_any_marked = fleet.tracks.values().any(|track| track.marks.to_come.is_some());

    let mut has_reset = false;
    for track in fleet.tracks.values_mut().filter(|track| is_undecided(track)) {
        let Some(row) = cluster.nodes.get(&track.name).filter(|row| row.cordoned) else { continue };
        let first_seen = if track.phase.is_unfinished() { track.entered } else { Some(track.since) };
        let cordoned_at = row.cordon.as_ref().and_then(|note| note.since).or(first_seen);
        let precedes = |start: Option<Stamp>| {
            cordoned_at.zip(start).is_some_and(|(at, start)| at.plus(WATCH_LAG) < start)
        };

        let is_claim = |actor: &&Actor| is_rolling_tool(actor) && actor.node.as_ref() == Some(&track.name);
        let claims: Vec<&Actor> = cluster.actors.iter().filter(is_claim).collect();
        let cordoned_by = row.cordon.as_ref().and_then(UpdateTool::of_cordon);
        let is_tools_own = claims.iter().any(|claim| UpdateTool::from_id(&claim.tool) == cordoned_by);
        let is_left_by_run = track.is_single_node_run && is_finished_run(row, cluster);

        let is_earlier = if claims.is_empty() {
            let is_at_rest = track.may_be_draining() && track.load.leaving == 0;
            let has_other_work = arrival.is_some() || is_any_marked || is_other_cordon_new;
            if is_left_by_run {
                // No tool has set such a cordon, so it does not matter when the tool arrived.
                track.marks.to_come.is_some() || (is_at_rest && has_other_work)
            } else {
                is_at_rest && precedes(arrival)
            }
        } else {
            // `None` sorts first, so a claim without a time proves nothing.
            is_left_by_run
                || (!is_tools_own && precedes(claims.iter().map(|claim| claim.since).min().flatten()))
        };

        if is_earlier {
            has_reset |= track.may_be_draining();
            keep_cordon(track);
        }
    }
    has_reset
}

fn is_undecided(track: &NodeTracker) -> bool {
    track.is_unschedulable && !track.marks.blocks_scheduling && !track.has_earlier_cordon && !track.is_gone
}

fn keep_cordon(track: &mut NodeTracker) {
    track.was_cordoned = true;
    track.has_earlier_cordon = true;
    track.is_single_node_run = false;
    track.midway = false;
    if track.may_be_draining() {
        track.phase = NodePhase::Waiting;
        track.entered = None;
        track.spent.clear();
        track.had_cordon = false;
        track.has_drained = false;
        track.has_evidence = false;
        track.is_block_reported = false;
    }
}

/// Returns when a tool began to work on the watched nodes, if this observation shows that.
fn tool_arrival(fleet: &Fleet, now: Stamp, cluster: &ClusterState) -> Option<Stamp> {
    let is_watched = |actor: &&Actor| actor.node.as_ref().is_some_and(|node| fleet.tracks.contains_key(node));
    let claims = cluster.actors.iter().filter(|actor| is_rolling_tool(actor)).filter(is_watched);
    if let Some(since) = claims.map(|claim| claim.since).min() {
        return since;
    }

    // Claims are polled, so a marker or a cordon can be seen first.
    let shows_tool = |row: &NodeRow| {
        let is_newly_marked = fleet
            .tracks
            .get(&row.name)
            .is_some_and(|track| track.marks.to_come.is_none() && UpdateMarkers::of(row).to_come.is_some());
        let is_by_tool =
            row.cordon.as_ref().and_then(UpdateTool::of_cordon).is_some_and(UpdateTool::is_rolling);
        is_newly_marked || (is_by_tool && is_newly_cordoned(row, fleet))
    };
    cluster.nodes.values().any(shows_tool).then_some(now)
}

fn is_newly_cordoned(row: &NodeRow, fleet: &Fleet) -> bool {
    row.cordoned && fleet.tracks.get(&row.name).is_some_and(|track| !track.is_unschedulable)
}

fn has_run(row: &NodeRow) -> bool {
    row.cordon.as_ref().is_some_and(|note| note.run.is_some())
}

/// Returns whether a pitstop run has set the cordon, and no longer holds the lock.
fn is_finished_run(row: &NodeRow, cluster: &ClusterState) -> bool {
    let Some(run) = row.cordon.as_ref().and_then(|note| note.run.as_ref()) else { return false };
    cluster.lock.as_ref().is_none_or(|lock| lock.run.as_ref() != Some(run))
}
