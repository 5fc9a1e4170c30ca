//! The one gate before a request that disrupts a node, and the only source of a [`Clearance`].
//!
//! A step calls [`check`], journals its request, and calls [`Checked::confirm`] last. Journaling can take
//! long, so `confirm` repeats whatever has become stale since.

use super::{power_check, recheck, residual};
use crate::check::gate::GateInput;
use crate::context::host_access::reach_etcd;
use crate::context::{BeforeSend, StepContext};
use crate::step::checks::workload_recovery::relapse;
use crate::step::checks::{defrag as defrag_checks, gates, stable_peers};
use crate::step::node::node_check;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Clearance;
use pitstop_backend::clock::now;
use pitstop_domain::{Failure, GateId, NodeName, RunChange, Stamp, StepKind};
use std::time::Duration;

/// How long after [`check`] a request may leave without another one.
const MAX_DELAY: Duration = Duration::from_secs(2);
/// How often that check is repeated before the step fails.
const MAX_REPEATS: u32 = 2;
/// How old the cluster's checks may be once the node has been read. Beyond that, a wait or a retry came in
/// between.
const MAX_AGE: Duration = Duration::from_secs(25);
/// The time that is reserved for withdrawing a request that was journaled and not sent.
const WITHDRAWAL_TIME: Duration = Duration::from_secs(15);

/// What a request does, which decides what must hold before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(in crate::step) enum Disruption<'a> {
    /// Takes a healthy node out of service: a reboot, kubeadm or a custom command.
    Service,
    /// Restarts the kubelet, which restarts the static pods. A retry must be able to repair an unhealthy
    /// node.
    KubeletRestart,
    /// Runs the patch command, which can restart the runtime and the kubelet. A retry must be able to repair
    /// the host.
    Patch,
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
            Self::Service | Self::Patch | Self::KubeletRestart | Self::Removal | Self::PowerCut => ctx.node(),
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

    /// Returns whether not even a second round counts. The checks of a large cluster can exceed the limit by
    /// themselves, and a third round would be no fresher. A wait after them is not excused.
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
pub(in crate::step) struct Checked<'a> {
    ctx: &'a StepContext,
    disruption: Disruption<'a>,
    at: Stamp,
    /// Whether an earlier attempt may have sent the request. That cannot be taken back.
    was_sent_before: bool,
}

/// Fails unless the cluster can spare the node and, if it was drained, the node is still cordoned and empty.
pub(in crate::step) fn check<'a>(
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

        ensure_confirmation_is_current(ctx)?;
        Ok(Checked { ctx, disruption, at: now(), was_sent_before: is_marked_sent(ctx) })
    }
    .boxed()
}

/// Runs every check for `disruption`, and waits for a limited time while other nodes have a problem.
async fn check_once(ctx: &StepContext, disruption: Disruption<'_>) -> Result<Round, Failure> {
    let started = now();
    match disruption {
        Disruption::Service | Disruption::Removal | Disruption::Patch => {
            return wait_for_peers(ctx, disruption, gates::POST_CHANGE_GRACE).boxed().await;
        }
        // kubeadm has just restarted an API server, and the kubelets that used it report late.
        Disruption::KubeletRestart => {
            return wait_for_peers(ctx, disruption, ctx.settings().timing.ready_timeout).boxed().await;
        }
        Disruption::PowerCut => {
            stable_peers::wait_and_check(ctx, ctx.node()?, || power_check::ensure_expendable(ctx).boxed())
                .await?;
        }
        Disruption::Defragmentation { node, cluster } => {
            stable_peers::wait_and_check(ctx, node, || {
                defrag_checks::ensure_expendable(ctx, node, cluster).boxed()
            })
            .await?;
        }
    }
    Ok(Round { started, read: now() })
}

async fn wait_for_peers(
    ctx: &StepContext,
    disruption: Disruption<'_>,
    grace: Duration,
) -> Result<Round, Failure> {
    let mut wait = ctx.wait_for_cluster(grace);
    loop {
        let mut started = now();
        if matches!(disruption, Disruption::Service | Disruption::Removal) {
            if disruption == Disruption::Removal {
                // Only the full checks show that the node is still lost.
                recheck::run_recheck(ctx).boxed().await?;
            } else {
                recheck::recheck_if_stale(ctx).await?;
            }
            started = ctx.checkpoint().rechecked.unwrap_or_else(now);
        }

        // The kubelet's restart only completes an upgrade that has begun.
        if matches!(disruption, Disruption::Service | Disruption::Patch) {
            relapse::before_update(ctx).boxed().await?;
        }

        let read = now();
        match find_obstacle(ctx, disruption).boxed().await? {
            None => return Ok(Round { started, read }),
            Some(failure) => wait.hold(failure).await?,
        }
    }
}

