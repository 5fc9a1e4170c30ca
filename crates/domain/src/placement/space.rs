//! A scheduling model for forecasts, which tracks where pods run and which nodes can fit another.
//!
//! It ignores preemption, scheduling preferences and the movement of unrelated pods. To scale to thousands of nodes, it
//! tracks individual pods only in the relevant namespaces and searches nodes from the emptiest or fullest one instead
//! of testing all.

use super::filters::{Frame, NodeCapacity, is_shut, obstacle, selects, taint};
use super::repellers::Repellers;
use super::{Obstacle, PodTerm, Spread, VolumeRow};
use crate::cluster::ClusterState;
use crate::ids::{NodeName, Text};
use crate::node::NodeRow;
use crate::pod::PodRow;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// A pod and the node that it runs on in the model.
#[derive(Debug, Clone, Copy)]
pub struct Resident<'a> {
    pub row: &'a PodRow,
    pub place: usize,
}

/// All nodes, and the pods that affect the scheduling of a given set of pods.
#[derive(Debug)]
pub struct Space<'a> {
    /// The nodes, sorted by name.
    places: Vec<NodeCapacity<'a>>,
    /// The tracked pods by ID, with `None` for removed ones.
    residents: Vec<Option<Resident<'a>>>,
    by_place: HashMap<usize, Vec<usize>>,
    /// The IDs of unfinished pods, including those that have since been removed.
    by_namespace: HashMap<&'a Text, Vec<usize>>,
    repellers: Repellers<'a>,
    /// The indexes of schedulable nodes, ordered by pod count.
    by_pods: BTreeSet<(usize, usize)>,
    /// The indexes of schedulable nodes, ordered by free CPU.
    by_cpu: BTreeSet<(u64, usize)>,
    volumes: HashMap<(&'a str, &'a str), Vec<&'a VolumeRow>>,
    rooms_made: u64,
}

impl<'a> Space<'a> {
    /// Builds a model of `cluster` that tracks everything needed to schedule `pods`.
    pub fn around(cluster: &'a ClusterState, pods: impl IntoIterator<Item = &'a PodRow>) -> Self {
        let places: Vec<NodeCapacity<'_>> = cluster
            .nodes
            .values()
            .map(|row| NodeCapacity::new(row, cluster.pods().load(&row.name)))
            .collect();
        let mut space = Self {
            places,
            volumes: HashMap::new(),
            residents: Vec::new(),
            by_place: HashMap::new(),
            by_namespace: HashMap::new(),
            repellers: Repellers::default(),
            by_pods: BTreeSet::new(),
            by_cpu: BTreeSet::new(),
            rooms_made: 0,
        };
        for volume in cluster.volumes.values() {
            if let Some((namespace, claim)) = &volume.claim {
                space.volumes.entry((namespace, claim)).or_default().push(volume);
            }
        }
        let pods: Vec<&PodRow> = pods.into_iter().collect();
        if pods.iter().any(|pod| space.asks_slots(pod)) {
            space.count_slots(cluster);
        }
        let open = || space.places.iter().enumerate().filter(|(_, place)| place.is_open());
        let by_pods = open().map(|(at, place)| (place.load.pods, at)).collect();
        let by_cpu = open().map(|(at, place)| (place.free_cpu(), at)).collect();
        (space.by_pods, space.by_cpu) = (by_pods, by_cpu);
        let mut around: BTreeSet<&Text> = BTreeSet::new();
        let mut is_everywhere = false;
        for pod in pods {
            around.insert(&pod.key.namespace);
            for term in pod.rules.iter().flat_map(|rules| rules.apart.iter().chain(&rules.near)) {
                around.extend(&term.namespaces);
                is_everywhere |= term.everywhere;
            }
        }
        if is_everywhere {
            cluster.pods().rows().values().for_each(|row| space.look_at(row));
        } else {
            let near = around.iter().flat_map(|namespace| cluster.pods().within(namespace));
            near.for_each(|row| space.look_at(row));
            let far = cluster.pods().far_repellers().filter(|row| !around.contains(&row.key.namespace));
            far.for_each(|row| space.look_at(row));
        }
        space
    }

    /// Returns `true` if the pod has volumes that count toward a per-node limit.
    pub fn asks_slots(&self, pod: &PodRow) -> bool {
        self.volumes_of(pod).iter().any(|volume| volume.driver.is_some())
    }

