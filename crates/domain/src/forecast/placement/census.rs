//! Counts the pods that one rule is about, in each domain of its topology.

use super::NodeSet;
use super::topology::Topology;
use std::rc::Rc;

/// Where a pod runs.
#[derive(Debug, Clone, Copy)]
pub(super) struct Site {
    /// The existing node that has the labels of its node.
    pub node: usize,
    /// Whether its node is a new copy of that one.
    pub is_new: bool,
    pub is_cordoned: bool,
}

/// The nodes whose pods count for a spread constraint.
#[derive(Debug, Clone)]
pub(super) struct CountedNodes {
    pub nodes: Rc<NodeSet>,
    pub skips_cordoned: bool,
}

#[derive(Debug)]
pub(super) struct Census<'a> {
    pub topology: Rc<Topology<'a>>,
    /// `None` if all nodes count.
    pub counted: Option<CountedNodes>,
    /// For each number from 0, the sorted domains that have more pods than that.
    levels: Vec<Vec<usize>>,
}

impl<'a> Census<'a> {
    pub(super) fn new(topology: Rc<Topology<'a>>, counted: Option<CountedNodes>) -> Self {
        Self { topology, counted, levels: Vec::new() }
    }

    /// Counts one pod more at `site`, or one less.
    pub(super) fn adjust(&mut self, site: Site, is_added: bool) {
        let is_counted = self.counted.as_ref().is_none_or(|counted| {
            counted.nodes.contains(site.node) && !(counted.skips_cordoned && site.is_cordoned)
        });
        if !is_counted || (site.is_new && self.topology.is_host) {
            return;
        }
        let Some(domain) = self.topology.domain_of(site.node) else { return };

        let count = self.levels.partition_point(|level| level.binary_search(&domain).is_ok());
        if is_added && count == self.levels.len() {
            self.levels.reserve_exact(count.max(1));
            self.levels.push(Vec::new());
        }
        let level = &mut self.levels[if is_added { count } else { count - 1 }];
        match level.binary_search(&domain) {
            Ok(position) => drop(level.remove(position)),
            Err(position) => level.insert(position, domain),
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.levels.first().is_none_or(Vec::is_empty)
    }

    /// Returns the lowest count, given that pods count in this many `domains`.
    pub(super) fn minimum(&self, domains: usize) -> usize {
        self.levels.partition_point(|level| level.len() >= domains.max(1))
    }

    /// Adds the nodes whose domain has more than `count` pods to `nodes`.
    pub(super) fn add_nodes_above(&self, count: usize, nodes: &mut NodeSet) {
        if let Some(domains) = self.levels.get(count) {
            self.topology.add_nodes(domains, nodes);
        }
    }
}
