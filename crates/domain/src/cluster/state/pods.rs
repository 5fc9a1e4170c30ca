//! The pod table and the indexes that let queries avoid scanning every pod.

use super::budgets::Budgets;
use crate::base::ids::{BudgetKey, NodeName, PodKey, Text};
use crate::base::shared::Shared;
use crate::base::table::{Row, Table};
use crate::cluster::budget::BudgetRow;
use crate::cluster::feed::Delta;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::Load;

/// A shared pod row, as stored in the indexes.
type IndexedPod = Shared<PodRow>;

/// The namespace and name of a workload.
type WorkloadKey = (Text, Text);

/// The pods under one index key, sorted by pod key.
#[derive(Debug, Clone)]
struct PodGroup<K> {
    key: K,
    pods: Vec<IndexedPod>,
}

impl<K: Ord + Clone> Row for PodGroup<K> {
    type Key = K;
    fn key(&self) -> &K {
        &self.key
    }
}

/// The total resources that the pods of a node use.
#[derive(Debug, Clone)]
struct NodeLoad {
    node: NodeName,
    load: Load,
}

impl_row!(NodeLoad, node, NodeName);

/// All pods of a cluster, indexed by key, node, workload and PDB.
#[derive(Debug, Clone, Default)]
pub struct Pods {
    rows: Table<PodRow>,
    /// Pods by node. Unscheduled pods are under `None`.
    by_node: Table<PodGroup<Option<NodeName>>>,
    by_budget: Table<PodGroup<BudgetKey>>,
    by_workload: Table<PodGroup<WorkloadKey>>,
    loads: Table<NodeLoad>,
    /// Pods with anti-affinity terms that apply to other namespaces.
    cross_namespace_anti_affinity: Table<PodRow>,
    /// Pods that are not Ready and are neither finished nor terminating.
    unready: Table<PodRow>,
    /// The pages received so far of a list that is still in progress.
    partial_list: Option<Box<Pods>>,
}

impl Pods {
    /// Returns the table of all pods, sorted by namespace and name.
    pub fn rows(&self) -> &Table<PodRow> {
        &self.rows
    }

    /// Iterates over all pods, sorted by namespace and name.
    pub fn all(&self) -> impl Iterator<Item = &PodRow> + Clone {
        self.rows.values()
    }

    /// Returns the pods bound to `node`.
    pub fn on_node(&self, node: &NodeName) -> &[IndexedPod] {
        self.group(Some(node))
    }

    /// Returns the pods that are not bound to a node.
    pub fn unbound(&self) -> &[IndexedPod] {
        self.group(None)
    }

    fn group(&self, node: Option<&NodeName>) -> &[IndexedPod] {
        self.by_node.get(&node.cloned()).map(|group| &group.pods[..]).unwrap_or_default()
    }

    /// Returns the pods that `budget` covers, including finished ones.
    pub fn covered_by(&self, budget: &BudgetKey) -> &[IndexedPod] {
        self.by_budget.get(budget).map(|group| &group.pods[..]).unwrap_or_default()
    }