    fn count_slots(&mut self, cluster: &'a ClusterState) {
        for place in &mut self.places {
            place.slots = cluster.slots.get(&place.row.name);
        }
        let rows = cluster.pods().rows().values();
        for row in rows.filter(|row| !row.claims.is_empty() && !row.is_finished()) {
            if let Some(at) = row.node.as_ref().and_then(|node| self.find(node)) {
                let volumes = self.volumes_of(row);
                self.places[at].attached.extend(volumes);
            }
        }
    }

    /// Tracks an existing pod, which its node's load already includes.
    fn look_at(&mut self, row: &'a PodRow) {
        if let Some(place) = row.node.as_ref().and_then(|node| self.find(node)) {
            self.register(row, place);
        }
    }

    fn register(&mut self, row: &'a PodRow, place: usize) -> usize {
        let id = self.residents.len();
        self.residents.push(Some(Resident { row, place }));
        self.by_place.entry(place).or_default().push(id);
        if !row.is_finished() {
            self.by_namespace.entry(&row.key.namespace).or_default().push(id);
            self.repellers.add(row, place);
        }
        id
    }

    /// Returns the index of `node`, if it exists.
    pub fn find(&self, node: &NodeName) -> Option<usize> {
        self.places.binary_search_by(|place| place.row.name.cmp(node)).ok()
    }

