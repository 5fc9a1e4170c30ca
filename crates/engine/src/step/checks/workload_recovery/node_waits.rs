//! Follows whether a node is coming for the pods that the applications still lack.

use crate::check::autoscaling::{READ_INTERVAL, is_unschedulable, read_prospects};
use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::PodRow;
use pitstop_domain::cluster::autoscaler::{NodeWait, NodeWaitState, Prospects};
use pitstop_domain::cluster::workload::apps::Application;
use std::collections::BTreeMap;
use tokio::time::Instant;

#[derive(Default)]
pub(super) struct NodeWaits {
    /// `None` if the last reading has failed.
    prospects: Option<Prospects>,
    read_at: Option<Instant>,
    /// Whether the readings include the volumes.
    has_claims: bool,
    apps: BTreeMap<Application, NodeWait>,
}

impl NodeWaits {
    /// Returns `None` if none of the `unready` pods of `app` is unschedulable.
    pub(super) async fn judge(
        &mut self,
        ctx: &StepContext,
        app: &Application,
        unready: &[&PodRow],
    ) -> Option<NodeWaitState> {
        let pending: Vec<&PodRow> = unready.iter().copied().filter(|pod| is_unschedulable(pod)).collect();
        if pending.is_empty() {
            self.apps.remove(app);
            return None;
        }

        let has_claims = pending.iter().any(|pod| !pod.claims.is_empty());
        let lacks_volumes = has_claims && !self.has_claims;
        if lacks_volumes || self.read_at.is_none_or(|at| at.elapsed() >= READ_INTERVAL) {
            self.has_claims |= has_claims;
            self.prospects = read_prospects(ctx.cluster(), self.has_claims).await.ok();
            self.read_at = Some(Instant::now());
        }

        let best = self.prospects.as_ref().and_then(|it| pending.iter().map(|pod| it.of(pod)).min());
        Some(self.apps.entry(app.clone()).or_default().update(best.as_ref(), "it", now()))
    }
}
