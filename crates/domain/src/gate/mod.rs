//! Checks that must pass on fresh data before a run does anything irreversible.

mod id;

pub use id::{GateGroup, GateId, Persistence};

use super::time::format_duration;
use crate::text::prefixed;
use crate::{NodeName, Stamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long after a problem appears it may still be due to normal startup.
const STARTUP_GRACE: Duration = Duration::from_secs(30);

/// The result of a check. Only `Passed`, `NotApplicable` and `Accepted` let a run continue.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    Failed,
    /// The data could not be read or is too old. This does not count as passed.
    Unknown,
    /// The check does not apply. The evidence gives the reason.
    NotApplicable,
    /// The check did not pass, but the user accepted it for this reason.
    Accepted(String),
}

impl Verdict {
    /// Returns `true` if the run may continue past the check.
    pub fn allows_progress(&self) -> bool {
        matches!(self, Self::Passed | Self::NotApplicable | Self::Accepted(_))
    }
}

/// An object that fails a check, with the problem and a suggested fix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offender {
    /// The kind of the object, such as `Node`, `Pod`, `PodDisruptionBudget`, `Lease`, `EtcdMember`, `APIServer` or
    /// another tool's kind.
    pub kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    /// The problem, phrased to follow the object's name, such as `is not Ready`.
    pub what: String,
    /// The responsible party: the workload of a pod, the user who cordoned a node, or the holder of a lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    /// The time at which the problem began, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The latest Event about the object, if it was fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// The last log line with secrets redacted, if it was fetched.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// The node that the object is on. If that node is down, this problem is treated as a consequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
}

impl Offender {
    pub fn new(kind: &str, name: impl Into<String>, what: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), name: name.into(), what: what.into(), ..Self::default() }
    }

    /// Sets the namespace. An empty string means that the object is cluster-scoped.
    #[must_use]
    pub fn in_namespace(self, namespace: &str) -> Self {
        Self { namespace: (!namespace.is_empty()).then(|| namespace.to_owned()), ..self }
    }

    /// Sets the responsible party.
    #[must_use]
    pub fn with_owner(self, owner: impl Into<String>) -> Self {
        Self { owner: Some(owner.into()), ..self }
    }

    /// Sets the time at which the problem began.
    #[must_use]
    pub fn since(self, since: Option<Stamp>) -> Self {
        Self { since, ..self }
    }

    /// Sets the suggested fix.
    #[must_use]
    pub fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }

    /// Sets the node that the object is on.
    #[must_use]
    pub fn on_node(self, node: Option<&NodeName>) -> Self {
        Self { node: node.cloned(), ..self }
    }

    /// Returns `namespace/name`, or only the name for a cluster-scoped object.
    pub fn title(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("{namespace}/{}", self.name),
            None => self.name.clone(),
        }
    }

    /// Formats the object and its problem, such as `worker-1 is not Ready`.
    pub fn describe(&self) -> String {
        format!("{} {}", self.title(), self.what)
    }

    /// Formats all details on one line, such as `Node worker-1 is not Ready | owner: … | for 5m | hint: …`.
    pub fn line(&self, now: Stamp) -> String {
        let age = self.since.map(|since| format_duration(now.since(since)));
        let details = [
            ("owner:", &self.owner),
            ("for", &age),
            ("event:", &self.event),
            ("log:", &self.log),
            ("hint:", &self.hint),
        ];
        let details = details.map(|(label, value)| prefixed(&format!(" | {label} "), value.as_ref()));
        format!("{} {}{}", self.kind, self.describe(), details.concat())
    }
}

/// One evaluated check with its verdict and evidence.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// The stable ID, such as `etcd-quorum`.
    pub name: GateId,
    /// The condition being checked, such as `every other control-plane node is Ready`.
    #[serde(rename = "asks")]
    pub condition: String,
    pub verdict: Verdict,
    /// The observations behind the verdict, such as counts and the names of offenders.
    pub evidence: String,
    pub at: Stamp,
    /// The time at which the run stops waiting for the check to pass, or `None` if it is not waiting.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Stamp>,
    /// The objects that fail the check. Empty unless it failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offenders: Vec<Offender>,
}

impl Gate {
    pub fn new(
        name: impl Into<GateId>,
        condition: &str,
        verdict: Verdict,
        evidence: impl Into<String>,
        at: Stamp,
    ) -> Self {
        let (name, condition, evidence) = (name.into(), condition.to_owned(), evidence.into());
        Self { name, condition, verdict, evidence, at, deadline: None, offenders: Vec::new() }
    }

    /// Creates a failed check whose evidence lists the offenders.
    pub fn failed(name: impl Into<GateId>, condition: &str, offenders: Vec<Offender>, at: Stamp) -> Self {
        let problems: Vec<String> = offenders.iter().map(Offender::describe).collect();
        Self { offenders, ..Self::new(name, condition, Verdict::Failed, problems.join("; "), at) }
    }

    /// Returns `true` if waiting cannot change the failure, because etcd's databases were inspected and would break
    /// quorum.
    pub fn is_final(&self) -> bool {
        self.name.persistence() == Persistence::Final && self.verdict == Verdict::Failed
    }

    /// Returns `true` if the run is waiting for this check and all its problems are recent, as with the pods of a node
    /// that has just returned.
    pub fn may_be_starting(&self) -> bool {
        let is_new =
            |offender: &Offender| offender.since.is_some_and(|since| self.at.since(since) < STARTUP_GRACE);
        self.deadline.is_some() && !self.offenders.is_empty() && self.offenders.iter().all(is_new)
    }

    /// Sets the time at which the run stops waiting for the check.
    #[must_use]
    pub fn with_deadline(self, deadline: Option<Stamp>) -> Self {
        Self { deadline, ..self }
    }
}

/// Returns the sentence that points to the explanations of the checks that did not pass, or `None` if there are none.
pub fn explain_hint<'a>(gates: impl IntoIterator<Item = &'a Gate>) -> Option<String> {
    let failed =
        gates.into_iter().filter(|gate| !gate.verdict.allows_progress()).map(|gate| gate.name.general());
    let names: BTreeSet<GateId> = failed.filter(|name| !matches!(name, GateId::Unknown(_))).collect();
    (!names.is_empty()).then(|| format!("for help, run {}", crate::cmd!("pitstop explain {}", ..names)))
}

enum_table! {
    /// The reason why a user cannot accept a failed check.
    #[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
    #[serde(rename_all = "kebab-case")]
    pub enum Unacceptable {
        Quorum => "etcd could lose quorum or data",
        /// The host is not verified to be the node.
        Identity => "the host is not verified to be this node",
        /// The node is not verified to have rebooted.
        Boot => "the reboot could not be verified",
        ControlPlane => "another control-plane node or one of its components is down",
        /// Something on the host prevents a reboot.
        Host => "a condition on the host blocks the reboot",
        Alive => "a machine that is still running would duplicate its replacement",
        Lock => "another user or tool is doing maintenance; adopt or clear the lock instead",
        Node => "pods must not be scheduled on a node that is not Ready",
        /// A rule of the version skew policy or of kubeadm.
        Version => "Kubernetes does not support upgrades that violate this rule",
        Unlisted => "this check does not support overrides",
    }

    /// Returns the explanation shown to the user.
    pub fn message(self) -> &'static str;
}
