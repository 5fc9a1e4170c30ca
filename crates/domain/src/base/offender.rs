//! An object that has a problem, with the evidence and a suggested fix.

use super::ids::NodeName;
use super::text::prefixed;
use super::time::{Stamp, format_duration};
use serde::{Deserialize, Serialize};

/// What kind of object an [`Offender`] is. Only the kinds that a rule depends on have a variant.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum OffenderKind {
    Node,
    Pod,
    StaticPod,
    Lease,
    Pdb,
    ApiServer,
    /// The kubeconfig's server.
    ApiEndpoint,
    EtcdMember,
    EtcdCluster,
    /// A NOSPACE alarm in the etcd cluster that stores nodes and leases.
    EtcdAlarm,
    /// A kind that is only displayed, such as that of a workload or of another tool's object.
    Other(String),
}

impl OffenderKind {
    /// Returns the name that is displayed and stored.
    pub fn as_str(&self) -> &str {
        match self {
            Self::Node => "Node",
            Self::Pod => "Pod",
            Self::StaticPod => "StaticPod",
            Self::Lease => "Lease",
            Self::Pdb => "PodDisruptionBudget",
            Self::ApiServer => "APIServer",
            Self::ApiEndpoint => "APIEndpoint",
            Self::EtcdMember => "EtcdMember",
            Self::EtcdCluster => "EtcdCluster",
            Self::EtcdAlarm => "EtcdAlarm",
            Self::Other(name) => name,
        }
    }

    pub fn is_etcd(&self) -> bool {
        matches!(self, Self::EtcdMember | Self::EtcdCluster | Self::EtcdAlarm)
    }
}

impl_display!(OffenderKind, |kind| "{}", kind.as_str());

impl Default for OffenderKind {
    fn default() -> Self {
        Self::Other(String::new())
    }
}

impl From<&str> for OffenderKind {
    fn from(name: &str) -> Self {
        match name {
            "Node" => Self::Node,
            "Pod" => Self::Pod,
            "StaticPod" => Self::StaticPod,
            "Lease" => Self::Lease,
            "PodDisruptionBudget" => Self::Pdb,
            "APIServer" => Self::ApiServer,
            "APIEndpoint" => Self::ApiEndpoint,
            "EtcdMember" => Self::EtcdMember,
            "EtcdCluster" => Self::EtcdCluster,
            "EtcdAlarm" => Self::EtcdAlarm,
            other => Self::Other(other.to_owned()),
        }
    }
}

impl From<String> for OffenderKind {
    fn from(name: String) -> Self {
        name.as_str().into()
    }
}

impl From<OffenderKind> for String {
    fn from(kind: OffenderKind) -> Self {
        kind.as_str().to_owned()
    }
}

/// An object that fails a check, with the problem and a suggested fix.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offender {
    pub kind: OffenderKind,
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
    /// The DaemonSet whose pod on that node is likely to explain the fault, if the cluster has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<String>,
}

impl Offender {
    pub fn new(kind: impl Into<OffenderKind>, name: impl Into<String>, what: impl Into<String>) -> Self {
        Self { kind: kind.into(), name: name.into(), what: what.into(), ..Self::default() }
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
