//! The kube-scheduler filters (`pkg/scheduler/framework/plugins`), as plain functions.

use crate::cluster::autoscaler::is_removal_taint;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{Load, SlotRow, Spread, VolumeRow, ports};
use std::collections::{BTreeMap, BTreeSet};

const CORDON_TAINT: &str = "node.kubernetes.io/unschedulable";

/// The reason why a pod cannot be scheduled on a node.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    Cordoned,
    NotReady,
    /// The node has a taint with this key that the pod does not tolerate.
    Taint(String),
    /// The node does not match the pod's node selector or node affinity.
    Selector,
    Volume,
    VolumeLimit,
    Port,
    TooManyPods,
    Cpu,
    Memory,
    /// The node has too little of this other resource.
    Other(String),
    PodAntiAffinity,
    PodAffinity,
    Spread,
}

impl Obstacle {
    /// Returns whether removing other pods from the node can clear the obstacle.
    pub(super) fn is_caused_by_pods(&self) -> bool {
        !matches!(
            self,
            Self::Cordoned
                | Self::NotReady
                | Self::Taint(_)
                | Self::Selector
                | Self::Volume
                | Self::PodAffinity
        )
    }

    /// Returns a phrase that can follow a node count, such as `with insufficient CPU`.
    pub fn describe(&self) -> String {
        match self {
            Self::Cordoned => "cordoned".to_owned(),
            Self::NotReady => "not Ready".to_owned(),
            Self::Taint(key) => format!("with untolerated taint {key}"),
            Self::Selector => "not matching node selector or affinity".to_owned(),
            Self::Volume => "without access to its volume".to_owned(),
            Self::VolumeLimit => "at the volume limit".to_owned(),
            Self::Port => "with a host port conflict".to_owned(),
            Self::TooManyPods => "at the pod limit".to_owned(),
            Self::Cpu => "with insufficient CPU".to_owned(),
            Self::Memory => "with insufficient memory".to_owned(),
            Self::Other(name) => format!("with insufficient {name}"),
            Self::PodAntiAffinity => "excluded by pod anti-affinity".to_owned(),
            Self::PodAffinity => "not matching pod affinity".to_owned(),
            Self::Spread => "violating topology spread".to_owned(),
        }
    }
}

/// A node with its simulated cordon state and resource usage.
#[derive(Debug, Clone)]
pub(super) struct NodeCapacity<'a> {
    pub row: &'a NodeRow,
    pub is_cordoned: bool,
    pub load: Load,
    pub slots: Option<&'a SlotRow>,
    /// The volumes of its pods, with one entry for each pod that uses a volume.
    pub attached: Vec<&'a VolumeRow>,
}

impl<'a> NodeCapacity<'a> {
    pub(super) fn new(row: &'a NodeRow, load: Load) -> Self {
        Self { row, is_cordoned: row.cordoned, load, slots: None, attached: Vec::new() }
    }

    /// Returns `true` if the node is Ready and not cordoned.
    pub(super) fn is_schedulable(&self) -> bool {
        !self.is_cordoned && self.row.is_ready()
    }

    /// Returns the unrequested CPU in millicores. It is effectively unlimited if the kubelet has not reported
    /// its capacity.
    pub(super) fn free_cpu(&self) -> u64 {
        let allocatable = self.row.allocatable.as_ref().map_or(u64::MAX, |allocatable| allocatable.cpu_milli);
        allocatable.saturating_sub(self.load.used.cpu_milli)
    }
}

/// Precomputed cluster state for filtering nodes for one pod.
#[derive(Default)]
pub(super) struct FilterState<'a, 'p> {
    /// The topology key and excluded values for each anti-affinity term of the pod.
    pub anti_affinity: Vec<(&'p str, BTreeSet<&'a str>)>,
    /// The topology domains excluded by the anti-affinity of other pods.
    pub repelled: BTreeSet<(&'a str, &'a str)>,
    /// The topology key and allowed values for each affinity term. `None` means that no pod matches yet and
    /// this one may be the first.
    pub affinity: Vec<(&'p str, Option<BTreeSet<&'a str>>)>,
    /// The number of matching pods per topology domain for each spread constraint.
    pub spread: Vec<(&'p Spread, BTreeMap<&'a str, usize>)>,
    pub volumes: Vec<&'a VolumeRow>,
    /// The volumes that a replacement pod keeps, and that therefore restrict its placement.
    pub bound_volumes: Vec<&'a VolumeRow>,
}

