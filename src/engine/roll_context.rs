//! What the run of a node shares with the roll that it is a part of.

use crate::domain::apps::{AppBefore, Application};
use crate::domain::baseline::Baseline;
use crate::domain::ids::NodeName;
use crate::engine::checkpoint::Checkpoint;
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
    /// Findings accepted when the roll was resumed, as name and reason.
    accepted: Mutex<BTreeMap<String, String>>,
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
    first: BTreeMap<Application, AppBefore>,
    /// The original number of ready endpoints of each Service that lost some, by `namespace/name`.
    endpoints: BTreeMap<String, usize>,
    /// Whether `first` or `endpoints` changed since the roll last saved them.
    is_unsaved: bool,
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
        self.apps().away.insert(node.clone(), here.collect());
        self.raise_baseline(before);
    }

    /// Merges Ready counts into the roll's baseline, which never decreases, and raises `before` to that baseline.
    pub(in crate::engine) fn raise_baseline(&self, before: &mut [AppBefore]) {
        let mut apps = self.apps();
        for one in before {
            match apps.first.get(&one.app).map(|first| first.ready) {
                Some(ready) if ready >= one.ready => one.ready = ready,
                _ => {
                    apps.first.insert(one.app.clone(), one.clone());
                    apps.is_unsaved = true;
                }
            }
        }
    }

    /// Records how many ready endpoints a Service had before it lost some. The first count is kept.
    pub(in crate::engine) fn expect_endpoints(&self, service: String, count: usize) {
        let mut apps = self.apps();
        apps.is_unsaved |= !apps.endpoints.contains_key(&service);
        apps.endpoints.entry(service).or_insert(count);
    }

    /// Returns the baseline of applications and Services if it changed since the last call.
    pub(in crate::engine) fn take_unsaved(&self) -> Option<(Vec<AppBefore>, BTreeMap<String, usize>)> {
        let mut apps = self.apps();
        let is_unsaved = std::mem::take(&mut apps.is_unsaved);
        is_unsaved.then(|| (apps.first.values().cloned().collect(), apps.endpoints.clone()))
    }

    /// Restores the baseline and the accepted findings from the roll's checkpoint.
    pub(in crate::engine) fn restore(&self, mut checkpoint: Checkpoint) {
        self.raise_baseline(&mut checkpoint.apps);
        self.apps().endpoints = checkpoint.endpoints;
        *self.accepted.lock() = checkpoint.accepted_on_resume;
    }

    /// The findings accepted when the roll was resumed, as name and reason.
    pub(in crate::engine) fn accepted(&self) -> BTreeMap<String, String> {
        self.accepted.lock().clone()
    }

    pub(in crate::engine) fn away(&self, but: &[NodeName], app: &Application) -> usize {
        let apps = self.apps();
        let others = apps.away.iter().filter(|(node, _)| !but.contains(node));
        others.filter_map(|(_, pods)| pods.get(app)).sum()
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
