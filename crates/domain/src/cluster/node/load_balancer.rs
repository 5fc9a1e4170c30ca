//! Decides whether a node can be excluded from external load balancers during its maintenance.

use super::NodeRow;
use crate::base::ids::NodeName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The label that makes load balancer controllers deregister a node. A cordon does not.
pub const EXCLUDE_LABEL: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// The value of [`EXCLUDE_LABEL`] that shows that pitstop set it.
pub const EXCLUDED_BY_PITSTOP: &str = "pitstop";

/// A Service of type `LoadBalancer`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct BalancedService {
    /// `namespace/name`.
    pub name: String,
    pub selector: crate::base::labels::Labels,
    /// With `externalTrafficPolicy: Local`, the nodes that have a ready endpoint. Otherwise any node forwards
    /// traffic.
    pub local_nodes: Option<Vec<NodeName>>,
}

impl BalancedService {
    /// Returns whether the load balancer could send traffic to the node, unless that is excluded.
    pub fn can_use(&self, row: &NodeRow) -> bool {
        row.is_ready() && self.local_nodes.as_ref().is_none_or(|local| local.contains(&row.name))
    }

    pub fn has_backend(&self, row: &NodeRow) -> bool {
        self.can_use(row) && !row.labels.contains_key(EXCLUDE_LABEL)
    }

    pub fn selects(&self, pod: &crate::cluster::pod::PodRow) -> bool {
        let is_in_namespace =
            self.name.split_once('/').is_some_and(|(namespace, _)| pod.key.namespace == namespace);
        is_in_namespace && !self.selector.is_empty() && pod.labels.contains_all(&self.selector)
    }
}

/// What a run does about the load balancers of one node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Exclusion<'a> {
    /// The run sets the label.
    Needed,
    /// The node already has the label.
    AlreadyLabeled,
    /// The label would leave the load balancer of this Service without a node.
    LastNodeOf(&'a str),
}

/// Decides whether to label `node`. The nodes in `unavailable` do not count as able to take its traffic.
pub fn exclusion<'a>(
    node: &NodeRow,
    services: &'a [BalancedService],
    nodes: &[&NodeRow],
    unavailable: &BTreeSet<NodeName>,
) -> Exclusion<'a> {
    if node.labels.contains_key(EXCLUDE_LABEL) {
        return Exclusion::AlreadyLabeled;
    }

    let others = || nodes.iter().filter(|row| row.name != node.name && !unavailable.contains(&row.name));
    let dependent = services
        .iter()
        .find(|service| service.has_backend(node) && !others().any(|row| service.has_backend(row)));
    dependent.map_or(Exclusion::Needed, |service| Exclusion::LastNodeOf(&service.name))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::node::sample;

    #[test]
    fn last_node_of_a_load_balancer_is_not_excluded() {
        let node = sample();
        let other = NodeRow { name: "worker-2".into(), ..sample() };
        let labeled = NodeRow { labels: [(EXCLUDE_LABEL, "")].into(), ..other.clone() };
        let service = |local: Option<&[&str]>| {
            let local_nodes = local.map(|names| names.iter().map(|name| NodeName::from(*name)).collect());
            [BalancedService {
                name: "edge/gateway".into(),
                selector: crate::base::labels::Labels::default(),
                local_nodes,
            }]
        };

        let none = BTreeSet::new();
        let last = Exclusion::LastNodeOf("edge/gateway");
        assert_eq!(exclusion(&node, &service(None), &[&node, &other], &none), Exclusion::Needed);
        assert_eq!(exclusion(&node, &service(None), &[&node, &labeled], &none), last);
        assert_eq!(exclusion(&node, &service(None), &[&node, &other], &[other.name.clone()].into()), last);
        assert_eq!(exclusion(&node, &service(Some(&["worker-1"])), &[&node, &other], &none), last);
        assert_eq!(exclusion(&node, &service(Some(&[])), &[&node, &other], &none), Exclusion::Needed);
        assert_eq!(exclusion(&labeled, &service(None), &[&node, &labeled], &none), Exclusion::AlreadyLabeled);
    }
}
