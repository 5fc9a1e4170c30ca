//! What the run of a node shares with the roll that it is a part of.

use crate::domain::apps::{AppBefore, Application};
use crate::domain::baseline::Baseline;
use crate::domain::ids::NodeName;
use crate::engine::copier::Copier;
use crate::engine::lock::LeaseRenewer;
use parking_lot::{Mutex, MutexGuard};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The roll, as the runs of its nodes know it.
#[derive(Default)]
pub struct RollState {
    under_way: Mutex<BTreeSet<NodeName>>,
    /// What was not in order before the first node.
    baseline: Mutex<Option<Baseline>>,
    apps: Mutex<ReadyPods>,
}

/// What a run is given that is a part of a roll.
#[derive(Clone)]
pub struct RollContext {
    pub siblings: Arc<RollState>,
    /// The renewer of the maintenance lock, which the roll holds; `None` = the roll goes on without it.
    pub renewer: Option<Arc<LeaseRenewer>>,
    pub copier: Option<Arc<Copier>>,
    /// See [`RunContext::hand_over`](super::job::RunContext::hand_over).
    pub hand_over: CancellationToken,
}

/// Ready pods of applications: how many each had when the roll first saw it, and how many went with each node that is in its turn.
#[derive(Default)]
struct ReadyPods {
    first: BTreeMap<Application, usize>,
    away: BTreeMap<NodeName, BTreeMap<Application, usize>>,
}

impl RollState {
    fn apps(&self) -> MutexGuard<'_, ReadyPods> {
        self.apps.lock()
    }

    /// A node has these pods; its run needs to find each application as it was before the roll.
    pub(in crate::engine) fn carries(
        &self,
        node: &NodeName,
        here: impl Iterator<Item = (Application, usize)>,
        before: &mut [AppBefore],
    ) {
        let mut apps = self.apps();
        apps.away.insert(node.clone(), here.collect());
        for one in before {
            let first = apps.first.entry(one.app.clone()).or_default();
            *first = one.ready.max(*first);
            one.ready = *first;
        }
    }

    pub(in crate::engine) fn away(&self, but: &[NodeName], app: &Application) -> usize {
        let apps = self.apps();
        let others = apps.away.iter().filter(|(node, _)| !but.contains(node));
        others.filter_map(|(_, pods)| pods.get(app)).sum()
    }

    /// What is short by now was told: from here on it is how things are.
    pub(in crate::engine) fn forget_apps(&self) {
        self.apps().first.clear();
    }

    pub fn under_way(&self) -> BTreeSet<NodeName> {
        self.under_way.lock().clone()
    }

    /// What was not in order before the first node; `None` = it was not looked at.
    pub fn baseline(&self) -> Option<Baseline> {
        self.baseline.lock().clone()
    }

    /// This was not in order before the first node.
    pub(in crate::engine) fn found(&self, baseline: Baseline) {
        *self.baseline.lock() = Some(baseline);
    }

    pub(in crate::engine) fn enter(&self, node: &NodeName) {
        self.under_way.lock().insert(node.clone());
    }

    pub(in crate::engine) fn leave(&self, node: &NodeName) {
        self.under_way.lock().remove(node);
        self.apps().away.remove(node);
    }
}
