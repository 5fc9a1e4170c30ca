//! Problems that existed before a run started. They are reported up front and not attributed to the run.

use crate::base::ids::NodeName;
use crate::base::text::pluralize;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The pre-existing problems of a cluster, recorded before a run changes anything.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "StoredBaseline")]
pub struct Baseline {
    /// Names of critical pods that were not Ready or not scheduled, keyed by workload (and by node for
    /// per-node workloads).
    pub pods: BTreeMap<String, BTreeSet<String>>,
    /// Nodes that were not Ready.
    pub nodes: BTreeSet<NodeName>,
    /// Nodes that were unstable.
    pub unsteady: BTreeSet<NodeName>,
    pub cordoned: BTreeSet<NodeName>,
    /// The number of times that each node had already become NotReady.
    pub stops: BTreeMap<NodeName, u32>,
    /// Workloads whose pods are all ignored. Set only by older journals, which did not record individual
    /// pods.
    pub owners: BTreeSet<String>,
    /// The nodes that responded through the kubeconfig's endpoint. It is empty if that could not be seen.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub api_backends: BTreeSet<NodeName>,
}

/// The serialized forms of `Baseline`, including the legacy list of workloads.
#[derive(Deserialize)]
#[serde(untagged)]
enum StoredBaseline {
    Owners(BTreeSet<String>),
    Apart {
        pods: BTreeMap<String, BTreeSet<String>>,
        nodes: BTreeSet<NodeName>,
        unsteady: BTreeSet<NodeName>,
        cordoned: BTreeSet<NodeName>,
        stops: BTreeMap<NodeName, u32>,
        #[serde(default)]
        owners: BTreeSet<String>,
        #[serde(default)]
        api_backends: BTreeSet<NodeName>,
    },
}

impl From<StoredBaseline> for Baseline {
    fn from(stored: StoredBaseline) -> Self {
        match stored {
            StoredBaseline::Owners(owners) => Self { owners, ..Self::default() },
            StoredBaseline::Apart { pods, nodes, unsteady, cordoned, stops, owners, api_backends } => {
                Self { pods, nodes, unsteady, cordoned, stops, owners, api_backends }
            }
        }
    }
}

impl Baseline {
    /// Returns how many of a node's `total` NotReady events occurred after the baseline was taken.
    pub fn flaps_since(&self, node: &NodeName, total: u32) -> u32 {
        // Events expire after an hour, so if the count has dropped, all remaining events are new.
        total.checked_sub(self.stops.get(node).copied().unwrap_or(0)).unwrap_or(total)
    }

    /// Describes each pre-existing problem, ignoring cordons. Returns an empty list if there were none.
    pub fn describe(&self) -> Vec<String> {
        let mut problems: Vec<String> =
            self.nodes.iter().map(|node| format!("{node} is not Ready")).collect();
        let unsteady = self.unsteady.iter().filter(|node| !self.nodes.contains(*node));
        problems.extend(unsteady.map(|node| format!("{node} is flapping")));
        problems.extend(self.pods.iter().map(|(workload, names)| match names.len() {
            1 => format!("{workload} is not Ready"),
            total => format!("{workload}: {} not Ready", pluralize(total, "pod")),
        }));
        problems.extend(self.owners.iter().map(|workload| format!("{workload} is not Ready")));
        problems
    }
}
