//! Run history read from the journals, and the typical step durations derived from it.

use super::model::Model;
use crate::domain::ids::RunId;
use crate::domain::plan::StepKind;
use crate::domain::run::{RunState, StepState, StepView};
use crate::domain::time::{Stamp, spoken};
use crate::domain::upgrade::PastUpgrade;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// A step counts as slow once it has run this many times its typical duration.
const LATE: u64 = 3;
/// How long a boot may take before it counts as slow, if no typical duration is known.
const BOOT: Duration = Duration::from_mins(3);
/// Typical durations shorter than this are ignored.
const LEAST: Duration = Duration::from_secs(5);

/// A summary of the journals of earlier runs.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Past {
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

fn usual(model: &Model, view: &StepView) -> Option<Duration> {
    let known = model.known.past.usual.iter().find(|(kind, _)| *kind == view.step.kind);
    known.map(|(_, usual)| *usual).filter(|usual| *usual >= LEAST)
}

/// Returns the typical duration of a step as a label, such as `usually 30 s`.
pub fn usually(model: &Model, view: &StepView) -> Option<String> {
    Some(format!("usually {}", spoken(usual(model, view)?)))
}

/// Returns a warning if a running step is taking much longer than usual and may need attention.
pub fn lateness(model: &Model, view: &StepView) -> Option<String> {
    let StepState::Running(since) = view.state else { return None };
    let took = model.now.since(since);
    let Some(usual) = usual(model, view) else {
        return (view.step.kind == StepKind::Back && took >= BOOT).then(|| "takes long".to_owned());
    };
    let times = took.as_secs() / usual.as_secs().max(1);
    (times >= LATE).then(|| format!("takes {times} times as long as usual"))
}
