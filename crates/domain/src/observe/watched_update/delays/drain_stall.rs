//! Finds the PDB or pod that holds up a node's drain.
//!
//! These causes show in the present state of the cluster, so the time in which it was not observed counts too.

use super::stall::Stall;
use crate::base::text::prefixed;
use crate::base::time::{Stamp, format_duration};
use crate::observe::block_log::BlockLog;
use crate::observe::timing::{POD_MOVE, QUIET};
use crate::observe::watched_update::NodeTracker;

pub(crate) fn drain_stall(track: &NodeTracker, earlier: &BlockLog, now: Stamp) -> Option<Stall> {
    budget_stall(track, earlier, now)
        .or_else(|| returning_stall(track, now))
        .or_else(|| tool_pod_stall(track, now))
        .or_else(|| terminating_stall(track, now))
        .or_else(|| holdout_stall(track, now))
}

fn budget_stall(track: &NodeTracker, earlier: &BlockLog, now: Stamp) -> Option<Stall> {
    let block = track.load.blocking()?;
    // A PDB can look permanent although an unknown operator moves its pods.
    let has_passed_soon = earlier.blocks().iter().any(|other| {
        other.budget == block.budget && other.until < block.since && other.until.since(other.since) <= QUIET
    });
    let may_pass = block.permanent_reason.is_none() || has_passed_soon;
    if may_pass && (block.is_on_time(now) || now.since(block.since) <= POD_MOVE) {
        return None;
    }

    let why = format!("{} is {}, {}", track.name, track.phase, block.describe());
    Some(Stall::of_node(track, block.since, why).caused_by(block))
}

fn returning_stall(track: &NodeTracker, now: Stamp) -> Option<Stall> {
    let returning = track.load.returning.find(now)?;
    Some(Stall::of_node(
        track,
        returning.since,
        format!("{} is draining, but {}", track.name, returning.text),
    ))
}

/// Returns a stall if the pod with which the tool works on the node is failing.
fn tool_pod_stall(track: &NodeTracker, now: Stamp) -> Option<Stall> {
    let pod = track.tool_pod.as_ref()?;
    let since = pod.since.map_or(track.since, |since| since.max(track.since));
    if now.since(since) <= QUIET {
        return None;
    }

    let why = format!("{} is {}, and {}", track.name, track.phase, pod.describe());
    Some(Stall::of_node(track, since, why))
}

fn terminating_stall(track: &NodeTracker, now: Stamp) -> Option<Stall> {
    let (pod, deadline) = track.load.lingering.as_ref()?;
    let overdue = now.since(*deadline);
    if overdue <= POD_MOVE {
        return None;
    }

    let why = format!(
        "{} is draining; {pod} is still Terminating {} after its grace period{}",
        track.name,
        format_duration(overdue),
        prefixed(", held by the finalizer ", track.load.finalizer.as_ref())
    );
    Some(Stall::of_node(track, *deadline, why))
}

/// Returns a stall if only a pod remains whose annotation forbids its disruption.
fn holdout_stall(track: &NodeTracker, now: Stamp) -> Option<Stall> {
    let holdout = track.load.holdout.as_ref()?;
    let have_others_left = track.is_karpenter_update && !track.is_only_cordoned() && track.load.leaving == 0;
    if !have_others_left || now.since(track.moved) <= QUIET {
        return None;
    }

    let wait = if holdout.runs_to_completion { "let it finish, or " } else { "it does not finish, so " };
    let why = format!("{} still runs {holdout}; {wait}remove that annotation", track.name);
    Some(Stall::of_node(track, track.moved, why))
}
