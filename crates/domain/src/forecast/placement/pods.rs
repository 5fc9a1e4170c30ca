//! Tracks where each pod runs in the model. A namespace is indexed when it is first needed.

use super::NodeSet;
use super::census::{CountedNodes, Site};
use super::nodes::NodeIndex;
use super::templates::{Query, Subject, Templates, namespaces_of};
use crate::base::ids::Text;
use crate::base::selector::Selector;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use foldhash::{HashMap, HashSet};
use std::rc::Rc;

/// A pod and the node that it runs on in the model.
#[derive(Debug, Clone, Copy)]
pub struct PlacedPod<'a> {
    pub row: &'a PodRow,
    pub node_index: usize,
}

#[derive(Debug, Clone, Copy)]
struct Entry<'a> {
    pod: PlacedPod<'a>,
    template: usize,
    is_present: bool,
}

/// A group of pods. Only that of a node includes finished ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Group<'a> {
    Node(usize),
    Template(usize),
    Workload(&'a Text, &'a str),
    Claim(&'a Text, &'a str),
}

impl<'a> Entry<'a> {
    fn groups(self) -> impl Iterator<Item = Group<'a>> {
        let row = self.pod.row;
        let workload = row.workload().map(|name| Group::Workload(&row.key.namespace, name));
        let claims = row.claims.iter().map(|claim| Group::Claim(&row.key.namespace, claim));
        let running =
            (!row.is_finished()).then(|| claims.chain(workload).chain([Group::Template(self.template)]));
        running.into_iter().flatten().chain([Group::Node(self.pod.node_index)])
    }
}

pub(super) struct PodIndex<'a> {
    cluster: &'a ClusterState,
    nodes: Rc<NodeIndex<'a>>,
    pub templates: Templates<'a>,
    pub cordoned: NodeSet,
    /// The node that each new node copies. The indexes of new nodes follow those of the existing ones.
    pub copies: Vec<usize>,
    existing: Vec<Entry<'a>>,
    added: Vec<Entry<'a>>,
    /// The ID of the first added pod, which follows those of all existing ones.
    pub first_added: usize,
    /// The namespaces that are indexed.
    namespaces: HashSet<&'a Text>,
    /// The names of all namespaces, once all are indexed.
    all_namespaces: Option<Rc<[&'a Text]>>,
    groups: HashMap<Group<'a>, Vec<usize>>,
    /// What [`Self::undo`] reverts, besides the additions.
    removed: Vec<usize>,
    toggled_nodes: Vec<usize>,
}

impl<'a> PodIndex<'a> {
    pub(super) fn new(cluster: &'a ClusterState, nodes: Rc<NodeIndex<'a>>) -> Self {
        let mut index = Self {
            cluster,
            cordoned: nodes.set_of((0..nodes.rows.len()).filter(|node| nodes.rows[*node].cordoned)),
            nodes,
            templates: Templates::default(),
            copies: Vec::new(),
            existing: Vec::new(),
            added: Vec::new(),
            first_added: cluster.pods().rows().len(),
            namespaces: HashSet::default(),
            all_namespaces: None,
            groups: HashMap::default(),
            removed: Vec::new(),
            toggled_nodes: Vec::new(),
        };
        for row in cluster.pods().with_cross_namespace_anti_affinity() {
            index.load(&row.key.namespace);
        }
        index
    }

    pub(super) fn load(&mut self, namespace: &'a Text) {
        if !self.namespaces.insert(namespace) {
            return;
        }
        let mut rows: Vec<&PodRow> = self.cluster.pods().in_namespace(namespace).map(|row| &**row).collect();
        rows.sort_by_key(|row| !row.repels_other_namespaces());
        for row in rows {
            let Some(node) = row.node.as_ref().and_then(|node| self.nodes.index(node)) else { continue };
            let entry = self.enter(self.existing.len(), row, node);
            self.existing.push(entry);
        }
    }

    /// Indexes every namespace, and returns their names.
    pub(super) fn load_all(&mut self) -> Rc<[&'a Text]> {
        if let Some(names) = &self.all_namespaces {
            return names.clone();
        }
        let mut names: Vec<&Text> = self.cluster.pods().all().map(|row| &row.key.namespace).collect();
        names.dedup();
        for name in &names {
            self.load(name);
        }
        self.all_namespaces.insert(names.into()).clone()
    }

    fn enter(&mut self, id: usize, row: &'a PodRow, node_index: usize) -> Entry<'a> {
        let template = self.templates.intern(row, &self.nodes);
        let entry = Entry { pod: PlacedPod { row, node_index }, template, is_present: true };
        for group in entry.groups() {
            self.groups.entry(group).or_default().push(id);
        }
        self.count(entry, true);
        entry
    }

    fn site(&self, node_index: usize) -> Site {
        let copy = node_index.checked_sub(self.nodes.rows.len());
        let node = copy.map_or(node_index, |copy| self.copies[copy]);
        Site { node, is_new: copy.is_some(), is_cordoned: self.cordoned.contains(node) }
    }

    fn count(&mut self, entry: Entry<'a>, is_added: bool) {
        if !entry.pod.row.is_finished() {
            self.templates.adjust(entry.template, self.site(entry.pod.node_index), is_added);
        }
    }

    fn entry(&self, id: usize) -> Option<&Entry<'a>> {
        id.checked_sub(self.first_added).map_or(self.existing.get(id), |added| self.added.get(added))
    }