/// Reads the nodes, the node's pods and etcd now, whatever earlier checks have found. Returns a problem of
/// the other nodes, which may clear. Fails on a problem of the node itself.
async fn find_obstacle(ctx: &StepContext, disruption: Disruption<'_>) -> Result<Option<Failure>, Failure> {
    let is_control_plane = ctx.shared.plan.steps.iter().any(|step| step.gates.contains(&GateId::EtcdQuorum));
    if is_control_plane {
        reach_etcd(ctx).boxed().await?;
    }

    let returns = async {
        if is_control_plane {
            ctx.backends().read_etcd_returns().await;
        }
    };

    let peers = GateInput::fetch_peers(ctx.backends(), ctx.node()?, gates::pre_service_purpose(ctx));
    let (mut input, ()) = futures::join!(peers.boxed(), returns);
    input.is_control_plane = is_control_plane;
    input.sibling_nodes = ctx.shared.siblings();

    if is_control_plane && let Some(peer) = input.find_silent_peer(ctx.backends()).boxed().await {
        let failure = failure!(Denied, "control-plane node {peer} has stopped sending heartbeats");
        return Ok(Some(failure.with_hint(format!("recover {peer}, then retry"))));
    }

    if disruption != Disruption::Removal {
        // In this order, a node that is still cordoned cannot have received pods since they were listed.
        let node = ctx.node()?;
        let pods = ctx.retry("listing the node's pods", || ctx.cluster().list_pods_on_node(node)).await;
        node_check::recheck_node(ctx).await?;
        let pods = pods?;
        residual::ensure_empty(ctx, &pods)?;
        if ctx.step.kind == StepKind::Reboot {
            super::consent::clear_memory(ctx, &pods).boxed().await?;
        }
    }

    // etcd comes last, because it shows a failure at once. A Node stays Ready for 40s.
    if is_control_plane {
        input.sample_etcd_once(ctx.backends()).await;
    }

    let results = input.evaluate_peers();
    let failure = gates::checks_failure(&results);
    let was_held = ctx.held_by.borrow().is_some();
    if failure.is_some() || was_held {
        ctx.emit_gates(&results).await;
    }

    let mut obstacle = failure.or_else(|| stable_peers::ensure(ctx, &input).err());
    if obstacle.is_none() && disruption == Disruption::Service {
        obstacle = recheck::ensure_within_quota(ctx, &input).err();
    }
    Ok(obstacle)
}

/// Fails if a user has confirmed just this step, and it has had to wait since. That user may no longer be
/// watching.
fn ensure_confirmation_is_current(ctx: &StepContext) -> Result<(), Failure> {
    let Some(problem) = ctx.held_by.borrow().clone() else { return Ok(()) };
    let is_automatic = ctx.shared.events.with_view(|view| view.automatic) == Some(true);
    if ctx.shared.attendance.is_unattended() || is_automatic || !ctx.step.kind.is_action() {
        return Ok(());
    }
    Err(failure!(Denied, "nothing was sent, because the checks failed after your confirmation")
        .with_cause(problem)
        .with_hint("they pass again; retry to confirm the request once more"))
}

/// Returns whether the run's record shows that the step's request may have left.
pub(in crate::step) fn is_marked_sent(ctx: &StepContext) -> bool {
    ctx.shared.events.with_step(ctx.index, |step| step.request_sent)
}

/// Completes when the step is stopped or about to time out, while it can still withdraw its request.
async fn until_stopped(ctx: &StepContext) -> Failure {
    let times_out = async {
        let Some(deadline) = ctx.deadline else { return std::future::pending().await };
        // The step can be extended meanwhile.
        while now().plus(WITHDRAWAL_TIME) < deadline.plus(ctx.extra_time()) {
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
    };
    match ctx.cancel.run_until_cancelled(times_out).await {
        None => failure!(Cancelled, "stopped before the request was sent"),
        Some(()) => failure!(Timeout, "timed out before the request was sent")
            .with_hint("retry once the API server responds"),
    }
}

impl Checked<'_> {
    /// Returns the token for the request, which must be sent next.
    pub(in crate::step) async fn confirm(self) -> Result<Clearance, Failure> {
        self.confirm_after(std::future::ready(Ok(())).boxed()).await
    }

    /// Like [`Self::confirm`], but first awaits `record`, which announces the request. On any failure, the
    /// run's record shows again that nothing was sent.
    pub(in crate::step) async fn confirm_after(self, record: BeforeSend<'_>) -> Result<Clearance, Failure> {
        let ctx = self.ctx;
        let work = async {
            record.await?;
            self.repeat_if_delayed().await
        };
        let result = tokio::select! {
            biased;
            result = work.boxed() => result,
            failure = until_stopped(ctx) => Err(failure),
        };
        if result.is_err() && self.has_marked_sent() {
            ctx.shared.events.emit(RunChange::RequestSent { step: ctx.index, is_withdrawn: true }).await;
        }
        result
    }

    fn has_marked_sent(&self) -> bool {
        !self.was_sent_before && is_marked_sent(self.ctx)
    }

    async fn repeat_if_delayed(&self) -> Result<Clearance, Failure> {
        let ctx = self.ctx;
        let mut checked = self.at;
        let mut repeats = 0;
        // Renewing the lock can itself wait out an outage of the API server.
        while is_delayed(checked, now()) {
            if repeats == MAX_REPEATS {
                return Err(expired_failure(self.disruption.node(ctx)?));
            }
            repeats += 1;

            let mut held_by = ctx.held_by.subscribe();
            checked = tokio::select! {
                biased;
                // During a wait, users and other runs would take the node for one that is going down.
                Ok(()) = held_by.changed(), if self.has_marked_sent() => {
                    let problem = held_by.borrow().clone().unwrap_or_default();
                    return Err(failure!(Conflict, "nothing was sent, because {problem}").with_hint("fix the problem, then retry"));
                }
                result = check(ctx, self.disruption) => result?.at,
            };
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
