//! A scheduling model for forecasts, which tracks where pods run and which nodes can fit another.
//!
//! It only approximates scheduling preferences, and ignores unrelated pods that move. To scale to thousands
//! of nodes, it tracks individual pods only in the relevant namespaces and searches nodes from the emptiest
//! or fullest one instead of testing all.

mod new_node;

use super::Obstacle;
use super::anti_affinity::AntiAffinityIndex;
use super::filters::{
    FilterState, NodeCapacity, find_obstacle, is_blocked_by_cordon, matches_node_affinity, untolerated_taint,
};
use crate::base::ids::{NodeName, Text};
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{PodTerm, Spread, VolumeRow, is_host_key};
use crate::cluster::state::ClusterState;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A pod and the node that it runs on in the model.
#[derive(Debug, Clone, Copy)]
pub struct PlacedPod<'a> {
    pub row: &'a PodRow,
    pub node_index: usize,
}

/// How the scheduler is assumed to choose among the nodes that fit a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// The node with the fewest pods of the same owner, then with the fewest pods.
    Spread,
    MostFreeCpu,
    LeastFreeCpu,
}

/// All nodes, and the pods that affect the scheduling of a given set of pods.
#[derive(Debug, Clone, Default)]
pub struct SchedulingModel<'a> {
    /// The nodes, sorted by name.
    nodes: Vec<NodeCapacity<'a>>,
    node_indexes: HashMap<&'a NodeName, usize>,
    /// The node that each new node copies. The indexes of new nodes follow those of `nodes`.
    templates: Vec<usize>,
    /// The tracked pods by ID, with `None` for removed ones.
    pods: Vec<Option<PlacedPod<'a>>>,
    by_node: HashMap<usize, Vec<usize>>,
    /// The IDs of unfinished pods, including those that have since been removed.
    by_namespace: HashMap<&'a Text, Vec<usize>>,
    anti_affinity: AntiAffinityIndex<'a>,
    /// The indexes of schedulable nodes, ordered by pod count.
    by_pods: BTreeSet<(usize, usize)>,
    /// The indexes of schedulable nodes, ordered by free CPU.
    by_cpu: BTreeSet<(u64, usize)>,
    volumes: HashMap<(&'a str, &'a str), Vec<&'a VolumeRow>>,
    capacity_generation: u64,
    /// The namespaces all of whose pods are tracked.
    tracked: BTreeSet<&'a Text>,
    pub(crate) namespace_labels: Option<&'a crate::cluster::scheduling::NamespaceLabels>,
}

impl<'a> SchedulingModel<'a> {
    /// Builds a model of `cluster` that tracks everything needed to schedule `pods`.
    pub fn for_pods(cluster: &'a ClusterState, pods: impl IntoIterator<Item = &'a PodRow>) -> Self {
        let nodes = cluster.nodes.values().map(|row| NodeCapacity::new(row, cluster.pods().load(&row.name)));
        let node_indexes = cluster.nodes.keys().zip(0..).collect();
        let mut model = Self { nodes: nodes.collect(), node_indexes, ..Self::default() };
        for volume in cluster.volumes.values() {
            if let Some((namespace, claim)) = &volume.claim {
                model.volumes.entry((namespace, claim)).or_default().push(volume);
            }
        }

        let pods: Vec<&PodRow> = pods.into_iter().collect();
        if pods.iter().any(|pod| model.has_limited_volumes(pod)) {
            model.load_volume_limits(cluster);
        }

        let open = || model.nodes.iter().enumerate().filter(|(_, node)| node.is_schedulable());
        let by_pods = open().map(|(index, node)| (node.load.pods, index)).collect();
        let by_cpu = open().map(|(index, node)| (node.free_cpu(), index)).collect();
        model.by_pods = by_pods;
        model.by_cpu = by_cpu;

        let mut namespaces: BTreeSet<&Text> = BTreeSet::new();
        let mut is_everywhere = false;
        for pod in pods {
            namespaces.insert(&pod.key.namespace);
            for term in pod.rules.iter().flat_map(|rules| rules.apart.iter().chain(&rules.near)) {
                namespaces.extend(&term.namespaces);
                is_everywhere |= term.everywhere;
            }
        }

        cluster
            .pods()
            .with_cross_namespace_anti_affinity()
            .filter(|row| !row.is_finished())
            .for_each(|row| model.track_existing(row));

        if is_everywhere {
            namespaces.extend(cluster.pods().all().map(|row| &row.key.namespace));
        }
        for namespace in namespaces {
            model.track_namespace(cluster, namespace);
        }
        model
    }

