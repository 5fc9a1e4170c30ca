//! Limits the time for which a step waits for the cluster.

use crate::context::StepContext;
use pitstop_domain::Failure;
use std::time::Duration;
use tokio::time::Instant;

/// Limits how long a step waits until the cluster can spare its node.
pub(in crate::step) struct Patience<'a> {
    ctx: &'a StepContext,
    deadline: Instant,
    has_waited: bool,
}

impl<'a> Patience<'a> {
    /// Allows `grace` for a problem to clear, and the stability window after that.
    pub(in crate::step) fn new(ctx: &'a StepContext, grace: Duration) -> Self {
        Self {
            ctx,
            deadline: Instant::now() + grace + ctx.settings().timing.ready_window(),
            has_waited: false,
        }
    }

    /// Sleeps until the next reading, or returns `failure` if the time is up.
    pub(in crate::step) async fn wait(&mut self, failure: Failure) -> Result<(), Failure> {
        let ctx = self.ctx;
        let remaining = self.deadline.saturating_duration_since(Instant::now());
        if remaining.is_zero() {
            return Err(failure);
        }
        if !self.has_waited {
            self.has_waited = true;
            ctx.extend(remaining);
        }
        super::gates::report_hold(ctx, &failure).await;
        ctx.set_status(failure.message);
        ctx.sleep_poll_interval().await;
        Ok(())
    }
}
