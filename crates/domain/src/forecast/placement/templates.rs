//! Relates pods to the rules that select them. Pods with the same template are evaluated once.

use super::census::{Census, CountedNodes, Site};
use super::nodes::NodeIndex;
use crate::base::ids::Text;
use crate::base::memo::address;
use crate::base::selector::Selector;
use crate::base::selector::index::{LabelIndex, SelectorIndex};
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::{NamespaceLabels, PodTerm};
use foldhash::HashMap;
use std::cell::OnceCell;

/// The pods that a census is about, as seen from one namespace.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Subject<'a> {
    /// The pods of the owner with this UID.
    Siblings(&'a Text),
    /// The pods that all these terms select, by a topology key.
    Selected(&'a [PodTerm], &'a str),
    /// The pods that have this anti-affinity term.
    Holders(&'a PodTerm),
    /// The pods of a spread constraint. `nodes` is the address of the set of nodes that count.
    Spread { selector: &'a Selector, key: &'a str, nodes: usize, skips_cordoned: bool },
}

pub(super) type Query<'a> = (&'a Text, Subject<'a>);

/// Rows that are alike share their labels, spec and owner, so their addresses identify a template.
#[derive(PartialEq, Eq, Hash)]
struct TemplateKey<'a> {
    namespace: &'a Text,
    parts: [usize; 3],
    is_deleting: bool,
}

struct Template<'a> {
    row: &'a PodRow,
    /// The censuses that count its pods.
    censuses: Vec<usize>,
}

/// The templates of one namespace.
#[derive(Default)]
struct Namespace {
    templates: Vec<usize>,
    by_label: OnceCell<LabelIndex>,
}

#[derive(Default)]
pub(super) struct Templates<'a> {
    pub namespace_labels: Option<&'a NamespaceLabels>,
    all: Vec<Template<'a>>,
    ids: HashMap<TemplateKey<'a>, usize>,
    namespaces: HashMap<&'a Text, Namespace>,
    /// By namespace and the UID of their owner.
    by_owner: HashMap<(&'a Text, &'a Text), Vec<usize>>,
    censuses: Vec<(Query<'a>, Census<'a>)>,
    census_ids: HashMap<Query<'a>, usize>,
    /// The censuses that select pods by their labels.
    selecting: SelectorIndex<usize>,
    /// The censuses of [`Subject::Holders`], by the pods that their terms select.
    repelling: SelectorIndex<usize>,
}

impl<'a> Templates<'a> {
    /// Returns the ID of the template of `row`. A new template joins the censuses that select it.
    pub(super) fn intern(&mut self, row: &'a PodRow, nodes: &NodeIndex<'a>) -> usize {
        let namespace = &row.key.namespace;
        let owner = row.owner.as_deref().map_or(0, address);
        let parts = [address(&*row.labels), address(&*row.spec), owner];
        let key = TemplateKey { namespace, parts, is_deleting: row.deleting.is_some() };
        let id = *self.ids.entry(key).or_insert(self.all.len());
        if id < self.all.len() {
            return id;
        }

        let candidates = self.selecting.candidates(namespace, &row.labels).into_iter().copied();
        let mut censuses: Vec<usize> =
            candidates.filter(|it| self.selects(self.censuses[*it].0, row)).collect();
        if let Some(owner) = &row.owner {
            censuses.extend(self.find((namespace, Subject::Siblings(&owner.uid))));
            self.by_owner.entry((namespace, &owner.uid)).or_default().push(id);
        }
        for term in row.rules.iter().flat_map(|rules| &rules.apart) {
            let query = (namespace, Subject::Holders(term));
            censuses.push(self.find(query).unwrap_or_else(|| self.create(query, None, nodes)));
        }
        self.all.push(Template { row, censuses });

        let namespace = self.namespaces.entry(namespace).or_default();
        namespace.templates.push(id);
        if let Some(index) = namespace.by_label.get_mut() {
            index.insert(&row.labels, id);
        }
        id
    }

    pub(super) fn of_owner(&self, namespace: &'a Text, uid: &'a Text) -> Vec<usize> {
        self.by_owner.get(&(namespace, uid)).cloned().unwrap_or_default()
    }

