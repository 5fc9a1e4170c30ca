//! Keeps the pods that cannot move until the moved applications have proved themselves on an updated node. Those may
//! need them, as an application needs its database.

use super::node_drain::NodeDrain;
use super::pod_drain::{Hold, PodDrain};
use crate::context::StepContext;
use crate::step::checks::workload_recovery::relapse;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::last_pod::protected_app;
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::{Failure, PodKey};
use std::collections::{BTreeMap, BTreeSet};

pub(super) struct PinnedPods<'a> {
    ctx: &'a StepContext,
    /// The applications whose pods are kept. Empty once the proof is there.
    apps: BTreeSet<Application>,
    proof: Option<BoxFuture<'a, Result<(), Failure>>>,
}

impl<'a> PinnedPods<'a> {
    pub(super) fn new(ctx: &'a StepContext) -> Self {
        let mut apps = BTreeSet::new();
        if relapse::needs_proof(ctx) {
            apps.extend(ctx.checkpoint().planned_harm.into_values().flat_map(|planned| planned.pinned));
        }
        Self { ctx, apps, proof: None }
    }

    /// Completes when the pods may leave, or with the failure that ends the drain.
    pub(super) async fn release(&mut self) -> Result<(), Failure> {
        let Some(proof) = &mut self.proof else { return std::future::pending().await };
        let result = proof.await;
        self.proof = None;
        self.apps.clear();
        result
    }

    pub(super) fn holds(&mut self, drains: &[NodeDrain]) -> BTreeMap<PodKey, Hold> {
        if self.apps.is_empty() {
            return BTreeMap::new();
        }

        let mut holds = BTreeMap::new();
        let mut are_others_moving = false;
        for (key, entry) in drains.iter().flat_map(NodeDrain::targets) {
            let Some(app) = protected_app(&entry.row) else { continue };
            if !self.apps.contains(&app) {
                are_others_moving |= precedes_its_replacement(entry);
            } else if entry.row.ready {
                holds.insert(key.clone(), self.hold());
            }
        }

        if holds.is_empty() || are_others_moving {
            self.proof = None;
        } else if self.proof.is_none() {
            self.proof = Some(relapse::before_pinned_pods(self.ctx).boxed());
        }
        holds
    }

    fn hold(&self) -> Hold {
        let awaited = prefixed(": ", self.ctx.held_by.borrow().as_ref());
        let reason = format!("cannot move, so it stays until the moved applications are Ready{awaited}");
        Hold { defers_pod: true, ..Hold::waiting(reason) }
    }
}

/// Returns whether the pod is leaving, and has no replacement yet. One that is blocked, or has waited for long, may be
/// waiting for a pinned pod to leave, and so does the autoscaler.
fn precedes_its_replacement(entry: &PodDrain) -> bool {
    let is_replaced = entry.row.deleting.is_some() && entry.row.owner_kind() == "ReplicaSet";
    entry.is_evictable() && !entry.is_bypassed && entry.wave != Wave::Autoscaler && !is_replaced
}
