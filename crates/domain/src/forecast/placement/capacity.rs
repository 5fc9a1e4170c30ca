//! Tracks what is free on each node: resources, host ports and volume slots.

use super::filters::ports_conflict;
use super::gauge::Gauge;
use super::nodes::NodeIndex;
use super::sieve::Sieve;
use super::{NodeSet, Obstacle};
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{Load, SlotRow, VolumeRow, ports};
use crate::cluster::state::ClusterState;
use foldhash::HashMap;
use std::collections::BTreeSet;

/// Something of which each node has an amount.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Measure<'a> {
    Pods,
    FreePods,
    FreeCpu,
    FreeMemory,
    FreeOther(&'a str),
    /// 1 if this host port is free.
    FreePort(&'a str),
    /// The further volumes of this driver that the node can attach.
    FreeVolumes(&'a str),
}

#[derive(Debug, Clone)]
pub(super) struct NodeUse<'a> {
    row: &'a NodeRow,
    load: Load,
    slots: Option<&'a SlotRow>,
    /// The volumes of its pods, each with the number of those that use it.
    attached: Vec<(&'a VolumeRow, u32)>,
    /// How many pods have come or gone in this forecast.
    changes: u64,
}

impl<'a> NodeUse<'a> {
    fn new(row: &'a NodeRow, load: Load) -> Self {
        Self { row, load, slots: None, attached: Vec::new(), changes: 0 }
    }

    /// A limit that the node has not reported is effectively none.
    fn measure(&self, measure: Measure<'_>) -> u64 {
        let (limits, used) = (self.row.allocatable.as_ref(), &self.load.used);
        let free = |limit: Option<u64>, used: u64| limit.unwrap_or(u64::MAX).saturating_sub(used);
        match measure {
            Measure::Pods => self.load.pods as u64,
            Measure::FreePods => free(self.row.pod_capacity.map(u64::from), self.load.pods as u64),
            Measure::FreeCpu => free(limits.map(|it| it.cpu_milli), used.cpu_milli),
            Measure::FreeMemory => free(limits.map(|it| it.memory), used.memory),
            Measure::FreeOther(name) => free(limits.map(|it| it.other(name)), used.other(name)),
            Measure::FreePort(port) => {
                self.load.ports.iter().all(|taken| !ports_conflict(port, taken)).into()
            }
            Measure::FreeVolumes(driver) => {
                let limit = self.slots.and_then(|slots| slots.most.get(driver)).map(|most| *most as u64);
                let attached =
                    self.attached.iter().filter(|(volume, _)| volume.driver.as_deref() == Some(driver));
                free(limit, attached.count() as u64)
            }
        }
    }

    pub(super) fn adjust(&mut self, row: &PodRow, volumes: &[&'a VolumeRow], is_taken: bool) {
        self.changes += 1;
        if is_taken {
            self.load.add(row);
            self.attach(volumes);
            return;
        }
        self.load.subtract(row);
        for volume in volumes {
            let Some(position) = self.position_of(volume) else { continue };
            self.attached[position].1 -= 1;
            if self.attached[position].1 == 0 {
                self.attached.swap_remove(position);
            }
        }
    }

    fn attach(&mut self, volumes: &[&'a VolumeRow]) {
        for volume in volumes {
            match self.position_of(volume) {
                Some(position) => self.attached[position].1 += 1,
                None => self.attached.push((volume, 1)),
            }
        }
    }

    /// All volumes are rows of one table, so their addresses identify them.
    fn position_of(&self, volume: &VolumeRow) -> Option<usize> {
        self.attached.iter().position(|(other, _)| std::ptr::eq(*other, volume))
    }

    pub(super) fn has_resources(&self, pod: &PodRow) -> bool {
        demands(pod).all(|(measure, amount)| self.measure(measure) >= amount)
    }

    /// A volume that is attached already needs no further slot.
    pub(super) fn has_slots(&self, volumes: &[&VolumeRow]) -> bool {
        let mut further = volumes.to_vec();
        further.retain(|volume| self.position_of(volume).is_none());
        further.iter().filter_map(|volume| volume.driver.as_deref()).all(|driver| {
            names_of(&further, driver).len() as u64 <= self.measure(Measure::FreeVolumes(driver))
        })
    }
}

fn names_of<'v>(volumes: &[&'v VolumeRow], driver: &str) -> BTreeSet<&'v str> {
    let own = volumes.iter().filter(|volume| volume.driver.as_deref() == Some(driver));
    own.map(|volume| volume.name.as_str()).collect()
}

/// Returns what `pod` needs of a node, in the order of the scheduler's filters.
fn demands(pod: &PodRow) -> impl Iterator<Item = (Measure<'_>, u64)> {
    let requests = &pod.requests;
    let usual = [
        (Measure::FreePods, 1),
        (Measure::FreeCpu, requests.cpu_milli),
        (Measure::FreeMemory, requests.memory),
    ];
    let others = requests.others.iter().flat_map(|others| others.iter());
    let ports = ports(pod).map(|port| (Measure::FreePort(port), 1));
    ports.chain(usual).chain(others.map(|(name, amount)| (Measure::FreeOther(name), *amount)))
}

impl Measure<'_> {
    fn shortage(self) -> Obstacle {
        match self {
            Self::Pods | Self::FreePods => Obstacle::TooManyPods,
            Self::FreeCpu => Obstacle::Cpu,
            Self::FreeMemory => Obstacle::Memory,
            Self::FreeOther(name) => Obstacle::Other(name.to_owned()),
            Self::FreePort(_) => Obstacle::Port,
            Self::FreeVolumes(_) => Obstacle::VolumeLimit,
        }
    }
}

