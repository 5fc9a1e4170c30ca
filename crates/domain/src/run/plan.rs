//! Plans, which list the steps of a run before anything is changed.

use super::change::Change;
use super::kinds::Kind;
use super::rehearsal::SimulatedResult;
use super::roll::Roll;
use crate::base::ids::{NodeName, RunId};
use crate::base::time::Stamp;
use crate::cluster::host::power::NextBoot;
use crate::cluster::lock::LockChoice;
use crate::cluster::temporary_change::TemporaryChange;
use crate::forecast::options::DrainOptions;
use crate::health::gate::GateId;
use crate::remedy::Resolution;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

enum_table! {
    /// The type of a step. Variants are declared in the order of the reboot run.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum StepKind {
        Preflight => "preflight",
        Lock => "lock",
        Backup => "backup",
        Predict => "predict evictions",
        Cordon => "cordon",
        /// Waits for the pods that `--wait-for-pods` selects to finish.
        WaitForPods => "wait for pods",
        MoveLeader => "move etcd leader",
        Drain => "drain",
        /// Verifies that only DaemonSet and mirror pods remain and that volumes are detached.
        Residual => "residual check",
        /// Runs the configured command on the host, such as a package upgrade.
        Patch => "patch",
        Recheck => "read gates again",
        Reboot => "reboot",
        /// Waits until the host is down or its boot ID has changed.
        Down => "expect down",
        /// Waits until the node is Ready with a new boot ID.
        Back => "boot id and Ready",
        /// Runs the post-reboot checks twice, at least 10 seconds apart.
        Verify => "gates twice",
        /// Makes the node schedulable if this run cordoned it.
        Uncordon => "uncordon",
        Settle => "settle",
        /// Waits until the affected applications have as many Ready pods as before.
        #[serde(rename = "aftermath")]
        WorkloadRecovery => "look after",
        Unlock => "unlock",
        Power => "power",
        /// Reverts the run's temporary changes.
        Restore => "restore",
        Clear => "clear the lock",
        Diagnose => "diagnose",
        Remedy => "remedy",
        /// Taints the remaining nodes so that the scheduler prefers others.
        Taint => "mark nodes",
        /// Runs the child run for one node of a rolling update.
        #[serde(rename = "turn")]
        NodeRun => "turn",
        Command => "command",
        /// Runs all cluster-wide checks twice, at least 10 seconds apart, against the state before the
        /// rolling update.
        ///
        /// This happens at the end and after each node that stays cordoned.
        Components => "look at all",
        Untaint => "take marks away",
        RemoveMember => "remove member",
        DeleteNode => "delete node",
        Provision => "new machine",
        /// Waits until the new machine has joined as a Ready node and etcd member.
        Join => "new node Ready",
        Versions => "check versions",
        Fetch => "fetch version",
        /// Runs `kubeadm upgrade` on the node.
        Kubeadm => "kubeadm upgrade",
        Kubelet => "new kubelet",
        Before => "command before",
        After => "command after",
        /// Waits for the configured health checks before a node is disrupted.
        Health => "health checks",
        /// Waits for the configured health checks after the work on a node.
        HealthAfter => "recheck health",
        /// Runs the per-node hook before the drain.
        BeforeNode => "pre-drain hook",
        /// Runs the per-node hook after the uncordon.
        AfterNode => "post-return hook",
        Compact => "compact",
        Defragment => "defragment",
        Disarm => "end alarm",
        /// A manual step that the user performs and confirms.
        ByHand => "by hand",
        /// Runs a read-only pitstop command.
        Inspect => "inspect",
        /// Reports the results of the run's probes.
        Measure => "measure",
        /// Checks which hosts need a reboot.
        Query => "query hosts",
        /// Plans the roll of the nodes that need a reboot.
        Select => "select nodes",
        /// Checks whether a node still needs a reboot after it has returned.
        QueryAfter => "query host again",
    }

    /// Returns the stable name used in files and JSON.
    pub fn name(self) -> &'static str;
}

impl StepKind {
    /// Returns `true` if the step changes the cluster, a host or a file.
    pub fn is_mutating(self) -> bool {
        matches!(
            self,
            Self::Lock
                | Self::Backup
                | Self::Cordon
                | Self::MoveLeader
                | Self::Drain
                | Self::Patch
                | Self::Reboot
                | Self::Power
                | Self::Uncordon
                | Self::Unlock
                | Self::Restore
                | Self::Clear
                | Self::Remedy
                | Self::Taint
                | Self::NodeRun
                | Self::Command
                | Self::Untaint
                | Self::RemoveMember
                | Self::DeleteNode
                | Self::Provision
                | Self::Fetch
                | Self::Kubeadm
                | Self::Kubelet
                | Self::Before
                | Self::After
                | Self::BeforeNode
                | Self::AfterNode
                | Self::Compact
                | Self::Defragment
                | Self::Disarm
                | Self::ByHand
        )
    }

