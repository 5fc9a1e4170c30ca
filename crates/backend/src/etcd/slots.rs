//! Computes where etcd members are expected and the endpoints for reaching each one, without I/O.

use super::options::{EtcdOptions, EtcdRoute};
use crate::dial::joined;
use crate::host::split_address;
use pitstop_domain::cluster::etcd::discovery::EtcdLocation;
use pitstop_domain::{NodeName, NodeRow, PodKey};
use std::collections::BTreeMap;

/// A route to a member and the address to connect to over it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberEndpoint {
    pub(super) route: EtcdRoute,
    /// The `host:port` as seen from the far end of the route. An `http://` prefix disables TLS.
    pub(super) address: String,
}

impl MemberEndpoint {
    /// Returns the address without its scheme.
    pub(super) fn authority(&self) -> &str {
        self.address.trim_start_matches("http://").trim_start_matches("https://")
    }

    /// Returns whether the endpoint is used without TLS.
    pub(super) fn is_plaintext(&self) -> bool {
        self.address.starts_with("http://")
    }
}

/// A location where a member is expected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct SlotSpec<'a> {
    /// The node's name, or the address of a member that is not on a node.
    pub(super) name: NodeName,
    pub(super) row: Option<&'a NodeRow>,
    /// The endpoints to try, in order. Never empty.
    pub(super) endpoints: Vec<MemberEndpoint>,
    pub(super) pod: Option<PodKey>,
}

/// Returns the expected member locations from the configured endpoints, discovery and node roles.
pub(super) fn slot_specs<'a>(
    options: &EtcdOptions,
    routes: &[EtcdRoute],
    location: Option<&EtcdLocation>,
    nodes: &'a [NodeRow],
) -> Vec<SlotSpec<'a>> {
    let mut names: BTreeMap<NodeName, Option<&NodeRow>> = BTreeMap::new();
    let row = |name: &NodeName| nodes.iter().find(|row| row.name == *name);
    let external = location.map_or(&[][..], |location| &location.external);

    for name in options.endpoints.keys().chain(location.iter().flat_map(|location| &location.nodes)) {
        names.insert(name.clone(), row(name));
    }
    if external.is_empty() {
        for row in nodes.iter().filter(|row| row.hosts_control_plane_or_etcd()) {
            names.insert(row.name.clone(), Some(row));
        }
    }

    let port = location.map_or(2379, |location| location.port);
    let mut specs = Vec::new();
    for (name, row) in names {
        let configured = options.endpoints.get(&name);
        let to_endpoint = |route: &EtcdRoute| {
            let address = configured.cloned().or_else(|| default_address(*route, row, port))?;
            Some(MemberEndpoint { route: *route, address })
        };
        let endpoints: Vec<MemberEndpoint> = routes.iter().filter_map(to_endpoint).collect();
        if !endpoints.is_empty() {
            let pod = location.and_then(|location| location.pods.get(&name)).cloned();
            specs.push(SlotSpec { name, row, endpoints, pod });
        }
    }

    // External members are reached through a control-plane node, which can reach them itself. They have no
    // pod to forward to.
    let control_planes: Vec<&NodeRow> = nodes.iter().filter(|row| row.is_control_plane()).collect();
    for (index, address) in external.iter().enumerate().filter(|_| options.endpoints.is_empty()) {
        let row = control_planes.get(index % control_planes.len().max(1)).copied();
        let to_endpoint = |route: &EtcdRoute| MemberEndpoint { route: *route, address: address.clone() };
        let usable = routes.iter().filter(|route| **route != EtcdRoute::PortForward || routes.len() == 1);
        let endpoints = usable.map(to_endpoint).collect();
        specs.push(SlotSpec { name: address.as_str().into(), row, endpoints, pod: None });
    }
    specs
}

fn default_address(route: EtcdRoute, row: Option<&NodeRow>, port: u16) -> Option<String> {
    match route {
        EtcdRoute::Ssh | EtcdRoute::PortForward => Some(format!("127.0.0.1:{port}")),
        EtcdRoute::Direct | EtcdRoute::Command => Some(joined(row?.address.as_ref()?, port)),
    }
}

/// Returns `address` with its port replaced and its scheme removed.
pub(super) fn with_port(address: &str, port: u16) -> String {
    let authority = address.trim_start_matches("http://").trim_start_matches("https://");
    joined(&split_address(authority, 0).0, port)
}

#[cfg(test)]
mod tests {
    use super::super::view::tests::row;
    use super::*;
    use pitstop_domain::cluster::etcd::discovery::{Discovery, discover};

    fn addresses(route: EtcdRoute, location: Option<&EtcdLocation>) -> Vec<(String, String)> {
        let nodes = [row("cp-1", "10.0.0.1"), row("cp-2", "fd00::2")];
        let specs = slot_specs(&EtcdOptions::default(), &[route], location, &nodes);
        specs.into_iter().map(|slot| (slot.name.0.into(), slot.endpoints[0].address.clone())).collect()
    }

    #[test]
    fn uses_loopback_for_tunnels_and_node_address_otherwise() {
        let pair = |name: &str, address: &str| (name.to_owned(), address.to_owned());
        for route in [EtcdRoute::Ssh, EtcdRoute::PortForward] {
            let loopback = "127.0.0.1:2379";
            assert_eq!(addresses(route, None), [pair("cp-1", loopback), pair("cp-2", loopback)]);
        }
        for route in [EtcdRoute::Direct, EtcdRoute::Command] {
            assert_eq!(
                addresses(route, None),
                [pair("cp-1", "10.0.0.1:2379"), pair("cp-2", "[fd00::2]:2379")]
            );
        }
    }

    #[test]
    fn reaches_external_etcd_through_control_plane() {
        let pod = pitstop_domain::cluster::etcd::discovery::ControlPod {
            labels: [("component".to_owned(), "kube-apiserver".to_owned())].into(),
            args: vec!["--etcd-servers=https://10.9.0.1:2379,https://10.9.0.2:2379".to_owned()],
            ..Default::default()
        };
        let nodes = [row("cp-1", "10.0.0.1")];
        let Discovery::Found(location) = discover(&nodes, &[pod]) else { panic!("found") };

        let routes = [EtcdRoute::Ssh, EtcdRoute::PortForward];
        let specs = slot_specs(&EtcdOptions::default(), &routes, Some(&location), &nodes);
        let actual: Vec<_> = specs
            .iter()
            .map(|slot| {
                (slot.row.map(|row| row.name.as_str()), slot.endpoints.len(), &*slot.endpoints[0].address)
            })
            .collect();
        assert_eq!(actual, [(Some("cp-1"), 1, "10.9.0.1:2379"), (Some("cp-1"), 1, "10.9.0.2:2379")]);
    }

    #[test]
    fn with_port_replaces_port() {
        assert_eq!(with_port("https://10.0.0.1:2379", 4002), "10.0.0.1:4002");
        assert_eq!(with_port("[fd00::1]:2379", 2381), "[fd00::1]:2381");
    }
}