/// Returns whether `node` would have the resources for `pod` if it were empty.
pub(super) fn is_large_enough(pod: &PodRow, node: &NodeRow) -> bool {
    NodeUse::new(node, Load::default()).has_resources(pod)
}

pub(super) struct Capacity<'a> {
    nodes: Vec<NodeUse<'a>>,
    /// The observed state of each node that has been changed.
    originals: HashMap<usize, NodeUse<'a>>,
    gauges: Vec<(Measure<'a>, Gauge)>,
    /// The volumes by the namespace and name of their claim.
    volumes: HashMap<(&'a str, &'a str), Vec<&'a VolumeRow>>,
    /// The nodes to which each volume has ever been attached. `None` until a forecast needs volume limits.
    attachments: Option<HashMap<&'a str, Vec<usize>>>,
}

impl<'a> Capacity<'a> {
    pub(super) fn new(cluster: &'a ClusterState) -> Self {
        let mut volumes: HashMap<_, Vec<_>> = HashMap::default();
        for volume in cluster.volumes.values() {
            if let Some((namespace, claim)) = &volume.claim {
                volumes.entry((namespace.as_str(), claim.as_str())).or_default().push(volume);
            }
        }
        let nodes = cluster.nodes.values().map(|row| NodeUse::new(row, cluster.pods().load(&row.name)));
        Self {
            nodes: nodes.collect(),
            originals: HashMap::default(),
            gauges: Vec::new(),
            volumes,
            attachments: None,
        }
    }

    /// Counts the volumes on each node, which takes a pass over all pods. Nothing may have been changed.
    pub(super) fn load_volume_limits(&mut self, cluster: &'a ClusterState, index: &NodeIndex<'a>) {
        if self.attachments.is_some() {
            return;
        }
        self.attachments = Some(HashMap::default());
        for node in &mut self.nodes {
            node.slots = cluster.slots.get(&node.row.name);
        }
        for row in cluster.pods().all().filter(|row| !row.claims.is_empty() && !row.is_finished()) {
            if let Some(node) = row.node.as_ref().and_then(|node| index.index(node)) {
                let volumes = self.note_attachments(row, node);
                self.nodes[node].attach(&volumes);
            }
        }
    }

