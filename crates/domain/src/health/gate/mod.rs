//! Checks that must pass on fresh data before a run does anything irreversible.

mod id;
mod label;

pub use id::{GateGroup, GateId, Persistence};
pub use label::check_label;

use crate::base::offender::{Offender, OffenderKind};
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// How long after a problem appears it may still be due to normal startup.
pub const STARTUP_GRACE: Duration = Duration::from_secs(30);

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
    /// Risks that depend on something unknown. They stop nothing, and the last confirmation repeats them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Whether a kept answer has accepted it, so that it is no news.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_kept_answer: bool,
}

impl Gate {
    pub fn new(
        name: impl Into<GateId>,
        condition: &str,
        verdict: Verdict,
        evidence: impl Into<String>,
        at: Stamp,
    ) -> Self {
        let name = name.into();
        let condition = condition.to_owned();
        let evidence = evidence.into();
        Self {
            name,
            condition,
            verdict,
            evidence,
            at,
            deadline: None,
            offenders: Vec::new(),
            warnings: Vec::new(),
            has_kept_answer: false,
        }
    }

    /// Creates a failed check whose evidence lists the offenders.
    pub fn failed(name: impl Into<GateId>, condition: &str, offenders: Vec<Offender>, at: Stamp) -> Self {
        let problems: Vec<String> = offenders.iter().map(Offender::describe).collect();
        Self { offenders, ..Self::new(name, condition, Verdict::Failed, problems.join("; "), at) }
    }

    /// Returns `true` if waiting cannot change the failure, because etcd's databases were inspected and would
    /// break quorum.
    pub fn is_final(&self) -> bool {
        self.name.persistence() == Persistence::Final && self.verdict == Verdict::Failed
    }

    /// Returns `true` if the run is waiting for this check and all its problems are recent, as with the pods
    /// of a node that has just returned.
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

/// Returns the sentence that points to the explanations of the checks that did not pass, or `None` if there
/// are none.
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

/// Returns the NOSPACE alarm among the offenders of the failed `gates`.
pub fn nospace_alarm<'a>(gates: impl IntoIterator<Item = &'a Gate>) -> Option<&'a Offender> {
    let failed = gates.into_iter().filter(|gate| gate.verdict == Verdict::Failed);
    failed.flat_map(|gate| &gate.offenders).find(|offender| offender.kind == OffenderKind::EtcdAlarm)
}