    /// Returns the templates in `namespace` that `selector` matches.
    pub(super) fn matching(&self, namespace: &Text, selector: &Selector) -> Vec<usize> {
        let Some(namespace) = self.namespaces.get(namespace) else { return Vec::new() };
        let labels = |id: &usize| &*self.all[*id].row.labels;
        let by_label = namespace.by_label.get_or_init(|| {
            let mut index = LabelIndex::default();
            namespace.templates.iter().for_each(|id| index.insert(labels(id), *id));
            index
        });
        let mut found = by_label.candidates(selector);
        found.retain(|id| selector.matches(labels(id)));
        found
    }

    fn selects(&self, (own, subject): Query<'_>, row: &PodRow) -> bool {
        match subject {
            Subject::Siblings(uid) => row.owner.as_ref().is_some_and(|owner| owner.uid == *uid),
            Subject::Selected(terms, _) => {
                terms.iter().all(|term| term.selects(own, row, self.namespace_labels))
            }
            Subject::Holders(_) => false,
            Subject::Spread { selector, .. } => {
                row.key.namespace == *own && row.deleting.is_none() && selector.matches(&row.labels)
            }
        }
    }

    pub(super) fn find(&self, query: Query<'a>) -> Option<usize> {
        self.census_ids.get(&query).copied()
    }

    /// Creates an empty census.
    pub(super) fn create(
        &mut self,
        query: Query<'a>,
        counted: Option<CountedNodes>,
        nodes: &NodeIndex<'a>,
    ) -> usize {
        let (own, id) = (query.0, self.censuses.len());
        let insert = |index: &mut SelectorIndex<usize>, term: &PodTerm| match namespaces_of(own, term) {
            Some(names) => names.iter().for_each(|name| index.insert(Some(name), &term.selector, &id)),
            None => index.insert(None, &term.selector, &id),
        };
        let topology = match query.1 {
            Subject::Siblings(_) => nodes.names.clone(),
            Subject::Selected(terms, key) => {
                insert(&mut self.selecting, &terms[0]);
                nodes.topology(key)
            }
            Subject::Holders(term) => {
                insert(&mut self.repelling, term);
                nodes.topology(&term.topology)
            }
            Subject::Spread { selector, key, .. } => {
                self.selecting.insert(Some(own), selector, &id);
                nodes.topology(key)
            }
        };
        self.censuses.push((query, Census::new(topology, counted)));
        self.census_ids.insert(query, id);
        id
    }

    /// Makes a new census count the pods of `template` from now on, if it selects them. Returns whether it does.
    pub(super) fn join(&mut self, template: usize, census: usize) -> bool {
        let is_selected = self.selects(self.censuses[census].0, self.all[template].row);
        if is_selected {
            self.all[template].censuses.push(census);
        }
        is_selected
    }

    pub(super) fn census(&self, id: usize) -> &Census<'a> {
        &self.censuses[id].1
    }

    pub(super) fn census_mut(&mut self, id: usize) -> &mut Census<'a> {
        &mut self.censuses[id].1
    }

    /// Counts one pod more of `template`, or one less.
    pub(super) fn adjust(&mut self, template: usize, site: Site, is_added: bool) {
        for census in &self.all[template].censuses {
            self.censuses[*census].1.adjust(site, is_added);
        }
    }

    /// Returns the censuses of the pods whose anti-affinity selects `pod`.
    pub(super) fn repelling(&self, pod: &PodRow) -> impl Iterator<Item = &Census<'a>> {
        self.repelling.candidates(&pod.key.namespace, &pod.labels).into_iter().filter_map(|id| {
            let ((own, Subject::Holders(term)), census) = &self.censuses[*id] else { return None };
            term.selects(own, pod, self.namespace_labels).then_some(census)
        })
    }
}

/// Returns the namespaces that a `term` of a pod in `own` applies to, or `None` if that may be any.
pub(super) fn namespaces_of<'t>(own: &'t Text, term: &'t PodTerm) -> Option<&'t [Text]> {
    if term.everywhere {
        return None;
    }
    Some(if term.namespaces.is_empty() { std::slice::from_ref(own) } else { &term.namespaces })
}
