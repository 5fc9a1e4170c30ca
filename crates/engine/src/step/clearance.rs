//! The one gate before a request that disrupts a node, and the only source of a [`Clearance`].
//!
//! A step calls [`check`], journals its request, and calls [`Checked::confirm`] last. Journaling can take long, so
//! `confirm` repeats whatever has become stale since.

use super::{defragment, gates, node_check, power_check, recheck, residual};
use crate::check::gate::DetailCache;
use crate::context::StepContext;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Clearance;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, GateId, NodeName, Stamp};
use std::time::Duration;
use tokio::time::Instant;

/// How long after [`check`] a request may leave without another one.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// How often that check is repeated before the step fails.
const MAX_REPEATS: u32 = 2;
/// How old the cluster's checks may be once the node has been read. Beyond that, a wait or a retry came in between.
const MAX_AGE: Duration = Duration::from_secs(25);

/// What a request does, which decides what must hold before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Disruption<'a> {
    /// Takes a healthy node out of service: a reboot, kubeadm or a custom command.
    Service,
    /// Restarts the kubelet, which restarts the static pods. A retry must be able to repair an unhealthy node.
    KubeletRestart,
    /// Removes a lost node, which was never cordoned or drained.
    Removal,
    /// Cuts the power of a node that may hang, and so cannot be drained. The API server may be down with it.
    PowerCut,
    /// Blocks the member of an etcd cluster on `node`, which need not be the step's. Its pods keep running.
    Defragmentation { node: &'a NodeName, cluster: &'a str },
}

impl<'a> Disruption<'a> {
    fn node(self, ctx: &'a StepContext) -> Result<&'a NodeName, Failure> {
        match self {
            Self::Defragmentation { node, .. } => Ok(node),
            Self::Service | Self::KubeletRestart | Self::Removal | Self::PowerCut => ctx.node(),
        }
    }
}

/// The times of one round of checks that has passed.
#[derive(Debug, Clone, Copy)]
struct Round {
    /// When the checks of the cluster started.
    started: Stamp,
    /// When the reading of the node started, which follows them.
    read: Stamp,
}

impl Round {
    /// Returns whether a second round is due.
    fn is_stale(self, now: Stamp) -> bool {
        now.since(self.started) > MAX_AGE
    }

    /// Returns whether not even a second round counts. The checks of a large cluster can exceed the limit by themselves, and
    /// a third round would be no fresher. A wait after them is not excused.
    fn has_expired(self, now: Stamp) -> bool {
        now.since(self.read) > MAX_AGE
    }
}

/// Returns whether a request that was checked at `checked` needs another check before it leaves.
fn is_delayed(checked: Stamp, now: Stamp) -> bool {
    now.since(checked) > MAX_DELAY
}

fn expired_failure(node: &NodeName) -> Failure {
    failure!(Timeout, "the final checks of {node} expired twice before they finished")
        .with_hint("retry once the API server responds promptly")
}

/// The result of [`check`].
#[must_use]
pub(super) struct Checked<'a> {
    ctx: &'a StepContext,
    disruption: Disruption<'a>,
    at: Stamp,
}

/// Fails unless the cluster can spare the node and, if it was drained, the node is still cordoned and empty.
pub(super) fn check<'a>(
    ctx: &'a StepContext,
    disruption: Disruption<'a>,
) -> BoxFuture<'a, Result<Checked<'a>, Failure>> {
    async move {
        if ctx.shared.wrap_up.is_some_and(|wrap_up| !wrap_up.may_resend) {
            let resume = crate::cmd!("pitstop runs resume {}", ctx.shared.lock_owner());
            return Err(failure!(Denied, "this pod may not disrupt {}", disruption.node(ctx)?)
                .with_hint(format!("run {resume}")));
        }
        let mut round = check_once(ctx, disruption).await?;
        if round.is_stale(now()) {
            round = check_once(ctx, disruption).await?;
        }
        if round.has_expired(now()) {
            return Err(expired_failure(disruption.node(ctx)?));
        }
        Ok(Checked { ctx, disruption, at: now() })
    }
    .boxed()
}

/// Runs every check for `disruption` once.
async fn check_once(ctx: &StepContext, disruption: Disruption<'_>) -> Result<Round, Failure> {
    let mut started = now();
    match disruption {
        Disruption::Service | Disruption::Removal => {
            recheck::recheck_if_stale(ctx).await?;
            started = ctx.checkpoint().rechecked.unwrap_or_else(now);
        }
        Disruption::KubeletRestart => started = wait_for_other_control_planes(ctx).boxed().await?,
        Disruption::PowerCut => power_check::ensure_expendable(ctx).boxed().await?,
        Disruption::Defragmentation { node, cluster } => {
            defragment::ensure_expendable(ctx, node, cluster).boxed().await?;
        }
    }
    let read = now();
    if matches!(disruption, Disruption::Service | Disruption::KubeletRestart) {
        // In this order, a node that is still cordoned cannot have received pods since they were listed.
        let empty = residual::ensure_empty(ctx).await;
        node_check::recheck_node(ctx).await?;
        empty?;
    }
    Ok(Round { started, read })
}

/// Waits until the control plane and etcd can spare the node, whatever its own state. Returns when that round started.
async fn wait_for_other_control_planes(ctx: &StepContext) -> Result<Stamp, Failure> {
    // kubeadm has just restarted an API server, and the kubelets that used it report late.
    let deadline = Instant::now() + ctx.settings().timing.ready_timeout;
    let mut details = DetailCache::default();
    loop {
        let (started, purpose, checks) = (now(), gates::pre_service_purpose(ctx), gates::checks(ctx));
        checks.start_host_pods(ctx, &purpose).boxed().await?;
        let (_, mut results) = checks.read(purpose, &mut details).boxed().await?;
        results.retain(|gate| matches!(gate.name, GateId::ControlPlanes | GateId::EtcdQuorum));
        ctx.emit_gates(&results).await;
        match gates::checks_failure(&results) {
            None => return Ok(started),
            Some(failure) if Instant::now() >= deadline => return Err(failure),
            Some(failure) => ctx.set_status(format!("waiting to restart the kubelet: {}", failure.message)),
        }
        ctx.sleep_poll_interval().await;
    }
}

impl Checked<'_> {
    /// Returns the token for the request, which must be sent next.
    pub(super) async fn confirm(self) -> Result<Clearance, Failure> {
        let ctx = self.ctx;
        let (mut checked, mut repeats) = (self.at, 0);
        // Renewing the lock can itself wait out an outage of the API server.
        while is_delayed(checked, now()) {
            if repeats == MAX_REPEATS {
                return Err(expired_failure(self.disruption.node(ctx)?));
            }
            repeats += 1;
            checked = check(ctx, self.disruption).await?.at;
            ctx.ensure_lock().await?;
        }
        if ctx.cancel.is_cancelled() {
            bail!(Cancelled, "stopped before the request was sent");
        }
        Ok(Clearance::issue(self.disruption.node(ctx)?.clone()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checks_expire_just_after_their_limits() {
        let round = Round { started: Stamp(0), read: Stamp(10_000) };
        let times = [25_000, 25_001, 35_000, 35_001].map(Stamp);
        assert_eq!(times.map(|now| round.is_stale(now)), [false, true, true, true]);
        assert_eq!(times.map(|now| round.has_expired(now)), [false, false, false, true]);
        assert_eq!([0, 2_000, 2_001].map(|now| is_delayed(Stamp(0), Stamp(now))), [false, false, true]);
    }
}
