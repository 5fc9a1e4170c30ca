//! The paths through the pod network that are tested before and after a node's maintenance.

use crate::base::ids::NodeName;
use crate::base::text::prefixed;
use crate::base::time::Stamp;
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::net::SocketAddr;

/// A Ready pod with an address in the pod network, or with a port of its host.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodAddress {
    pub node: NodeName,
    /// As `namespace/name`.
    pub workload: String,
    pub is_daemon: bool,
    pub is_host_port: bool,
    /// One for each IP family, starting with the cluster's first.
    pub addresses: Vec<SocketAddr>,
}

/// A Service with an address in the cluster.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceAddress {
    pub namespace: String,
    pub name: String,
    /// One for each IP family.
    pub addresses: Vec<SocketAddr>,
}

/// A path from a host to a workload. It names no pod, because a reboot changes names and addresses.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct PodPath {
    pub from: NodeName,
    /// The node of the pod, or `None` for a Service.
    pub to: Option<NodeName>,
    pub workload: String,
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kubelet: bool,
    /// Whether it leads to the API server on that node, or to their Service. The other Service is cluster DNS.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_api: bool,
    /// Whether it leads to a port that the workload has on its host.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_host_port: bool,
    /// Whether it uses the second IP family of a dual-stack cluster.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_second_family: bool,
}

impl_display!(
    PodPath,
    |it| "the path from {} to {}{}",
    it.from,
    it.workload,
    prefixed(" on ", it.to.as_ref())
);

impl PodPath {
    fn new(from: &NodeName, to: Option<&NodeName>, workload: &str) -> Self {
        Self {
            from: from.clone(),
            to: to.cloned(),
            workload: workload.to_owned(),
            is_kubelet: false,
            is_api: false,
            is_host_port: false,
            is_second_family: false,
        }
    }

    pub fn to_pod(from: &NodeName, pod: &PodAddress) -> Self {
        Self { is_host_port: pod.is_host_port, ..Self::new(from, Some(&pod.node), &pod.workload) }
    }

    pub fn to_dns(from: &NodeName) -> Self {
        Self::new(from, None, "cluster DNS")
    }

    /// A cache on the host can answer for cluster DNS, but only the host's Service rules lead here.
    pub fn to_api(from: &NodeName) -> Self {
        Self { is_api: true, ..Self::new(from, None, "the kubernetes Service") }
    }

    /// A node stays Ready if this path closes, but logs, exec and metrics stop working.
    pub fn to_kubelet(from: &NodeName, node: &NodeName) -> Self {
        Self { is_kubelet: true, ..Self::new(from, Some(node), "the kubelet") }
    }

    /// The kubelet probes this port locally, so the pod stays Ready if a firewall closes it to other hosts.
    pub fn to_api_server(from: &NodeName, node: &NodeName) -> Self {
        Self { is_api: true, ..Self::new(from, Some(node), "the API server") }
    }

    /// Returns whether it leads to a port of another host, and not to a pod or a Service.
    pub fn leads_to_host(&self) -> bool {
        self.to.is_some() && (self.is_kubelet || self.is_api)
    }

    /// Returns whether it leads to the same kind of address as that of `pod`, on any node.
    pub fn leads_to_workload_of(&self, pod: &PodAddress) -> bool {
        self.workload == pod.workload && self.is_host_port == pod.is_host_port
    }

    pub fn direction(&self, node: &NodeName) -> Direction {
        match &self.to {
            None if self.is_api => Direction::Services,
            None => Direction::Dns,
            Some(_) if self.is_kubelet => Direction::Kubelet,
            Some(_) if self.is_api => Direction::ApiServer,
            Some(_) if self.is_host_port => Direction::HostPorts,
            Some(to) if to == node => Direction::Inbound,
            Some(_) => Direction::Outbound,
        }
    }

    /// Returns whether it leads to a pod on another node. A host reaches its own pods without the network, and
    /// despite any policy.
    pub fn crosses_pod_network(&self) -> bool {
        !self.leads_to_host() && !self.is_host_port && self.to.as_ref().is_some_and(|to| *to != self.from)
    }

    /// Selects the address of this path's IP family.
    pub fn select(&self, addresses: &[SocketAddr]) -> Option<SocketAddr> {
        addresses.get(usize::from(self.is_second_family)).copied()
    }
}

