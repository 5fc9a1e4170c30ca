//! The nodes of a scenario, which are generated from its size and overridden or extended by `[[node]]`
//! entries.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;

use serde::Deserialize;

use super::settings::Span;
use super::{Scenario, captured};
use crate::MemberFaults;
use crate::host::HostFaults;
use crate::machine::{BOOT_DURATION, MachineSpec, RebootOutcome};

/// The label that holds a node's zone.
pub const ZONE_LABEL: &str = "topology.kubernetes.io/zone";

/// A node and its machine. A `[[node]]` entry overrides the generated node of the same name, or adds a new
/// one.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct NodeSpec {
    pub name: String,
    /// Whether this is a control-plane node with an etcd member.
    pub control_plane: bool,
    /// The internal IP address. Anything but a loopback address is replaced with a generated one, so that no
    /// real host is ever dialed.
    pub address: String,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// Additional taints, as `key=value:Effect`.
    pub taints: Vec<String>,
    pub cordoned: bool,
    /// Whether the machine is off at the start.
    pub off: bool,
    /// How long ago the machine failed. If absent, a machine that is off has been off for a long time.
    pub lost: Option<Span>,
    /// The maximum number of attached volumes. Unlimited by default.
    pub volumes: Option<u32>,
    /// The maximum number of pods. Defaults to 110.
    pub pods: Option<u32>,
    /// The allocatable CPU, as a quantity. Defaults to 4 on control-plane nodes and 8 on workers.
    pub cpu: Option<String>,
    /// The allocatable memory, as a quantity. Defaults to 8 GB on control-plane nodes and 32 GB on workers.
    pub memory: Option<String>,
    /// The kubelet version, if it differs from the cluster's.
    pub version: Option<String>,
    /// The kernel release, if it differs from the cluster's.
    pub kernel: Option<String>,
    /// The operating system's name, if it differs from the cluster's.
    pub os: Option<String>,
    /// The static pods to omit from a control-plane node, such as `kube-scheduler`.
    pub without: Vec<String>,
    pub clock_ahead: Option<Span>,
    pub etcd: MemberFaults,
    pub host: HostFaults,
    /// The outcome of a reboot: `normal`, `keeps-boot-id`, `never-returns` or `ignored`.
    pub reboot: RebootOutcome,
    /// Makes the node's readiness flap after a boot.
    pub unsteady: Option<Unsteady>,
    /// The version of the node's static pods after an upgrade. Defaults to the kubelet's version.
    #[serde(skip)]
    pub control_plane_version: Option<String>,
    /// The node that an actor replaces with this machine, or empty if this node exists from the start.
    #[serde(skip)]
    pub replaces: String,
    /// Whether the machine stays off until the autoscaler requests it.
    #[serde(skip)]
    pub is_on_demand: bool,
}

/// A kubelet that alternates between Ready and NotReady, restarting its containers each time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Unsteady {
    /// The length of one cycle. The node is NotReady for half of it.
    pub every: Span,
    /// The number of cycles. Unlimited by default.
    pub times: Option<u32>,
}

impl NodeSpec {
    /// Returns `true` if the machine joins only when an actor or the autoscaler launches it.
    pub fn is_spare(&self) -> bool {
        !self.replaces.is_empty() || self.is_on_demand
    }

    /// Returns the spec of the node's machine, with the default boot time.
    pub fn machine(&self) -> MachineSpec {
        MachineSpec {
            name: self.name.clone(),
            address: self.address.clone(),
            control_plane: self.control_plane,
            off: self.off,
            reboot: self.reboot,
            boot: BOOT_DURATION,
        }
    }
}

