//! The trackers of all nodes, with the lookups that a frame of the console needs many times.

use super::totals::{Basis, Totals};
use crate::base::ids::NodeName;
use crate::base::text::natural_cmp;
use crate::observe::watched_update::NodeTracker;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::OnceLock;

type ByName = BTreeMap<NodeName, NodeTracker>;

/// The trackers by node name. Any mutable access discards the cached lookups, so they are never outdated.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Trackers {
    by_name: ByName,
    #[serde(skip)]
    unfinished: OnceLock<Vec<NodeName>>,
    /// The positions in `by_name`, sorted by role and name.
    #[serde(skip)]
    order: OnceLock<Vec<usize>>,
    #[serde(skip)]
    totals: OnceLock<(Basis, Totals)>,
}

impl Trackers {
    /// Returns the nodes that are being updated or have failed.
    pub(crate) fn unfinished(&self) -> impl Iterator<Item = &NodeTracker> {
        let names = self.unfinished.get_or_init(|| {
            let unfinished = self.by_name.iter().filter(|(_, track)| track.phase.is_unfinished());
            unfinished.map(|(name, _)| name.clone()).collect()
        });
        names.iter().filter_map(|name| self.by_name.get(name))
    }

    /// Returns the result of `count`, which is cached for the `basis` of the first call.
    pub(crate) fn totals(&self, basis: Basis, count: impl Fn() -> Totals) -> Totals {
        let (cached_for, totals) = self.totals.get_or_init(|| (basis, count()));
        if *cached_for == basis { *totals } else { count() }
    }

    /// Returns all nodes, sorted by role and name.
    pub(crate) fn sorted(&self) -> impl Iterator<Item = &NodeTracker> {
        let all: Vec<&NodeTracker> = self.by_name.values().collect();
        let order = self.order.get_or_init(|| {
            let mut order: Vec<usize> = (0..all.len()).collect();
            // This cheap sort leaves little to do for the second, because most names differ only in a number.
            order.sort_by_cached_key(|at| (all[*at].role, all[*at].name.as_str().len()));
            order.sort_by(|a, b| {
                let a = all[*a];
                let b = all[*b];
                a.role.cmp(&b.role).then_with(|| natural_cmp(a.name.as_str(), b.name.as_str()))
            });
            order
        });
        order.iter().map(move |at| all[*at])
    }
}

impl Deref for Trackers {
    type Target = ByName;

    fn deref(&self) -> &ByName {
        &self.by_name
    }
}

impl DerefMut for Trackers {
    fn deref_mut(&mut self) -> &mut ByName {
        self.unfinished.take();
        self.order.take();
        self.totals.take();
        &mut self.by_name
    }
}

impl PartialEq for Trackers {
    fn eq(&self, other: &Self) -> bool {
        self.by_name == other.by_name
    }
}

impl Eq for Trackers {}
