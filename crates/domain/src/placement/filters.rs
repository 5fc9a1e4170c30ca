//! The kube-scheduler filters (`pkg/scheduler/framework/plugins`), as plain functions.

use super::{Amounts, SlotRow, Spread, VolumeRow};
use crate::node::NodeRow;
use crate::pod::PodRow;
use std::collections::{BTreeMap, BTreeSet};

const CORDON: &str = "node.kubernetes.io/unschedulable";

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
    Slots,
    Port,
    Full,
    Cpu,
    Memory,
    /// The node has too little of this other resource.
    Other(String),
    Apart,
    Near,
    Spread,
}

impl Obstacle {
    /// Returns a phrase that can follow a node count, such as `short of CPU`.
    pub fn words(&self) -> String {
        match self {
            Self::Cordoned => "cordoned".to_owned(),
            Self::NotReady => "not Ready".to_owned(),
            Self::Taint(key) => format!("tainted {key}"),
            Self::Selector => "outside its node selector or affinity".to_owned(),
            Self::Volume => "out of reach of its volume".to_owned(),
            Self::Slots => "without a free volume slot".to_owned(),
            Self::Port => "with its host port taken".to_owned(),
            Self::Full => "full of pods".to_owned(),
            Self::Cpu => "short of CPU".to_owned(),
            Self::Memory => "short of memory".to_owned(),
            Self::Other(name) => format!("short of {name}"),
            Self::Apart => "kept off by anti-affinity".to_owned(),
            Self::Near => "without a pod that it must be near to".to_owned(),
            Self::Spread => "past its topology spread".to_owned(),
        }
    }
}

/// The resources that the unfinished pods of a node use.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Load {
    pub used: Amounts,
    pub pods: usize,
    /// The host ports in use, such as `80/TCP`.
    pub ports: Vec<String>,
}

impl Load {
    /// Adds the requests and host ports of a pod, unless it has finished.
    pub fn add(&mut self, row: &PodRow) {
        if !row.is_finished() {
            self.used.add(&row.requests);
            self.pods += 1;
            self.ports.extend(ports(row).cloned());
        }
    }

    /// Removes the requests and host ports of a pod, unless it has finished.
    pub fn subtract(&mut self, row: &PodRow) {
        if !row.is_finished() {
            self.used.subtract(&row.requests);
            self.pods = self.pods.saturating_sub(1);
            self.ports.retain(|port| !ports(row).any(|own| own == port));
        }
    }
}

/// A node with its simulated cordon state and resource usage.
#[derive(Debug)]
pub(super) struct NodeCapacity<'a> {
    pub row: &'a NodeRow,
    pub is_closed: bool,
    pub load: Load,
    pub slots: Option<&'a SlotRow>,
    /// The volumes of its pods, with one entry for each pod that uses a volume.
    pub attached: Vec<&'a VolumeRow>,
}

impl<'a> NodeCapacity<'a> {
    pub(super) fn new(row: &'a NodeRow, load: Load) -> Self {
        Self { row, is_closed: row.cordoned, load, slots: None, attached: Vec::new() }
    }

    /// Returns `true` if the node is Ready and not cordoned.
    pub(super) fn is_open(&self) -> bool {
        !self.is_closed && self.row.is_ready()
    }

    /// Returns the unrequested CPU in millicores. It is effectively unlimited if the kubelet has not reported its
    /// capacity.
    pub(super) fn free_cpu(&self) -> u64 {
        let have = self.row.allocatable.as_ref().map_or(u64::MAX, |have| have.cpu_milli);
        have.saturating_sub(self.load.used.cpu_milli)
    }
}

/// Precomputed cluster state for filtering nodes for one pod.
#[derive(Default)]
pub(super) struct Frame<'a, 'p> {
    /// The topology key and excluded values for each anti-affinity term of the pod.
    pub apart: Vec<(&'p str, BTreeSet<&'a str>)>,
    /// The topology domains excluded by the anti-affinity of other pods.
    pub repelled: BTreeSet<(&'a str, &'a str)>,
    /// The topology key and allowed values for each affinity term. `None` means that no pod matches yet and this one
    /// may be the first.
    pub near: Vec<(&'p str, Option<BTreeSet<&'a str>>)>,
    /// The number of matching pods per topology domain for each spread constraint.
    pub spread: Vec<(&'p Spread, BTreeMap<&'a str, usize>)>,
    pub volumes: Vec<&'a VolumeRow>,
    /// The volumes that a replacement pod keeps, and that therefore restrict its placement.
    pub ties: Vec<&'a VolumeRow>,
}

fn ports(pod: &PodRow) -> impl Iterator<Item = &String> {
    pod.rules.iter().flat_map(|rules| &rules.ports)
}

/// Returns `true` if two host ports conflict. A port without an address binds all addresses.
fn clashes(one: &str, other: &str) -> bool {
    let parts = |port| str::rsplit_once(port, ':').unwrap_or(("", port));
    let ((address, port), (taken, same)) = (parts(one), parts(other));
    port == same && (address.is_empty() || taken.is_empty() || address == taken)
}

/// Returns `true` if `node` matches the pod's node selector and required node affinity.
pub(super) fn selects(pod: &PodRow, node: &NodeRow) -> bool {
    let terms = pod.rules.as_ref().and_then(|rules| rules.node_terms.as_ref());
    pod.node_selector.iter().all(|(key, value)| node.labels.get(key) == Some(value))
        && terms.is_none_or(|terms| terms.iter().any(|term| term.holds(node.name.as_str(), &node.labels)))
}

