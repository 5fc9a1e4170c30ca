//! Indexes pods with required anti-affinity.
//!
//! Pods are grouped by their terms, which most of them share with the rest of their Deployment.

use crate::base::ids::Text;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::PodTerm;
use std::collections::{BTreeMap, BTreeSet, HashMap};

/// The pods of one namespace that share the same anti-affinity terms.
#[derive(Debug, Clone)]
struct TermGroup<'a> {
    namespace: &'a Text,
    terms: &'a [PodTerm],
    /// The number of pods on each node, by node index.
    pods_by_node: BTreeMap<usize, usize>,
}

/// All term groups, indexed by the namespaces that their terms apply to.
#[derive(Debug, Clone, Default)]
pub(super) struct AntiAffinityIndex<'a> {
    groups: Vec<TermGroup<'a>>,
    /// Group indexes by namespace and the address of the shared rules.
    index: HashMap<(&'a Text, usize), usize>,
    by_namespace: HashMap<&'a Text, Vec<usize>>,
    cluster_wide: Vec<usize>,
}

impl<'a> AntiAffinityIndex<'a> {
    fn find_or_create_group(&mut self, row: &'a PodRow) -> Option<usize> {
        let rules = row.rules.as_deref().filter(|rules| !rules.apart.is_empty())?;
        let key = (&row.key.namespace, std::ptr::from_ref(rules).addr());
        if let Some(existing) = self.index.get(&key) {
            return Some(*existing);
        }

        let group_index = self.groups.len();
        self.groups.push(TermGroup { namespace: key.0, terms: &rules.apart, pods_by_node: BTreeMap::new() });
        self.index.insert(key, group_index);

        if rules.apart.iter().any(|term| term.everywhere) {
            self.cluster_wide.push(group_index);
        } else {
            let named = rules.apart.iter().flat_map(|term| &term.namespaces);
            let own = rules.apart.iter().any(|term| term.namespaces.is_empty()).then_some(key.0);
            for namespace in named.chain(own).collect::<BTreeSet<_>>() {
                self.by_namespace.entry(namespace).or_default().push(group_index);
            }
        }
        Some(group_index)
    }

    /// Records a pod on a node, if it has anti-affinity terms.
    pub(super) fn add(&mut self, row: &'a PodRow, node_index: usize) {
        if let Some(group_index) = self.find_or_create_group(row) {
            *self.groups[group_index].pods_by_node.entry(node_index).or_default() += 1;
        }
    }

    /// Removes a pod that was recorded with `add`.
    pub(super) fn remove(&mut self, row: &'a PodRow, node_index: usize) {
        let Some(group_index) = self.find_or_create_group(row) else { return };
        if let Some(count) = self.groups[group_index].pods_by_node.get_mut(&node_index) {
            *count -= 1;
            if *count == 0 {
                self.groups[group_index].pods_by_node.remove(&node_index);
            }
        }
    }

    /// Returns the topology keys and values from which existing pods exclude `pod`. `label` looks up a label
    /// of a node.
    pub(super) fn excluded_domains(
        &self,
        pod: &PodRow,
        namespaces: Option<&crate::cluster::scheduling::NamespaceLabels>,
        label: impl Fn(usize, &str) -> Option<&'a str>,
    ) -> BTreeSet<(&'a str, &'a str)> {
        let mut excluded = BTreeSet::new();
        let named = self.by_namespace.get(&pod.key.namespace).into_iter().flatten();
        let groups = named.chain(&self.cluster_wide).map(|group_index| &self.groups[*group_index]);
        for group in groups.filter(|group| !group.pods_by_node.is_empty()) {
            for term in group.terms {
                if term.selects(group.namespace, pod, namespaces) {
                    let values =
                        group.pods_by_node.keys().filter_map(|node_index| label(*node_index, &term.topology));
                    excluded.extend(values.map(|value| (term.topology.as_str(), value)));
                }
            }
        }
        excluded
    }
}
