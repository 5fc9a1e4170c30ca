//! Finds the nodes that fit a pod, by applying each filter to all nodes at once.

use super::super::capacity::Measure;
use super::super::census::CountedNodes;
use super::super::sieve::{Rejections, Sieve};
use super::super::templates::Subject;
use super::super::{NodeSet, Obstacle};
use super::SchedulingModel;
use crate::base::memo::address;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{PodTerm, Spread, is_host_key};
use std::collections::{BTreeMap, BTreeSet};

/// How the scheduler is assumed to choose among the nodes that fit a pod.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Preference {
    /// The node with the fewest pods of the same owner, then with the fewest pods.
    Spread,
    MostFreeCpu,
    LeastFreeCpu,
}

/// What the nodes of a search stand for.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Hosts {
    Existing,
    /// Empty copies, each of which is a host of its own.
    New,
}

impl<'a> SchedulingModel<'a> {
    /// Returns the indexes of the nodes that fit `pod`, and how many nodes each obstacle rules out.
    pub fn feasible_nodes(&mut self, pod: &'a PodRow) -> (Vec<usize>, BTreeMap<Obstacle, usize>) {
        let sieve = self.sift(pod, self.nodes.all.clone(), Some(Rejections::default()));
        (sieve.left.ones().collect(), sieve.rejections.unwrap_or_default().counts)
    }

    /// Returns the nodes that reject `pod` because of the pods that run on them, and may have one of lower priority.
    pub(crate) fn crowded_nodes(&mut self, pod: &'a PodRow) -> NodeSet {
        let preemptible = self.preemptible.get(pod.priority, || {
            let lower = self.cluster.pods().all().filter(|row| row.priority < pod.priority);
            self.nodes.set_of(lower.filter_map(|row| self.own_node(row))).into()
        });
        let nodes = &*preemptible | &self.nodes.set_of(self.capacity.changed_nodes());
        self.sift(pod, nodes, Some(Rejections::default())).rejections.unwrap_or_default().crowded
    }

    /// Returns `true` if `pod` fits on any of the given nodes.
    pub fn fits_any(&mut self, pod: &'a PodRow, nodes: &BTreeSet<usize>) -> bool {
        !self.sift(pod, self.nodes.set_of(nodes.iter().copied()), None).left.is_clear()
    }

    /// Selects a node for `pod`, ignoring those in `excluded`.
    pub fn select_node(
        &mut self,
        pod: &'a PodRow,
        preference: Preference,
        excluded: &BTreeSet<usize>,
    ) -> Option<usize> {
        let mut nodes = self.nodes.all.clone();
        for node in excluded {
            nodes.remove(*node);
        }
        let mut open = self.sift(pod, nodes, None).left;

        // A pod that tolerates the cordon may also run on cordoned nodes.
        let first = open.minimum()?;
        open.difference_with(&self.pods.cordoned);
        self.has_chosen |= open.ones().nth(1).is_some();
        let best = match preference {
            Preference::Spread => {
                let open = self.with_fewest_siblings(pod, open);
                self.capacity.gauge(Measure::Pods).lowest(&open, 0)
            }
            Preference::MostFreeCpu => self.capacity.gauge(Measure::FreeCpu).highest(&open),
            Preference::LeastFreeCpu => {
                self.capacity.gauge(Measure::FreeCpu).lowest(&open, pod.requests.cpu_milli)
            }
        };
        best.or(Some(first))
    }

    fn with_fewest_siblings(&mut self, pod: &'a PodRow, mut nodes: NodeSet) -> NodeSet {
        let Some(owner) = &pod.owner else { return nodes };
        if nodes.is_clear() {
            return nodes;
        }
        let census = self.pods.census(pod, Subject::Siblings(&owner.uid), None);
        let census = self.pods.templates.census(census);

        let mut count = census.minimum(self.nodes.rows.len());
        loop {
            let mut fuller = self.nodes.set_of([]);
            census.add_nodes_above(count, &mut fuller);
            if !nodes.is_subset(&fuller) {
                nodes.difference_with(&fuller);
                return nodes;
            }
            count += 1;
        }
    }

