//! Determines whether a rolling update is progressing, quiet or stuck.

use super::{NodePhase, Stall, WatchedUpdate};
use crate::base::text::pluralize;
use crate::base::time::{Stamp, format_duration};
use crate::observe::timing::{POD_MOVE, QUIET};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Whether a rolling update is making progress.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UpdatePace {
    Idle,
    Moving,
    /// Nothing has changed recently, but no timeout has expired. Contains a description.
    Quiet(String),
    Stuck(Stall),
    /// The API server has been unreachable since the given time.
    Blind(Stamp),
}

/// Returns the pace of the update at `now`.
pub(super) fn pace(update: &WatchedUpdate, now: Stamp) -> UpdatePace {
    if !update.is_rolling() {
        return UpdatePace::Idle;
    }
    if !update.coverage.is_live {
        return UpdatePace::Blind(update.coverage.live.unwrap_or_default());
    }
    if let Some(stall) = update.stalls(now).into_iter().next() {
        return UpdatePace::Stuck(stall);
    }

    if let Some(idle) = update.idle_for(now) {
        let pending = pluralize(update.fleet.totals().pending(), "node");
        let state = if update.knows_pending_nodes() { "pending" } else { "not updated" };
        return UpdatePace::Quiet(format!(
            "idle for {}: {pending} {state}{}",
            format_duration(idle),
            delay_suffix(update)
        ));
    }

    let busy = update.fleet.active();
    let joined = update.fleet.surge_nodes().filter_map(|track| Some(track.arrival?.at)).max();
    let moved = update.fleet.totals().moved.max(joined).unwrap_or_default();
    let quiet = now.since(moved);
    if quiet < QUIET
        || busy.is_empty() && update.fleet.totals().pending() == 0 && update.awaits_applications(now)
    {
        return UpdatePace::Moving;
    }

    let typically = |stats: Option<(Duration, Duration)>| {
        stats.map(|(median, _)| format!(" (typically {})", format_duration(median))).unwrap_or_default()
    };
    let activity = match busy.iter().find(|track| track.standstill.is_some()).or(busy.first()) {
        None => format!("between nodes{}{}", typically(update.timings.interval(None)), delay_suffix(update)),
        Some(track) if track.load.leaving > 0 || track.standstill.is_some() => {
            format!("{} has {}", track.name, update.status_detail(track, now))
        }
        Some(track) if track.phase == NodePhase::Back => {
            format!("{} is {}", track.name, update.status_detail(track, now))
        }
        Some(track) => {
            let span = format_duration(track.time_in_phase(now));
            let typical = typically(update.timings.phase_duration(track.phase));
            format!("{} has been {} for {span}{typical}", track.name, track.phase)
        }
    };
    let observed =
        if busy.is_empty() && !update.census.unready_critical.is_empty() { "" } else { " observed" };
    UpdatePace::Quiet(format!("no progress{observed} for {}: {activity}", format_duration(quiet)))
}

/// Formats a suffix that lists the unready critical pods, or returns an empty string if there are none.
fn delay_suffix(update: &WatchedUpdate) -> String {
    match update.census.unready_critical.as_slice() {
        [] => String::new(),
        pods => format!("; the next node may be waiting for {}", pods.join(", ")),
    }
}

/// Returns for how long nodes have been pending with none in progress, if that is more than a short pause.
pub(super) fn idle_for(update: &WatchedUpdate, now: Stamp) -> Option<Duration> {
    let totals = update.fleet.totals();
    let is_between_nodes = totals.pending() > 0 && update.fleet.unfinished().next().is_none();
    let idle = update.coverage.gaps.observed_time(totals.changed?, now);
    (update.is_rolling() && is_between_nodes && update.is_recognized() && idle >= POD_MOVE * 2)
        .then_some(idle)
}
