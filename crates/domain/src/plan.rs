//! Plans: what a run will do, as a list of typed steps, before anything is touched.

use super::change::{Change, TemporaryChange};
use super::config::DrainOptions;
use super::ids::{NodeName, RunId};
use super::lock::LockChoice;
use super::power::NextBoot;
use super::rehearsal::Said;
use super::remedy::Resolution;
use super::roll::Roll;
use super::time::Stamp;
use crate::gate::GateId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

pub use super::kinds::Kind;

/// A step by its kind; the order here is the order of the reboot run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum StepKind {
    Preflight,
    Lock,
    Backup,
    Predict,
    Cordon,
    MoveLeader,
    Drain,
    /// Only DaemonSet and mirror pods left, volumes detached.
    Residual,
    /// Run the configured command on the host (an upgrade of its packages, for example).
    Patch,
    Recheck,
    Reboot,
    /// Wait until the host is down (or its boot id has changed already).
    Down,
    Back,
    /// Gates of the return, twice, at least 10 s apart.
    Verify,
    /// Make the node schedulable, only if we cordoned it.
    Uncordon,
    Settle,
    /// Wait until what was moved runs again: the applications have as many Ready pods as before.
    Aftermath,
    Unlock,
    Power,
    /// Put back what a run changed on the way: see [`TemporaryChange`].
    Restore,
    Clear,
    Diagnose,
    Remedy,
    /// Mark the nodes to come, so that the scheduler prefers the others.
    Taint,
    Turn,
    Command,
    /// Every gate of the whole cluster, twice, at least 10 s apart, against how it was before the roll: at its end, and in
    /// each turn after which a node stays cordoned.
    Components,
    Untaint,
    RemoveMember,
    DeleteNode,
    Provision,
    /// Wait until that machine has joined: a new Node object that is Ready, and a new etcd member.
    Join,
    Versions,
    Fetch,
    /// `kubeadm upgrade` on the node.
    Kubeadm,
    Kubelet,
    Before,
    After,
    Compact,
    Defragment,
    Disarm,
    ByHand,
    /// Runs a command of pitstop that only looks.
    Inspect,
    /// How the probes of the run are doing.
    Measure,
}