/// Returns `true` if two host ports conflict. A port without an address binds all addresses.
fn ports_conflict(first: &str, second: &str) -> bool {
    let parts = |port| str::rsplit_once(port, ':').unwrap_or(("", port));
    let (address, port) = parts(first);
    let (taken, taken_port) = parts(second);
    port == taken_port && (address.is_empty() || taken.is_empty() || address == taken)
}

/// Returns `true` if `node` matches the pod's node selector and required node affinity.
pub(super) fn matches_node_affinity(pod: &PodRow, node: &NodeRow) -> bool {
    let terms = pod.rules.as_ref().and_then(|rules| rules.node_terms.as_ref());
    node.labels.contains_all(&pod.node_selector)
        && terms.is_none_or(|terms| terms.iter().any(|term| term.matches(node.name.as_str(), &node.labels)))
}

/// Returns `true` if the node is cordoned and the pod does not tolerate that.
pub(super) fn is_blocked_by_cordon(pod: &PodRow, capacity: &NodeCapacity<'_>) -> bool {
    capacity.is_cordoned && !pod.tolerates_cordon
}

/// Returns the key of the first blocking taint that the pod does not tolerate. The cordon taint is handled
/// separately.
pub(super) fn untolerated_taint<'n>(pod: &PodRow, node: &'n NodeRow) -> Option<&'n str> {
    untolerated_taints(pod, node).next()
}

fn untolerated_taints<'n>(pod: &PodRow, node: &'n NodeRow) -> impl Iterator<Item = &'n str> {
    let is_blocking = |taint: &&String| {
        let effect = taint.rsplit_once(':').map_or("", |(_, effect)| effect);
        matches!(effect, "NoSchedule" | "NoExecute") && !taint.starts_with(CORDON_TAINT)
    };
    let tolerations = pod.rules.as_ref().map_or(&[][..], |rules| &rules.tolerations);
    let taints = node.taints.iter().filter(is_blocking);
    let found = taints.filter(|taint| !tolerations.iter().any(|toleration| toleration.tolerates(taint)));
    found.map(|taint| taint.split([':', '=']).next().unwrap_or(taint))
}

/// Returns whether `node` could run `pod` once it is in service and has capacity. `own` is the pod's node.
pub(super) fn could_host(pod: &PodRow, node: &NodeRow, own: Option<&NodeRow>) -> bool {
    // These taints show that a node is down, starting or being removed, and not what it is for.
    let is_of_state = |key: &str| {
        key.starts_with("node.kubernetes.io/")
            || key.ends_with("not-ready")
            || key.ends_with("uninitialized")
            || is_removal_taint(key)
    };

    // A smaller node lacks capacity, but one without the pod's device is of another kind.
    let lists = |node: &NodeRow, name: &str| node.allocatable.as_ref().is_none_or(|it| it.other(name) > 0);
    let mut devices = pod.requests.others.iter().flat_map(|others| others.keys());
    let lacks_device = devices.any(|name| own.is_some_and(|own| lists(own, name)) && !lists(node, name));

    matches_node_affinity(pod, node) && untolerated_taints(pod, node).all(is_of_state) && !lacks_device
}

/// Returns whether `node` satisfies the affinity and tolerations of `pod`, whatever state it is in now.
pub(crate) fn is_meant_for(pod: &PodRow, node: &NodeRow) -> bool {
    // Taints that Kubernetes sets automatically disappear with their cause.
    let is_tolerated = untolerated_taint(pod, node).is_none_or(|key| key.starts_with("node.kubernetes.io/"));
    is_tolerated && matches_node_affinity(pod, node)
}

/// Runs all filters and returns the first that rejects the node for `pod`.
pub(super) fn find_obstacle(
    pod: &PodRow,
    capacity: &NodeCapacity<'_>,
    state: &FilterState<'_, '_>,
) -> Option<Obstacle> {
    check_node(pod, capacity, state)
        .or_else(|| check_resources(pod, capacity))
        .or_else(|| check_topology(pod, capacity.row, state))
}

/// Like [`find_obstacle`], for a node of any size.
pub(super) fn find_rule_obstacle(
    pod: &PodRow,
    capacity: &NodeCapacity<'_>,
    state: &FilterState<'_, '_>,
) -> Option<Obstacle> {
    check_node(pod, capacity, state).or_else(|| check_topology(pod, capacity.row, state))
}