    /// Returns `true` if the step has a confirmation of its own. Checks, waits and bookkeeping do not, and a
    /// change such as the leader move belongs to the action before it.
    pub fn is_action(self) -> bool {
        matches!(
            self,
            Self::Backup
                | Self::Cordon
                | Self::Drain
                | Self::Patch
                | Self::Reboot
                | Self::Power
                | Self::Uncordon
                | Self::NodeRun
                | Self::Command
                | Self::RemoveMember
                | Self::DeleteNode
                | Self::Provision
                | Self::Fetch
                | Self::Kubeadm
                | Self::Defragment
                | Self::ByHand
        )
    }

    /// Returns `true` if the step needs no confirmation because it only waits for the effects of earlier
    /// ones.
    pub fn follows_automatically(self) -> bool {
        matches!(self, Self::Down | Self::Back | Self::Join | Self::WorkloadRecovery | Self::HealthAfter)
    }

    /// Returns `true` for the steps that wait for, verify and uncordon a returning node.
    pub fn is_after_reboot(self) -> bool {
        matches!(self, Self::Down | Self::Back | Self::Join | Self::Verify | Self::Uncordon | Self::Settle)
            || self == Self::HealthAfter
    }

    /// Returns `true` if the step undoes something. Such a step needs no lock and runs even after the lock is
    /// lost.
    pub fn is_cleanup(self) -> bool {
        matches!(
            self,
            Self::Uncordon | Self::Unlock | Self::Restore | Self::Untaint | Self::After | Self::AfterNode
        )
    }

    /// Returns `true` for the last steps of a run, which `--yes` runs even after a warning so that the lock
    /// is released.
    pub fn is_closing(self) -> bool {
        matches!(self, Self::Settle | Self::Unlock)
    }

    /// Returns `true` if the step checks what the work on a node has done to the cluster.
    pub fn is_final_check(self) -> bool {
        matches!(self, Self::Settle | Self::WorkloadRecovery | Self::Components)
    }

    /// Returns the display name. Files and JSON use `name` instead.
    pub fn label(self) -> &'static str {
        match self {
            Self::Backup => "snapshot",
            Self::Residual => "verify drained",
            Self::Recheck => "repeat checks",
            Self::Down => "wait for shutdown",
            Self::Back => "wait for Ready",
            Self::Verify => "verify health",
            Self::Settle => "final check",
            Self::WorkloadRecovery => "wait for new pods",
            Self::Components => "check components",
            Self::Taint => "taint nodes",
            Self::Untaint => "remove taints",
            Self::NodeRun => "node run",
            Self::Predict => "forecast drain",
            Self::Lock => "acquire lock",
            Self::Unlock => "release lock",
            Self::Clear => "clear lock",
            Self::Disarm => "disarm alarm",
            Self::ByHand => "manual step",
            Self::Provision => "provision machine",
            Self::Join => "wait for join",
            Self::Kubelet => "upgrade kubelet",
            Self::Before => "pre-command",
            Self::After => "post-command",
            Self::Restore => "revert changes",
            Self::Measure => "report probes",
            other => other.name(),
        }
    }
}

/// One step of a plan.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub kind: StepKind,
    /// The target node, or `None` if the step is not specific to a node.
    #[serde(default)]
    pub node: Option<NodeName>,
    /// A description of the step.
    pub what: String,
    /// The equivalent command line.
    pub command: String,
    /// The names of the checks that the step evaluates.
    pub gates: Vec<GateId>,
    /// The step's timeout, or zero for none.
    #[serde(rename = "timeout_seconds", alias = "timeout", with = "crate::base::time::seconds")]
    pub timeout: Duration,
    /// Whether the user may skip the step with `K`.
    pub may_skip: bool,
    /// How the step is undone, or `None` if there is nothing to undo.
    pub undo: Option<String>,
    /// Conditions that the step does not verify, shown so that users do not rely on them.
    pub unchecked: Vec<String>,
    /// The text that the user must type to confirm the step, if a key press is not enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub typed: Option<String>,
    /// The earliest time at which the step can be confirmed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Stamp>,
    /// The reason why the step does not apply, if any. Such a step is shown but skipped without a prompt.
    #[serde(default)]
    pub not_applicable: Option<String>,
    /// The change that a `Restore` step reverts. If `None`, it reverts all of the run's temporary changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "debt")]
    pub reverts: Option<Box<TemporaryChange>>,
    /// The step's result in the simulation, if the run was simulated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsed: Option<Box<SimulatedResult>>,
}

