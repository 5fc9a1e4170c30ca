//! Estimates the duration of a roll from earlier runs, or from fixed defaults if there are none.

use crate::{Record, Settings, journal};
use pitstop_domain::roll::PauseRole;
use pitstop_domain::text::pluralize;
use pitstop_domain::time::format_duration;
use pitstop_domain::window::Windows;
use pitstop_domain::{
    Kind, Roll, RollAction, RollGroup, RollView, RunState, RunView, Stamp, StepKind, StepView, WindowState,
};
use serde::Serialize;
use std::time::Duration;

/// Default duration of a whole reboot run, for a control-plane node and for a worker.
const ASSUMED_REBOOT: (Duration, Duration) = (Duration::from_mins(6), Duration::from_mins(5));
const ASSUMED_DRAIN: Duration = Duration::from_mins(2);
/// Number of most recent runs that an estimate is based on.
const MAX_SAMPLES: usize = 50;

/// The estimated duration of one node run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct NodeEstimate {
    #[serde(rename = "each_seconds", with = "pitstop_domain::time::seconds")]
    pub each: Duration,
    /// Number of runs measured. Zero if `each` is a default.
    pub measured: usize,
}

/// The estimated duration of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RollEstimate {
    pub control_plane: NodeEstimate,
    pub worker: NodeEstimate,
    #[serde(rename = "total_seconds", with = "pitstop_domain::time::seconds")]
    pub total: Duration,
    /// A one-line summary of the estimate.
    #[serde(rename = "words")]
    pub summary: String,
    /// Describes whether the roll fits the maintenance window. `None` if there is no window or it is always open.
    pub window: Option<String>,
    pub fits: bool,
}

/// The estimated duration of a node run for each role, based on the journals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct RoleEstimates {
    control_plane: NodeEstimate,
    worker: NodeEstimate,
}

/// Estimates the duration of a node run for each role.
pub(super) fn estimate_by_role(settings: &Settings, roll: &Roll) -> RoleEstimates {
    let (control_planes, workers) = historical_durations(settings, roll);
    let is_drain_only = roll.options.action == RollAction::DrainOnly;
    let assumed = if is_drain_only { (ASSUMED_DRAIN, ASSUMED_DRAIN) } else { ASSUMED_REBOOT };
    RoleEstimates {
        control_plane: median_or_default(control_planes, assumed.0),
        worker: median_or_default(workers, assumed.1),
    }
}

/// Returns the expected duration of the next node run for `role`, with a description of its basis.
///
/// Uses the longest such run in this roll, or the historical estimate if none has finished.
pub(super) fn estimate_next_run(
    roll: &RollView,
    view: &RunView,
    role: PauseRole,
    historical: &RoleEstimates,
) -> (Duration, String) {
    let is_done = |step: usize| view.steps.get(step).is_some_and(|step| step.state.is_done());
    let of_role = roll.node_runs.iter().filter(|node| node.group.role() == role && is_done(node.step));
    let longest = of_role.filter_map(|node| Some(node.ended?.since(node.began?))).max();
    if let Some(duration) = longest.filter(|duration| !duration.is_zero()) {
        return (duration, format!("up to {} in this roll", format_duration(duration)));
    }
    let estimate = if role == PauseRole::ControlPlane { historical.control_plane } else { historical.worker };
    (estimate.each, format!("about {}", describe_estimate(estimate)))
}

