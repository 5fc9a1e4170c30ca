//! Nodes that do not exist yet. Each takes one pod, and has the labels of an existing node.

use super::super::filters::{NodeCapacity, find_rule_obstacle};
use super::SchedulingModel;
use crate::cluster::autoscaler::Growth;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{Load, is_host_key, needs_existing_node};
use std::collections::BTreeSet;

impl SchedulingModel<'_> {
    /// Returns a node, other than the `excluded` ones, of which an empty copy would accept `pod`. The pod's own node shows that a large enough
    /// one can exist.
    pub(crate) fn find_template(
        &self,
        pod: &PodRow,
        growth: &Growth,
        excluded: &BTreeSet<usize>,
    ) -> Option<usize> {
        if !self.could_use_new_node(pod) || !self.can_return_to_node(pod) {
            return None;
        }

        // A new node is a host of its own, on which no other pod runs.
        let mut state = self.filter_state(pod);
        if state.affinity.iter().any(|(key, found)| is_host_key(key) && found.is_some()) {
            return None;
        }
        state.anti_affinity.retain(|(key, _)| !is_host_key(key));
        state.repelled.retain(|(key, _)| !is_host_key(key));
        state.spread.retain(|(spread, _)| !is_host_key(&spread.topology));

        let own = pod.node.as_ref().and_then(|node| self.node_index(node));
        own.into_iter().chain(0..self.nodes.len()).find(|index| {
            let row = self.nodes[*index].row;
            let empty = NodeCapacity { is_cordoned: false, ..NodeCapacity::new(row, Load::default()) };
            !excluded.contains(index)
                && growth.may_copy(row)
                && find_rule_obstacle(pod, &empty, &state).is_none()
        })
    }

    /// Returns whether nothing ties `pod` to hosts that exist.
    pub(crate) fn could_use_new_node(&self, pod: &PodRow) -> bool {
        !needs_existing_node(pod, self.bound_volumes(pod).into_iter())
    }

    /// Adds a copy of the node `template`, and returns its index. The scheduler never selects it.
    pub(crate) fn add_node_like(&mut self, template: usize) -> usize {
        self.templates.push(template);
        self.nodes.len() + self.templates.len() - 1
    }

    /// Returns the existing node that has the labels of the node `index`.
    pub(super) fn template_of(&self, index: usize) -> usize {
        index.checked_sub(self.nodes.len()).map_or(index, |added| self.templates[added])
    }
}