/// Returns `true` if the node is cordoned and the pod does not tolerate that.
pub(super) fn is_shut(pod: &PodRow, place: &NodeCapacity<'_>) -> bool {
    place.is_closed && !pod.tolerates_cordon
}

/// Returns the key of the first blocking taint that the pod does not tolerate. The cordon taint is handled separately.
pub(super) fn taint<'n>(pod: &PodRow, node: &'n NodeRow) -> Option<&'n str> {
    let repels = |taint: &&String| {
        let effect = taint.rsplit_once(':').map_or("", |(_, effect)| effect);
        matches!(effect, "NoSchedule" | "NoExecute") && !taint.starts_with(CORDON)
    };
    let tolerations = pod.rules.as_ref().map_or(&[][..], |rules| &rules.tolerations);
    let mut taints = node.taints.iter().filter(repels);
    let found = taints.find(|taint| !tolerations.iter().any(|toleration| toleration.covers(taint)))?;
    Some(found.split([':', '=']).next().unwrap_or(found))
}

/// Runs all filters and returns the first that rejects the node for `pod`.
pub(super) fn obstacle(pod: &PodRow, place: &NodeCapacity<'_>, frame: &Frame<'_, '_>) -> Option<Obstacle> {
    let node = place.row;
    if is_shut(pod, place) {
        return Some(Obstacle::Cordoned);
    }
    if !node.is_ready() {
        return Some(Obstacle::NotReady);
    }
    if let Some(key) = taint(pod, node) {
        return Some(Obstacle::Taint(key.to_owned()));
    }
    if !selects(pod, node) {
        return Some(Obstacle::Selector);
    }
    if !frame.ties.iter().all(|volume| volume.reaches(node)) {
        return Some(Obstacle::Volume);
    }
    if place.slots.is_some_and(|slots| overflows(slots, &place.attached, &frame.volumes)) {
        return Some(Obstacle::Slots);
    }
    lacks(pod, place).or_else(|| breaks(pod, node, frame))
}

fn overflows(slots: &SlotRow, attached: &[&VolumeRow], asked: &[&VolumeRow]) -> bool {
    slots.most.iter().any(|(driver, most)| {
        let (there, asked) = (of_driver(attached, driver), of_driver(asked, driver));
        let further = asked.difference(&there).count();
        further > 0 && there.len() + further > *most
    })
}

fn of_driver<'v>(volumes: &[&'v VolumeRow], driver: &String) -> BTreeSet<&'v str> {
    let own = volumes.iter().filter(|volume| volume.driver.as_ref() == Some(driver));
    own.map(|volume| volume.name.as_str()).collect()
}

fn lacks(pod: &PodRow, place: &NodeCapacity<'_>) -> Option<Obstacle> {
    let node = place.row;
    if ports(pod).any(|port| place.load.ports.iter().any(|taken| clashes(port, taken))) {
        return Some(Obstacle::Port);
    }
    if node.pod_capacity.is_some_and(|most| place.load.pods >= usize::try_from(most).unwrap_or(usize::MAX)) {
        return Some(Obstacle::Full);
    }
    let have = node.allocatable.as_ref()?;
    let asks = &pod.requests;
    let is_short = |asks: u64, used: u64, have: u64| asks > 0 && used.saturating_add(asks) > have;
    if is_short(asks.cpu_milli, place.load.used.cpu_milli, have.cpu_milli) {
        return Some(Obstacle::Cpu);
    }
    if is_short(asks.memory, place.load.used.memory, have.memory) {
        return Some(Obstacle::Memory);
    }
    let mut others = asks.others.iter().flat_map(|others| others.iter());
    let short = others.find(|(name, count)| is_short(**count, place.load.used.other(name), have.other(name)));
    short.map(|(name, _)| Obstacle::Other(name.clone()))
}

fn breaks(pod: &PodRow, node: &NodeRow, frame: &Frame<'_, '_>) -> Option<Obstacle> {
    let value = |key: &str| node.labels.get(key).map(String::as_str);
    let is_kept_off = frame.apart.iter().any(|(key, taken)| value(key).is_some_and(|v| taken.contains(v)))
        || frame.repelled.iter().any(|(key, taken)| value(key) == Some(taken));
    if is_kept_off {
        return Some(Obstacle::Apart);
    }
    let is_near = |(key, found): &(&str, Option<BTreeSet<&str>>)| match (value(key), found) {
        (None, _) => false,
        (Some(_), None) => true,
        (Some(value), Some(found)) => found.contains(value),
    };
    if !frame.near.iter().all(is_near) {
        return Some(Obstacle::Near);
    }
    for (spread, counts) in &frame.spread {
        let enough = counts.len() >= usize::try_from(spread.least_places).unwrap_or(usize::MAX);
        let least = if enough { counts.values().min().copied().unwrap_or(0) } else { 0 };
        let own = usize::from(spread.selector.matches(&pod.labels));
        let most = least + usize::try_from(spread.skew).unwrap_or(usize::MAX);
        match value(&spread.topology).and_then(|value| counts.get(value)) {
            Some(count) if count + own <= most => {}
            _ => return Some(Obstacle::Spread),
        }
    }
    None
}
