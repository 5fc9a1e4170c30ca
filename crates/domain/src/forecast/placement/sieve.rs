//! Narrows a set of nodes down, one filter after another.

use super::topology::NodeGroup;
use super::{NodeSet, Obstacle};
use std::collections::BTreeMap;

/// Why nodes were ruled out. Each counts for the first filter that rejects it.
#[derive(Default)]
pub(super) struct Rejections {
    pub counts: BTreeMap<Obstacle, usize>,
    /// The nodes that are ruled out by their pods.
    pub crowded: NodeSet,
}

pub(super) struct Sieve {
    /// The nodes that have passed so far.
    pub left: NodeSet,
    /// Set if the reasons are needed.
    pub rejections: Option<Rejections>,
}

impl Sieve {
    pub(super) fn reject(&mut self, nodes: &NodeSet, obstacle: impl FnOnce() -> Obstacle) {
        if let Some(rejections) = &mut self.rejections
            && !self.left.is_disjoint(nodes)
        {
            let obstacle = obstacle();
            if obstacle.is_caused_by_pods() {
                rejections.crowded.union_with(&(&self.left & nodes));
            }
            *rejections.counts.entry(obstacle).or_default() += self.left.intersection_count(nodes);
        }
        self.left.difference_with(nodes);
    }

    /// Rejects the nodes that are not among `nodes`.
    pub(super) fn keep(&mut self, nodes: &NodeSet, obstacle: Obstacle) {
        if self.rejections.is_none() {
            return self.left.intersect_with(nodes);
        }
        let mut others = self.left.clone();
        others.difference_with(nodes);
        self.reject(&others, || obstacle);
    }

    /// Rejects `all` nodes of the `groups`, each of which has the key of an untolerated taint.
    pub(super) fn reject_tainted<'g>(
        &mut self,
        all: &NodeSet,
        groups: impl Iterator<Item = (&'g str, &'g NodeGroup)>,
    ) {
        if let Some(rejections) = &mut self.rejections {
            for (key, group) in groups {
                let count = group.count_in(&self.left);
                if count > 0 {
                    *rejections.counts.entry(Obstacle::Taint(key.to_owned())).or_default() += count;
                }
            }
        }
        self.left.difference_with(all);
    }
}
