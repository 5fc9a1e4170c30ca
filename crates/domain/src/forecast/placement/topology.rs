//! Groups nodes into the domains of a topology key, such as zones or hosts.

use super::{NodeSet, WORD};
use foldhash::HashMap;

/// A set of nodes that takes memory only for the words of a [`NodeSet`] that it uses.
#[derive(Debug, Default)]
pub(super) struct NodeGroup(Vec<(usize, usize)>);

impl NodeGroup {
    /// Adds a node that follows all others.
    pub(super) fn push(&mut self, node: usize) {
        let (word, bit) = (node / WORD, 1 << (node % WORD));
        match self.0.last_mut() {
            Some((last, bits)) if *last == word => *bits |= bit,
            _ => self.0.push((word, bit)),
        }
    }

    pub(super) fn add_to(&self, nodes: &mut NodeSet) {
        let words = nodes.as_mut_slice();
        for (word, bits) in &self.0 {
            words[*word] |= bits;
        }
    }

    pub(super) fn count_in(&self, nodes: &NodeSet) -> usize {
        let words = nodes.as_slice();
        self.0.iter().map(|(word, bits)| (words[*word] & bits).count_ones() as usize).sum()
    }

    fn intersects(&self, nodes: &NodeSet) -> bool {
        let words = nodes.as_slice();
        self.0.iter().any(|(word, bits)| words[*word] & bits != 0)
    }
}

/// The domains of one key. A domain has the index of its first node.
#[derive(Debug)]
pub(super) struct Topology<'a> {
    by_node: Vec<Option<usize>>,
    by_value: HashMap<&'a str, usize>,
    /// The domains that have several nodes.
    shared: HashMap<usize, NodeGroup>,
    /// The nodes that are a domain of their own.
    alone: NodeSet,
    /// The nodes that have the key.
    pub labeled: NodeSet,
    /// Whether a new node would have a value of its own.
    pub is_host: bool,
}

impl<'a> Topology<'a> {
    /// `values` has an entry for each node.
    pub(super) fn new(values: impl ExactSizeIterator<Item = Option<&'a str>>, is_host: bool) -> Self {
        let mut topology = Self {
            by_node: Vec::with_capacity(values.len()),
            by_value: HashMap::default(),
            shared: HashMap::default(),
            alone: NodeSet::with_capacity(values.len()),
            labeled: NodeSet::with_capacity(values.len()),
            is_host,
        };
        for (node, value) in values.enumerate() {
            let domain = value.map(|value| *topology.by_value.entry(value).or_insert(node));
            topology.by_node.push(domain);
            let Some(domain) = domain else { continue };

            topology.labeled.insert(node);
            if domain == node {
                topology.alone.insert(node);
                continue;
            }
            let group = topology.shared.entry(domain).or_default();
            if topology.alone.contains(domain) {
                topology.alone.remove(domain);
                group.push(domain);
            }
            group.push(node);
        }
        topology
    }

    pub(super) fn domain_of(&self, node: usize) -> Option<usize> {
        self.by_node[node]
    }

    pub(super) fn domain_named(&self, value: &str) -> Option<usize> {
        self.by_value.get(value).copied()
    }

    /// Adds the nodes of `domains` to `nodes`.
    pub(super) fn add_nodes(&self, domains: &[usize], nodes: &mut NodeSet) {
        for domain in domains {
            if self.alone.contains(*domain) {
                nodes.insert(*domain);
            } else {
                self.shared[domain].add_to(nodes);
            }
        }
    }

    /// Returns all nodes of the domains that have one of `nodes`, and the number of those domains.
    pub(super) fn widen(&self, nodes: &NodeSet) -> (NodeSet, usize) {
        let mut all = nodes & &self.alone;
        let mut domains = all.count_ones(..);
        for group in self.shared.values().filter(|group| group.intersects(nodes)) {
            group.add_to(&mut all);
            domains += 1;
        }
        (all, domains)
    }
}
