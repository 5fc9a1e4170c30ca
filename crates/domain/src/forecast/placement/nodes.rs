//! What never changes about the nodes during a forecast: their labels, taints and readiness.
//!
//! Each distinct selector, list of tolerations and volume affinity is evaluated once.

use super::filters::{matches_node_affinity, untolerated_taint};
use super::sieve::Sieve;
use super::topology::{NodeGroup, Topology};
use super::{NodeSet, Obstacle};
use crate::base::ids::NodeName;
use crate::base::labels::Labels;
use crate::base::memo::Memo;
use crate::cluster::node::NodeRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{NodeTerm, Spread, Toleration, VolumeRow, is_host_key};
use crate::cluster::state::ClusterState;
use foldhash::HashMap;
use std::rc::Rc;

/// A node selector and a required node affinity.
type Affinity<'a> = (&'a Labels, Option<&'a [NodeTerm]>);
/// The topology keys that a node must have to count for a spread, and the pod's rules that apply too.
type SpreadScope<'a> = (Vec<&'a str>, Option<Affinity<'a>>, Option<&'a [Toleration]>);

/// The nodes that have a taint that a pod does not tolerate.
struct Untolerated<'a> {
    all: NodeSet,
    /// The key of the first such taint, with the position of each group in [`NodeIndex::tainted`].
    groups: Vec<(&'a str, usize)>,
}

pub(super) struct NodeIndex<'a> {
    /// Sorted by name.
    pub rows: Vec<&'a NodeRow>,
    pub all: NodeSet,
    /// Has a domain for each node.
    pub names: Rc<Topology<'a>>,
    ready: NodeSet,
    /// The nodes that have the same taints, with one of them.
    tainted: Vec<(&'a NodeRow, NodeGroup)>,
    topologies: Memo<&'a str, Rc<Topology<'a>>>,
    affinities: Memo<Affinity<'a>, Rc<NodeSet>>,
    volumes: Memo<&'a [NodeTerm], Rc<NodeSet>>,
    tolerations: Memo<&'a [Toleration], Rc<Untolerated<'a>>>,
    spreads: Memo<SpreadScope<'a>, Rc<NodeSet>>,
}

impl<'a> NodeIndex<'a> {
    pub(super) fn new(cluster: &'a ClusterState) -> Self {
        let rows: Vec<&NodeRow> = cluster.nodes.values().collect();
        let mut all = NodeSet::with_capacity(rows.len());
        let mut ready = all.clone();
        all.insert_range(..);

        let mut tainted: HashMap<&[String], (&NodeRow, NodeGroup)> = HashMap::default();
        for (index, row) in rows.iter().enumerate() {
            ready.set(index, row.is_ready());
            if !row.taints.is_empty() {
                tainted.entry(&row.taints).or_insert_with(|| (row, NodeGroup::default())).1.push(index);
            }
        }

        Self {
            names: Topology::new(rows.iter().map(|row| Some(row.name.as_str())), true).into(),
            rows,
            all,
            ready,
            tainted: tainted.into_values().collect(),
            topologies: Memo::default(),
            affinities: Memo::default(),
            volumes: Memo::default(),
            tolerations: Memo::default(),
            spreads: Memo::default(),
        }
    }

    pub(super) fn index(&self, node: &NodeName) -> Option<usize> {
        self.names.domain_named(node.as_str())
    }

    pub(super) fn set_of(&self, nodes: impl IntoIterator<Item = usize>) -> NodeSet {
        let mut set = NodeSet::with_capacity(self.rows.len());
        set.extend(nodes);
        set
    }

    pub(super) fn topology(&self, key: &'a str) -> Rc<Topology<'a>> {
        let values = self.rows.iter().map(|row| row.labels.get(key));
        self.topologies.get(key, || Topology::new(values, is_host_key(key)).into())
    }

    /// Rejects the nodes that would not take `pod` with its `volumes` even if they were empty and uncordoned.
    pub(super) fn sift(&self, pod: &'a PodRow, volumes: &[&'a VolumeRow], sieve: &mut Sieve) {
        sieve.keep(&self.ready, Obstacle::NotReady);
        let untolerated = self.untolerated(pod);
        let groups = untolerated.groups.iter().map(|(key, group)| (*key, &self.tainted[*group].1));
        sieve.reject_tainted(&untolerated.all, groups);

        sieve.keep(&self.matching(pod), Obstacle::Selector);
        for volume in volumes {
            sieve.keep(&self.reaching(volume), Obstacle::Volume);
        }
    }