    /// Returns the pods of every workload that has the namespace and the name of that of `pod`.
    pub fn of_workload<'p>(&'p self, pod: &PodRow) -> impl Iterator<Item = &'p PodRow> + Clone + use<'p> {
        let group = workload_key(pod).and_then(|key| self.by_workload.get(&key));
        group.into_iter().flat_map(|group| &group.pods).map(|pod| &**pod)
    }

    /// Returns the pods of a name, of which a restored cluster can list several.
    pub(crate) fn named(&self, namespace: &Text, name: &str) -> impl Iterator<Item = &PodRow> {
        let first = PodKey { namespace: namespace.clone(), name: name.into(), uid: Text::new() };
        let rows = self.rows.starting_at(&first).map(|pod| &**pod);
        rows.take_while(move |pod| pod.key.namespace == first.namespace && pod.key.name == first.name)
    }

    /// Returns the total resources that the pods on `node` use.
    pub fn load(&self, node: &NodeName) -> Load {
        self.loads.get(node).map(|entry| entry.load.clone()).unwrap_or_default()
    }

    /// Returns the pods with anti-affinity terms that apply to other namespaces.
    pub fn with_cross_namespace_anti_affinity(&self) -> impl Iterator<Item = &PodRow> {
        self.cross_namespace_anti_affinity.values()
    }

    /// Returns the pods that are not Ready and are neither finished nor terminating.
    pub fn unready(&self) -> impl Iterator<Item = &PodRow> {
        self.unready.values()
    }

    /// Returns the pods in `namespace`, sorted by name.
    pub fn in_namespace<'p>(&'p self, namespace: &Text) -> impl Iterator<Item = &'p IndexedPod> + use<'p> {
        let namespace = namespace.clone();
        let first = PodKey { namespace: namespace.clone(), ..PodKey::default() };
        self.rows.starting_at(&first).take_while(move |pod| pod.key.namespace == namespace)
    }

    /// Returns the sorted names of all namespaces that contain pods.
    pub fn namespaces(&self) -> Vec<Text> {
        let mut namespaces: Vec<Text> = Vec::new();
        let max_name = Text::from("\u{10ffff}");
        let mut from = PodKey::default();
        while let Some(pod) = self.rows.starting_at(&from).next() {
            namespaces.push(pod.key.namespace.clone());
            // Skip to the next namespace, since no pod name sorts after this one.
            from = PodKey { namespace: pod.key.namespace.clone(), name: max_name.clone(), uid: Text::new() };
        }
        namespaces
    }

    /// Applies one change to the table and its indexes. A reset completes the list in progress.
    pub(super) fn apply_delta(&mut self, delta: Delta<IndexedPod>, budgets: &Budgets) {
        match delta {
            Delta::Reset(rows) => {
                self.add_list_page(rows, budgets);
                *self = self.partial_list.take().map(|all| *all).unwrap_or_default();
            }
            Delta::Upsert(row) => self.upsert(row, budgets),
            Delta::Remove(row) => self.remove(row.key(), budgets),
        }
    }

    /// Buffers one page of a new list. Existing rows stay visible until the list is complete, and unchanged
    /// rows are shared.
    pub(super) fn add_list_page(&mut self, rows: Vec<IndexedPod>, budgets: &Budgets) {
        let mut partial = self.partial_list.take().unwrap_or_default();
        for row in rows {
            let unchanged = self.rows.get_shared(row.key()).filter(|unchanged| ***unchanged == *row).cloned();
            partial.upsert(unchanged.unwrap_or(row), budgets);
        }
        self.partial_list = Some(partial);
    }

    fn upsert(&mut self, mut row: IndexedPod, budgets: &Budgets) {
        let old = self.rows.get_shared(row.key()).cloned();
        if let Some(old) = &old {
            if Shared::is_unique(&row) {
                row.share_with(old);
            }
            if old.node != row.node {
                remove_from_index(&mut self.by_node, &old.node, row.key());
            }
        }

        // Store each node's name once.
        if Shared::is_unique(&row)
            && let Some(group) = self.by_node.get(&row.node)
        {
            row.node.clone_from(&group.key);
        }
        add_to_index(&mut self.by_node, &row.node, &row);
        self.update_derived(old.as_deref(), Some(&row));

        if let Some(old) = old.filter(|old| old.labels != row.labels || old.owner != row.owner) {
            self.remove_from_groups(&old, budgets);
        }
        for budget in budgets.covering(&row) {
            add_to_index(&mut self.by_budget, &budget.key, &row);
        }
        if let Some(key) = workload_key(&row) {
            add_to_index(&mut self.by_workload, &key, &row);
        }
        self.rows.insert(row);
    }

    /// Removes a pod from the indexes that depend on its labels and its owner.
    fn remove_from_groups(&mut self, row: &PodRow, budgets: &Budgets) {
        for budget in budgets.covering(row) {
            remove_from_index(&mut self.by_budget, &budget.key, &row.key);
        }
        if let Some(key) = workload_key(row) {
            remove_from_index(&mut self.by_workload, &key, &row.key);
        }
    }

    /// Updates node loads and the anti-affinity and unready tables when `old` is replaced by `new`.
    fn update_derived(&mut self, old: Option<&PodRow>, new: Option<&IndexedPod>) {
        if let Some((old, node)) = old.and_then(|old| Some((old, old.node.as_ref()?)))
            && let Some(entry) = self.loads.get_mut(node)
        {
            entry.load.subtract(old);
        }

        if let Some((new, node)) = new.and_then(|new| Some((new, new.node.as_ref()?))) {
            if let Some(entry) = self.loads.get_mut(node) {
                entry.load.add(new);
            } else {
                let mut load = Load::default();
                load.add(new);
                self.loads.insert(NodeLoad { node: node.clone(), load });
            }
        }

        let unready = new.filter(|pod| !pod.has_ready_condition && pod.is_active());
        let repelling = new.filter(|pod| pod.repels_other_namespaces());
        for (table, member) in
            [(&mut self.cross_namespace_anti_affinity, repelling), (&mut self.unready, unready)]
        {
            match member {
                Some(new) => drop(table.insert(new.clone())),
                None => drop(old.and_then(|old| table.remove(&old.key))),
            }
        }
    }

    fn remove(&mut self, key: &PodKey, budgets: &Budgets) {
        let Some(row) = self.rows.remove(key) else { return };
        remove_from_index(&mut self.by_node, &row.node, key);
        self.update_derived(Some(&row), None);
        self.remove_from_groups(&row, budgets);
    }

    /// Rebuilds the index of the pods that each PDB covers.
    pub(super) fn index_budgets(&mut self, budgets: &Budgets) {
        self.by_budget = Table::default();
        let pods: Vec<&IndexedPod> = self.rows.shared_values().collect();
        let is_alike = |a: &&IndexedPod, b: &&IndexedPod| {
            Shared::ptr_eq(&a.labels, &b.labels) && a.key.namespace == b.key.namespace
        };
        for alike in pods.chunk_by(is_alike) {
            for budget in budgets.covering(alike[0]) {
                for pod in alike {
                    add_to_index(&mut self.by_budget, &budget.key, pod);
                }
            }
        }
        if let Some(partial) = &mut self.partial_list {
            partial.index_budgets(budgets);
        }
    }

    /// Rebuilds the index of the pods that `budget` covers.
    pub(super) fn index_budget(&mut self, budget: &BudgetRow) {
        // Adjacent pods usually have the same owner and labels, so reuse the previous result.
        let mut last: Option<(&IndexedPod, bool)> = None;
        let mut pods = Vec::new();
        for pod in self.in_namespace(&budget.key.namespace) {
            let is_covered = match last {
                Some((other, previous)) if Shared::ptr_eq(&other.labels, &pod.labels) => previous,
                _ => budget.covers(pod),
            };
            last = Some((pod, is_covered));
            if is_covered {
                pods.push(pod.clone());
            }
        }

        self.by_budget.insert(PodGroup { key: budget.key.clone(), pods });
        if let Some(partial) = &mut self.partial_list {
            partial.index_budget(budget);
        }
    }

    /// Removes a PDB from the index.
    pub(super) fn remove_budget(&mut self, budget: &BudgetKey) {
        self.by_budget.remove(budget);
        if let Some(partial) = &mut self.partial_list {
            partial.remove_budget(budget);
        }
    }
}

