//! Run history read from the journals, and the typical step durations derived from it.

use crate::Model;
use pitstop_domain::time::format_rounded;
use pitstop_domain::upgrade::PastUpgrade;
use pitstop_domain::{RunId, RunState, Stamp, StepKind, StepState, StepView};
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A step counts as slow once it has run this many times its typical duration.
const SLOW_FACTOR: u64 = 3;
/// How long a boot may take before it counts as slow, if no typical duration is known.
const DEFAULT_SLOW_BOOT: Duration = Duration::from_mins(3);
/// Typical durations shorter than this are ignored.
const MIN_TYPICAL_DURATION: Duration = Duration::from_secs(5);

/// A summary of the journals of earlier runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunHistory {
    /// The median duration of each kind of step in the current context.
    pub usual: Vec<(StepKind, Duration)>,
    /// Recent runs, newest first.
    pub runs: Vec<PastRun>,
    #[serde(default)]
    pub upgrades: Vec<PastUpgrade>,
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

fn typical_duration(model: &Model, view: &StepView) -> Option<Duration> {
    let entry = model.known.past.usual.iter().find(|(kind, _)| *kind == view.step.kind);
    entry.map(|(_, typical)| *typical).filter(|typical| *typical >= MIN_TYPICAL_DURATION)
}

/// Returns the typical duration of a step as a label, such as `usually 30 s`.
pub fn typical_duration_label(model: &Model, view: &StepView) -> Option<String> {
    Some(format!("typically {}", format_rounded(typical_duration(model, view)?)))
}

/// Returns a warning if a running step is taking much longer than usual and may need attention.
pub fn slow_step_warning(model: &Model, view: &StepView) -> Option<String> {
    let StepState::Running(since) = view.state else { return None };
    let elapsed = model.now.since(since);
    let Some(typical) = typical_duration(model, view) else {
        return (view.step.kind == StepKind::Back && elapsed >= DEFAULT_SLOW_BOOT).then(|| "slow".to_owned());
    };
    let factor = elapsed.as_secs() / typical.as_secs().max(1);
    (factor >= SLOW_FACTOR).then(|| format!("{factor}x slower than usual"))
}
