//! The health of a cluster at one moment, and the only rule that compares two such moments.
//!
//! | Before | After | [`Trend`] |
//! | --- | --- | --- |
//! | Known | Known | As the value's [`Health`] decides |
//! | Known | Absent | `Deleted` |
//! | Known | Unreadable | `Unknown` |
//! | Unreadable | Any | `NotChecked` |
//!
//! The comparison reports everything. Its callers hold or fail only for a subject that their work has touched.

mod node;
mod owner;
mod path;
mod readings;
mod service;
#[cfg(test)]
mod tests;
mod workload;

pub use node::NodeHealth;
pub use readings::{Reading, Readings};
pub use service::{ServiceHealth, ServiceKey};
pub use workload::WorkloadHealth;

use crate::base::ids::NodeName;
use crate::cluster::owner_status::OwnerStatements;
use crate::cluster::pod_network::{Connection, PodPath};
use crate::cluster::temporary_change::ObjectKey;
use crate::cluster::workload::apps::Application;
use serde::{Deserialize, Serialize};

/// What was read about a cluster. A record may cover only the part that some work concerns.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HealthRecord {
    pub nodes: Readings<NodeName, NodeHealth>,
    pub workloads: Readings<Application, WorkloadHealth>,
    pub services: Readings<ServiceKey, ServiceHealth>,
    pub owners: Readings<ObjectKey, OwnerStatements>,
    pub paths: Readings<PodPath, Connection>,
}

impl HealthRecord {
    /// Returns the readings of the subjects that `other` lists, in order to compare only those.
    #[must_use]
    pub fn limited_to(&self, other: &Self) -> Self {
        Self {
            nodes: self.nodes.limited_to(&other.nodes),
            workloads: self.workloads.limited_to(&other.workloads),
            services: self.services.limited_to(&other.services),
            owners: self.owners.limited_to(&other.owners),
            paths: self.paths.limited_to(&other.paths),
        }
    }
}

/// One thing whose health is recorded.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Subject {
    Node(NodeName),
    Workload(Application),
    Service(ServiceKey),
    Owner(ObjectKey),
    Path(PodPath),
}

impl std::fmt::Display for Subject {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Node(node) => write!(f, "{node}"),
            Self::Workload(app) => write!(f, "{app}"),
            Self::Service(service) => write!(f, "Service {service}"),
            Self::Owner(key) => write!(f, "{} {}/{}", key.kind, key.namespace, key.name),
            Self::Path(path) => write!(f, "{path}"),
        }
    }
}

/// How a subject has changed. Except for a cause, each text follows the subject's name in a sentence.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Trend {
    /// It passes. A fault that it already had is still stated.
    NoWorse {
        earlier_fault: Option<String>,
    },
    Worse(String),
    /// It works now, but has failed in between. Waiting cannot change that.
    Unstable(String),
    Deleted,
    /// It was readable before, and now is not, for this cause.
    Unknown(String),
    /// There is nothing to compare it with, for this cause. That holds nothing.
    NotChecked(String),
}

impl Trend {
    pub const HEALTHY: Self = Self::NoWorse { earlier_fault: None };

    /// Work that has touched the subject must wait for as long as this is true.
    pub fn is_worse_or_unknown(&self) -> bool {
        match self {
            Self::Worse(_) | Self::Unknown(_) => true,
            Self::NoWorse { .. } | Self::Unstable(_) | Self::Deleted | Self::NotChecked(_) => false,
        }
    }
}

/// A kind of value in a [`HealthRecord`].
pub trait Health {
    fn trend_since(&self, before: &Self) -> Trend;

    /// Judges a subject that did not exist before.
    fn trend_if_new(&self) -> Trend {
        Trend::NotChecked("it is new".to_owned())
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HealthChange {
    pub subject: Subject,
    pub trend: Trend,
}

/// Compares each subject that either record lists.
pub fn compare(before: &HealthRecord, after: &HealthRecord) -> Vec<HealthChange> {
    let mut changes = compare_each(&before.nodes, &after.nodes, Subject::Node);
    changes.extend(compare_each(&before.workloads, &after.workloads, Subject::Workload));
    changes.extend(compare_each(&before.services, &after.services, Subject::Service));
    changes.extend(compare_each(&before.owners, &after.owners, Subject::Owner));
    changes.extend(compare_each(&before.paths, &after.paths, Subject::Path));
    changes
}

fn compare_each<K: Ord + Clone, V: Health>(
    before: &Readings<K, V>,
    after: &Readings<K, V>,
    subject: fn(K) -> Subject,
) -> Vec<HealthChange> {
    let added = after.keys().filter(|key| !before.lists(key));
    let change = |key: &K| HealthChange {
        subject: subject(key.clone()),
        trend: trend(before.get(key), after.get(key)),
    };
    before.keys().chain(added).map(change).collect()
}

/// Compares one subject.
pub fn trend<V: Health>(before: &Reading<V>, after: &Reading<V>) -> Trend {
    use Reading::{Absent, Known, Unreadable};
    match (before, after) {
        (Known(before), Known(after)) => after.trend_since(before),
        (Known(_) | Absent, Absent) => Trend::Deleted,
        (Known(_), Unreadable(cause)) => Trend::Unknown(cause.clone()),
        (Absent, Known(after)) => after.trend_if_new(),
        (Unreadable(cause), _) | (Absent, Unreadable(cause)) => Trend::NotChecked(cause.clone()),
    }
}