fn check_node(pod: &PodRow, capacity: &NodeCapacity<'_>, state: &FilterState<'_, '_>) -> Option<Obstacle> {
    let node = capacity.row;
    if is_blocked_by_cordon(pod, capacity) {
        return Some(Obstacle::Cordoned);
    }
    if !node.is_ready() {
        return Some(Obstacle::NotReady);
    }
    if let Some(key) = untolerated_taint(pod, node) {
        return Some(Obstacle::Taint(key.to_owned()));
    }

    if !matches_node_affinity(pod, node) {
        return Some(Obstacle::Selector);
    }
    if !state.bound_volumes.iter().all(|volume| volume.is_accessible_from(node)) {
        return Some(Obstacle::Volume);
    }
    if capacity.slots.is_some_and(|slots| exceeds_volume_limit(slots, &capacity.attached, &state.volumes)) {
        return Some(Obstacle::VolumeLimit);
    }
    None
}

fn exceeds_volume_limit(slots: &SlotRow, attached: &[&VolumeRow], requested: &[&VolumeRow]) -> bool {
    slots.most.iter().any(|(driver, max)| {
        let existing = volumes_of_driver(attached, driver);
        let requested = volumes_of_driver(requested, driver);
        let additional = requested.difference(&existing).count();
        additional > 0 && existing.len() + additional > *max
    })
}

fn volumes_of_driver<'v>(volumes: &[&'v VolumeRow], driver: &String) -> BTreeSet<&'v str> {
    let own = volumes.iter().filter(|volume| volume.driver.as_ref() == Some(driver));
    own.map(|volume| volume.name.as_str()).collect()
}

pub(super) fn check_resources(pod: &PodRow, capacity: &NodeCapacity<'_>) -> Option<Obstacle> {
    let node = capacity.row;
    if ports(pod).any(|port| capacity.load.ports.iter().any(|taken| ports_conflict(port, taken))) {
        return Some(Obstacle::Port);
    }
    if node.pod_capacity.is_some_and(|max| capacity.load.pods >= usize::try_from(max).unwrap_or(usize::MAX)) {
        return Some(Obstacle::TooManyPods);
    }

    let allocatable = node.allocatable.as_ref()?;
    let requested = &pod.requests;
    let is_short = |requested: u64, used: u64, allocatable: u64| {
        requested > 0 && used.saturating_add(requested) > allocatable
    };
    if is_short(requested.cpu_milli, capacity.load.used.cpu_milli, allocatable.cpu_milli) {
        return Some(Obstacle::Cpu);
    }
    if is_short(requested.memory, capacity.load.used.memory, allocatable.memory) {
        return Some(Obstacle::Memory);
    }

    let mut others = requested.others.iter().flat_map(|others| others.iter());
    let short = others
        .find(|(name, count)| is_short(**count, capacity.load.used.other(name), allocatable.other(name)));
    short.map(|(name, _)| Obstacle::Other(name.clone()))
}

fn check_topology(pod: &PodRow, node: &NodeRow, state: &FilterState<'_, '_>) -> Option<Obstacle> {
    let value = |key: &str| node.labels.get(key);
    let is_excluded =
        state.anti_affinity.iter().any(|(key, taken)| value(key).is_some_and(|v| taken.contains(v)))
            || state.repelled.iter().any(|(key, taken)| value(key) == Some(taken));
    if is_excluded {
        return Some(Obstacle::PodAntiAffinity);
    }

    let has_affinity = |(key, found): &(&str, Option<BTreeSet<&str>>)| match (value(key), found) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(value), Some(found)) => found.contains(value),
    };
    if !state.affinity.iter().all(has_affinity) {
        return Some(Obstacle::PodAffinity);
    }

    for (spread, counts) in &state.spread {
        let enough = counts.len() >= usize::try_from(spread.least_places).unwrap_or(usize::MAX);
        let min = if enough { counts.values().min().copied().unwrap_or(0) } else { 0 };
        let self_match = usize::from(spread.selector.matches(&pod.labels));
        let max = min + usize::try_from(spread.skew).unwrap_or(usize::MAX);
        match value(&spread.topology).and_then(|value| counts.get(value)) {
            Some(count) if count + self_match <= max => {}
            _ => return Some(Obstacle::Spread),
        }
    }
    None
}