impl Step {
    /// Returns the change that the step makes, if it is one that undo tracks.
    pub fn change(&self) -> Option<Change> {
        match self.kind {
            StepKind::Cordon => self.node.clone().map(Change::Cordon),
            StepKind::Uncordon => self.node.clone().map(Change::Uncordon),
            StepKind::Lock => Some(Change::TakeLock),
            StepKind::Unlock => Some(Change::ReturnLock),
            _ => None,
        }
    }

    /// Creates a step on `node` with the short timeout.
    pub fn for_node(
        kind: StepKind,
        node: &NodeName,
        what: impl Into<String>,
        command: impl Into<String>,
    ) -> Self {
        Self { node: Some(node.clone()), timeout: SHORT_TIMEOUT, ..Self::new(kind, what, command) }
    }

    /// Creates a step with no checks, timeout or undo that cannot be skipped.
    pub fn new(kind: StepKind, what: impl Into<String>, command: impl Into<String>) -> Self {
        Self {
            kind,
            node: None,
            what: what.into(),
            command: command.into(),
            gates: Vec::new(),
            timeout: Duration::ZERO,
            may_skip: false,
            undo: None,
            unchecked: Vec::new(),
            typed: None,
            not_before: None,
            not_applicable: None,
            reverts: None,
            rehearsed: None,
        }
    }
}

/// The default timeout of a step on a node.
pub const SHORT_TIMEOUT: Duration = Duration::from_mins(2);

/// The steps and options of a run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub kind: Kind,
    /// The target nodes in order. Empty for a snapshot.
    pub nodes: Vec<NodeName>,
    pub steps: Vec<Step>,
    #[serde(default)]
    pub drain: DrainOptions,
    #[serde(default)]
    pub lock: LockChoice,
    /// Whether the user accepted a control-plane outage.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage: bool,
    /// The checks that the user accepted, by name, each with a reason.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accept: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolve: Option<Resolution>,
    /// The rolling update that this run is part of, whose lock also covers this run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<RunId>,
    /// The next boot device, for a power cycle.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_boot: Option<NextBoot>,
    /// The options and node order of a rolling update.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roll: Option<Box<Roll>>,
    /// The schedulable nodes from which the run removes the marks of earlier runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub stale_marks: Vec<NodeName>,
}

impl Plan {
    /// Returns the context that a migration moves to, which its first step checks. Returns `None` for other
    /// plans.
    pub fn destination(&self) -> Option<String> {
        let check = self.steps.iter().find(|step| step.kind == StepKind::Inspect)?;
        crate::base::shell::split(&check.command)
            .ok()?
            .into_iter()
            .skip_while(|arg| arg != "--context")
            .nth(1)
    }

    /// Returns what a roll, or one of its node runs, does to each node. Returns `None` for other plans.
    pub fn roll_action(&self) -> Option<&crate::run::roll::RollAction> {
        self.roll.as_ref().map(|roll| &roll.options.action)
    }

    /// Returns whether the plan only checks which hosts need a reboot, as the first phase of `--if-needed`
    /// does.
    pub fn is_query(&self) -> bool {
        self.steps.iter().any(|step| step.kind == StepKind::Query)
    }

    /// Returns whether this plan is replaced by a roll of the nodes that turn out to need a reboot.
    pub fn awaits_selection(&self) -> bool {
        self.kind == Kind::Roll && self.is_query()
    }

    /// Returns the steps that apply to this run.
    pub fn applicable_steps(&self) -> impl Iterator<Item = &Step> {
        self.steps.iter().filter(|step| step.not_applicable.is_none())
    }

    pub fn new(kind: Kind, nodes: Vec<NodeName>, steps: Vec<Step>) -> Self {
        Self {
            kind,
            nodes,
            steps,
            drain: DrainOptions::default(),
            lock: LockChoice::default(),
            outage: false,
            accept: BTreeMap::new(),
            resolve: None,
            parent: None,
            next_boot: None,
            roll: None,
            stale_marks: Vec::new(),
        }
    }
}