/// Assigns zones round-robin from `zone-a` to the nodes that have none, separately for control-plane nodes
/// and workers.
fn assign_zones(nodes: &mut [NodeSpec], zones: u32) {
    for control_plane in [true, false] {
        let same_role = nodes.iter_mut().filter(|node| node.control_plane == control_plane);
        for (node, zone) in same_role.zip((0..zones).cycle()) {
            let letter = char::from(b'a' + u8::try_from(zone % 26).unwrap_or_default());
            node.labels.entry(ZONE_LABEL.to_owned()).or_insert_with(|| format!("zone-{letter}"));
        }
    }
}

/// Returns all nodes: control-plane nodes, then workers, then the actors' replacement machines. Addresses
/// start at 127.10.0.11 for control-plane nodes and 127.10.1.11 for workers.
pub fn expand(scenario: &Scenario) -> Vec<NodeSpec> {
    let generated = |name: String, control_plane| NodeSpec { name, control_plane, ..NodeSpec::default() };
    let mut nodes: Vec<NodeSpec> = (1..=scenario.size.control_planes)
        .map(|n| generated(format!("cp-{n}"), true))
        .chain((1..=scenario.size.workers).map(|n| generated(format!("worker-{n}"), false)))
        .chain(scenario.captured.iter().flat_map(|capture| captured::node_specs(capture)))
        .collect();

    for spec in &scenario.nodes {
        match nodes.iter_mut().find(|node| node.name == spec.name) {
            Some(node) => {
                let control_plane = node.control_plane;
                *node = spec.clone();
                node.control_plane |= control_plane;
            }
            None => nodes.push(spec.clone()),
        }
    }

    nodes.sort_by_key(|node| !node.control_plane);
    if let Some(autoscaler) = &scenario.autoscaler {
        autoscaler.extend_pool(&mut nodes);
    }
    assign_zones(&mut nodes, scenario.size.zones);
    for actor in scenario.actors.iter().filter(|actor| actor.kind.replaces_machines()) {
        let targets = actor.target_nodes(&nodes);
        let old = targets.iter().filter_map(|name| nodes.iter().find(|node| node.name == *name));
        let replacements: Vec<NodeSpec> = old.map(|old| actor.replacement_for(old)).collect();
        nodes.extend(replacements);
    }

    let mut control_planes = 10;
    let mut workers = 0;
    for node in &mut nodes {
        let counter = if node.control_plane { &mut control_planes } else { &mut workers };
        *counter += 1;
        node.off |= node.lost.is_some();
        if !node.address.parse().is_ok_and(|address: Ipv4Addr| address.is_loopback()) {
            let (high, low) = if node.control_plane {
                (0, *counter)
            } else {
                (1 + (*counter - 1) / 240, 11 + (*counter - 1) % 240)
            };
            node.address = format!("127.10.{high}.{low}");
        }
    }
    nodes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listed_nodes_override_or_extend_generated_ones() {
        let text = "[size]\ncontrol_planes = 1\nworkers = 1\n[[node]]\nname = \"cp-1\"\noff = true\n[[node]]\nname = \"gpu\"";
        let nodes = Scenario::parse(text).unwrap().node_specs();
        let actual: Vec<_> = nodes.iter().map(|n| (n.name.as_str(), n.control_plane, n.off)).collect();
        assert_eq!(actual, [("cp-1", true, true), ("worker-1", false, false), ("gpu", false, false)]);
        assert_eq!(nodes[0].address, "127.10.0.11");
        assert_eq!(nodes[2].address, "127.10.1.12");
        let non_loopback = "[size]\nworkers = 1\n[[node]]\nname = \"worker-1\"\naddress = \"10.0.1.11\"";
        let nodes = Scenario::parse(non_loopback).unwrap().node_specs();
        assert_eq!(nodes[3].address, "127.10.1.11", "must not use an external address");
    }

    #[test]
    fn addresses_are_unique_in_large_cluster() {
        let nodes = Scenario::parse("[size]\nworkers = 600").unwrap().node_specs();
        let addresses: std::collections::BTreeSet<_> = nodes.iter().map(|n| &n.address).collect();
        assert_eq!(addresses.len(), 603);
    }
}
