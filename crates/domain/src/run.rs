//! A run as it goes: its events, and the view that they add up to (console, command line and report share it).

mod result;
pub mod text;
mod view;
mod watched;

pub use result::{later, result, told_result};
#[cfg(test)]
pub(crate) use view::sample;
pub use view::{RunView, StepState, StepView};
pub use watched::Watched;

use super::change::{Change, TemporaryChange};
use super::checklist::ExpectedComponent;
use super::found::LeftDifference;
use super::gate::{Gate, GateId};
use super::ids::{BudgetKey, NodeName, OpId, PodKey, RunId};
use super::plan::{Plan, Step};
use super::probe::{Moment, ProbeReading};
use super::remedy::Waiting;
use super::report::Report;
use super::roll::PauseRole;
use super::time::Stamp;
use super::window::Opening;
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum RunState {
    Waiting,
    Running,
    Paused,
    /// A step failed; the run waits for a decision, or was left so.
    Failed,
    Interrupted,
    Done,
    /// Ended early by the engineer; what was changed has been undone as far as it can be.
    Aborted,
}

impl RunState {
    pub fn word(self) -> &'static str {
        match self {
            Self::Waiting => "waiting",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Failed => "failed",
            Self::Interrupted => "interrupted",
            Self::Done => "done",
            Self::Aborted => "aborted",
        }
    }

    /// As the end of a sentence about a run that is over.
    pub fn verb(self) -> &'static str {
        match self {
            Self::Failed => "failed",
            Self::Interrupted => "was interrupted",
            Self::Aborted => "was aborted",
            Self::Done => "is done",
            Self::Waiting | Self::Running | Self::Paused => "is not over",
        }
    }

    /// Whether the run is over (nothing more will happen without a new command line or `resume`).
    pub fn is_over(self) -> bool {
        matches!(self, Self::Done | Self::Aborted | Self::Interrupted)
    }
}

/// Why a step was not done.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Skip {
    /// The engineer left it out: what it would have put back is still as it was.
    LeftOut,
    /// There was nothing to do, or it does not apply; in words.
    Needless(String),
}

const LEFT_OUT: &str = "skipped by hand";

impl Skip {
    pub fn words(&self) -> &str {
        match self {
            Self::LeftOut => LEFT_OUT,
            Self::Needless(words) => words,
        }
    }
}

impl From<String> for Skip {
    fn from(words: String) -> Self {
        if words == LEFT_OUT { Self::LeftOut } else { Self::Needless(words) }
    }
}

impl From<Skip> for String {
    fn from(skip: Skip) -> Self {
        skip.words().to_owned()
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// As planned; what was achieved, in words.
    Done(String),
    Warned(String),
    /// Not done, and why that is right (nothing to do, does not apply, skipped by the engineer).
    Skipped(Skip),
    Failed(Report),
    Aborted,
}

impl Outcome {
    /// Not done, as there is nothing to do; why, in words.
    pub fn needless(words: impl Into<String>) -> Self {
        Self::Skipped(Skip::Needless(words.into()))
    }