impl<P: Into<IndexedPod>> Extend<P> for Pods {
    fn extend<I: IntoIterator<Item = P>>(&mut self, rows: I) {
        let no_budgets = Budgets::default();
        for row in rows {
            self.upsert(row.into(), &no_budgets);
        }
    }
}

impl<P: Into<IndexedPod>> FromIterator<P> for Pods {
    fn from_iter<I: IntoIterator<Item = P>>(rows: I) -> Self {
        let mut pods = Self::default();
        pods.extend(rows);
        pods
    }
}

fn workload_key(pod: &PodRow) -> Option<WorkloadKey> {
    Some((pod.key.namespace.clone(), pod.workload()?.into()))
}

fn search(pods: &[IndexedPod], key: &PodKey) -> Result<usize, usize> {
    if pods.last().is_some_and(|last| last.key < *key) {
        return Err(pods.len());
    }
    pods.binary_search_by(|pod| pod.key.cmp(key))
}

fn add_to_index<K: Ord + Clone>(index: &mut Table<PodGroup<K>>, key: &K, pod: &IndexedPod) {
    let Some(group) = index.get_mut(key) else {
        index.insert(PodGroup { key: key.clone(), pods: vec![pod.clone()] });
        return;
    };
    match search(&group.pods, &pod.key) {
        Ok(position) => group.pods[position] = pod.clone(),
        Err(position) => group.pods.insert(position, pod.clone()),
    }
}

fn remove_from_index<K: Ord + Clone>(index: &mut Table<PodGroup<K>>, key: &K, pod: &PodKey) {
    let Some(position) = index.get(key).and_then(|group| search(&group.pods, pod).ok()) else { return };
    if let Some(group) = index.get_mut(key) {
        group.pods.remove(position);
        if group.pods.is_empty() {
            index.remove(key);
        }
    }
}