    /// Tracks the pods of `namespace`, unless they are tracked already.
    pub(crate) fn track_namespace(&mut self, cluster: &'a ClusterState, namespace: &'a Text) {
        if !self.tracked.insert(namespace) {
            return;
        }
        let known: BTreeSet<_> = self.pods_in(namespace).map(|(_, placed)| &placed.row.key).collect();
        for row in cluster.pods().in_namespace(namespace).filter(|row| !known.contains(&row.key)) {
            self.track_existing(row);
        }
    }

    /// Returns `true` if the pod has volumes that count toward a per-node limit.
    pub fn has_limited_volumes(&self, pod: &PodRow) -> bool {
        self.volumes_of(pod).iter().any(|volume| volume.driver.is_some())
    }

    fn load_volume_limits(&mut self, cluster: &'a ClusterState) {
        for place in &mut self.nodes {
            place.slots = cluster.slots.get(&place.row.name);
        }
        let rows = cluster.pods().rows().values();
        for row in rows.filter(|row| !row.claims.is_empty() && !row.is_finished()) {
            if let Some(index) = row.node.as_ref().and_then(|node| self.node_index(node)) {
                let volumes = self.volumes_of(row);
                self.nodes[index].attached.extend(volumes);
            }
        }
    }

    /// Tracks an existing pod, which its node's load already includes.
    fn track_existing(&mut self, row: &'a PodRow) {
        if let Some(index) = row.node.as_ref().and_then(|node| self.node_index(node)) {
            self.register(row, index);
        }
    }

    fn register(&mut self, row: &'a PodRow, index: usize) -> usize {
        let id = self.pods.len();
        self.pods.push(Some(PlacedPod { row, node_index: index }));
        self.by_node.entry(index).or_default().push(id);
        if !row.is_finished() {
            self.by_namespace.entry(&row.key.namespace).or_default().push(id);
            self.anti_affinity.add(row, index);
        }
        id
    }

    /// Returns the index of `node`, if it exists.
    pub fn node_index(&self, node: &NodeName) -> Option<usize> {
        self.node_indexes.get(node).copied()
    }

