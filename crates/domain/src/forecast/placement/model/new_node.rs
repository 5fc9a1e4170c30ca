//! Nodes that do not exist yet. Each takes one pod, and has the labels of an existing node.

use super::super::sieve::Sieve;
use super::SchedulingModel;
use super::search::Hosts;
use crate::cluster::autoscaler::Growth;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::needs_existing_node;
use std::collections::BTreeSet;

impl<'a> SchedulingModel<'a> {
    /// Returns a node, other than the `excluded` ones, of which an empty copy would accept `pod`. The pod's own node
    /// shows that a large enough one can exist.
    pub(crate) fn find_template(
        &mut self,
        pod: &'a PodRow,
        growth: &Growth,
        excluded: &BTreeSet<usize>,
    ) -> Option<usize> {
        if !self.could_use_new_node(pod) || !self.can_return_to_node(pod) {
            return None;
        }

        let mut sieve = Sieve { left: self.nodes.all.clone(), rejections: None };
        self.nodes.sift(pod, &self.bound_volumes(pod), &mut sieve);
        self.sift_by_other_pods(pod, Hosts::New, &mut sieve);

        let own = self.own_node(pod).filter(|own| sieve.left.contains(*own));
        let mut nodes = own.into_iter().chain(sieve.left.ones());
        nodes.find(|node| !excluded.contains(node) && growth.may_copy(self.nodes.rows[*node]))
    }

    /// Returns whether nothing ties `pod` to hosts that exist.
    pub(crate) fn could_use_new_node(&self, pod: &'a PodRow) -> bool {
        !needs_existing_node(pod, self.bound_volumes(pod).into_iter())
    }

    /// Adds a copy of the node `template`, and returns its index. The scheduler never selects it.
    pub(crate) fn add_node_like(&mut self, template: usize) -> usize {
        self.pods.copies.push(template);
        self.nodes.rows.len() + self.pods.copies.len() - 1
    }
}
