//! Computes where etcd members are expected and the endpoints for reaching each one, without I/O.

use super::options::{EtcdOptions, EtcdRoute};
use crate::backend::dial::joined;
use crate::backend::host::split_address;
use crate::domain::etcd::place::EtcdLocation;
use crate::domain::ids::{NodeName, PodKey};
use crate::domain::node::NodeRow;
use std::collections::BTreeMap;

/// A route to a member and the address to connect to over it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberWay {
    pub(super) route: EtcdRoute,
    /// The `host:port` as seen from the far end of the route. An `http://` prefix disables TLS.
    pub(super) address: String,
}

impl MemberWay {
    /// Returns the address without its scheme.
    pub(super) fn authority(&self) -> &str {
        self.address.trim_start_matches("http://").trim_start_matches("https://")
    }

    /// Returns whether the endpoint is used without TLS.
    pub(super) fn is_plain(&self) -> bool {
        self.address.starts_with("http://")
    }
}

/// A location where a member is expected.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MemberWanted<'a> {
    /// The node's name, or the address of a member that is not on a node.
    pub(super) name: NodeName,
    pub(super) row: Option<&'a NodeRow>,
    /// The endpoints to try, in order. Never empty.
    pub(super) ways: Vec<MemberWay>,
    pub(super) pod: Option<PodKey>,
}

/// Returns the expected member locations from the configured endpoints, discovery and node roles.
pub(super) fn wanted<'a>(
    options: &EtcdOptions,
    routes: &[EtcdRoute],
    place: Option<&EtcdLocation>,
    nodes: &'a [NodeRow],
) -> Vec<MemberWanted<'a>> {
    let mut names: BTreeMap<NodeName, Option<&NodeRow>> = BTreeMap::new();
    let row = |name: &NodeName| nodes.iter().find(|row| row.name == *name);
    let external = place.map_or(&[][..], |place| &place.external);
    for name in options.endpoints.keys().chain(place.iter().flat_map(|place| &place.nodes)) {
        names.insert(name.clone(), row(name));
    }
    if external.is_empty() {
        for row in nodes.iter().filter(|row| row.hosts_control_plane_or_etcd()) {
            names.insert(row.name.clone(), Some(row));
        }
    }
    let port = place.map_or(2379, |place| place.port);
    let mut wanted = Vec::new();
    for (name, row) in names {
        let given = options.endpoints.get(&name);
        let way = |route: &EtcdRoute| {
            let address = given.cloned().or_else(|| usual(*route, row, port))?;
            Some(MemberWay { route: *route, address })
        };
        let ways: Vec<MemberWay> = routes.iter().filter_map(way).collect();
        if !ways.is_empty() {
            let pod = place.and_then(|place| place.pods.get(&name)).cloned();
            wanted.push(MemberWanted { name, row, ways, pod });
        }
    }
    // External members are reached through a control-plane node, which can reach them itself. They have no pod to
    // forward to.
    let masters: Vec<&NodeRow> = nodes.iter().filter(|row| row.is_control_plane()).collect();
    for (index, address) in external.iter().enumerate().filter(|_| options.endpoints.is_empty()) {
        let row = masters.get(index % masters.len().max(1)).copied();
        let way = |route: &EtcdRoute| MemberWay { route: *route, address: address.clone() };
        let ways =
            routes.iter().filter(|route| **route != EtcdRoute::PortForward || routes.len() == 1).map(way);
        wanted.push(MemberWanted {
            name: NodeName(address.clone().into()),
            row,
            ways: ways.collect(),
            pod: None,
        });
    }
    wanted
}

fn usual(route: EtcdRoute, row: Option<&NodeRow>, port: u16) -> Option<String> {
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
    use crate::domain::etcd::place::{Discovery, discover};

    fn addresses(route: EtcdRoute, place: Option<&EtcdLocation>) -> Vec<(String, String)> {
        let nodes = [row("cp-1", "10.0.0.1"), row("cp-2", "fd00::2")];
        let wanted = wanted(&EtcdOptions::default(), &[route], place, &nodes);
        wanted.into_iter().map(|slot| (slot.name.0.into(), slot.ways[0].address.clone())).collect()
    }

    #[test]
    fn each_node_is_asked_at_its_own_loopback_or_its_address() {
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
    fn an_external_etcd_is_reached_through_the_control_planes() {
        let pod = crate::domain::etcd::place::ControlPod {
            labels: [("component".to_owned(), "kube-apiserver".to_owned())].into(),
            words: vec!["--etcd-servers=https://10.9.0.1:2379,https://10.9.0.2:2379".to_owned()],
            ..Default::default()
        };
        let nodes = [row("cp-1", "10.0.0.1")];
        let Discovery::Found(place) = discover(&nodes, &[pod]) else { panic!("found") };
        let routes = [EtcdRoute::Ssh, EtcdRoute::PortForward];
        let found = wanted(&EtcdOptions::default(), &routes, Some(&place), &nodes);
        let through: Vec<_> = found
            .iter()
            .map(|slot| (slot.row.map(|row| row.name.as_str()), slot.ways.len(), &*slot.ways[0].address))
            .collect();
        assert_eq!(through, [(Some("cp-1"), 1, "10.9.0.1:2379"), (Some("cp-1"), 1, "10.9.0.2:2379")]);
    }

    #[test]
    fn a_port_is_replaced() {
        assert_eq!(with_port("https://10.0.0.1:2379", 4002), "10.0.0.1:4002");
        assert_eq!(with_port("[fd00::1]:2379", 2381), "[fd00::1]:2381");
    }
}
