//! The paths through the pod network that are tested before and after a node's maintenance.

use crate::base::ids::NodeName;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// A Ready pod with an address in the pod network.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodAddress {
    pub node: NodeName,
    /// As `namespace/name`.
    pub workload: String,
    pub is_daemon: bool,
    pub address: SocketAddr,
}

/// A path from a host to a workload. It names no pod, because a reboot changes names and addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodPath {
    pub from: NodeName,
    /// The node of the pod, or `None` for the Service of cluster DNS.
    pub to: Option<NodeName>,
    pub workload: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kubelet: bool,
}

impl PodPath {
    pub fn to_pod(from: &NodeName, pod: &PodAddress) -> Self {
        Self {
            from: from.clone(),
            to: Some(pod.node.clone()),
            workload: pod.workload.clone(),
            is_kubelet: false,
        }
    }

    pub fn to_dns(from: &NodeName) -> Self {
        Self { from: from.clone(), to: None, workload: "cluster DNS".to_owned(), is_kubelet: false }
    }

    /// A node stays Ready if this path closes, but logs, exec and metrics stop working.
    pub fn to_kubelet(from: &NodeName, node: &NodeName) -> Self {
        Self {
            from: from.clone(),
            to: Some(node.clone()),
            workload: "the kubelet".to_owned(),
            is_kubelet: true,
        }
    }

    pub fn direction(&self, node: &NodeName) -> Direction {
        match &self.to {
            None => Direction::Dns,
            Some(_) if self.is_kubelet => Direction::Kubelet,
            Some(to) if to == node => Direction::Inbound,
            Some(_) => Direction::Outbound,
        }
    }
}

/// Where a path leads, as seen from the node under maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    Inbound,
    Outbound,
    Dns,
    Kubelet,
}

impl Direction {
    pub const ALL: [Self; 4] = [Self::Inbound, Self::Outbound, Self::Dns, Self::Kubelet];

    pub fn destination(self) -> &'static str {
        match self {
            Self::Inbound => "its pods",
            Self::Outbound => "other pods",
            Self::Dns => "DNS",
            Self::Kubelet => "its kubelet",
        }
    }
}

/// The pod network of a node before its drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkBaseline {
    pub working: Vec<PodPath>,
    /// The directions in which a connection has failed.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<Direction>,
    /// Whether the node had no pod to connect to.
    pub was_empty: bool,
}

impl NetworkBaseline {
    pub fn paths(&self, node: &NodeName, direction: Direction) -> Vec<PodPath> {
        self.working.iter().filter(|path| path.direction(node) == direction).cloned().collect()
    }
}