/// Estimates the total duration of `roll`, including pauses, and checks it against the maintenance window.
pub fn estimate_roll(settings: &Settings, roll: &Roll, now: Stamp) -> RollEstimate {
    let RoleEstimates { control_plane, worker } = estimate_by_role(settings, roll);
    let options = &roll.options;
    let group_size = |group: RollGroup| roll.nodes.iter().filter(|node| node.group == group).count();
    let (control_planes, canaries, others) =
        (group_size(RollGroup::ControlPlane), group_size(RollGroup::Canary), group_size(RollGroup::Workers));
    let concurrency = options.max_unavailable.resolve(canaries + others);
    let rounds = others.div_ceil(concurrency);
    let times =
        |each: Duration, factor: usize| each.saturating_mul(u32::try_from(factor).unwrap_or(u32::MAX));
    let total = times(control_plane.each + options.control_plane_interval, control_planes)
        + times(worker.each + options.canary_pause.max(options.node_interval), canaries)
        + times(worker.each + options.node_interval, rounds);
    let mut parts = Vec::new();
    if control_planes > 0 {
        parts.push(format!(
            "{} at {}",
            pluralize(control_planes, "control-plane node"),
            describe_estimate(control_plane)
        ));
    }
    if canaries + others > 0 {
        let at_a_time = if concurrency > 1 { format!(", {concurrency} at a time,") } else { String::new() };
        let worker_count = pluralize(canaries + others, "worker");
        parts.push(format!("{worker_count}{at_a_time} at {}", describe_estimate(worker)));
    }
    let summary = format!("about {} including pauses: {}", format_duration(total), parts.join(", "));
    let (fits, window) = check_window(&settings.timing.windows, now, total);
    RollEstimate { control_plane, worker, total, summary, window, fits }
}

fn describe_estimate(estimate: NodeEstimate) -> String {
    match estimate.measured {
        0 => format!("{} (default, no previous runs)", format_duration(estimate.each)),
        1 => format!("{} (based on 1 run)", format_duration(estimate.each)),
        samples => format!("{} (median of {samples} runs)", format_duration(estimate.each)),
    }
}

fn median_or_default(mut durations: Vec<Duration>, assumed: Duration) -> NodeEstimate {
    durations.sort();
    match durations.len() {
        0 => NodeEstimate { each: assumed, measured: 0 },
        samples => NodeEstimate { each: durations[samples / 2], measured: samples },
    }
}

/// Returns the durations of recent successful runs of the same kind, for control-plane nodes and for workers.
fn historical_durations(settings: &Settings, roll: &Roll) -> (Vec<Duration>, Vec<Duration>) {
    let (kind, marker_step, command) = match &roll.options.action {
        RollAction::Reboot => (Kind::Reboot, StepKind::Reboot, None),
        // A drain within a roll includes the validation step that follows it.
        RollAction::DrainOnly => (Kind::Drain, StepKind::Components, None),
        RollAction::Command(name) => (Kind::Reboot, StepKind::Command, Some(name)),
        RollAction::Upgrade(_) => (Kind::Reboot, StepKind::Kubeadm, None),
    };
    let is_comparable = |record: &Record| {
        let has_step =
            record.view.iter().flat_map(|view| &view.steps).any(|step| step.step.kind == marker_step);
        has_step && command.is_none_or(|name| record.checkpoint.serviced.as_ref() == Some(name))
    };
    let records = journal::list_all(&settings.state_dir).into_iter().flatten();
    let of_kind = records.filter(|record| {
        record.header.kind == kind
            && record.header.context == settings.context
            && record.header.nodes.len() == 1
            && record.later_headers.is_empty()
            && record.state() == RunState::Done
            && is_comparable(record)
    });
    let (mut control_planes, mut workers) = (Vec::new(), Vec::new());
    for view in of_kind.filter_map(|record| record.view).take(MAX_SAMPLES) {
        let Some(ended) = view.ended else { continue };
        let elapsed = ended.since(view.started);
        // Only a control-plane node has an applicable backup step.
        let is_backup =
            |step: &StepView| step.step.kind == StepKind::Backup && step.step.not_applicable.is_none();
        if view.steps.iter().any(is_backup) { control_planes.push(elapsed) } else { workers.push(elapsed) }
    }
    (control_planes, workers)
}

/// Returns whether a roll of length `total` fits the maintenance window, with a message unless the window is always
/// open.
fn check_window(windows: &Windows, now: Stamp, total: Duration) -> (bool, Option<String>) {
    match windows.state_at(now) {
        WindowState::Always => (true, None),
        WindowState::Open(closes) if now.plus(total) <= closes.at => {
            (true, Some(format!("fits the maintenance window, which closes at {}", closes.clock)))
        }
        WindowState::Open(closes) => {
            let remaining = format_duration(closes.at.since(now));
            let message = format!(
                "exceeds the maintenance window, which closes at {} (in {remaining}); the roll will pause then",
                closes.clock
            );
            (false, Some(message))
        }
        closed @ WindowState::Closed { .. } => (false, Some(closed.describe())),
    }
}
