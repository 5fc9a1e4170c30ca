//! Determines whether a rolling update is progressing, quiet or stuck.

use crate::base::text::{abbreviate, pluralize};
use crate::base::time::{Stamp, format_duration};
use crate::observe::timing::{NODE_PHASE, NODE_UPDATE, POD_MOVE, QUIET};
use crate::observe::watched_update::{NodePhase, NodeTracker, Stall, WatchedUpdate};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Whether a rolling update is making progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdatePace {
    Idle,
    Moving,
    /// Nothing has changed for longer than usual, but no timeout has expired. Contains a description.
    Quiet(String),
    Stuck(Stall),
    /// The API server has been unreachable since the given time.
    Blind(Stamp),
}

/// Returns the pace of the update at `now`.
pub(crate) fn pace(update: &WatchedUpdate, now: Stamp) -> UpdatePace {
    if !update.is_rolling() {
        return UpdatePace::Idle;
    }
    if !update.coverage.is_live {
        return UpdatePace::Blind(update.coverage.live.unwrap_or_default());
    }
    if let Some(stall) = update.stalls(now).into_iter().next() {
        return UpdatePace::Stuck(stall);
    }

    // A pause is ordinary if the earlier ones were as long.
    let usual_pause = update.timings.interval(None).map_or(Duration::ZERO, |(_, p90)| p90);
    if let Some(idle) = update.idle_for(now).filter(|idle| *idle > usual_pause * 2) {
        let pending = pluralize(update.fleet.totals().pending(), "node");
        let state = if update.knows_pending_nodes() { "pending" } else { "not updated" };
        let idle = format_duration(idle);
        return UpdatePace::Quiet(format!("idle for {idle}: {pending} {state}{}", delay_suffix(update)));
    }

    let joined = update.fleet.surge_nodes().filter_map(|track| Some(track.arrival?.at)).max();
    let quiet =
        update.coverage.gaps.observed_time(update.fleet.totals().changed.max(joined).unwrap_or(now), now);
    // Some tools cordon all nodes at once, and then work on one.
    let mut busy = update.fleet.active();
    if !busy.iter().all(|track| track.is_only_cordoned()) {
        busy.retain(|track| !track.is_only_cordoned());
    }

    let Some(track) = busy.into_iter().find(|track| quiet >= usual_silence(update, track)) else {
        return UpdatePace::Moving;
    };
    let detail = update.status_detail(track, now);
    UpdatePace::Quiet(format!("no progress on {} for {}: {detail}", track.name, format_duration(quiet)))
}

/// Returns for how long a node may show no progress in its phase.
fn usual_silence(update: &WatchedUpdate, track: &NodeTracker) -> Duration {
    match (&*track.standstill, update.timings.phase_duration(track.phase), track.phase) {
        _ if update.fleet.awaits_removal(track) => NODE_UPDATE,
        (Some(standstill), ..) if standstill.is_blocked || track.phase == NodePhase::Draining => QUIET,
        (_, Some((_, p90)), _) => (p90 * 2).max(POD_MOVE),
        (_, None, NodePhase::Down | NodePhase::Back) => NODE_PHASE,
        (_, None, _) => POD_MOVE * 2,
    }
}

/// Formats a suffix with what may keep the next node from starting, if anything shows that.
fn delay_suffix(update: &WatchedUpdate) -> String {
    let pending: Vec<&NodeTracker> = update.fleet.counted().filter(|track| track.is_pending()).collect();
    if pending.iter().all(|track| track.was_cordoned) {
        return format!(
            "; cordoned before the update: {}",
            abbreviate(pending.iter().map(|track| &track.name), 3)
        );
    }
    match update.census.unready_critical.as_slice() {
        [] => String::new(),
        pods => format!("; the next node may be waiting for {}", pods.join(", ")),
    }
}

/// Returns for how long nodes have been pending with none in progress, if that is more than a short pause.
pub(crate) fn idle_for(update: &WatchedUpdate, now: Stamp) -> Option<Duration> {
    let totals = update.fleet.totals();
    let is_between_nodes = totals.pending() > 0 && update.fleet.unfinished().next().is_none();
    let changed = totals.changed?;
    let idle = update.coverage.gaps.observed_time(changed.max(update.began().unwrap_or(changed)), now);
    (update.is_rolling() && is_between_nodes && update.is_recognized() && idle >= POD_MOVE * 2)
        .then_some(idle)
}
