//! The events and commands of a run, and the view built from them that the console, CLI and report share.

pub mod absence;
mod caveat;
mod estimate;
#[cfg(test)]
pub(crate) mod fixtures;
mod hold;
mod monitoring;
pub mod note;
pub mod phase;
mod priority;
pub mod prompt;
pub mod step_view;
pub(super) mod summary;
pub mod text;
mod unanswered;
mod view;

pub use caveat::Caveat;
pub use estimate::{Estimate, RunEstimate, TypicalDurations};
pub use hold::{Hold, HoldReason};
pub use monitoring::Monitoring;
pub use phase::{PhaseState, PhaseView, RunPhase};
pub use priority::Priority;
pub use step_view::{StepState, StepView};
pub use summary::uncordon_reminder;
pub use unanswered::{ReportedHold, Unanswered};
pub use view::RunView;
#[cfg(test)]
pub(crate) use view::sample;

use super::change::Change;
use super::goal::GoalReport;
use super::plan::{Plan, Step};
use super::remote::Contact;
use super::roll::{Brake, PauseRole};
use super::state_diff::StateDiff;
use super::window::WindowState;
use crate::base::failure::Failure;
use crate::base::ids::{BudgetKey, NodeName, OpId, PodKey, RunId};
use crate::base::time::Stamp;
use crate::cluster::temporary_change::TemporaryChange;
use crate::health::checklist::ExpectedComponent;
use crate::health::gate::{Gate, GateId};
use crate::health::probe::{ProbeReading, ReportTrigger};
use crate::health::startup::HostLogLines;
use crate::observe::impact::OutageReport;
use crate::remedy::Waiting;
use note::NoteTopic;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

enum_table! {
    /// The lifecycle state of a run.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "lowercase")]
    pub enum RunState {
        Waiting => ("waiting", "has not finished"),
        Running => ("running", "has not finished"),
        Paused => ("paused", "has not finished"),
        /// A step failed. The run is waiting for a decision or ended in that state.
        Failed => ("failed", "failed"),
        Interrupted => ("interrupted", "was interrupted"),
        Done => ("done", "completed"),
        /// The user ended the run early, and its changes were undone as far as possible.
        Aborted => ("aborted", "was aborted"),
    }

    /// Returns the columns of the table: label, verb phrase.
    fn row(self) -> (&'static str, &'static str);
}

impl RunState {
    /// Returns the state's display name.
    pub fn label(self) -> &'static str {
        self.row().0
    }

    /// Returns a phrase that completes a sentence about the run, such as `was aborted`.
    pub fn verb_phrase(self) -> &'static str {
        self.row().1
    }

    /// Returns whether the run has ended and only a new command or `resume` can continue it.
    pub fn is_terminal(self) -> bool {
        matches!(self, Self::Done | Self::Aborted | Self::Interrupted)
    }
}

/// The reason why a step was skipped.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum SkipReason {
    /// The user skipped the step, so anything that it would have reverted is still in place.
    LeftOut,
    /// The step had nothing to do or does not apply. Contains the explanation.
    #[serde(rename = "Needless")]
    NotNeeded(String),
}

/// The serialized form of `SkipReason::LeftOut`.
const SKIPPED_BY_USER: &str = "skipped by hand";

impl SkipReason {
    /// Returns the reason as display text.
    pub fn message(&self) -> &str {
        match self {
            Self::LeftOut => "skipped by user",
            Self::NotNeeded(message) => message,
        }
    }
}

impl From<String> for SkipReason {
    fn from(message: String) -> Self {
        if message == SKIPPED_BY_USER { Self::LeftOut } else { Self::NotNeeded(message) }
    }
}

impl From<SkipReason> for String {
    fn from(skip: SkipReason) -> Self {
        match skip {
            SkipReason::LeftOut => SKIPPED_BY_USER.to_owned(),
            SkipReason::NotNeeded(message) => message,
        }
    }
}