    pub(super) fn changes(&self, node: usize) -> u64 {
        self.nodes[node].changes
    }

    pub(super) fn usage(&self, node: usize) -> NodeUse<'a> {
        self.nodes[node].clone()
    }

    pub(super) fn volumes_of(&self, pod: &'a PodRow) -> Vec<&'a VolumeRow> {
        let keys = pod.claims.iter().map(|claim| (pod.key.namespace.as_str(), claim.as_str()));
        keys.filter_map(|key| self.volumes.get(&key)).flatten().copied().collect()
    }

    /// Records that `node` has had the volumes of `row`, and returns them if they are counted.
    fn note_attachments(&mut self, row: &'a PodRow, node: usize) -> Vec<&'a VolumeRow> {
        let volumes = self.volumes_of(row);
        let Some(attachments) = &mut self.attachments else { return Vec::new() };
        for volume in &volumes {
            let nodes = attachments.entry(&volume.name).or_default();
            if !nodes.contains(&node) {
                nodes.push(node);
            }
        }
        volumes
    }

    /// Takes the capacity for `row`, or gives it back. A new node has no capacity to track.
    pub(super) fn adjust(&mut self, row: &'a PodRow, node: usize, is_taken: bool) {
        let Some(usage) = self.nodes.get(node) else { return };
        self.originals.entry(node).or_insert_with(|| usage.clone());
        let volumes = self.note_attachments(row, node);
        self.nodes[node].adjust(row, &volumes, is_taken);
        self.measure_again(node);
    }

    fn measure_again(&mut self, node: usize) {
        for (measure, gauge) in &mut self.gauges {
            gauge.set(node, self.nodes[node].measure(*measure));
        }
    }

    pub(super) fn changed_nodes(&self) -> impl Iterator<Item = usize> {
        self.originals.keys().copied()
    }

    pub(super) fn undo(&mut self) {
        for (node, original) in std::mem::take(&mut self.originals) {
            self.nodes[node] = original;
            self.measure_again(node);
        }
    }

    pub(super) fn gauge(&mut self, measure: Measure<'a>) -> &mut Gauge {
        let known = self.gauges.iter().position(|(other, _)| *other == measure);
        let position = known.unwrap_or_else(|| {
            let values = self.nodes.iter().map(|node| node.measure(measure));
            self.gauges.push((measure, Gauge::new(values.collect())));
            self.gauges.len() - 1
        });
        &mut self.gauges[position].1
    }

    /// Rejects the nodes that lack a host port or a resource for `pod`.
    pub(super) fn sift(&mut self, pod: &'a PodRow, sieve: &mut Sieve) {
        for (measure, amount) in demands(pod) {
            let short = self.gauge(measure).below(amount, &sieve.left);
            sieve.reject(&short, || measure.shortage());
        }
    }

    /// Rejects the nodes that cannot attach the volumes of `pod`.
    pub(super) fn sift_by_volumes(&mut self, pod: &'a PodRow, sieve: &mut Sieve) {
        let volumes = self.volumes_of(pod);
        let mut short = NodeSet::with_capacity(self.nodes.len());
        for driver in volumes.iter().filter_map(|volume| volume.driver.as_deref()) {
            let needed = names_of(&volumes, driver).len() as u64;
            short.union_with(&self.gauge(Measure::FreeVolumes(driver)).below(needed, &sieve.left));
        }

        // Only a node that may have one of the volumes can do with fewer free slots.
        let holders =
            volumes.iter().filter_map(|volume| self.attachments.as_ref()?.get(volume.name.as_str()));
        for node in holders.flatten() {
            if short.contains(*node) && self.nodes[*node].has_slots(&volumes) {
                short.remove(*node);
            }
        }
        sieve.reject(&short, || Obstacle::VolumeLimit);
    }
}
