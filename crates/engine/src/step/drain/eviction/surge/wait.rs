//! Decides when the wait for a successor has failed.

use super::task::TICK;
use crate::context::StepContext;
use crate::step::edit::scale;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::autoscaler::{Denial, NodeWaitState};
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::run::pod_holds::{FAILURE_TIMEOUT, Replicas, startup_timeout};
use pitstop_domain::{Failure, TemporaryChange};
use std::time::Duration;

/// Fails if someone has undone the `change`.
pub(super) async fn ensure_in_effect(
    ctx: &StepContext,
    change: Option<&TemporaryChange>,
) -> Result<(), Failure> {
    let Some(change) = change else { return Ok(()) };
    match ctx.retry("checking the workload", || Box::pin(scale::find_undoing(ctx, change))).await? {
        Some(what) => Err(failure!(Refused, "another user or tool {what}")),
        None => Ok(()),
    }
}

/// Measures the wait for a successor in ticks, so that an outage of the API server does not count.
pub(super) struct Patience<'a> {
    ctx: &'a StepContext,
    workload: &'a Workload,
    timeout: Duration,
    waited: Duration,
    nothing_starting_for: Duration,
}

impl<'a> Patience<'a> {
    pub(super) fn new(ctx: &'a StepContext, app: &Application, workload: &'a Workload) -> Self {
        let before = ctx.checkpoint().recovery.apps.into_iter().find(|before| before.app == *app);
        let timeout = startup_timeout(before.as_ref());
        Self { ctx, workload, timeout, waited: Duration::ZERO, nothing_starting_for: Duration::ZERO }
    }

    /// Counts a tick in which no successor has served for the reason `why`, or fails if that is one too many.
    pub(super) async fn spend(&mut self, replicas: &Replicas, why: &str) -> Result<(), Failure> {
        if let Some(NodeWaitState::InVain(Denial { advice, .. })) = &replicas.node_wait
            && !replicas.is_starting()
        {
            return Err(failure!(Timeout, "{why}; {advice}"));
        }

        // A slow start gets the whole timeout, but a pod that is failing or has no node gets less.
        if self.waited >= self.timeout || self.nothing_starting_for >= FAILURE_TIMEOUT {
            let cause = self.read_creation_failure().await.unwrap_or_else(|| why.to_owned());
            bail!(Timeout, "no successor served within {}: {cause}", format_duration(self.waited));
        }

        // The wait for a node has its own limit.
        if replicas.node_wait.as_ref().is_some_and(NodeWaitState::is_open) {
            return Ok(());
        }
        self.waited += TICK;
        if replicas.is_starting() {
            self.nothing_starting_for = Duration::ZERO;
        } else {
            self.nothing_starting_for += TICK;
        }
        Ok(())
    }

    async fn read_creation_failure(&self) -> Option<String> {
        let key = &self.workload.key;
        self.ctx.cluster().fetch_workload(&key.namespace, &key.as_owner()).await.ok()?.rollout.failure
    }
}
