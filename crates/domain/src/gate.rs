//! Gates: checks that must pass on fresh, known data before something irreversible happens.

mod id;

pub use id::{GateGroup, GateId, Persistence};

use super::ids::NodeName;
use super::time::{Stamp, brief};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const STARTING: Duration = Duration::from_secs(30);

/// What a gate says. Only `Passed`, `NotApplicable` and `Accepted` open it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Verdict {
    Passed,
    Failed,
    /// Could not be read, or too old: not passed.
    Unknown,
    /// Does not apply here, and why is in the evidence.
    NotApplicable,
    /// Not passed, but the engineer accepted it, with a reason.
    Accepted(String),
}

impl Verdict {
    pub fn is_open(&self) -> bool {
        matches!(self, Self::Passed | Self::NotApplicable | Self::Accepted(_))
    }
}

/// Something that keeps a gate from passing: an object, what is wrong with it, and what can be done.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offender {
    /// Kind of the object: `Node`, `Pod`, `PodDisruptionBudget`, `Lease`, `EtcdMember`, `APIServer`, or another tool's kind.
    pub kind: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub namespace: Option<String>,
    pub name: String,
    pub what: String,
    /// Whose it is: the workload behind a pod, who cordoned a node, who holds a lock.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub owner: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub since: Option<Stamp>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hint: Option<String>,
    /// The newest Event about it, where it was asked for.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub event: Option<String>,
    /// The last line of its log, where that was asked for; without secrets.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pod: Option<String>,
    /// The node that it is on: when that node is away, this is a consequence.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
}

impl Offender {
    pub fn new(kind: &str, name: impl Into<String>, what: impl Into<String>) -> Self {
        Self { kind: kind.to_owned(), name: name.into(), what: what.into(), ..Self::default() }
    }

    #[must_use]
    pub fn within(mut self, namespace: &str) -> Self {
        self.namespace = (!namespace.is_empty()).then(|| namespace.to_owned());
        self
    }

    #[must_use]
    pub fn of(mut self, owner: impl Into<String>) -> Self {
        self.owner = Some(owner.into());
        self
    }

    #[must_use]
    pub fn since(mut self, since: Option<Stamp>) -> Self {
        self.since = since;
        self
    }

    #[must_use]
    pub fn hint(mut self, hint: impl Into<String>) -> Self {
        self.hint = Some(hint.into());
        self
    }

    #[must_use]
    pub fn on(mut self, node: Option<&NodeName>) -> Self {
        self.node = node.cloned();
        self
    }

    /// `shop/frontend-1`, or the bare name.
    pub fn title(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("{namespace}/{}", self.name),
            None => self.name.clone(),
        }
    }

    /// Object and what is wrong: `worker-1 is not Ready`.
    pub fn words(&self) -> String {
        format!("{} {}", self.title(), self.what)
    }

    /// Everything in one line: `Node worker-1 is not Ready | owner: … | for 5m | hint: …`.
    pub fn line(&self, now: Stamp) -> String {
        let mut line = format!("{} {}", self.kind, self.words());
        if let Some(owner) = &self.owner {
            line.push_str(&format!(" | owner: {owner}"));
        }
        if let Some(since) = self.since {
            line.push_str(&format!(" | for {}", brief(now.since(since))));
        }
        for (label, words) in [("event", &self.event), ("log", &self.log), ("hint", &self.hint)] {
            if let Some(words) = words {
                line.push_str(&format!(" | {label}: {words}"));
            }
        }
        line
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gate {
    /// Stable name (`etcd-quorum`, `nodes-ready`, …).
    pub name: GateId,
    /// What is asked, in words (`every other control-plane node is Ready`).
    pub asks: String,
    pub verdict: Verdict,
    /// What the answer rests on, in words: figures, offenders by name.
    pub evidence: String,
    pub at: Stamp,
    /// When whoever waits for it gives up; `None` = nobody waits.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deadline: Option<Stamp>,
    /// What keeps it from passing, object by object; empty unless it failed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub offenders: Vec<Offender>,
}

impl Gate {
    pub fn new(
        name: impl Into<GateId>,
        asks: &str,
        verdict: Verdict,
        evidence: impl Into<String>,
        at: Stamp,
    ) -> Self {
        let evidence = evidence.into();
        let (name, asks) = (name.into(), asks.to_owned());
        Self { name, asks, verdict, evidence, at, deadline: None, offenders: Vec::new() }
    }

    pub fn failed(name: impl Into<GateId>, asks: &str, offenders: Vec<Offender>, at: Stamp) -> Self {
        let words: Vec<String> = offenders.iter().map(Offender::words).collect();
        Self { offenders, ..Self::new(name, asks, Verdict::Failed, words.join("; "), at) }
    }

    /// Whether its word is final: etcd's databases were looked at, and would cost the quorum.
    pub fn is_final(&self) -> bool {
        self.name.persistence() == Persistence::Final && self.verdict == Verdict::Failed
    }

    /// Somebody waits for it, and all that keeps it closed began a moment ago: pods of a node that has just come back.
    pub fn may_just_start(&self) -> bool {
        let is_new = |one: &Offender| one.since.is_some_and(|since| self.at.since(since) < STARTING);
        self.deadline.is_some() && !self.offenders.is_empty() && self.offenders.iter().all(is_new)
    }

    #[must_use]
    pub fn until(mut self, deadline: Option<Stamp>) -> Self {
        self.deadline = deadline;
        self
    }
}

/// Why a gate cannot be accepted, whatever the reason.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Unacceptable {
    Quorum,
    /// It is not certain that the host is the node.
    Identity,
    /// It is not certain that the node has rebooted.
    Boot,
    ControlPlane,
    /// The host itself says that it must not or may not reboot now.
    Host,
    Alive,
    Lock,
    Node,
    /// A rule of the version skew policy or of kubeadm.
    Version,
    Unlisted,
}

impl Unacceptable {
    pub fn words(self) -> &'static str {
        match self {
            Self::Quorum => "etcd could lose its quorum or its data",
            Self::Identity => "it is not certain that the host is this node",
            Self::Boot => "it is not certain that the node has rebooted",
            Self::ControlPlane => "another control-plane node, or a part of it, is away",
            Self::Host => "something on the host prevents a reboot",
            Self::Alive => "a machine that still runs would be there twice",
            Self::Lock => "somebody else is at work: adopt or clear their lock instead",
            Self::Node => "pods must not be placed on a node that is not Ready",
            Self::Version => "Kubernetes does not support an upgrade that breaks this rule",
            Self::Unlisted => "it is not among the gates that can be accepted",
        }
    }
}