    /// Returns the nodes that the selector, the affinity and the `volumes` of `pod` allow.
    pub(super) fn allowed(&self, pod: &'a PodRow, volumes: &[&'a VolumeRow]) -> NodeSet {
        let mut nodes = NodeSet::clone(&self.matching(pod));
        for volume in volumes {
            nodes.intersect_with(&self.reaching(volume));
        }
        nodes
    }

    /// Returns the nodes that count for one of the pod's spread constraints, unless a cordon excludes them.
    pub(super) fn counted_for(&self, pod: &'a PodRow, spread: &Spread) -> Rc<NodeSet> {
        // A node counts only if it has the topology labels of all hard constraints.
        let keys = || pod.rules.iter().flat_map(|rules| &rules.spread).map(|it| it.topology.as_str());
        let scope = (
            keys().collect(),
            (!spread.ignores_affinity).then(|| affinity(pod)),
            spread.honors_taints.then(|| tolerations(pod)),
        );
        self.spreads.get(scope, || {
            let mut nodes = if spread.ignores_affinity { self.all.clone() } else { self.allowed(pod, &[]) };
            keys().for_each(|key| nodes.intersect_with(&self.topology(key).labeled));
            if spread.honors_taints {
                nodes.difference_with(&self.untolerated(pod).all);
            }
            nodes.into()
        })
    }

    fn untolerated(&self, pod: &'a PodRow) -> Rc<Untolerated<'a>> {
        self.tolerations.get(tolerations(pod), || {
            let mut untolerated = Untolerated { all: self.set_of([]), groups: Vec::new() };
            for (position, (row, group)) in self.tainted.iter().enumerate() {
                if let Some(key) = untolerated_taint(pod, row) {
                    group.add_to(&mut untolerated.all);
                    untolerated.groups.push((key, position));
                }
            }
            untolerated.into()
        })
    }

    fn matching(&self, pod: &'a PodRow) -> Rc<NodeSet> {
        let (selector, terms) = affinity(pod);
        self.affinities.get((selector, terms), || {
            let mut nodes = self.narrow(terms.unwrap_or_default());
            for label in selector.iter() {
                nodes.intersect_with(&self.with_any(&[label]));
            }
            self.set_of(nodes.ones().filter(|node| matches_node_affinity(pod, self.rows[*node]))).into()
        })
    }

    fn reaching(&self, volume: &'a VolumeRow) -> Rc<NodeSet> {
        self.volumes.get(&volume.terms, || {
            let nodes = self.narrow(&volume.terms);
            self.set_of(nodes.ones().filter(|node| volume.is_accessible_from(self.rows[*node]))).into()
        })
    }

    /// Returns the nodes that may match one of `terms`, or all if there is none. The terms of local volumes differ
    /// for each node, so trying every node would take quadratic time.
    fn narrow(&self, terms: &'a [NodeTerm]) -> NodeSet {
        let mut nodes = if terms.is_empty() { self.all.clone() } else { self.set_of([]) };
        for term in terms {
            let mut candidates = self.all.clone();
            for labels in term.expressions.iter().filter_map(|requirement| requirement.alternatives()) {
                candidates.intersect_with(&self.with_any(&labels));
            }
            nodes.union_with(&candidates);
        }
        nodes
    }

    fn with_any(&self, labels: &[(&'a str, &str)]) -> NodeSet {
        let mut nodes = self.set_of([]);
        for (key, value) in labels {
            let topology = self.topology(key);
            topology.add_nodes(topology.domain_named(value).as_slice(), &mut nodes);
        }
        nodes
    }
}

fn affinity(pod: &PodRow) -> Affinity<'_> {
    (&pod.node_selector, pod.rules.as_ref().and_then(|rules| rules.node_terms.as_deref()))
}

fn tolerations(pod: &PodRow) -> &[Toleration] {
    pod.rules.as_ref().map_or(&[], |rules| &rules.tolerations)
}
