//! A scheduling model for forecasts, which tracks where pods run and which nodes can fit another.
//!
//! It only approximates scheduling preferences, and ignores unrelated pods that move. One model serves any number
//! of forecasts: each undoes the changes of the last, and keeps the indexes that it has built.

mod new_node;
mod scope;
mod search;
mod victims;

use super::capacity::{Capacity, is_large_enough};
use super::filters::{could_host, is_meant_for};
use super::nodes::NodeIndex;
use super::pods::{Group, PodIndex};
use super::{NodeSet, PlacedPod};
use crate::base::ids::{NodeName, Text};
use crate::base::memo::Memo;
use crate::base::selector::Selector;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{NamespaceLabels, VolumeRow};
use crate::cluster::state::ClusterState;
pub use search::Preference;
use std::rc::Rc;

pub struct SchedulingModel<'a> {
    cluster: &'a ClusterState,
    nodes: Rc<NodeIndex<'a>>,
    capacity: Capacity<'a>,
    pods: PodIndex<'a>,
    scope: scope::Scope<'a>,
    /// The nodes that have a pod below each priority.
    preemptible: Memo<i32, Rc<NodeSet>>,
    capacity_generation: u64,
    has_chosen: bool,
}

impl<'a> SchedulingModel<'a> {
    pub fn new(cluster: &'a ClusterState, namespace_labels: Option<&'a NamespaceLabels>) -> Self {
        let nodes = Rc::new(NodeIndex::new(cluster));
        let mut pods = PodIndex::new(cluster, nodes.clone());
        pods.templates.namespace_labels = namespace_labels;
        Self {
            cluster,
            nodes,
            capacity: Capacity::new(cluster),
            pods,
            scope: scope::Scope::default(),
            preemptible: Memo::default(),
            capacity_generation: 0,
            has_chosen: false,
        }
    }

    /// Builds a model of `cluster` that is ready to schedule `pods`.
    pub fn for_pods(cluster: &'a ClusterState, pods: impl IntoIterator<Item = &'a PodRow>) -> Self {
        let mut model = Self::new(cluster, None);
        model.start(pods);
        model
    }

    /// Returns `true` if the pod has volumes that count toward a per-node limit.
    pub fn has_limited_volumes(&self, pod: &'a PodRow) -> bool {
        self.capacity.volumes_of(pod).iter().any(|volume| volume.driver.is_some())
    }

    /// Returns the index of `node`, if it exists.
    pub fn node_index(&self, node: &NodeName) -> Option<usize> {
        self.nodes.index(node)
    }

