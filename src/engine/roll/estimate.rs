//! Estimates the duration of a roll from earlier runs, or from fixed defaults if there are none.

use crate::domain::plan::{Kind, StepKind};
use crate::domain::roll::{PauseRole, Roll, RollAction, RollGroup, RollView};
use crate::domain::run::{RunState, RunView};
use crate::domain::text::count;
use crate::domain::time::{Stamp, brief};
use crate::domain::window::{Opening, Windows};
use crate::engine::journal::{self, Record};
use crate::engine::settings::Settings;
use serde::Serialize;
use std::time::Duration;

/// Default duration of a whole reboot run, for a control-plane node and for a worker.
const ASSUMED_REBOOT: (Duration, Duration) = (Duration::from_mins(6), Duration::from_mins(5));
const ASSUMED_DRAIN: Duration = Duration::from_mins(2);
/// Number of most recent runs that an estimate is based on.
const NEWEST: usize = 50;

/// The estimated duration of one node run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
pub struct NodePace {
    #[serde(rename = "each_seconds", with = "crate::domain::time::seconds")]
    pub each: Duration,
    /// Number of runs measured. Zero if `each` is a default.
    pub measured: usize,
}

/// The estimated duration of a roll.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct RollEstimate {
    pub control_plane: NodePace,
    pub worker: NodePace,
    #[serde(rename = "total_seconds", with = "crate::domain::time::seconds")]
    pub total: Duration,
    /// A one-line summary of the estimate.
    pub words: String,
    /// Describes whether the roll fits the maintenance window. `None` if there is no window or it is always open.
    pub window: Option<String>,
    pub fits: bool,
}

/// The estimated duration of a node run for each role, based on the journals.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct ExpectedPaces {
    control_plane: NodePace,
    worker: NodePace,
}

/// Estimates the duration of a node run for each role.
pub(super) fn expected(settings: &Settings, roll: &Roll) -> ExpectedPaces {
    let (masters, workers) = measured(settings, roll);
    let drains = roll.options.action == RollAction::DrainOnly;
    let assumed = if drains { (ASSUMED_DRAIN, ASSUMED_DRAIN) } else { ASSUMED_REBOOT };
    ExpectedPaces { control_plane: pace(masters, assumed.0), worker: pace(workers, assumed.1) }
}

/// Returns the expected duration of the next node run for `role`, with a description of its basis.
///
/// Uses the longest such run in this roll, or the historical estimate if none has finished.
pub(super) fn takes(
    roll: &RollView,
    view: &RunView,
    role: PauseRole,
    earlier: &ExpectedPaces,
) -> (Duration, String) {
    let is_done = |step: usize| view.steps.get(step).is_some_and(|step| step.state.is_done());
    let of_role = roll.turns.iter().filter(|turn| turn.group.role() == role && is_done(turn.step));
    let longest = of_role.filter_map(|turn| Some(turn.ended?.since(turn.began?))).max();
    if let Some(span) = longest.filter(|span| !span.is_zero()) {
        return (span, format!("up to {} in this roll", brief(span)));
    }
    let pace = if role == PauseRole::ControlPlane { earlier.control_plane } else { earlier.worker };
    (pace.each, format!("about {}", said(pace)))
}

/// Estimates the total duration of `roll`, including pauses, and checks it against the maintenance window.
pub fn estimate(settings: &Settings, roll: &Roll, now: Stamp) -> RollEstimate {
    let ExpectedPaces { control_plane, worker } = expected(settings, roll);
    let options = &roll.options;
    let of = |group: RollGroup| roll.turns.iter().filter(|turn| turn.group == group).count();
    let (masters, canaries, others) =
        (of(RollGroup::ControlPlane), of(RollGroup::Canary), of(RollGroup::Workers));
    let together = options.max_unavailable.of(canaries + others);
    let rounds = others.div_ceil(together);
    let times = |each: Duration, many: usize| each.saturating_mul(u32::try_from(many).unwrap_or(u32::MAX));
    let total = times(control_plane.each + options.control_plane_interval, masters)
        + times(worker.each + options.canary_pause.max(options.node_interval), canaries)
        + times(worker.each + options.node_interval, rounds);
    let mut parts = Vec::new();
    if masters > 0 {
        parts.push(format!("{} at {}", count(masters, "control-plane node"), said(control_plane)));
    }
    if canaries + others > 0 {
        let at_a_time = if together > 1 { format!(", {together} at a time,") } else { String::new() };
        parts.push(format!("{}{at_a_time} at {}", count(canaries + others, "worker"), said(worker)));
    }
    let words = format!("about {} with the pauses: {}", brief(total), parts.join(", "));
    let (fits, window) = window(&settings.timing.windows, now, total);
    RollEstimate { control_plane, worker, total, words, window, fits }
}

