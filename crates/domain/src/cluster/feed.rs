//! Updates that watches deliver to the cluster tables, and the liveness of each data source.

use super::autoscaler::Autoscaling;
use super::budget::BudgetRow;
use super::lock::LeaseRow;
use super::node::NodeRow;
use super::pod::PodRow;
use super::scheduling::{SlotRow, VolumeRow};
use super::workload::job::JobRow;
use crate::base::failure::Failure;
use crate::base::ids::NodeName;
use crate::base::log::LogLine;
use crate::base::shared::Shared;
use crate::base::table::{Row, Table};
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// A change to a table.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Delta<R> {
    /// Replaces the whole table at the end of a list. Rows that are not included are removed.
    Reset(Vec<R>),
    Upsert(R),
    /// Removes a row. Holds its last observed state.
    Remove(R),
}

/// Applies `delta` to `table`.
pub fn apply<R: Row>(table: &mut Table<R>, delta: Delta<R>) {
    match delta {
        Delta::Reset(rows) => *table = rows.into_iter().collect(),
        Delta::Upsert(row) => drop(table.insert(row)),
        Delta::Remove(row) => drop(table.remove(row.key())),
    }
}

/// A source of cluster data.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Source {
    Api,
    Etcd,
    Ssh,
}

/// The connection state of a source. The age of the last response is measured against the model's clock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Liveness {
    /// The source is not configured or not usable, for this reason.
    Absent(Absence),
    Connecting,
    Live(Stamp),
    /// The source has stopped responding.
    Failing {
        /// The time of the last response, if there was one.
        last: Option<Stamp>,
        report: Failure,
    },
}

/// Why a source is not in use. Recordings store its text form.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "String", into = "String")]
pub enum Absence {
    /// Hosts are reached through pods instead of SSH.
    HostPods,
    /// The configuration turns the source off.
    Disabled,
    /// The control plane does not run on the cluster's nodes, for this reason.
    EtcdOutside(String),
    /// The cluster has no etcd, for this reason.
    OtherDatastore(String),
    /// A reason that is only displayed.
    Other(String),
}

impl Absence {
    // These are part of the format of recordings. They must never change.
    const STORED_HOST_PODS: &str = "not used; runs create host pods";
    const STORED_DISABLED: &str = "disabled in the configuration";
    const STORED_OUTSIDE_PREFIX: &str = "outside: ";
    const STORED_DATASTORE_PREFIX: &str = "datastore: ";

    pub fn as_str(&self) -> &str {
        match self {
            Self::HostPods => Self::STORED_HOST_PODS,
            Self::Disabled => Self::STORED_DISABLED,
            Self::EtcdOutside(reason) | Self::OtherDatastore(reason) | Self::Other(reason) => reason,
        }
    }
}

impl From<String> for Absence {
    fn from(stored: String) -> Self {
        if let Some(reason) = stored.strip_prefix(Self::STORED_OUTSIDE_PREFIX) {
            return Self::EtcdOutside(reason.to_owned());
        }
        if let Some(reason) = stored.strip_prefix(Self::STORED_DATASTORE_PREFIX) {
            return Self::OtherDatastore(reason.to_owned());
        }
        match stored.as_str() {
            Self::STORED_HOST_PODS => Self::HostPods,
            Self::STORED_DISABLED => Self::Disabled,
            _ => Self::Other(stored),
        }
    }
}

impl From<Absence> for String {
    fn from(absence: Absence) -> Self {
        let prefix = match absence {
            Absence::EtcdOutside(_) => Absence::STORED_OUTSIDE_PREFIX,
            Absence::OtherDatastore(_) => Absence::STORED_DATASTORE_PREFIX,
            Absence::HostPods | Absence::Disabled | Absence::Other(_) => "",
        };
        format!("{prefix}{}", absence.as_str())
    }
}

impl Liveness {
    /// Creates the state of a source that is absent for a reason that is only displayed.
    pub fn absent(reason: impl Into<String>) -> Self {
        Self::Absent(Absence::Other(reason.into()))
    }
}

/// The time without a response after which a source counts as delayed.
pub const DELAYED_AFTER: Duration = Duration::from_secs(15);
/// The time without a response after which a source counts as lost.
pub const LOST_AFTER: Duration = Duration::from_secs(30);

/// Identifies a table that a watch keeps up to date.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TableKind {
    Nodes,
    Pods,
    Budgets,
    Heartbeats,
    Lock,
    Events,
    Volumes,
    Slots,
    Jobs,
}

/// An update from the Kubernetes API watches.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[expect(clippy::large_enum_variant, reason = "nodes rarely change; boxing would complicate every use")]
pub enum Observation {
    Nodes(Delta<NodeRow>),
    /// A batch of kubelet heartbeats received since the previous batch. See `apply_heartbeats`.
    Heartbeats(Vec<(NodeName, Stamp)>),
    /// One page of a new pod list. The next `Delta::Reset` carries the last page and completes the list.
    PodsArriving(Vec<Shared<PodRow>>),
    /// A batch of pod changes, to be applied in order.
    Pods(Vec<Delta<Shared<PodRow>>>),
    Budgets(Delta<BudgetRow>),
    Volumes(Delta<VolumeRow>),
    Slots(Delta<SlotRow>),
    Jobs(Delta<JobRow>),
    /// `None` if the autoscalers could not be read.
    Autoscaling(Option<Shared<Autoscaling>>),
    /// The API server addresses behind the `kubernetes` Service.
    ApiServers(Vec<String>),
    /// The addresses or the name of kubeadm's `controlPlaneEndpoint`.
    ControlPlaneEndpoint(Vec<String>),
    /// Nodes that are expected to host an etcd member, whether or not it responds.
    EtcdHosts(BTreeSet<NodeName>),
    /// The current maintenance lock, or `None` if it is not held.
    Lock(Option<LeaseRow>),
    Event(LogLine),
    /// A table cannot be read even though the API server may be reachable, for example because access is
    /// forbidden. `None` clears the failure.
    #[serde(rename = "trouble")]
    TableFailure(TableKind, Option<Failure>),
    Liveness(Liveness),
    /// The API server version, such as `v1.34.2`.
    Version(String),
}

/// Stores heartbeats in the node table, ignoring any that are older than the stored one.
pub fn apply_heartbeats(table: &mut Table<NodeRow>, heartbeats: Vec<(NodeName, Stamp)>) {
    for (name, time) in heartbeats {
        if let Some(row) = table.get_mut(&name)
            && row.heartbeat.is_none_or(|previous| previous < time)
        {
            row.heartbeat = Some(time);
        }
    }
}

/// The health of a data source, based on the age of its last response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SourceState {
    /// The source is not configured or cannot be used.
    Absent,
    Connecting,
    Live(Duration),
    /// The last response is getting old but is still trusted.
    Delayed(Duration),
    /// The source is failing or has not responded for too long. Holds the age of the last response, if there
    /// was one.
    Lost(Option<Duration>),
}

impl SourceState {
    pub fn new(liveness: Option<&Liveness>, now: Stamp) -> Self {
        match liveness {
            None | Some(Liveness::Connecting) => Self::Connecting,
            Some(Liveness::Absent(_)) => Self::Absent,
            Some(Liveness::Failing { last, .. }) => Self::Lost(last.map(|last| now.since(last))),
            Some(Liveness::Live(last)) => match now.since(*last) {
                age if age > LOST_AFTER => Self::Lost(Some(age)),
                age if age > DELAYED_AFTER => Self::Delayed(age),
                age => Self::Live(age),
            },
        }
    }

    pub fn is_lost(self) -> bool {
        matches!(self, Self::Lost(_))
    }
}