    pub fn left_out() -> Self {
        Self::Skipped(Skip::LeftOut)
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub text: String,
    pub done: Option<u64>,
    pub total: Option<u64>,
    /// Pods that were let go or are gone: those that still stop within their grace are among them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<u64>,
    pub deadline: Option<Stamp>,
    /// One line per thing that is waited for (a pod and why), what needs a look first.
    #[serde(default)]
    pub items: Vec<String>,
    /// One line per thing that ended and is still of interest (a pod that went, and where its replacement runs).
    #[serde(default)]
    pub ended: Vec<String>,
    /// The pods that may not go yet because of a budget.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<BudgetWait>,
}

/// A pod that waits for the room of a budget.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetWait {
    pub node: NodeName,
    pub pod: PodKey,
    pub budget: BudgetKey,
    pub why: String,
    pub waiting: Waiting,
}

/// What an engineer (or `--yes`) tells a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunCommand {
    /// Confirm the step that waits (its index, so that a late key cannot confirm another).
    Confirm(usize),
    /// The same for a step that asks for a name.
    Named {
        step: usize,
        name: String,
    },
    /// Go on by itself until something is not green.
    Automatic,
    /// Stop after the present step; back to step by step.
    Pause,
    Retry,
    Skip,
    Abort,
    /// Take a gate that is not open for open, in this run and for a reason. What makes a reboot unsafe cannot be
    /// accepted ([`unacceptable`](super::gate::unacceptable)).
    Accept {
        /// Index of the step that read it (so that a late answer cannot accept for another).
        step: usize,
        gate: GateId,
        reason: String,
    },
    Settle(Duration),
    Interval {
        role: PauseRole,
        #[serde(rename = "quiet_seconds", with = "super::time::seconds")]
        quiet: Duration,
    },
    /// Put a node of a roll to the end of the queue (the index of its turn): what was begun on it is put back first.
    Postpone(usize),
    /// End after the step under way, so that somebody else can go on with the run.
    HandOver,
    /// To the run of the node whose turn has this index.
    Turn {
        step: usize,
        order: Box<RunCommand>,
    },
    Extend {
        /// Its index (so that a late key cannot extend another).
        step: usize,
        by: Duration,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum RunChange {
    Planned {
        plan: Plan,
    },
    State {
        state: RunState,
        automatic: bool,
    },
    StepStarted {
        step: usize,
        /// 1 for the first time.
        attempt: u32,
    },
    Progressed {
        step: usize,
        progress: Progress,
    },
    GateRead {
        step: usize,
        gate: Gate,
    },
    /// From here on the step's irrevocable request may have arrived: told right before it is sent.
    Asked {
        step: usize,
    },
    /// A change that an undo takes back or makes is about to be asked for, or was made. The journal has lines of its own for that.
    Recorded {
        step: usize,
        what: Change,
        is_made: bool,
        /// The new state of a patch command. An event that has one is journaled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        patch: Option<crate::change::PatchState>,
    },
    Deleted {
        step: usize,
        pods: Vec<PodKey>,
    },
    Noted {
        step: usize,
        text: String,
        warn: bool,
    },
    StepEnded {
        step: usize,
        outcome: Outcome,
        /// How long it took, in milliseconds.
        took_ms: u64,
    },
    /// Somebody decided something about the run; what is done by itself has no such event.
    Decided {
        step: usize,
        order: RunCommand,
        /// Who: `user@host`.
        by: String,
    },
    #[serde(rename = "foretold")]
    Forecast {
        step: usize,
        pods: Vec<PodForecast>,
    },
    #[serde(rename = "owes")]
    Borrowed {
        #[serde(rename = "debts")]
        borrowed: Vec<TemporaryChange>,
    },
    Resumed {
        /// Who: `user@host`.
        by: String,
        /// How that was confirmed: `key`, `typed` or `flag`.
        confirmed: String,
        /// Whether it is only to put things back.
        aborts: bool,
        /// The run so far, for who has not heard it; the journal needs none.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        view: Option<Box<RunView>>,
    },
    /// The world was read again at the end: each thing as it was found and as it is left.
    Compared {
        differences: Vec<LeftDifference>,
    },
    /// The run does not go on by itself any more, and why.
    Held {
        /// Index of the step that now waits.
        step: usize,
        why: String,
    },
    Window {
        opening: Opening,
    },
    TurnBegan {
        /// Index of the turn in the plan of the roll.
        step: usize,
        #[serde(rename = "child_run")]
        run: RunId,
    },
    /// What the run of a node told. The journal of that run holds it, not that of the roll.
    Child {
        /// Index of the turn in the plan of the roll.
        step: usize,
        child: Box<RunEvent>,
    },
    /// The nodes to come stand in another order, or fewer are to come.
    Queued {
        /// Indices of their turns, the next one first.
        queue: Vec<usize>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        postponed: Option<usize>,
        /// Why, in words; empty = as planned.
        #[serde(default)]
        why: String,
    },
    /// What a roll waits for before the next node, in words; empty = for nothing but the nodes that are under way.
    Paced {
        text: String,
        #[serde(default)]
        until: Option<Stamp>,
        /// Index of the turn that a confirmation begins.
        #[serde(default)]
        next: Option<usize>,
    },
    /// How the probes are doing, about every second. Not kept in the journal.
    Probed {
        probes: Vec<ProbeReading>,
    },
    Measured {
        moment: Moment,
        /// One by one; at the end their words are about the whole run.
        probes: Vec<ProbeReading>,
    },
    Counted {
        step: usize,
        /// One by one; after the maintenance with what was counted before it.
        components: Vec<ExpectedComponent>,
    },
    /// Undoing begins: steps that will be carried out, appended to the plan.
    Undoing {
        steps: Vec<Step>,
    },
    Finished {
        state: RunState,
        /// What was changed and is left so, in words; empty = as it was found.
        left: Vec<String>,
        /// For each of these the change that is open, where it could be looked up; empty = an earlier version did not tell.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        open: Vec<Option<Change>>,
    },
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodForecast {
    pub pod: PodKey,
    pub words: String,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEvent {
    pub op: OpId,
    pub run: RunId,
    pub at: Stamp,
    #[serde(flatten)]
    pub change: RunChange,
}