/// The result of a step.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// The step succeeded. Contains a description of what it did.
    Done(String),
    Warned(String),
    /// The step had nothing to do, did not apply or was skipped by the user.
    Skipped(SkipReason),
    Failed(Failure),
    Aborted,
}

impl Outcome {
    /// Creates the outcome of a step that had nothing to do.
    pub fn not_needed(message: impl Into<String>) -> Self {
        Self::Skipped(SkipReason::NotNeeded(message.into()))
    }

    /// Creates the outcome of a step that the user skipped.
    pub fn skipped_by_user() -> Self {
        Self::Skipped(SkipReason::LeftOut)
    }
}

/// The progress of a running step.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub text: String,
    pub done: Option<u64>,
    pub total: Option<u64>,
    /// The number of pods that were evicted or are gone, including those still within their grace period.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub moved: Option<u64>,
    pub deadline: Option<Stamp>,
    /// One line for each item being waited for, such as a pod and the reason. Items that need attention come
    /// first.
    #[serde(default)]
    pub items: Vec<String>,
    /// One line for each finished item of interest, such as an evicted pod and where its replacement runs.
    #[serde(default)]
    pub ended: Vec<String>,
    /// The pods whose eviction a PDB currently blocks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub waits: Vec<BudgetWait>,
    /// Whether the host of a node that is awaited has responded in its new boot.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_host_up: bool,
    /// Every pod of a drain, those that need attention first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pods: Vec<PodProgress>,
    /// The lines of a host's log that explain the wait. Only the process that runs the step has them.
    #[serde(skip)]
    pub host_log: Option<Box<HostLogLines>>,
}

impl From<String> for Progress {
    fn from(text: String) -> Self {
        Self { text, ..Self::default() }
    }
}

/// The state of one pod in a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodProgress {
    pub pod: PodKey,
    pub status: EvictionStatus,
    /// The PDB that delays or blocks the eviction.
    pub budget: Option<BudgetKey>,
    /// What the pod is waiting for or, once it is gone, what became of its replacement.
    pub reason: String,
}

/// How far a pod's eviction has come, ordered from most to least in need of attention.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EvictionStatus {
    /// The eviction is refused, and waiting will not change that.
    Blocked,
    /// The pod is still terminating after its grace period.
    Stuck,
    /// The pod was terminating when the API server became unreachable.
    Unknown,
    Waiting,
    Evicting,
    Terminating,
    /// The pod is gone, and its replacement is not Ready yet.
    Replacing,
    /// The pod is gone, and there is no replacement left to wait for.
    Done,
}

/// A pod that is waiting for its PDB to allow a disruption.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BudgetWait {
    pub node: NodeName,
    pub pod: PodKey,
    pub budget: BudgetKey,
    pub why: String,
    pub waiting: Waiting,
}

/// A command sent to a run by the user or by `--yes`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum RunCommand {
    /// Confirms the waiting step. The index keeps a late key press from confirming a different step.
    Confirm(usize),
    /// Confirms a step that requires typing a name.
    Named {
        step: usize,
        name: String,
    },
    /// Continues without prompting until something needs attention.
    Automatic,
    /// Pauses after the current step and returns to step-by-step mode.
    Pause,
    /// Pauses a roll once its current nodes are done.
    PauseAfterNode,
    /// Checks again what stopped the run, or retries it, and continues automatically.
    Resume {
        /// The findings to accept for the rest of the run, as name and reason.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        accept: BTreeMap<String, String>,
    },
    /// Cordons and drains a node although a PDB blocks it, because a remedy is being applied.
    Unblock {
        node: NodeName,
        reason: String,
    },
    Retry,
    Skip,
    /// Records that a user on another machine left a pod on its node. The drain applies this, not the driver.
    SkipPod(crate::base::ids::PodKey),
    Abort,
    /// Overrides a failed check for this run, with a reason. Checks that make a reboot unsafe cannot be
    /// overridden.
    Accept {
        /// The index of the step that evaluated the check, so that a late response cannot apply to a
        /// different step.
        step: usize,
        gate: GateId,
        reason: String,
    },
    /// Sets the settle time.
    Settle(Duration),
    /// Sets the pause after each node of a role.
    Interval {
        role: PauseRole,
        #[serde(rename = "quiet_seconds", with = "crate::base::time::seconds")]
        quiet: Duration,
    },
    /// Undoes the started work on the node with this step index and moves it to the end of the roll's queue.
    Postpone(usize),
    /// Stops after the current step so that someone else can resume the run.
    HandOver,
    /// Forwards a command to the node run with this step index.
    #[serde(rename = "turn")]
    ForNode {
        step: usize,
        #[serde(rename = "order")]
        command: Box<RunCommand>,
    },
    /// Extends a step's timeout.
    Extend {
        /// The step index, so that a late key press cannot extend a different step.
        step: usize,
        by: Duration,
    },
}