fn said(pace: NodePace) -> String {
    match pace.measured {
        0 => format!("{} (assumed: no such run is on record)", brief(pace.each)),
        1 => format!("{} (one run measured)", brief(pace.each)),
        many => format!("{} (median of {many} runs)", brief(pace.each)),
    }
}

fn pace(mut durations: Vec<Duration>, assumed: Duration) -> NodePace {
    durations.sort();
    match durations.len() {
        0 => NodePace { each: assumed, measured: 0 },
        many => NodePace { each: durations[many / 2], measured: many },
    }
}

/// Returns the durations of recent successful runs of the same kind, for control-plane nodes and for workers.
fn measured(settings: &Settings, roll: &Roll) -> (Vec<Duration>, Vec<Duration>) {
    let (kind, mark, command) = match &roll.options.action {
        RollAction::Reboot => (Kind::Reboot, StepKind::Reboot, None),
        // A drain within a roll includes the validation step that follows it.
        RollAction::DrainOnly => (Kind::Drain, StepKind::Components, None),
        RollAction::Command(name) => (Kind::Reboot, StepKind::Command, Some(name)),
        RollAction::Upgrade(_) => (Kind::Reboot, StepKind::Kubeadm, None),
    };
    let is_alike = |record: &Record| {
        let has_step =
            record.view.as_ref().is_some_and(|view| view.steps.iter().any(|step| step.step.kind == mark));
        has_step && command.is_none_or(|name| record.checkpoint.serviced.as_ref() == Some(name))
    };
    let records = journal::list_all(&settings.state_dir).into_iter().flatten();
    let of_kind = records.filter(|record| {
        record.header.kind == kind
            && record.header.context == settings.context
            && record.header.nodes.len() == 1
            && record.later.is_empty()
            && record.state() == RunState::Done
            && is_alike(record)
    });
    let (mut masters, mut workers) = (Vec::new(), Vec::new());
    for view in of_kind.filter_map(|record| record.view).take(NEWEST) {
        let Some(ended) = view.ended else { continue };
        let took = ended.since(view.started);
        if is_master(&view) { masters.push(took) } else { workers.push(took) }
    }
    (masters, workers)
}

/// Returns whether the run serviced a control-plane node, as indicated by an applicable backup step.
fn is_master(view: &RunView) -> bool {
    let has = |kind: StepKind| {
        view.steps.iter().any(|step| step.step.kind == kind && step.step.not_applicable.is_none())
    };
    has(StepKind::Backup)
}

/// Returns whether a roll of length `total` fits the maintenance window, with a message unless the window is always
/// open.
fn window(windows: &Windows, now: Stamp, total: Duration) -> (bool, Option<String>) {
    match windows.at(now) {
        Opening::Always => (true, None),
        Opening::Open(closes) if now.plus(total) <= closes.at => {
            (true, Some(format!("fits the maintenance window, which closes at {}", closes.clock)))
        }
        Opening::Open(closes) => {
            let left = brief(closes.at.since(now));
            let words = format!(
                "does not fit the maintenance window, which closes at {} in {left}: then it waits for a decision",
                closes.clock
            );
            (false, Some(words))
        }
        closed @ Opening::Closed { .. } => (false, Some(closed.words())),
    }
}