    /// Applies the filters in the scheduler's order.
    fn sift(&mut self, pod: &'a PodRow, nodes: NodeSet, rejections: Option<Rejections>) -> Sieve {
        let mut sieve = Sieve { left: nodes, rejections };
        if !pod.tolerates_cordon {
            sieve.reject(&self.pods.cordoned, || Obstacle::Cordoned);
        }
        self.nodes.sift(pod, &self.bound_volumes(pod), &mut sieve);
        if self.scope.has_volume_limits {
            self.capacity.sift_by_volumes(pod, &mut sieve);
        }
        self.capacity.sift(pod, &mut sieve);
        self.sift_by_other_pods(pod, Hosts::Existing, &mut sieve);
        sieve
    }

    pub(super) fn sift_by_other_pods(&mut self, pod: &'a PodRow, hosts: Hosts, sieve: &mut Sieve) {
        if sieve.left.is_clear() {
            return;
        }
        self.pods.load(&pod.key.namespace);
        let rules = pod.rules.as_deref();

        let mut apart = Vec::new();
        for term in rules.iter().flat_map(|rules| &rules.apart) {
            apart.push(self.pods.census(
                pod,
                Subject::Selected(std::slice::from_ref(term), &term.topology),
                None,
            ));
        }
        let templates = &self.pods.templates;
        let mut excluded = self.nodes.set_of([]);
        for census in apart.into_iter().map(|id| templates.census(id)).chain(templates.repelling(pod)) {
            if hosts == Hosts::Existing || !census.topology.is_host {
                census.add_nodes_above(0, &mut excluded);
            }
        }
        sieve.reject(&excluded, || Obstacle::PodAntiAffinity);

        let Some(rules) = rules else { return };
        self.sift_by_affinity(pod, &rules.near, hosts, sieve);
        for spread in &rules.spread {
            if hosts == Hosts::Existing || !is_host_key(&spread.topology) {
                sieve.keep(&self.within_skew(pod, spread), Obstacle::Spread);
            }
        }
    }

    fn sift_by_affinity(&mut self, pod: &'a PodRow, terms: &'a [PodTerm], hosts: Hosts, sieve: &mut Sieve) {
        let census =
            |term: &'a PodTerm| self.pods.census(pod, Subject::Selected(terms, &term.topology), None);
        let ids: Vec<usize> = terms.iter().map(census).collect();
        let templates = &self.pods.templates;

        // If no pod matches yet, one that matches its own terms may start anywhere.
        let is_first = ids.iter().all(|id| templates.census(*id).is_empty())
            && terms.iter().all(|term| term.selects(&pod.key.namespace, pod, templates.namespace_labels));
        for census in ids.into_iter().map(|id| templates.census(id)) {
            let mut near = self.nodes.set_of([]);
            if is_first {
                near.union_with(&census.topology.labeled);
            } else if hosts == Hosts::Existing || !census.topology.is_host {
                census.add_nodes_above(0, &mut near);
            }
            sieve.keep(&near, Obstacle::PodAffinity);
        }
    }

    /// Returns the nodes on which `pod` would satisfy `spread`.
    fn within_skew(&mut self, pod: &'a PodRow, spread: &'a Spread) -> NodeSet {
        let nodes = self.nodes.counted_for(pod, spread);
        let skips_cordoned = spread.honors_taints && !pod.tolerates_cordon;
        let mut counted = NodeSet::clone(&nodes);
        if skips_cordoned {
            counted.difference_with(&self.pods.cordoned);
        }

        let (selector, key) = (&spread.selector, spread.topology.as_str());
        let subject = Subject::Spread { selector, key, nodes: address(&*nodes), skips_cordoned };
        let census = self.pods.census(pod, subject, Some(CountedNodes { nodes, skips_cordoned }));
        let census = self.pods.templates.census(census);

        let (mut allowed, domains) = census.topology.widen(&counted);
        let minimum = if domains >= spread.least_places as usize { census.minimum(domains) } else { 0 };
        let own = usize::from(selector.matches(&pod.labels));
        let mut full = self.nodes.set_of([]);
        let Some(most) = (minimum + spread.skew as usize).checked_sub(own) else { return full };
        census.add_nodes_above(most, &mut full);
        allowed.difference_with(&full);
        allowed
    }
}