    /// Returns the node at an index.
    pub fn node(&self, index: usize) -> Option<&'a NodeRow> {
        self.nodes.get(index).map(|index| index.row)
    }

    fn update_node(&mut self, index: usize, change: impl FnOnce(&mut NodeCapacity<'a>)) {
        let Some(node) = self.nodes.get_mut(index) else { return };
        self.by_pods.remove(&(node.load.pods, index));
        self.by_cpu.remove(&(node.free_cpu(), index));
        change(node);
        if node.is_schedulable() {
            self.by_pods.insert((node.load.pods, index));
            self.by_cpu.insert((node.free_cpu(), index));
        }
    }

    /// Cordons a node in the model.
    pub fn cordon(&mut self, node: usize) {
        self.update_node(node, |node| node.is_cordoned = true);
    }

    /// Restores a node's observed cordon state.
    pub fn restore_cordon(&mut self, node: usize) {
        self.update_node(node, |node| node.is_cordoned = node.row.cordoned);
        self.capacity_generation += 1;
    }

    /// Places a pod on a node and returns its ID.
    pub fn add(&mut self, row: &'a PodRow, node: usize) -> usize {
        self.occupy(row, node);
        self.register(row, node)
    }

    /// Takes the capacity of a pod on a node, without tracking the pod.
    pub(crate) fn occupy(&mut self, row: &'a PodRow, node: usize) {
        let volumes = self.volumes_of(row);
        self.update_node(node, |node| {
            node.load.add(row);
            node.attached.extend(volumes);
        });
    }

    /// Removes a pod and frees its resources.
    pub fn remove(&mut self, id: usize) {
        if let Some(placed) = self.lift(id) {
            let node = self.nodes.get(placed.node_index);
            self.capacity_generation += u64::from(node.is_some_and(NodeCapacity::is_schedulable));
        }
    }

    /// Removes a pod on trial. Returns it if it used any resources.
    pub(crate) fn lift(&mut self, id: usize) -> Option<PlacedPod<'a>> {
        let placed = self.pods.get_mut(id)?.take().filter(|placed| !placed.row.is_finished())?;
        let volumes = self.volumes_of(placed.row);
        self.update_node(placed.node_index, |node| {
            node.load.subtract(placed.row);
            for volume in volumes {
                if let Some(index) = node.attached.iter().position(|attached| attached.name == volume.name) {
                    node.attached.swap_remove(index);
                }
            }
        });
        self.anti_affinity.remove(placed.row, placed.node_index);
        Some(placed)
    }

    /// Undoes [`Self::lift`].
    pub(crate) fn put_back(&mut self, id: usize, placed: PlacedPod<'a>) {
        self.occupy(placed.row, placed.node_index);
        self.anti_affinity.add(placed.row, placed.node_index);
        self.pods[id] = Some(placed);
    }

    /// Returns a tracked pod, unless it was removed.
    pub(crate) fn pod(&self, id: usize) -> Option<PlacedPod<'a>> {
        *self.pods.get(id)?
    }

    /// Returns the nodes that reject `pod` because of the pods that run on them.
    pub(crate) fn crowded_nodes(&self, pod: &PodRow) -> Vec<usize> {
        let state = self.filter_state(pod);
        let is_crowded = |index: &usize| {
            find_obstacle(pod, &self.nodes[*index], &state)
                .is_some_and(|obstacle| obstacle.is_caused_by_pods())
        };
        (0..self.nodes.len()).filter(is_crowded).collect()
    }

    /// Returns a counter that increases whenever capacity is freed. Until it changes, a pod that did not fit
    /// still does not.
    pub fn capacity_generation(&self) -> u64 {
        self.capacity_generation
    }

    fn resolve_ids(&self, ids: Option<&Vec<usize>>) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        ids.into_iter().flatten().filter_map(|id| Some((*id, self.pods[*id]?)))
    }

    /// Iterates over the tracked pods with their IDs.
    pub fn pods(&self) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        self.pods.iter().enumerate().filter_map(|(id, placed)| Some((id, (*placed)?)))
    }

    /// Iterates over the tracked pods on a node.
    pub fn pods_on(&self, index: usize) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        self.resolve_ids(self.by_node.get(&index))
    }

    /// Iterates over the unfinished pods in `namespace`.
    pub fn pods_in(&self, namespace: &Text) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        self.resolve_ids(self.by_namespace.get(namespace))
    }

    /// Returns the indexes of the nodes that fit `pod`, and how many nodes each obstacle rules out.
    pub fn feasible_nodes(&self, pod: &PodRow) -> (Vec<usize>, BTreeMap<Obstacle, usize>) {
        let state = self.filter_state(pod);
        let mut feasible = Vec::new();
        let mut obstacles = BTreeMap::new();
        // Most nodes are rejected for the same reason as the previous one.
        let mut streak: Option<(Obstacle, usize)> = None;
        for (index, node) in self.nodes.iter().enumerate() {
            let Some(obstacle) = find_obstacle(pod, node, &state) else {
                feasible.push(index);
                continue;
            };
            match &mut streak {
                Some((previous, count)) if *previous == obstacle => *count += 1,
                _ => {
                    if let Some((previous, count)) = streak.replace((obstacle, 1)) {
                        *obstacles.entry(previous).or_default() += count;
                    }
                }
            }
        }

        if let Some((previous, count)) = streak {
            *obstacles.entry(previous).or_default() += count;
        }
        (feasible, obstacles)
    }

    /// Selects a node for `pod`, ignoring those in `excluded`.
    pub fn select_node(
        &self,
        pod: &PodRow,
        preference: Preference,
        excluded: &BTreeSet<usize>,
    ) -> Option<usize> {
        let state = self.filter_state(pod);
        let fits = |index: &usize| {
            !excluded.contains(index) && find_obstacle(pod, &self.nodes[*index], &state).is_none()
        };

        // A pod that tolerates the cordon may also run on cordoned nodes.
        let cordoned = || {
            let all =
                (0..self.nodes.len()).filter(|index| pod.tolerates_cordon && self.nodes[*index].is_cordoned);
            all.filter(fits)
        };
        if preference != Preference::Spread {
            let mut open = self.by_cpu.range((pod.requests.cpu_milli, 0)..).map(|(_, index)| *index);
            let found =
                if preference == Preference::MostFreeCpu { open.rfind(fits) } else { open.find(fits) };
            return found.or_else(|| cordoned().next());
        }

        let mut siblings: HashMap<usize, usize> = HashMap::new();
        if let Some(owner) = &pod.owner {
            for (_, other) in self.pods_in(&pod.key.namespace) {
                if other.row.owner.as_ref().is_some_and(|other_owner| other_owner.uid == owner.uid) {
                    *siblings.entry(other.node_index).or_default() += 1;
                }
            }
        }

        let mut best: Option<(usize, usize)> = None;
        for index in self.by_pods.iter().map(|(_, index)| *index) {
            let sibling_count = siblings.get(&index).copied().unwrap_or(0);
            if best.is_none_or(|(least, _)| sibling_count < least) && fits(&index) {
                if sibling_count == 0 {
                    return Some(index);
                }
                best = Some((sibling_count, index));
            }
        }
        best.map(|(_, index)| index).or_else(|| cordoned().next())
    }

    /// Returns `true` if `pod` fits on any of the given nodes.
    pub fn fits_any(&self, pod: &PodRow, nodes: &BTreeSet<usize>) -> bool {
        let state = self.filter_state(pod);
        nodes.iter().any(|index| find_obstacle(pod, &self.nodes[*index], &state).is_none())
    }

    /// Returns `true` if the pod's current node is large enough and satisfies its affinity, tolerations and
    /// volumes.
    pub fn can_return_to_node(&self, pod: &PodRow) -> bool {
        let Some(own) = pod.node.as_ref().and_then(|node| self.node_index(node)) else { return false };
        let node = self.nodes[own].row;
        super::filters::is_meant_for(pod, node)
            && self.is_large_enough(pod, own)
            && self.bound_volumes(pod).iter().all(|volume| volume.is_accessible_from(node))
    }

    /// Returns whether the node `index` would have the resources for `pod` if it were empty.
    pub(crate) fn is_large_enough(&self, pod: &PodRow, index: usize) -> bool {
        let empty = NodeCapacity::new(self.nodes[index].row, crate::cluster::scheduling::Load::default());
        super::filters::check_resources(pod, &empty).is_none()
    }

    /// Returns the only node that the pod's selector, affinity and volumes allow, if the cluster has others.
    pub fn pinned_node(&self, pod: &PodRow) -> Option<&'a NodeName> {
        let volumes = self.bound_volumes(pod);
        let mut fits = self.nodes.iter().filter(|node| {
            matches_node_affinity(pod, node.row)
                && volumes.iter().all(|volume| volume.is_accessible_from(node.row))
        });
        let first = fits.next()?;
        (fits.next().is_none() && self.nodes.len() > 1).then_some(&first.row.name)
    }

    /// Returns whether a node other than its own could run `pod`, if it were in service and had capacity.
    pub(crate) fn has_other_node(&self, pod: &PodRow) -> bool {
        let own = pod.node.as_ref().and_then(|node| self.node(self.node_index(node)?));
        let volumes = self.bound_volumes(pod);
        self.nodes.iter().map(|node| node.row).any(|node| {
            pod.node.as_ref() != Some(&node.name)
                && super::filters::could_host(pod, node, own)
                && volumes.iter().all(|volume| volume.is_accessible_from(node))
        })
    }

    fn bound_volumes(&self, pod: &PodRow) -> Vec<&'a VolumeRow> {
        let is_claimed = |volume: &&VolumeRow| volume.is_claimed_by(pod);
        self.volumes_of(pod).into_iter().filter(is_claimed).collect()
    }

    fn volumes_of(&self, pod: &PodRow) -> Vec<&'a VolumeRow> {
        let claims = pod.claims.iter();
        let found =
            claims.filter_map(|claim| self.volumes.get(&(pod.key.namespace.as_str(), claim.as_str())));
        found.flatten().copied().collect()
    }

    fn matching_pods<'s>(
        &'s self,
        pod: &'s PodRow,
        terms: &'s [PodTerm],
    ) -> impl Iterator<Item = (usize, PlacedPod<'a>)> + 's {
        let first = terms.first();
        let own = first.filter(|term| term.namespaces.is_empty() && !term.everywhere);
        let named = first.into_iter().filter(|term| !term.everywhere).flat_map(|term| &term.namespaces);
        let all =
            self.by_namespace.keys().copied().filter(move |_| first.is_some_and(|term| term.everywhere));
        let namespaces = own.map(|_| &pod.key.namespace).into_iter().chain(named).chain(all);
        namespaces.flat_map(|namespace| self.pods_in(namespace)).filter(|(_, other)| {
            terms.iter().all(|term| term.selects(&pod.key.namespace, other.row, self.namespace_labels))
        })
    }

    fn label(&self, index: usize, key: &str) -> Option<&'a str> {
        let template = self.template_of(index);
        self.nodes[template].row.labels.get(key).filter(|_| template == index || !is_host_key(key))
    }

    fn filter_state<'p>(&self, pod: &'p PodRow) -> FilterState<'a, 'p> {
        let mut state = FilterState {
            repelled: self
                .anti_affinity
                .excluded_domains(pod, self.namespace_labels, |index, key| self.label(index, key)),
            volumes: self.volumes_of(pod),
            bound_volumes: self.bound_volumes(pod),
            ..FilterState::default()
        };

        let Some(rules) = pod.rules.as_deref() else { return state };
        let values = |terms: &'p [PodTerm], topology: &'p str| {
            let nodes = self.matching_pods(pod, terms).map(|(_, other)| other.node_index);
            nodes.filter_map(|index| self.label(index, topology)).collect::<BTreeSet<_>>()
        };
        let excluded =
            |term: &'p PodTerm| (&*term.topology, values(std::slice::from_ref(term), &term.topology));
        state.anti_affinity = rules.apart.iter().map(excluded).collect();

        let nearby = rules.near.iter().map(|term| (&*term.topology, values(&rules.near, &term.topology)));
        let nearby: Vec<_> = nearby.collect();
        let is_first = nearby.iter().all(|(_, found)| found.is_empty())
            && rules.near.iter().all(|term| term.selects(&pod.key.namespace, pod, self.namespace_labels));
        state.affinity = nearby.into_iter().map(|(key, found)| (key, (!is_first).then_some(found))).collect();
        state.spread = rules.spread.iter().map(|spread| (spread, self.spread_counts(pod, spread))).collect();
        state
    }

    fn spread_counts(&self, pod: &PodRow, spread: &Spread) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        let mut counted = BTreeSet::new();
        // A node counts only if it has the topology labels of all hard constraints.
        let all = pod.rules.iter().flat_map(|rules| &rules.spread);
        for (index, node) in self.nodes.iter().enumerate() {
            let is_counted = all.clone().all(|constraint| self.label(index, &constraint.topology).is_some())
                && (spread.ignores_affinity || matches_node_affinity(pod, node.row))
                && !(spread.honors_taints
                    && (is_blocked_by_cordon(pod, node) || untolerated_taint(pod, node.row).is_some()));
            if let (true, Some(value)) = (is_counted, self.label(index, &spread.topology)) {
                counts.entry(value).or_insert(0);
                counted.insert(index);
            }
        }

        for (_, placed) in self.pods_in(&pod.key.namespace) {
            if counted.contains(&self.template_of(placed.node_index))
                && placed.row.deleting.is_none()
                && spread.selector.matches(&placed.row.labels)
                && let Some(count) =
                    self.label(placed.node_index, &spread.topology).and_then(|value| counts.get_mut(value))
            {
                *count += 1;
            }
        }
        counts
    }
}

#[cfg(test)]
mod tests;