/// Where a path leads, as seen from the node under maintenance.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Direction {
    Inbound,
    Outbound,
    Dns,
    Services,
    Kubelet,
    ApiServer,
    HostPorts,
}

impl Direction {
    pub const ALL: [Self; 7] = [
        Self::Inbound,
        Self::Outbound,
        Self::Dns,
        Self::Services,
        Self::Kubelet,
        Self::ApiServer,
        Self::HostPorts,
    ];

    pub fn destination(self) -> &'static str {
        match self {
            Self::Inbound => "its pods",
            Self::Outbound => "other pods",
            Self::Dns => "DNS",
            Self::Services => "Services",
            Self::Kubelet => "its kubelet",
            Self::ApiServer => "its API server",
            Self::HostPorts => "its host ports",
        }
    }
}

/// The result of a TCP connection.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Reach {
    Accepted,
    /// Either nothing listens, or a firewall rejects the connection. 0.7.0 recorded only that a path had at least
    /// this result.
    #[default]
    Refused,
    Unreachable,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Connection {
    pub reach: Reach,
    pub port: u16,
}

/// One connection along a path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub path: PodPath,
    pub address: SocketAddr,
    /// `None` until it is tested, and if it cannot be.
    pub reach: Option<Reach>,
}

impl Probe {
    pub fn new(path: PodPath, address: SocketAddr) -> Self {
        Self { path, address, reach: None }
    }

    /// Returns a probe for each IP family of `addresses`.
    pub fn for_each_family(path: &PodPath, addresses: &[SocketAddr]) -> Vec<Self> {
        let paths = [false, true].map(|is_second_family| PodPath { is_second_family, ..path.clone() });
        paths.into_iter().zip(addresses).map(|(path, address)| Self::new(path, *address)).collect()
    }

    pub fn to_pod(from: &NodeName, pod: &PodAddress) -> Vec<Self> {
        Self::for_each_family(&PodPath::to_pod(from, pod), &pod.addresses)
    }

    pub fn connection(&self) -> Option<Connection> {
        Some(Connection { reach: self.reach?, port: self.address.port() })
    }
}

/// A path on which a connection was accepted or refused.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkingPath {
    #[serde(flatten)]
    pub path: PodPath,
    #[serde(flatten)]
    pub connection: Connection,
}

/// The pod network of a node before its drain.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NetworkBaseline {
    pub working: Vec<WorkingPath>,
    /// The directions in which an address was unreachable.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub failing: BTreeSet<Direction>,
    /// Whether the node had no pod to connect to.
    pub was_empty: bool,
    /// Whether a pod of cluster DNS may have run on the node.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub had_own_dns: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub taken: Option<Stamp>,
}

impl NetworkBaseline {
    /// Records the results of `probes`.
    pub fn of(node: &NodeName, probes: &[Probe]) -> Self {
        let mut baseline = Self::default();
        for probe in probes {
            let Some(connection) = probe.connection() else { continue };
            if connection.reach == Reach::Unreachable {
                baseline.failing.insert(probe.path.direction(node));
            } else {
                baseline.working.push(WorkingPath { path: probe.path.clone(), connection });
            }
        }
        baseline
    }

    pub fn paths(&self, node: &NodeName, direction: Direction) -> Vec<WorkingPath> {
        self.working.iter().filter(|it| it.path.direction(node) == direction).cloned().collect()
    }

    pub fn has_tested(&self, node: &NodeName, direction: Direction) -> bool {
        self.failing.contains(&direction) || !self.paths(node, direction).is_empty()
    }

    /// Returns whether the connection to cluster DNS may never have left the host.
    pub fn may_have_used_own_dns(&self, node: &NodeName) -> bool {
        let is_isolated =
            self.failing.contains(&Direction::Outbound) && self.paths(node, Direction::Outbound).is_empty();
        self.had_own_dns || is_isolated
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn baseline_of_an_earlier_release_expects_no_listener() {
        let stored = r#"{"working": [{"from": "cp-1", "to": "w1", "workload": "the kubelet", "is_kubelet": true}],
            "failing": ["dns"], "was_empty": false}"#;
        let baseline: NetworkBaseline = serde_json::from_str(stored).unwrap();

        let [WorkingPath { path, connection }] = &baseline.working[..] else { panic!("{baseline:?}") };
        assert_eq!(*path, PodPath::to_kubelet(&"cp-1".into(), &"w1".into()));
        assert_eq!(connection.reach, Reach::Refused);
    }
}
