//! Identifies control-plane and etcd nodes, regardless of how a distribution labels them.

use super::ClusterState;
use crate::base::answer::Answer;
use crate::base::ids::NodeName;
use crate::cluster::etcd::EtcdView;
use crate::cluster::feed::TableKind;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use std::collections::BTreeSet;

const CONTROL_PLANE_PODS: [&str; 4] =
    ["kube-apiserver-", "kube-controller-manager-", "kube-scheduler-", "openshift-kube-scheduler-"];

const ROLE: &str = "control-plane";

/// Adds the control-plane role to nodes in an unlabeled list that serve the API or run control-plane static
/// pods.
///
/// Static pods also identify a node that is down.
pub fn infer_control_plane_roles<'p>(
    rows: &mut [NodeRow],
    addresses: &[String],
    pods: impl IntoIterator<Item = &'p PodRow>,
) {
    let pods = pods.into_iter().filter(|pod| is_control_plane_pod(pod));
    let hosts: BTreeSet<&NodeName> = pods.filter_map(|pod| pod.node.as_ref()).collect();
    for row in rows.iter_mut().filter(|row| hosts.contains(&row.name) || serves_api(row, addresses)) {
        row.roles.push(ROLE.to_owned());
    }
}

fn serves_api(row: &NodeRow, addresses: &[String]) -> bool {
    addresses.iter().any(|address| row.matches_host(host_of(address)))
}

impl ClusterState {
    /// Returns whether a node runs a control-plane component, based on its labels, its static pods and the
    /// API server addresses.
    pub fn runs_control_plane(&self, node: &NodeName) -> Answer {
        let Some(row) = self.nodes.get(node) else { return Answer::Unknown };
        if row.is_control_plane() || self.has_control_plane_evidence(row) {
            return Answer::Yes;
        }
        // A negative result is reliable only if pods, API server addresses or the labels of other nodes are
        // known.
        let has_evidence = self.was_listed(TableKind::Pods)
            || !self.api_servers.is_empty()
            || self.nodes.values().any(NodeRow::is_control_plane);
        if has_evidence { Answer::No } else { Answer::Unknown }
    }

    fn has_control_plane_evidence(&self, row: &NodeRow) -> bool {
        serves_api(row, &self.api_servers)
            || self.pods.on_node(&row.name).iter().any(|pod| is_control_plane_pod(pod))
    }

    /// Inserts or updates a node. An unlabeled node that runs a control-plane component is given the role, so
    /// that its row alone identifies it.
    pub fn upsert_node(&mut self, mut row: NodeRow) {
        if !row.is_control_plane() && self.has_control_plane_evidence(&row) {
            row.roles.push(ROLE.to_owned());
        }
        self.nodes.insert(row);
    }

    /// Adds the control-plane role to unlabeled nodes that serve the API or run control-plane static pods.
    pub(super) fn infer_control_plane_roles(&mut self) {
        let lacks_role = |row: &&NodeRow| !row.is_control_plane() && self.has_control_plane_evidence(row);
        let rows: Vec<NodeRow> = self.nodes.values().filter(lacks_role).cloned().collect();
        for row in rows {
            self.upsert_node(row);
        }
    }

    /// Stores the API server addresses and infers node roles again if they changed.
    pub fn set_api_servers(&mut self, addresses: Vec<String>) {
        if self.api_servers != addresses {
            self.api_servers = addresses;
            self.infer_control_plane_roles();
        }
    }

    /// Returns `true` if the node hosts an etcd member, is expected to, or is labeled as an etcd node.
    pub fn hosts_etcd(&self, node: &NodeName) -> bool {
        self.etcd_hosts.contains(node)
            || self.etcd.as_ref().is_some_and(|etcd: &EtcdView| etcd.has_member_on(node))
            || self.nodes.get(node).is_some_and(NodeRow::has_etcd_role)
    }

    /// Returns `true` if the node runs a control-plane component or hosts etcd, or if that cannot be ruled
    /// out.
    pub fn hosts_control_plane_or_etcd(&self, node: &NodeName) -> bool {
        self.hosts_etcd(node) || self.runs_control_plane(node) != Answer::No
    }

    /// Returns the nodes that are known to run a control-plane component.
    pub fn control_planes(&self) -> impl Iterator<Item = &NodeRow> {
        self.nodes.values().filter(|row| self.runs_control_plane(&row.name) == Answer::Yes)
    }

    /// Returns a control-plane node other than `except` that is not Ready. While one exists, no other may be
    /// taken down.
    pub fn unready_control_plane(&self, except: &NodeName) -> Option<&NodeRow> {
        self.control_planes().find(|row| row.name != *except && !row.is_ready())
    }

    /// Returns a control-plane or etcd node other than `except` that is still Ready, but has accepted a
    /// reboot.
    pub fn rebooting_control_plane(&self, except: &NodeName) -> Option<&NodeName> {
        let pending = self.nodes.values().filter(|row| row.is_reboot_pending && row.is_ready());
        pending.map(|row| &row.name).find(|node| *node != except && self.hosts_control_plane_or_etcd(node))
    }
}

/// Returns `true` for the mirror pod of an API server, controller manager or scheduler.
pub(super) fn is_control_plane_pod(pod: &PodRow) -> bool {
    pod.mirror && CONTROL_PLANE_PODS.iter().any(|name| pod.key.name.starts_with(name))
}

/// Returns the host part of `host:port`.
fn host_of(address: &str) -> &str {
    address.rsplit_once(':').map_or(address, |(host, _)| host)
}

impl ClusterState {
    /// Returns the only node that this host name can mean. Either name may have a domain that the other
    /// lacks.
    pub fn node_of_host(&self, host: &str) -> Option<&NodeRow> {
        if let Some(row) = self.nodes.get(&host.into()) {
            return Some(row);
        }
        if host.parse::<std::net::IpAddr>().is_ok() {
            return None;
        }

        let label = host.split('.').next()?;
        let mut rows = self.nodes.values().filter(|row| {
            row.name.as_str().split('.').next().is_some_and(|own| own.eq_ignore_ascii_case(label))
        });
        rows.next().filter(|_| rows.next().is_none())
    }
}