    /// Returns the node at an index.
    pub fn node(&self, index: usize) -> Option<&'a NodeRow> {
        self.nodes.rows.get(index).copied()
    }

    fn own_node(&self, pod: &PodRow) -> Option<usize> {
        self.node_index(pod.node.as_ref()?)
    }

    /// Cordons a node in the model.
    pub fn cordon(&mut self, node: usize) {
        self.pods.set_cordon(node, true);
    }

    /// Restores a node's observed cordon state.
    pub fn restore_cordon(&mut self, node: usize) {
        self.pods.set_cordon(node, self.nodes.rows[node].cordoned);
        self.capacity_generation += 1;
    }

    /// Places a pod on a node and returns its ID.
    pub fn add(&mut self, row: &'a PodRow, node: usize) -> usize {
        self.occupy(row, node);
        self.pods.add(row, node)
    }

    /// Takes the capacity of a pod on a node, without tracking the pod.
    pub(crate) fn occupy(&mut self, row: &'a PodRow, node: usize) {
        self.capacity.adjust(row, node, true);
    }

    /// Removes a pod and frees its resources.
    pub fn remove(&mut self, id: usize) {
        let removed = self.pods.set_present(id, false).filter(|placed| !placed.row.is_finished());
        let Some(PlacedPod { row, node_index }) = removed else { return };
        self.capacity.adjust(row, node_index, false);
        let is_ready = self.node(node_index).is_some_and(NodeRow::is_ready);
        self.capacity_generation += u64::from(is_ready && !self.pods.cordoned.contains(node_index));
    }

    /// Returns a pod, unless it was removed.
    pub(crate) fn pod(&self, id: usize) -> Option<PlacedPod<'a>> {
        self.pods.get(id)
    }

    /// Returns the ID of an existing pod of a tracked namespace, unless it was removed.
    pub fn find(&self, pod: &PodRow) -> Option<usize> {
        let mut residents = self.pods_on(self.own_node(pod)?);
        residents.find(|(_, other)| other.row.key == pod.key).map(|(id, _)| id)
    }

    /// Returns the lowest ID that an added pod can have.
    pub(crate) fn first_added(&self) -> usize {
        self.pods.first_added
    }

    /// Returns a counter that increases whenever capacity is freed. Until it changes, a pod that did not fit
    /// still does not.
    pub fn capacity_generation(&self) -> u64 {
        self.capacity_generation
    }

    /// Returns whether a [`Preference`] has decided between several nodes in this forecast.
    pub(crate) fn has_chosen(&self) -> bool {
        self.has_chosen
    }

    /// Iterates over the pods on a node. Those of namespaces that are not tracked may be missing.
    pub fn pods_on(&self, index: usize) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        self.pods.members(Group::Node(index))
    }

    /// Iterates over the unfinished pods of every workload with the namespace and name of that of `pod`.
    pub(crate) fn pods_of_workload(&self, pod: &'a PodRow) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        let group = pod.workload().map(|name| Group::Workload(&pod.key.namespace, name));
        group.into_iter().flat_map(|group| self.pods.members(group))
    }

    /// Iterates over the unfinished pods that use a claim of `pod`.
    pub(crate) fn pods_with_claim(
        &self,
        pod: &'a PodRow,
        claim: &'a str,
    ) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        self.pods.members(Group::Claim(&pod.key.namespace, claim))
    }

    /// Iterates over the unfinished pods in a tracked `namespace` that `selector` matches.
    pub(crate) fn pods_selected(
        &self,
        namespace: &Text,
        selector: &Selector,
    ) -> impl Iterator<Item = (usize, PlacedPod<'a>)> + use<'_, 'a> {
        self.pods.selected(namespace, selector)
    }

    /// Returns `true` if the pod's current node is large enough and satisfies its affinity, tolerations and
    /// volumes.
    pub fn can_return_to_node(&self, pod: &'a PodRow) -> bool {
        let Some(own) = self.own_node(pod) else { return false };
        let node = self.nodes.rows[own];
        is_meant_for(pod, node)
            && is_large_enough(pod, node)
            && self.bound_volumes(pod).iter().all(|volume| volume.is_accessible_from(node))
    }

    /// Returns whether the node `index` would have the resources for `pod` if it were empty.
    pub(crate) fn is_large_enough(&self, pod: &PodRow, index: usize) -> bool {
        is_large_enough(pod, self.nodes.rows[index])
    }

    /// Returns the only node that the pod's selector, affinity and volumes allow, if the cluster has others.
    pub fn pinned_node(&self, pod: &'a PodRow) -> Option<&'a NodeName> {
        let allowed = self.nodes.allowed(pod, &self.bound_volumes(pod));
        let mut allowed = allowed.ones();
        let first = self.nodes.rows[allowed.next()?];
        (allowed.next().is_none() && self.nodes.rows.len() > 1).then_some(&first.name)
    }

    /// Returns whether a node other than its own could run `pod`, if it were in service and had capacity.
    pub(crate) fn has_other_node(&self, pod: &'a PodRow) -> bool {
        let own = self.own_node(pod);
        let own_row = own.and_then(|own| self.node(own));
        let allowed = self.nodes.allowed(pod, &self.bound_volumes(pod));
        allowed.ones().any(|node| Some(node) != own && could_host(pod, self.nodes.rows[node], own_row))
    }

    /// Returns whether every other node that `pod` is meant for is `taken`: a listed node itself, or one that
    /// shares the domain of a topology key with it.
    pub(crate) fn are_others_taken(
        &self,
        pod: &'a PodRow,
        taken: Vec<(Option<&'a str>, Vec<usize>)>,
    ) -> bool {
        let mut free = self.nodes.allowed(pod, &[]);
        for (key, nodes) in taken {
            let topology = key.map_or(self.nodes.names.clone(), |key| self.nodes.topology(key));
            free.difference_with(&topology.widen(&self.nodes.set_of(nodes)).0);
        }
        let own = self.own_node(pod);
        free.ones().all(|node| Some(node) == own || !is_meant_for(pod, self.nodes.rows[node]))
    }

    /// Returns the volumes that a replacement pod keeps, and that therefore restrict its placement.
    pub(crate) fn bound_volumes(&self, pod: &'a PodRow) -> Vec<&'a VolumeRow> {
        let mut volumes = self.capacity.volumes_of(pod);
        volumes.retain(|volume| volume.is_claimed_by(pod));
        volumes
    }
}

#[cfg(test)]
mod tests;