    /// Returns the node at an index.
    pub fn node(&self, place: usize) -> Option<&'a NodeRow> {
        self.places.get(place).map(|place| place.row)
    }

    fn change(&mut self, at: usize, change: impl FnOnce(&mut NodeCapacity<'a>)) {
        let Some(place) = self.places.get_mut(at) else { return };
        self.by_pods.remove(&(place.load.pods, at));
        self.by_cpu.remove(&(place.free_cpu(), at));
        change(place);
        if place.is_open() {
            self.by_pods.insert((place.load.pods, at));
            self.by_cpu.insert((place.free_cpu(), at));
        }
    }

    /// Cordons a node in the model.
    pub fn close(&mut self, place: usize) {
        self.change(place, |place| place.is_closed = true);
    }

    /// Restores a node's observed cordon state.
    pub fn open(&mut self, place: usize) {
        self.change(place, |place| place.is_closed = place.row.cordoned);
        self.rooms_made += 1;
    }

    /// Places a pod on a node and returns its ID.
    pub fn add(&mut self, row: &'a PodRow, place: usize) -> usize {
        let volumes = self.volumes_of(row);
        self.change(place, |place| {
            place.load.add(row);
            place.attached.extend(volumes);
        });
        self.register(row, place)
    }

    /// Removes a pod and frees its resources.
    pub fn remove(&mut self, id: usize) {
        let Some(resident) = self.residents.get_mut(id).and_then(Option::take) else { return };
        if resident.row.is_finished() {
            return;
        }
        let volumes = self.volumes_of(resident.row);
        self.change(resident.place, |place| {
            place.load.subtract(resident.row);
            for volume in volumes {
                if let Some(at) = place.attached.iter().position(|one| one.name == volume.name) {
                    place.attached.swap_remove(at);
                }
            }
        });
        self.repellers.remove(resident.row, resident.place);
        self.rooms_made += u64::from(self.places[resident.place].is_open());
    }

    /// Returns a counter that increases whenever capacity is freed. Until it changes, a pod that did not fit still does
    /// not.
    pub fn rooms_made(&self) -> u64 {
        self.rooms_made
    }

    fn living<'s>(&'s self, ids: Option<&'s Vec<usize>>) -> impl Iterator<Item = (usize, Resident<'a>)> + 's {
        ids.into_iter().flatten().filter_map(|id| Some((*id, self.residents[*id]?)))
    }

    /// Iterates over the tracked pods with their IDs.
    pub fn residents(&self) -> impl Iterator<Item = (usize, Resident<'a>)> {
        self.residents.iter().enumerate().filter_map(|(id, resident)| Some((id, (*resident)?)))
    }

    /// Iterates over the tracked pods on a node.
    pub fn residents_on(&self, place: usize) -> impl Iterator<Item = (usize, Resident<'a>)> {
        self.living(self.by_place.get(&place))
    }

    /// Iterates over the unfinished pods in `namespace`.
    pub fn residents_in(&self, namespace: &Text) -> impl Iterator<Item = (usize, Resident<'a>)> {
        self.living(self.by_namespace.get(namespace))
    }

    /// Returns the indexes of the nodes that fit `pod`, and how many nodes each obstacle rules out.
    pub fn homes(&self, pod: &PodRow) -> (Vec<usize>, BTreeMap<Obstacle, usize>) {
        let frame = self.frame(pod);
        let (mut homes, mut obstacles) = (Vec::new(), BTreeMap::new());
        // Most nodes are rejected for the same reason as the previous one.
        let mut alike: Option<(Obstacle, usize)> = None;
        for (at, place) in self.places.iter().enumerate() {
            let Some(obstacle) = obstacle(pod, place, &frame) else {
                homes.push(at);
                continue;
            };
            match &mut alike {
                Some((known, count)) if *known == obstacle => *count += 1,
                _ => {
                    if let Some((known, count)) = alike.replace((obstacle, 1)) {
                        *obstacles.entry(known).or_default() += count;
                    }
                }
            }
        }
        if let Some((known, count)) = alike {
            *obstacles.entry(known).or_default() += count;
        }
        (homes, obstacles)
    }

    /// Selects a node for `pod`, ignoring those in `excluded`.
    ///
    /// With `spreads`, prefers the node with the fewest pods of the same owner, then the fewest pods overall. Otherwise
    /// picks the fullest node that fits.
    pub fn choose(&self, pod: &PodRow, spreads: bool, but: &BTreeSet<usize>) -> Option<usize> {
        let frame = self.frame(pod);
        let takes = |at: &usize| !but.contains(at) && obstacle(pod, &self.places[*at], &frame).is_none();
        // A pod that tolerates the cordon may also run on cordoned nodes.
        let closed = || {
            let all = (0..self.places.len()).filter(|at| pod.tolerates_cordon && self.places[*at].is_closed);
            all.filter(takes)
        };
        if !spreads {
            let mut open = self.by_cpu.range((pod.requests.cpu_milli, 0)..).map(|(_, at)| *at);
            return open.find(takes).or_else(|| closed().next());
        }
        let mut siblings: HashMap<usize, usize> = HashMap::new();
        if let Some(owner) = &pod.owner {
            for (_, other) in self.residents_in(&pod.key.namespace) {
                if other.row.owner.as_ref().is_some_and(|its| its.uid == owner.uid) {
                    *siblings.entry(other.place).or_default() += 1;
                }
            }
        }
        let mut best: Option<(usize, usize)> = None;
        for at in self.by_pods.iter().map(|(_, at)| *at) {
            let company = siblings.get(&at).copied().unwrap_or(0);
            if best.is_none_or(|(least, _)| company < least) && takes(&at) {
                if company == 0 {
                    return Some(at);
                }
                best = Some((company, at));
            }
        }
        best.map(|(_, at)| at).or_else(|| closed().next())
    }

    /// Returns `true` if `pod` fits on any of the given nodes.
    pub fn takes_any(&self, pod: &PodRow, places: &BTreeSet<usize>) -> bool {
        let frame = self.frame(pod);
        places.iter().any(|at| obstacle(pod, &self.places[*at], &frame).is_none())
    }

    /// Returns `true` if the pod's current node still satisfies its affinity, tolerations and volumes.
    pub fn keeps(&self, pod: &PodRow) -> bool {
        let own = pod.node.as_ref().and_then(|node| self.node(self.find(node)?));
        own.is_some_and(|node| {
            selects(pod, node)
                // Taints that Kubernetes sets automatically disappear with their cause.
                && taint(pod, node).is_none_or(|key| key.starts_with("node.kubernetes.io/"))
                && self.ties_of(pod).iter().all(|volume| volume.reaches(node))
        })
    }

    /// Returns the only node that the pod's selector, affinity and volumes allow, if the cluster has others.
    pub fn tied_to(&self, pod: &PodRow) -> Option<&'a NodeName> {
        let volumes = self.ties_of(pod);
        let mut fits = self.places.iter().filter(|place| {
            selects(pod, place.row) && volumes.iter().all(|volume| volume.reaches(place.row))
        });
        let first = fits.next()?;
        (fits.next().is_none() && self.places.len() > 1).then_some(&first.row.name)
    }

    fn ties_of(&self, pod: &PodRow) -> Vec<&'a VolumeRow> {
        let is_its = |volume: &&VolumeRow| volume.is_of(pod);
        self.volumes_of(pod).into_iter().filter(is_its).collect()
    }

    fn volumes_of(&self, pod: &PodRow) -> Vec<&'a VolumeRow> {
        let claims = pod.claims.iter();
        let found =
            claims.filter_map(|claim| self.volumes.get(&(pod.key.namespace.as_str(), claim.as_str())));
        found.flatten().copied().collect()
    }

    fn meant<'s>(
        &'s self,
        pod: &'s PodRow,
        terms: &'s [PodTerm],
    ) -> impl Iterator<Item = (usize, Resident<'a>)> + 's {
        let first = terms.first();
        let own = first.filter(|term| term.namespaces.is_empty() && !term.everywhere);
        let named = first.into_iter().filter(|term| !term.everywhere).flat_map(|term| &term.namespaces);
        let all =
            self.by_namespace.keys().copied().filter(move |_| first.is_some_and(|term| term.everywhere));
        own.map(|_| &pod.key.namespace)
            .into_iter()
            .chain(named)
            .chain(all)
            .flat_map(|namespace| self.residents_in(namespace))
            .filter(|(_, other)| terms.iter().all(|term| term.means(pod, other.row)))
    }

    fn label(&self, place: usize, key: &str) -> Option<&'a str> {
        self.places[place].row.labels.get(key).map(String::as_str)
    }

    fn frame<'p>(&self, pod: &'p PodRow) -> Frame<'a, 'p> {
        let mut frame = Frame {
            repelled: self.repellers.repelled(pod, |place, key| self.label(place, key)),
            volumes: self.volumes_of(pod),
            ties: self.ties_of(pod),
            ..Frame::default()
        };
        let Some(rules) = pod.rules.as_deref() else { return frame };
        let values = |terms: &'p [PodTerm], topology: &'p str| {
            let places = self.meant(pod, terms).map(|(_, other)| other.place);
            places.filter_map(|place| self.label(place, topology)).collect::<BTreeSet<_>>()
        };
        let apart = rules
            .apart
            .iter()
            .map(|term| (&*term.topology, values(std::slice::from_ref(term), &term.topology)));
        frame.apart = apart.collect();
        let near = rules.near.iter().map(|term| (&*term.topology, values(&rules.near, &term.topology)));
        let near: Vec<_> = near.collect();
        let is_first = near.iter().all(|(_, found)| found.is_empty())
            && rules.near.iter().all(|term| term.means(pod, pod));
        frame.near = near.into_iter().map(|(key, found)| (key, (!is_first).then_some(found))).collect();
        frame.spread = rules.spread.iter().map(|spread| (spread, self.counts(pod, spread))).collect();
        frame
    }

    fn counts(&self, pod: &PodRow, spread: &Spread) -> BTreeMap<&'a str, usize> {
        let mut counts = BTreeMap::new();
        let mut counted = BTreeSet::new();
        // A node counts only if it has the topology labels of all hard constraints.
        let all = pod.rules.iter().flat_map(|rules| &rules.spread);
        for (at, place) in self.places.iter().enumerate() {
            let is_counted = all.clone().all(|one| self.label(at, &one.topology).is_some())
                && (spread.ignores_affinity || selects(pod, place.row))
                && !(spread.honors_taints && (is_shut(pod, place) || taint(pod, place.row).is_some()));
            if let (true, Some(value)) = (is_counted, self.label(at, &spread.topology)) {
                counts.entry(value).or_insert(0);
                counted.insert(at);
            }
        }
        for (_, resident) in self.residents_in(&pod.key.namespace) {
            if counted.contains(&resident.place)
                && resident.row.deleting.is_none()
                && spread.selector.matches(&resident.row.labels)
                && let Some(count) =
                    self.label(resident.place, &spread.topology).and_then(|value| counts.get_mut(value))
            {
                *count += 1;
            }
        }
        counts
    }
}

#[cfg(test)]
#[path = "space_tests.rs"]
mod tests;