impl StepKind {
    /// Whether the step changes the cluster, a host or a file; the others only read.
    pub fn changes(self) -> bool {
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
                | Self::Turn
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
                | Self::Compact
                | Self::Defragment
                | Self::Disarm
                | Self::ByHand
        )
    }

    /// Whether it goes on from the step before it without a confirmation of its own (waiting for what was asked for).
    pub fn follows(self) -> bool {
        matches!(self, Self::Down | Self::Back | Self::Join | Self::Aftermath)
    }

    pub fn is_after_reboot(self) -> bool {
        matches!(self, Self::Down | Self::Back | Self::Join | Self::Verify | Self::Uncordon | Self::Settle)
    }

    /// Whether it puts something back: that needs no lock, and goes on after the lock was lost.
    pub fn puts_back(self) -> bool {
        matches!(self, Self::Uncordon | Self::Unlock | Self::Restore | Self::Untaint | Self::After)
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::Preflight => "preflight",
            Self::Lock => "lock",
            Self::Backup => "backup",
            Self::Predict => "predict evictions",
            Self::Cordon => "cordon",
            Self::MoveLeader => "move etcd leader",
            Self::Drain => "drain",
            Self::Residual => "residual check",
            Self::Patch => "patch",
            Self::Recheck => "read gates again",
            Self::Reboot => "reboot",
            Self::Down => "expect down",
            Self::Back => "boot id and Ready",
            Self::Verify => "gates twice",
            Self::Uncordon => "uncordon",
            Self::Settle => "settle",
            Self::Unlock => "unlock",
            Self::Power => "power",
            Self::Restore => "restore",
            Self::Clear => "clear the lock",
            Self::Diagnose => "diagnose",
            Self::Remedy => "remedy",
            Self::Aftermath => "look after",
            Self::Taint => "mark nodes",
            Self::Turn => "turn",
            Self::Command => "command",
            Self::Components => "look at all",
            Self::Untaint => "take marks away",
            Self::RemoveMember => "remove member",
            Self::DeleteNode => "delete node",
            Self::Provision => "new machine",
            Self::Join => "new node Ready",
            Self::Versions => "check versions",
            Self::Fetch => "fetch version",
            Self::Kubeadm => "kubeadm upgrade",
            Self::Kubelet => "new kubelet",
            Self::Before => "command before",
            Self::After => "command after",
            Self::Compact => "compact",
            Self::Defragment => "defragment",
            Self::Disarm => "end alarm",
            Self::ByHand => "by hand",
            Self::Inspect => "inspect",
            Self::Measure => "measure",
        }
    }

    /// The same for people. Files and JSON keep [`Self::name`].
    pub fn label(self) -> &'static str {
        match self {
            Self::Residual => "check it is empty",
            Self::Recheck => "check gates again",
            Self::Down => "wait until down",
            Self::Back => "wait until Ready",
            Self::Verify => "check twice",
            Self::Settle => "last check",
            Self::Aftermath => "wait for new pods",
            Self::Components => "check components",
            Self::Taint => "taint nodes",
            Self::Untaint => "remove taints",
            Self::Turn => "node",
            other => other.name(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    pub kind: StepKind,
    /// The node it is about; `None` = none in particular (snapshot).
    #[serde(default)]
    pub node: Option<NodeName>,
    pub what: String,
    pub command: String,
    pub gates: Vec<GateId>,
    /// Its deadline; zero = none.
    #[serde(rename = "timeout_seconds", alias = "timeout", with = "super::time::seconds")]
    pub timeout: Duration,
    /// Whether `K` may skip it.
    pub may_skip: bool,
    /// How it is undone; `None` = nothing to undo.
    pub undo: Option<String>,
    /// What it does not check yet, in words: shown, so that nobody relies on it.
    pub unchecked: Vec<String>,
    /// What has to be typed to confirm it, where a key is not enough.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub typed: Option<String>,
    /// It is not confirmed before then.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub not_before: Option<Stamp>,
    /// Why it does not apply here: it is shown and passed over without a question. `None` = it applies.
    #[serde(default)]
    pub not_applicable: Option<String>,
    /// What a [`StepKind::Restore`] puts back; `None` = all that the run has to put back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "debt")]
    pub puts_back: Option<Box<TemporaryChange>>,
    /// What the rehearsal of this run said of it; `None` = it was not rehearsed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rehearsed: Option<Box<Said>>,
}

impl Step {
    /// The change that it is there for, where that is one which an undo takes back or makes.
    pub fn change(&self) -> Option<Change> {
        match self.kind {
            StepKind::Cordon => self.node.clone().map(Change::Cordon),
            StepKind::Uncordon => self.node.clone().map(Change::Uncordon),
            StepKind::Lock => Some(Change::TakeLock),
            StepKind::Unlock => Some(Change::ReturnLock),
            _ => None,
        }
    }

    pub fn on(kind: StepKind, node: &NodeName, what: impl Into<String>, command: impl Into<String>) -> Self {
        Self { node: Some(node.clone()), timeout: SHORT, ..Self::new(kind, what, command) }
    }

    /// A step that reads no gates, has no deadline, cannot be skipped and leaves nothing to undo.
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
            puts_back: None,
            rehearsed: None,
        }
    }
}

pub const SHORT: Duration = Duration::from_mins(2);

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Plan {
    pub kind: Kind,
    /// The nodes, in order; empty for a snapshot.
    pub nodes: Vec<NodeName>,
    pub steps: Vec<Step>,
    #[serde(default)]
    pub drain: DrainOptions,
    #[serde(default)]
    pub lock: LockChoice,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub outage: bool,
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accept: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resolve: Option<Resolution>,
    /// The roll that it is a part of: its lock covers this run too.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<RunId>,
    /// What a machine whose power is cut boots from next.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_boot: Option<NextBoot>,
    /// How a roll goes, and in which order.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roll: Option<Box<Roll>>,
}

impl Plan {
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
        }
    }
}
