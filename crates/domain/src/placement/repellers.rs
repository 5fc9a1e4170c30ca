//! Indexes pods with required anti-affinity.
//!
//! Pods are grouped by their terms, which most of them share with the rest of their Deployment.

use super::PodTerm;
use crate::ids::Text;
use crate::pod::PodRow;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The pods of one namespace that share the same anti-affinity terms.
#[derive(Debug)]
struct Repeller<'a> {
    namespace: &'a Text,
    terms: &'a [PodTerm],
    /// The number of pods on each node, by node index.
    at: BTreeMap<usize, usize>,
}

/// All term groups, indexed by the namespaces that their terms apply to.
#[derive(Debug, Default)]
pub(super) struct Repellers<'a> {
    all: Vec<Repeller<'a>>,
    /// Group indexes by namespace and the address of the shared rules.
    index: HashMap<(&'a Text, usize), usize>,
    about: HashMap<&'a Text, Vec<usize>>,
    about_all: Vec<usize>,
}

impl<'a> Repellers<'a> {
    fn find(&mut self, row: &'a PodRow) -> Option<usize> {
        let rules = row.rules.as_deref().filter(|rules| !rules.apart.is_empty())?;
        let key = (&row.key.namespace, std::ptr::from_ref(rules).addr());
        if let Some(known) = self.index.get(&key) {
            return Some(*known);
        }
        let at = self.all.len();
        self.all.push(Repeller { namespace: key.0, terms: &rules.apart, at: BTreeMap::new() });
        self.index.insert(key, at);
        if rules.apart.iter().any(|term| term.everywhere) {
            self.about_all.push(at);
        } else {
            let named = rules.apart.iter().flat_map(|term| &term.namespaces);
            let own = rules.apart.iter().any(|term| term.namespaces.is_empty()).then_some(key.0);
            for namespace in named.chain(own).collect::<BTreeSet<_>>() {
                self.about.entry(namespace).or_default().push(at);
            }
        }
        Some(at)
    }

    /// Records a pod on a node, if it has anti-affinity terms.
    pub(super) fn add(&mut self, row: &'a PodRow, place: usize) {
        if let Some(at) = self.find(row) {
            *self.all[at].at.entry(place).or_default() += 1;
        }
    }

    /// Removes a pod that was recorded with `add`.
    pub(super) fn remove(&mut self, row: &'a PodRow, place: usize) {
        let Some(at) = self.find(row) else { return };
        if let Some(count) = self.all[at].at.get_mut(&place) {
            *count -= 1;
            if *count == 0 {
                self.all[at].at.remove(&place);
            }
        }
    }

    /// Returns the topology keys and values from which existing pods exclude `pod`. `label` looks up a label of a node.
    pub(super) fn repelled(
        &self,
        pod: &PodRow,
        label: impl Fn(usize, &str) -> Option<&'a str>,
    ) -> BTreeSet<(&'a str, &'a str)> {
        let mut closed = BTreeSet::new();
        let named = self.about.get(&pod.key.namespace).into_iter().flatten();
        for repeller in named.chain(&self.about_all).map(|at| &self.all[*at]).filter(|one| !one.at.is_empty())
        {
            for term in repeller.terms {
                let is_meant = term.everywhere
                    || (term.namespaces.is_empty() && pod.key.namespace == *repeller.namespace)
                    || term.namespaces.contains(&pod.key.namespace);
                if is_meant && term.selector.matches(&pod.labels) {
                    let values = repeller.at.keys().filter_map(|place| label(*place, &term.topology));
                    closed.extend(values.map(|value| (term.topology.as_str(), value)));
                }
            }
        }
        closed
    }
}
