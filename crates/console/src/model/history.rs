//! Run history read from the journals, and the typical step durations derived from it.

use super::Model;
use pitstop_domain::health::upgrade::PastUpgrade;
use pitstop_domain::observe::block_log::BlockTotal;
use pitstop_domain::run::progress::{Estimate, TypicalDurations};
use pitstop_domain::{RunId, RunState, RunView, Stamp, StepKind, StepState, StepView};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A step counts as slow once it has run this many times its typical duration.
const SLOW_FACTOR: u64 = 3;
/// How long a boot may take before it counts as slow, if no typical duration is known.
const DEFAULT_SLOW_BOOT: Duration = Duration::from_mins(3);
/// Shorter typical durations count as this long, so that a brief delay is not reported.
const MIN_TYPICAL_DURATION: Duration = Duration::from_secs(5);

/// A summary of the journals of earlier runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunHistory {
    /// The step durations of earlier runs in the current context.
    #[serde(default)]
    pub typical: TypicalDurations,
    /// Recent runs, newest first.
    pub runs: Vec<PastRun>,
    #[serde(default)]
    pub upgrades: Vec<PastUpgrade>,
    /// The PDBs that have blocked in the current context, longest total first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub blockers: Vec<BlockTotal>,
}

/// An entry in the run history.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastRun {
    pub run: RunId,
    /// The display title, such as `reboot cp-2`.
    pub title: String,
    pub context: String,
    pub state: RunState,
    /// When the run started.
    pub at: Stamp,
    /// The total duration, or `None` if the run has not ended.
    pub took: Option<Duration>,
}

/// Returns how long a step of `run` typically takes.
pub fn typical_duration(model: &Model, run: &RunView, view: &StepView) -> Estimate {
    model.known.history.typical.of_step(view.step.kind, run.is_on_control_plane())
}

/// Returns a warning if a running step is taking much longer than usual and may need attention. There is none
/// while the whole cluster is unreachable, because the step may have finished unobserved.
pub fn slow_step_warning(model: &Model, run: &RunView, view: &StepView) -> Option<String> {
    let StepState::Running(since) = view.state else { return None };
    let is_held = view.step.kind == StepKind::Reboot && !view.request_sent;
    if is_held
        || view.step.kind == StepKind::NodeRun
        || run.keeps_surge()
        || crate::status::phase::is_isolated(model)
    {
        return None;
    }

    let elapsed = model.now.since(since);
    let typical = typical_duration(model, run, view);
    if !typical.is_measured {
        let is_slow = view.step.kind == StepKind::Back && elapsed >= DEFAULT_SLOW_BOOT;
        return is_slow.then(|| "slower than expected".to_owned());
    }

    let factor = elapsed.as_secs() / typical.duration.max(MIN_TYPICAL_DURATION).as_secs();
    (factor >= SLOW_FACTOR).then(|| format!("{factor}x slower than usual"))
}

/// Returns whether a step has taken so long, or its node is so broken, that the estimate of the run no longer
/// holds.
pub fn has_outrun_estimate(model: &Model, run: &RunView) -> bool {
    crate::status::service::with_node_runs(run).any(|run| {
        let Some(view) = run
            .current()
            .and_then(|index| run.steps.get(index))
            .filter(|view| view.step.kind != StepKind::NodeRun)
        else {
            return false;
        };
        let typical = typical_duration(model, run, view).duration;
        view.elapsed(model.now) > typical + typical / 2 + MIN_TYPICAL_DURATION
            || view.step.node.as_ref().is_some_and(|node| model.known.startups.broken(node).is_some())
    })
}
