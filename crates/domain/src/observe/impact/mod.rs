//! The record of what maintenance does to applications, for runs, remedies and watched updates alike.
//!
//! An application is affected when it loses a Ready pod that it still wants. [`ImpactTracker`] follows each
//! such replica until its pod or a successor is Ready, and a [`Maintenance`] says whether it caused the loss.

mod bystanders;
mod daemons;
mod incidents;
mod inquiry;
mod jobs;
mod merge;
mod nodes;
mod outage;
mod period;
mod quorum;
mod reason;
mod replica;
mod report;
mod run;
mod sample;
mod shortfall;
mod statuses;
#[cfg(test)]
mod tests;
mod tracker;

pub use bystanders::Source;
pub use incidents::{BalancerOutage, ForcedDeletion, UnstableApp};
pub use jobs::{FailedJob, StoppedJob};
pub use merge::merge_records;
pub use nodes::{NodeOutage, NodeOutageTracker, NodeReadiness, describe_node_outages};
pub use outage::{AppOutage, AppRecord, Majority, Prospect, Sign, whole_seconds};
pub use quorum::QuorumOutage;
pub use report::{EndpointOutage, OutageReport, Unobserved, describe_unobserved};
pub use run::{RunImpactTracker, RunScope};
pub use statuses::WorkloadStatus;
pub use tracker::{ImpactTracker, pods_of, workload_of};

use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::time::Stamp;
use crate::cluster::node::Readiness;
use crate::cluster::pod::PodRow;
use crate::cluster::service::ServiceRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::observe::timing::WATCH_LAG;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const MAX_UNOBSERVED: usize = 20;

/// How a pod stopped being Ready.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Loss {
    /// It was evicted, deleted or terminated.
    Removed,
    /// It was removed, and its successor is of another revision, as in a rollout.
    Superseded,
    /// The scheduler removed it for a pod with a higher priority.
    Preempted,
    /// It is still on its node.
    Failed,
}

/// The work whose impact is recorded.
pub trait Maintenance {
    fn follows(&self, app: &Application) -> bool;

    /// Returns whether the work on `node` explains that a pod there was lost at that time.
    fn explains(&self, node: &NodeName, loss: Loss, at: Stamp) -> bool;

    /// Returns whether `pod` came to its node after the work there, which therefore has not stopped it.
    fn precedes(&self, _pod: &PodRow) -> bool {
        false
    }

    /// For a pod that is not Ready when it is first seen, returns the node that it must have come from.
    fn origin_of(&self, _pod: &PodRow) -> Option<NodeName> {
        None
    }

    /// Returns whether the work may have moved the pod before it was observed.
    fn may_have_moved(&self, _pod: &PodRow) -> bool {
        false
    }

    /// Returns the Services that may select the pods of a DaemonSet.
    fn services(&self) -> &[ServiceRow] {
        &[]
    }

    /// Returns the nodes and volumes, if they are known.
    fn cluster(&self) -> Option<&ClusterState> {
        None
    }
}

/// A request for what the pods of an application do not show.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppQuery {
    pub app: Application,
    /// Set for a custom resource that controls its pods directly.
    pub api_version: Option<Text>,
    /// The pod whose latest warning is wanted.
    pub pod: Option<PodKey>,
    /// The node that the application has left, which may still have its image.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub origin: Option<NodeName>,
    pub at: Stamp,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub wants_own_restart: bool,
}

/// The answer to an [`AppQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppReading {
    pub query: AppQuery,
    pub desired: Option<usize>,
    /// Why the application's pods cannot be created.
    pub failure: Option<String>,
    pub event: Option<String>,
    /// The revisions that differ only by a restart of pitstop's own.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub own_restart: BTreeSet<Text>,
}

/// A node as the API server reported it at the end of a run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct FinalNodeState {
    pub readiness: Readiness,
    pub cordoned: bool,
}

/// A component that did not work after its node had booted.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ComponentFault {
    pub node: NodeName,
    pub component: String,
    /// The state as a clause, such as `etcd fails to start`.
    pub text: String,
    /// The step that was waiting for it.
    pub step: usize,
    pub from: Stamp,
    /// When it was seen to work again. If the step succeeds before that, the fault ends with it.
    pub until: Option<Stamp>,
}

/// What a run was observed to do to pods, applications and nodes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Impact {
    /// The pods that have left the run's nodes, by whatever means.
    pub left: BTreeSet<PodKey>,
    #[serde(flatten)]
    pub apps: AppRecord,
    /// The workloads, as `NAMESPACE/NAME`, whose pods run to completion and were removed before that.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub evicted_work: BTreeSet<String>,
    /// The Services, as `NAMESPACE/NAME`, whose only Ready pods were the agents of a node that went down.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub agent_services: BTreeSet<String>,
    /// Whether the pods were not observed for a part of the run.
    pub has_gap: bool,
    pub nodes: BTreeMap<NodeName, FinalNodeState>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<ComponentFault>,
    /// The outages of applications that had no pod on the run's nodes. For a roll, these are all.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub bystanders: Vec<AppOutage>,
    /// The outages that a roll's node runs have caused.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub of_node_runs: Vec<AppOutage>,
    /// Whether `of_node_runs` lacks the shortest ones. The journals of the node runs have them.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_truncated: bool,
    /// The outages of the API endpoint that a roll's node runs have observed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub endpoint_outages: Vec<EndpointOutage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub node_outages: Vec<NodeOutage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub quorum_outages: Vec<QuorumOutage>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub unobserved: Vec<Unobserved>,
}

impl Impact {
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Returns `record` without blame for the periods whose start this run has not observed.
    pub fn without_unobserved_blame(&self, mut record: AppRecord) -> AppRecord {
        for period in self.unobserved.iter().filter(|period| period.duration() >= WATCH_LAG) {
            record.withdraw_blame(period.from, period.until);
        }
        record
    }

    /// Returns all periods of all applications, and joins those that were seen twice.
    pub fn all_apps(&self) -> AppRecord {
        let mut record = self.apps.clone();
        record.unrelated.extend(self.bystanders.iter().cloned());
        for outage in &self.of_node_runs {
            let list = if outage.is_down() { &mut record.outages } else { &mut record.degraded };
            list.push(outage.clone());
        }
        // A copy that is still open would otherwise bring the blame back.
        self.without_unobserved_blame(merge_records(vec![record]))
    }

    /// Records the time between two processes of a run.
    pub fn add_interruption(&mut self, from: Stamp, until: Stamp) {
        // The endpoint was not seen to fail after that. If it still does, the next process records another outage.
        for fault in self.faults.iter_mut().filter(|fault| fault.component == EndpointOutage::COMPONENT) {
            fault.until.get_or_insert(from.max(fault.from));
        }
        self.add_unobserved(Unobserved { is_interruption: true, ..Unobserved::new(from, until) });
    }

    /// Adds a period, and joins it with the last ones if they touch and are of the same kind.
    pub fn add_unobserved(&mut self, mut period: Unobserved) {
        while let Some(last) = self
            .unobserved
            .pop_if(|last| period.from <= last.until && period.is_interruption == last.is_interruption)
        {
            period.from = period.from.min(last.from);
            period.until = period.until.max(last.until);
            period.why = last.why.or(period.why);
        }
        self.unobserved.push(period);

        if self.unobserved.len() > MAX_UNOBSERVED
            && let Some(shortest) = (0..MAX_UNOBSERVED).min_by_key(|index| self.unobserved[*index].duration())
        {
            self.unobserved.remove(shortest);
        }
    }
}