    /// Returns a pod, unless it was removed.
    pub(super) fn get(&self, id: usize) -> Option<PlacedPod<'a>> {
        self.entry(id).filter(|entry| entry.is_present).map(|entry| entry.pod)
    }

    pub(super) fn next_id(&self) -> usize {
        self.first_added + self.added.len()
    }

    pub(super) fn add(&mut self, row: &'a PodRow, node_index: usize) -> usize {
        self.load(&row.key.namespace);
        let id = self.next_id();
        let entry = self.enter(id, row, node_index);
        self.added.push(entry);
        id
    }

    /// Removes a pod, or puts it back. Returns it if that is a change.
    pub(super) fn set_present(&mut self, id: usize, is_present: bool) -> Option<PlacedPod<'a>> {
        let entry = *self.entry(id).filter(|entry| entry.is_present != is_present)?;
        if let Some(added) = id.checked_sub(self.first_added) {
            self.added[added].is_present = is_present;
        } else {
            self.existing[id].is_present = is_present;
            self.removed.extend((!is_present).then_some(id));
        }
        self.count(entry, is_present);
        Some(entry.pod)
    }

    pub(super) fn set_cordon(&mut self, node: usize, is_cordoned: bool) {
        if self.cordoned.contains(node) == is_cordoned {
            return;
        }
        // A cordon decides whether the pods of the node and of its copies count for some spread constraints.
        let copies = self.copies.iter().zip(self.nodes.rows.len()..).filter(|(copied, _)| **copied == node);
        let sites = copies.map(|(_, copy)| copy).chain([node]);
        let ids = sites.flat_map(|site| self.members(Group::Node(site))).map(|(id, _)| id);
        let entries: Vec<Entry<'a>> = ids.filter_map(|id| self.entry(id).copied()).collect();

        for entry in &entries {
            self.count(*entry, false);
        }
        self.cordoned.set(node, is_cordoned);
        for entry in entries {
            self.count(entry, true);
        }
        self.toggled_nodes.push(node);
    }

    /// Returns to the observed state.
    pub(super) fn undo(&mut self) {
        while let Some(entry) = self.added.pop() {
            if entry.is_present {
                self.count(entry, false);
            }
            let id = self.next_id();
            for group in entry.groups() {
                let ids = self.groups.entry(group).or_default();
                if let Some(position) = ids.iter().rposition(|other| *other == id) {
                    ids.remove(position);
                }
            }
        }
        self.copies.clear();
        for node in std::mem::take(&mut self.toggled_nodes) {
            self.set_cordon(node, self.nodes.rows[node].cordoned);
        }
        self.toggled_nodes.clear();
        for id in std::mem::take(&mut self.removed) {
            self.set_present(id, true);
        }
    }

    pub(super) fn members(&self, group: Group<'a>) -> impl Iterator<Item = (usize, PlacedPod<'a>)> {
        self.groups.get(&group).into_iter().flatten().filter_map(|id| Some((*id, self.get(*id)?)))
    }

    /// Iterates over the unfinished pods in `namespace` that `selector` matches.
    pub(super) fn selected(
        &self,
        namespace: &Text,
        selector: &Selector,
    ) -> impl Iterator<Item = (usize, PlacedPod<'a>)> + use<'_, 'a> {
        let templates = self.templates.matching(namespace, selector);
        templates.into_iter().flat_map(|template| self.members(Group::Template(template)))
    }

    /// Returns the ID of the census for a rule of `pod`, whose namespace is indexed.
    pub(super) fn census(
        &mut self,
        pod: &'a PodRow,
        subject: Subject<'a>,
        counted: Option<CountedNodes>,
    ) -> usize {
        let query: Query<'a> = (&pod.key.namespace, subject);
        if let Some(known) = self.templates.find(query) {
            return known;
        }

        let candidates = self.candidates(pod, subject);
        let census = self.templates.create(query, counted, &self.nodes);
        for template in candidates {
            if !self.templates.join(template, census) {
                continue;
            }
            let pods = self.members(Group::Template(template));
            let sites: Vec<Site> = pods.map(|(_, pod)| self.site(pod.node_index)).collect();
            for site in sites {
                self.templates.census_mut(census).adjust(site, true);
            }
        }
        census
    }

    /// Returns the templates that a rule of `pod` may select.
    fn candidates(&mut self, pod: &'a PodRow, subject: Subject<'a>) -> Vec<usize> {
        let own = &pod.key.namespace;
        let mut found = Vec::new();
        match subject {
            Subject::Siblings(uid) => found = self.templates.of_owner(own, uid),
            Subject::Spread { selector, .. } => found = self.templates.matching(own, selector),
            Subject::Selected(terms, _) => {
                let names = match namespaces_of(own, &terms[0]) {
                    Some(names) => names.iter().collect(),
                    None => [&self.load_all()[..], &[own]].concat(),
                };
                for name in names {
                    self.load(name);
                    found.extend(self.templates.matching(name, &terms[0].selector));
                }
            }
            // Each template joins these when it is created.
            Subject::Holders(_) => {}
        }
        found.sort_unstable();
        found.dedup();
        found
    }
}
