//! The pod list overlay, which shows the pods of a node, a namespace or a run.
//!
//! The visible pods and their order are recomputed when the list is opened, filtered or sorted, and once per
//! second, rather than on every frame.

pub mod columns;
pub(crate) mod keys;
pub(super) mod view;

use super::Dialog;
use crate::model::Model;
use crate::model::list::ListState;
use crate::panes::filter::Filter;
use crate::panes::{filter_and_sort, sortable_names};
use columns::COLUMNS;
use pitstop_domain::base::text::natural_cmp;
use pitstop_domain::{NodeName, OpId, PodKey, PodRow, Text};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::ops::Deref;

/// The maximum number of pods in one list. The list indicates when it is truncated.
pub const MAX_PODS: usize = 20_000;

/// The set of pods to list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BrowseScope {
    Node(NodeName),
    /// The pods that a run evicts, and their replacements.
    Run(OpId),
    Namespace(Text),
    /// The pod that explains each outage of the watched update.
    Affected,
    All,
}

/// The state of the pod list overlay.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodBrowser {
    pub scope: BrowseScope,
    /// The selection, filter and sort order.
    pub list: ListState<PodKey>,
    /// The visible pods in display order.
    pub keys: Vec<PodKey>,
    /// The number of pods before filtering.
    pub all: usize,
    /// Whether the list was truncated to `MAX_PODS`.
    pub is_cut: bool,
    /// Whether the filter is being edited.
    pub is_typing: bool,
}

impl PodBrowser {
    /// Creates a list with the least healthy pods first.
    pub fn new(model: &Model, scope: BrowseScope) -> Self {
        let mut browser = Self {
            scope,
            list: ListState::default(),
            keys: Vec::new(),
            all: 0,
            is_cut: false,
            is_typing: false,
        };
        browser.refresh(model);
        browser
    }

    /// Returns the selected pod, if any.
    pub fn selected(&self) -> Option<&PodKey> {
        self.list.current(&self.keys)
    }

    /// Switches to the next sort order.
    pub fn cycle_sort(&mut self) {
        self.list.query.cycle_sort(&sortable_names(COLUMNS));
    }

    /// Recomputes the visible pods from `model`.
    pub fn refresh(&mut self, model: &Model) {
        let (mut rows, deleted) = self.rows(model);
        self.is_cut = rows.len() > MAX_PODS;
        rows.truncate(MAX_PODS);
        self.all = rows.len() + deleted.len();
        rows.sort_by(|a, b| {
            let by_name = || natural_cmp(&a.key.name, &b.key.name);
            a.key.namespace.cmp(&b.key.namespace).then_with(by_name)
        });

        self.keys = filter_and_sort(model, COLUMNS, &self.list.query, rows)
            .into_iter()
            .map(|row| row.key.clone())
            .collect();

        let filter = Filter::parse(&self.list.query.filter, &[]);
        self.keys.extend(
            deleted.into_iter().filter(|key| filter.matches(|| format!("{key} gone"), |_| Vec::new())),
        );
        self.list.ensure_selection(&self.keys);
    }

    fn rows<'m>(&self, model: &'m Model) -> (Vec<&'m PodRow>, Vec<PodKey>) {
        let pods = model.known.cluster.pods();
        // One more than the limit shows that the list is incomplete.
        let limit = MAX_PODS + 1;
        let rows = match &self.scope {
            BrowseScope::Node(node) => pods.on_node(node).iter().map(Deref::deref).take(limit).collect(),
            BrowseScope::Namespace(namespace) => {
                pods.in_namespace(namespace).map(Deref::deref).take(limit).collect()
            }
            BrowseScope::Affected => {
                let outages = crate::panes::watched_update::applications::listed(model);
                outages.iter().filter_map(|outage| pods.rows().get(outage.pod.as_ref()?)).collect()
            }
            BrowseScope::All => pods.rows().values().take(limit).collect(),
            BrowseScope::Run(op) => return rows_of_run(model, *op),
        };
        (rows, Vec::new())
    }
}

/// Opens the list of the pods in `scope`.
pub(crate) fn open_list(model: &mut Model, scope: BrowseScope) {
    let browse = PodBrowser::new(model, scope);
    model.dialogs.push(Dialog::PodList(Box::new(browse)));
}

/// Opens the list of pods that the open run has evicted.
pub(crate) fn open_evicted(model: &mut Model) {
    if let Some(op) = model.open {
        open_list(model, BrowseScope::Run(op));
    }
}

/// Lists, filters and sorts the pods again if the list is the topmost dialog.
pub(crate) fn refresh(model: &mut Model) {
    let Some(mut dialog) = model.dialogs.pop() else { return };
    if let Dialog::PodList(list) = &mut dialog {
        list.refresh(model);
    }
    model.dialogs.push(dialog);
}

/// Returns the evicted pods that still exist together with their replacements, and the keys of those that are
/// gone.
fn rows_of_run(model: &Model, op: OpId) -> (Vec<&PodRow>, Vec<PodKey>) {
    let pods = model.known.cluster.pods();
    let Some(evicted) = model.evicted_pods.get(&op) else { return (Vec::new(), Vec::new()) };
    let mut deleted = Vec::new();
    let mut namespaces: BTreeSet<&Text> = BTreeSet::new();
    for key in evicted.owners.values().flat_map(|owner| &owner.pods) {
        namespaces.insert(&key.namespace);
        if !pods.rows().contains_key(key) {
            deleted.push(key.clone());
        }
    }

    let started = model.run(op).map(|run| run.started);
    let mut rows: Vec<&PodRow> = Vec::new();
    for pod in namespaces.into_iter().flat_map(|namespace| pods.in_namespace(namespace)).take(MAX_PODS) {
        // Other pods of the same owners predate the run and are not affected.
        if let Some(owner) = evicted.owner_of(pod)
            && (owner.pods.contains(&pod.key) || pod.created >= started)
        {
            rows.push(pod);
        }
    }
    (rows, deleted)
}