/// The payload of a `RunEvent`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub enum RunChange {
    /// The first event. A roll with `--if-needed` emits it again once it has selected its nodes.
    Planned {
        plan: Plan,
    },
    State {
        state: RunState,
        automatic: bool,
    },
    StepStarted {
        step: usize,
        /// The attempt number, starting at 1.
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
    /// Emitted just before a step sends its irreversible request. From then on, the request may have been
    /// received.
    #[serde(rename = "asked")]
    RequestSent {
        step: usize,
        /// Whether this takes back the previous event, because the request never left. Versions that do not
        /// know the field keep assuming that it has.
        #[serde(default, rename = "withdrawn", skip_serializing_if = "std::ops::Not::not")]
        is_withdrawn: bool,
    },
    /// A change that is relevant for undo is about to be requested or has been made. The journal stores it in
    /// separate records.
    Recorded {
        step: usize,
        what: Change,
        is_made: bool,
        /// The new state of a patch command. An event that has one is journaled.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        patch: Option<crate::run::change::PatchState>,
    },
    Deleted {
        step: usize,
        pods: Vec<PodKey>,
    },
    /// The applications that the run has left without a Ready pod have changed. Not stored in the journal.
    Down {
        apps: Vec<String>,
        /// Those that were down before the run, by its baseline.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        broken_before: Vec<String>,
    },
    /// Pods have left these volumes behind.
    DataLost {
        step: usize,
        losses: Vec<crate::health::acceptance::DataLoss>,
    },
    Noted {
        step: usize,
        text: String,
        warn: bool,
        /// Whether this is a line of a command's output, which is never stored in the cluster.
        #[serde(default, rename = "output", skip_serializing_if = "std::ops::Not::not")]
        is_output: bool,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        topic: Option<NoteTopic>,
    },
    StepEnded {
        step: usize,
        outcome: Outcome,
        /// The step's duration in milliseconds.
        took_ms: u64,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        caveat: Option<Caveat>,
    },
    /// A user made a decision about the run. Automatic actions do not emit this event.
    Decided {
        step: usize,
        #[serde(rename = "order")]
        command: RunCommand,
        /// The user, as `user@host`.
        by: String,
    },
    #[serde(rename = "foretold")]
    Forecast {
        step: usize,
        pods: Vec<PodForecast>,
        /// The PDBs that will block each node. A roll omits the nodes that have none.
        #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
        blocks: BTreeMap<NodeName, Vec<ForecastBlock>>,
    },
    /// The set of temporary changes that must be reverted has changed.
    #[serde(rename = "owes")]
    TemporaryChanges {
        #[serde(rename = "debts")]
        changes: Vec<TemporaryChange>,
    },
    Resumed {
        /// The user, as `user@host`.
        by: String,
        /// How the resume was confirmed: `key`, `typed` or `flag`.
        confirmed: String,
        /// Whether the run was resumed only to undo its changes.
        aborts: bool,
        /// The state so far, for subscribers that missed the earlier events. The journal does not need it.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        view: Option<Box<RunView>>,
    },
    /// The current view of a run that another process drives. It replaces any earlier one, and is never
    /// journaled.
    Attached {
        view: Box<RunView>,
    },
    /// The contact with the process that drives the run has changed. Never journaled.
    Contact {
        contact: Contact,
    },
    /// The final state was compared with the state before the run.
    Compared {
        differences: Vec<StateDiff>,
    },
    /// The run stopped advancing automatically.
    Held {
        /// The index of the step that is now waiting.
        step: usize,
        why: String,
        #[serde(default)]
        reason: HoldReason,
        /// Whether `why` only repeats the outcome of a step, which has its own log entry.
        #[serde(default, skip_serializing_if = "std::ops::Not::not")]
        is_repeat: bool,
    },
    Window {
        opening: WindowState,
    },
    #[serde(rename = "turn_began")]
    NodeRunStarted {
        /// The index of the node's step in the roll's plan.
        step: usize,
        #[serde(rename = "child_run")]
        run: RunId,
    },
    /// An event of a node run. It is stored in that run's journal, not in the roll's.
    Child {
        /// The index of the node's step in the roll's plan.
        step: usize,
        child: Box<RunEvent>,
    },
    /// The queue of pending nodes was reordered or shortened.
    Queued {
        /// The step indices of the queued nodes, next first.
        queue: Vec<usize>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        postponed: Option<usize>,
        /// The finished canary, if its node was deleted before another worker started.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        removed_canary: Option<usize>,
        /// The reason for the change. Empty if it was planned.
        #[serde(default)]
        why: String,
    },
    /// The roll is waiting before the next node. `text` is empty if it only waits for running nodes.
    Paced {
        text: String,
        until: Option<Stamp>,
        /// The step index of the node that a confirmation starts.
        next: Option<usize>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        brake: Option<Brake>,
    },
    /// The latest probe readings, emitted about once per second. Not stored in the journal.
    Probed {
        probes: Vec<ProbeReading>,
    },
    Measured {
        moment: ReportTrigger,
        /// One reading per probe. At the end of the run, each summarizes the whole run.
        probes: Vec<ProbeReading>,
    },
    Counted {
        step: usize,
        /// One entry per component. After the maintenance, each includes its count from before.
        components: Vec<ExpectedComponent>,
    },
    /// A host was checked for a pending reboot.
    Queried {
        step: usize,
        node: NodeName,
        need: crate::cluster::host::RebootNeed,
    },
    /// Undo has started. `steps` are appended to the plan.
    Undoing {
        steps: Vec<Step>,
    },
    Finished {
        state: RunState,
        /// Descriptions of the leftover changes. Empty if nothing is left changed.
        left: Vec<String>,
        /// The change behind each leftover, if it could be identified. Empty if written by an older version.
        #[serde(default, skip_serializing_if = "Vec::is_empty")]
        open: Vec<Option<Change>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        goal: Option<Box<GoalReport>>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        outages: Option<Box<OutageReport>>,
    },
}

/// The predicted outcome of evicting one pod.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodForecast {
    pub pod: PodKey,
    #[serde(rename = "words")]
    pub description: String,
}

/// A PDB that the forecast of a run has found in the way of a drain.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForecastBlock {
    pub budget: BudgetKey,
    /// Whether it allows a disruption until the drain has used that.
    pub is_later: bool,
}

/// A timestamped event of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RunEvent {
    pub op: OpId,
    pub run: RunId,
    pub at: Stamp,
    #[serde(flatten)]
    pub change: RunChange,
}

impl RunEvent {
    /// Removes the per-pod states of a drain, which are for display and not part of the JSON output.
    #[must_use]
    pub fn without_pod_states(mut self) -> Self {
        match &mut self.change {
            RunChange::Progressed { progress, .. } => progress.pods.clear(),
            RunChange::Child { child, .. } => **child = child.as_ref().clone().without_pod_states(),
            _ => {}
        }
        self
    }
}
