//! The schema of the TOML scenario files. Unknown keys are rejected.

use pitstop::domain::cluster::lock::LockChoice;
use pitstop::domain::run::kinds::Kind;
use pitstop::domain::run::plan::StepKind;
use pitstop::domain::run::progress::RunState;
use pitstop::sim::scenario::Action;
use serde::Deserialize;
use std::collections::BTreeMap;

/// A scenario file: the cluster, the request, the actions to inject and the expected results.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestCase {
    pub about: String,
    /// The name of a built-in simulator scenario, or inline scenario TOML.
    pub sim: String,
    pub kind: Kind,
    #[serde(default)]
    pub nodes: Vec<String>,
    #[serde(default)]
    pub drain: DrainSpec,
    #[serde(default)]
    pub lock: LockChoice,
    /// Whether to confirm each step instead of running in automatic mode.
    #[serde(default)]
    pub step_by_step: bool,
    /// Actions to apply before the run is planned.
    #[serde(default)]
    pub before: Vec<TestAction>,
    /// Actions to apply while the run is in progress.
    #[serde(default)]
    pub during: Vec<TriggeredAction>,
    /// If set, the request must be denied with a message that contains this text.
    #[serde(default)]
    pub denied: Option<String>,
    /// The expected drain prediction: `finishes`, `waits`, `blocked` or `unclear`.
    #[serde(default)]
    pub verdict: Option<String>,
    /// The expected final state of the run.
    #[serde(default)]
    pub end: Option<RunState>,
    /// The expected state of each kind of step: `done`, `warned`, `skipped`, `failed`, `aborted` or
    /// `pending`. It may be followed by a colon and text that the step's message must contain.
    #[serde(default)]
    pub steps: BTreeMap<StepKind, String>,
    /// The expected state of each undo step, in the same format as `steps`.
    #[serde(default)]
    pub undo: BTreeMap<StepKind, String>,
    /// A substring of each expected leftover, in order.
    #[serde(default)]
    pub left: Vec<String>,
    /// The classes of violation that the scenario's own actions cause.
    #[serde(default)]
    pub excused: Vec<String>,
    /// The expected state of the cluster after the run.
    #[serde(default)]
    pub world: ExpectedState,
}

/// The drain options of the request.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct DrainSpec {
    pub force: bool,
    pub delete_emptydir_data: bool,
    pub disable_eviction: bool,
    pub timeout: Option<String>,
    pub parallel: Option<usize>,
}

/// An action that a test case applies to the cluster or the run.
#[derive(Debug, Clone, Deserialize)]
#[serde(rename_all = "kebab-case", tag = "do", deny_unknown_fields)]
#[expect(clippy::large_enum_variant, reason = "a case has only a few actions")]
pub enum TestAction {
    Abort,
    Interrupt,
    /// Retries the failed step.
    Retry,
    /// Uncordons a node, as another user would.
    Uncordon {
        node: String,
    },
    /// Cordons a node, as another user would.
    Cordon {
        node: String,
    },
    DeleteNode {
        node: String,
    },
    /// Sets an annotation on a node.
    Annotate {
        node: String,
        key: String,
        value: String,
    },
    ApiDown {
        lasts: String,
    },
    /// Creates the maintenance Lease for another holder.
    Lock {
        holder: String,
        /// The Lease duration. Defaults to one hour.
        #[serde(default)]
        lasts: Option<String>,
    },
    /// Makes the snapshot directory unusable.
    NoRoom,
    /// Powers a machine off and leaves it off.
    PowerOff {
        node: String,
    },
    PowerOn {
        node: String,
    },
    /// Replaces a lost machine with a new one.
    NewMachine {
        node: String,
    },
    /// Applies one of the simulator's scenario actions.
    Sim {
        action: Action,
    },
    Wait {
        lasts: String,
    },
    /// Edits a PDB object directly.
    Budget {
        namespace: String,
        name: String,
        /// The value for `disruptionsAllowed`.
        #[serde(default)]
        allowed: Option<i64>,
        /// The number of entries to add to `disruptedPods`.
        #[serde(default)]
        disrupted: u32,
        /// Whether to change the spec to `maxUnavailable: 2`.
        #[serde(default)]
        touched: bool,
    },
    /// Marks a namespace as terminating without deleting its pods.
    Ending {
        namespace: String,
    },
    /// Deletes pods immediately. The name may end in `*`.
    Remove {
        namespace: String,
        name: String,
    },
}

/// An action that is triggered by a step of the run.
#[derive(Debug, Clone, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TriggeredAction {
    /// The step whose start triggers the action, or whose failure does if `failed` is set.
    pub at: StepKind,
    #[serde(default)]
    pub failed: bool,
    /// Acts while the step waits for confirmation, so that the step cannot get ahead. Requires
    /// `step_by_step`.
    #[serde(default)]
    pub before: bool,
    /// The delay between the trigger and the action.
    #[serde(default)]
    pub after: Option<String>,
    pub deed: TestAction,
}

/// The expected state of the cluster after a run.
#[derive(Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct ExpectedState {
    /// The reboot count of each machine. Unlisted machines must not have rebooted.
    pub reboots: BTreeMap<String, u32>,
    /// The nodes that must be cordoned. All others must be schedulable.
    pub cordoned: Vec<String>,
    /// The nodes that must have pitstop annotations. All others must have none.
    pub noted: Vec<String>,
    /// The state of the maintenance Lease: `absent` (the default), `tombstone` or `foreign`.
    pub lease: Option<String>,
    /// The nodes on which only DaemonSet and static pods may remain.
    pub drained: Vec<String>,
    pub snapshots: usize,
    /// The maximum number of rejected evictions.
    pub refused_evictions: Option<usize>,
    /// The exact set of status codes with which evictions were rejected.
    pub refusals: Option<Vec<u16>>,
    /// The maximum number of eviction requests.
    pub evictions: Option<usize>,
    /// Pods that must be evicted in this order, possibly with others in between. Names may end in `*`.
    pub order: Vec<String>,
}
