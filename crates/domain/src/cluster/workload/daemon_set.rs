//! Decides on which nodes a DaemonSet should run a pod, as its controller does.

use crate::base::ids::NodeName;
use crate::base::labels::Labels;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{SchedulingRules, pinned_host};
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};

/// The prefix of the taints that mirror a node's conditions and cordon. They are temporary, and the
/// controller tolerates most of them, so they do not excuse a missing pod.
const CONDITION_TAINTS: &str = "node.kubernetes.io/";

/// The node selector, node affinity and tolerations of a DaemonSet's pod template.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DaemonPlacement {
    pub node_selector: Labels,
    pub rules: SchedulingRules,
}

impl DaemonPlacement {
    /// Returns `true` if the DaemonSet should have a pod on `node`.
    pub fn includes(&self, node: &NodeRow) -> bool {
        let matches =
            |term: &crate::cluster::scheduling::NodeTerm| term.matches(node.name.as_str(), &node.labels);
        let repels = |taint: &String| {
            (taint.ends_with(":NoSchedule") || taint.ends_with(":NoExecute"))
                && !taint.starts_with(CONDITION_TAINTS)
                && !self.rules.tolerations.iter().any(|toleration| toleration.tolerates(taint))
        };
        node.labels.contains_all(&self.node_selector)
            && self.rules.node_terms.as_ref().is_none_or(|terms| terms.iter().any(matches))
            && !node.taints.iter().any(repels)
    }
}

impl ClusterState {
    /// Returns the node that runs the pod or, for an unscheduled pod of a DaemonSet, that it was created for.
    pub fn node_of(&self, pod: &PodRow) -> Option<&NodeRow> {
        match &pod.node {
            Some(node) => self.nodes.get(node),
            None if pod.is_daemon() => {
                let host = pinned_host(pod.rules.as_ref()?.node_terms.as_ref()?)?;
                self.nodes.get(&NodeName::from(host))
            }
            None => None,
        }
    }
}
