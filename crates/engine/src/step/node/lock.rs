//! Acquires, releases and clears the maintenance lease.

use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use crate::store::copier::Copier;
use crate::store::lock::{LeaseRenewer, refusal_to_error, taken_over_failure, watch_duration, watch_idle};
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::kube::{HeldLease, LeaseClaim, LeaseError, LockRecord};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, Failure, FailureKind, LeaseRow, NodeName, Outcome, Step, StepKind, cmd};
use std::sync::Arc;

/// Plans the step that acquires the maintenance lock.
pub(crate) fn plan(node: &NodeName, settings: &Settings) -> Step {
    let namespace = &settings.lease_namespace;
    let what = format!("acquire the maintenance lock (Lease {namespace}/pitstop) as {}", settings.holder);
    let command =
        cmd!("kubectl create -f -  # Lease {}/pitstop with holderIdentity {}", namespace, settings.holder);
    Step { undo: Some("release the lock".to_owned()), ..Step::for_node(StepKind::Lock, node, what, command) }
}

/// Plans the step that releases the maintenance lock.
pub(crate) fn plan_release(node: &NodeName, settings: &Settings) -> Step {
    Step::for_node(StepKind::Unlock, node, "release the maintenance lock", release_command(settings))
}

/// Returns the command that frees the lock. Like pitstop, it keeps the Lease, which the operator role may not
/// delete.
fn release_command(settings: &Settings) -> String {
    let patch = r#"{"spec":{"holderIdentity":null}}"#;
    cmd!("kubectl -n {} patch lease pitstop --type merge -p {}", settings.lease_namespace, patch)
}

/// Plans the step that clears an abandoned lock. It does not depend on the node in the lease, which may no
/// longer exist.
pub(crate) fn plan_clear(node: Option<&NodeName>, settings: &Settings) -> Step {
    let namespace = &settings.lease_namespace;
    let what = format!(
        "clear the maintenance lock (Lease {namespace}/pitstop) if it is abandoned or no longer renewed"
    );
    let command = release_command(settings);
    Step { node: node.cloned(), timeout: SHORT_TIMEOUT, ..Step::new(StepKind::Clear, what, command) }
}

/// Returns the holder of the lock, if that is assigned to this run.
pub(crate) async fn fetch_holder_for_run(ctx: &StepContext) -> Result<Option<String>, Failure> {
    let lease = fetch_lease(ctx).await?.filter(|lease| lease.run.as_ref() == Some(&ctx.shared.run));
    Ok(lease.map(|lease| lease.holder))
}

async fn fetch_lease(ctx: &StepContext) -> Result<Option<LeaseRow>, Failure> {
    let fetch = || ctx.cluster().fetch_lease(&ctx.settings().lease_namespace);
    ctx.retry("reading the maintenance lock", fetch).await
}

/// Acquires the maintenance lock and starts renewing it.
pub(crate) async fn acquire(ctx: &StepContext) -> StepResult {
    if ctx.shared.renewer().is_some_and(|renewer| renewer.permanent_loss_reason().is_none()) {
        return Ok(Outcome::Done(format!("acquired as {}", ctx.settings().holder)));
    }
    if let Some(message) = check_shared_lock(ctx).await? {
        return Ok(Outcome::not_needed(message));
    }
    let (_, message) = acquire_and_renew(ctx).await?;
    Ok(Outcome::Done(message))
}

/// Acquires the lease, and returns its renewer and a description of how it was obtained.
async fn acquire_and_renew(ctx: &StepContext) -> Result<(Arc<LeaseRenewer>, String), Failure> {
    let settings = ctx.settings();
    let claim = LeaseClaim {
        namespace: settings.lease_namespace.clone(),
        holder: settings.holder.clone(),
        run: ctx.shared.run.clone(),
        step: ctx.step.kind.label().to_owned(),
        node: ctx.step.node.clone(),
        duration: settings.timing.lease,
        adopt: false,
        observed: None,
    };

    let held = ctx.retry("acquiring the maintenance lock", || try_acquire(ctx, claim.clone())).await;
    let held = held.map_err(|failure| add_acquire_hint(failure, &claim.namespace))?;
    let previous_run =
        held.adopted.as_ref().and_then(|lease| lease.run.clone()).filter(|run| *run != claim.run);
    let message = match &held.adopted {
        Some(lease) if lease.run.as_ref() != Some(&claim.run) || lease.holder != claim.holder => {
            format!("acquired as {}; taken over from {}", claim.holder, lease.describe(now()))
        }
        _ => format!("acquired as {}", claim.holder),
    };

    let renewer = LeaseRenewer::start(ctx.cluster().clone(), held, ctx.permit().clone());
    renewer.cancel_on_takeover(ctx.shared.stop.clone(), ctx.shared.copier());
    renewer.cancel_on_handover_request(ctx.shared.hand_over.clone());

    let renewer = Arc::new(renewer);
    ctx.shared.replace_renewer(Some(Arc::clone(&renewer)));
    if previous_run.is_some() {
        ctx.save(|checkpoint| checkpoint.took_over = previous_run)?;
    }
    Ok((renewer, message))
}

/// Returns a message if a power operation can skip the lock because another run of the same holder has it for
/// this node.
///
/// The operation then only helps the run that is waiting for the node.
async fn check_shared_lock(ctx: &StepContext) -> Result<Option<String>, Failure> {
    if !ctx.shared.plan.kind.rules().cuts_power {
        return Ok(None);
    }
    let settings = ctx.settings();
    let existing = fetch_lease(ctx).await?.filter(|lease| {
        lease.run.as_ref() != Some(&ctx.shared.run)
            && lease.is_held_for(&settings.holder, ctx.step.node.as_ref())
    });
    Ok(existing.map(|lease| format!("the lock for this node is already held by {}", lease.describe(now()))))
}

/// Makes one attempt to acquire the lease, adopting an existing one if that is allowed.
async fn try_acquire(ctx: &StepContext, mut claim: LeaseClaim) -> Result<HeldLease, Error> {
    let cluster = ctx.cluster();
    let LockRecord { holder: lease, aborted } = cluster.fetch_lock_record(&claim.namespace).await?;
    // The abort may have come after this process read the journal. An undo takes the lock only to release it.
    if aborted.contains(&claim.run) && ctx.step.kind == StepKind::Lock && !ctx.shared.is_abort {
        let failure = failure!(Refused, "run {} was aborted meanwhile", claim.run);
        return Err(failure.with_hint(format!("run {}", cmd!("pitstop runs abort {}", claim.run))).into());
    }

    // Two pods of a Job can both begin its run. The second would repeat what the first has done.
    let may_be_second_pod = ctx.shared.attendance.is_job() && ctx.checkpoint().locked.is_none();
    let copier = Copier::new(ctx.backends(), &claim.run, ctx.permit());
    if may_be_second_pod && Box::pin(copier.is_begun_elsewhere()).await? {
        return Err(yield_to_other_pod(ctx).await.into());
    }

    if let Some(lease) = lease {
        let is_of_run = lease.run.as_ref() == Some(&claim.run);
        if !is_of_run && lease.conflict(&claim.holder, ctx.shared.plan.lock, now()).is_some() {
            return Err(refusal_to_error(LeaseError::Held(Box::new(lease))));
        }

        // The lease is known to be idle if it was already observed, or if it was taken under this journal,
        // which only one process can hold. Until a run has recorded its lock, no other process can own the
        // run.
        let locked = ctx.checkpoint().locked;

        // Neither holds in a Job, whose pods share one journal.
        let is_own_journal = is_of_run && !ctx.shared.attendance.is_job();
        // Another user can resume the query of a roll with `--if-needed` before the roll itself has the lock.
        let follows_query = ctx.shared.plan.roll.as_ref().is_some_and(|roll| roll.options.is_selected);
        let is_idle = is_own_journal && (locked.is_none() && !follows_query || lease.since == locked)
            || ctx.shared.idle_lock.as_ref().is_some_and(|observed| lease.is_unchanged_since(observed));
        claim.observed = match lease.failure_note {
            None if !is_idle => match confirm_abandoned(ctx, &lease).await {
                // That pod's copy may have been overwritten, but it is renewing the lock.
                Err(error) if may_be_second_pod && is_of_run && error.kind == FailureKind::Denied => {
                    return Err(yield_to_other_pod(ctx).await.into());
                }
                observed => observed?.map(Box::new),
            },
            _ => Some(Box::new(lease)),
        };
        claim.adopt = true;
    }

    // A lock that is free does not show that another process has held it since this one read the journal.
    if claim.observed.is_none()
        && let Some(holder) = Box::pin(copier.find_ended_elsewhere()).await
    {
        let failure = failure!(Refused, "{holder} has completed or aborted run {} meanwhile", claim.run);
        return Err(failure.with_hint(format!("run {}", cmd!("pitstop runs show {}", claim.run))).into());
    }

    let request = async {
        let held = cluster.acquire_lease(&claim, ctx.permit()).await.map_err(refusal_to_error)?;
        // Save this before the response is journaled, so that a resumed run recognizes its lock.
        ctx.save(|checkpoint| checkpoint.locked = Some(held.since))?;
        Ok(held)
    };
    ctx.apply_change(&Change::TakeLock, request).await
}

/// Stops this process, so that the Job's next pod finds the run in the cluster and waits for it or resumes
/// it.
async fn yield_to_other_pod(ctx: &StepContext) -> Failure {
    let pod = ctx.settings().runner.as_ref().map(|runner| runner.pod.clone());
    if let Err(failure) = ctx.save(|checkpoint| checkpoint.vacated_by = pod) {
        return failure;
    }
    ctx.shared.yield_run(format!(
        "another pod of {} has begun run {}",
        ctx.settings().holder,
        ctx.shared.run
    ));
    // A step that ended before the driver has cancelled it would count as aborted.
    ctx.cancel.cancelled().await;
    failure!(Cancelled, "another pod has begun the run")
}

/// Observes an apparently abandoned lease to confirm that it is not being renewed.
async fn confirm_abandoned(ctx: &StepContext, lease: &LeaseRow) -> Result<Option<LeaseRow>, Error> {
    let duration = format_duration(watch_duration(lease));
    let message =
        format!("the lock held by {} appears abandoned; watching {duration} for a renewal", lease.holder);
    ctx.set_status(message);
    let Settings { lease_namespace, timing, .. } = ctx.settings();
    watch_idle(ctx.cluster(), lease, lease_namespace, timing.poll, &ctx.cancel).await
}

fn add_acquire_hint(failure: Failure, namespace: &str) -> Failure {
    match failure.kind {
        FailureKind::Denied => failure.with_hint(format!(
            "wait for that run to finish; if its process has died, use --adopt-lock or clear the lock with {} \
             (Lease {namespace}/pitstop)",
cmd!("pitstop runs unlock"))),
        FailureKind::Forbidden if failure.hint.is_none() => failure.with_hint(format!(
            "grant RBAC permissions to get, create, update and patch leases.coordination.k8s.io in namespace \
             {namespace}, or run without the lock (--unlocked)"
        )),
        _ => failure,
    }
}

/// Releases the maintenance lock. Fails if another process has taken over the run.
pub(crate) async fn release(ctx: &StepContext) -> StepResult {
    match ctx.shared.renewer() {
        Some(renewer) => release_held(ctx, &renewer).await,
        None => release_from_earlier_process(ctx).await,
    }
}

async fn release_held(ctx: &StepContext, renewer: &LeaseRenewer) -> StepResult {
    if let Some(message) = ctx.shared.find_new_owner().await {
        return Err(taken_over_failure(&message));
    }
    if let Some(message) = renewer.permanent_loss_reason() {
        ctx.shared.replace_renewer(None);
        return Ok(Outcome::Warned(format!("the lock was already lost: {message}")));
    }

    let released = ctx
        .retry("releasing the maintenance lock", || {
            ctx.apply_change(&Change::ReturnLock, renewer.release(None))
        })
        .await;
    released?;
    ctx.shared.replace_renewer(None);
    Ok(Outcome::Done("released".to_owned()))
}

/// Clears a lease that another run left behind, without changing anything else.
pub(crate) async fn clear(ctx: &StepContext) -> StepResult {
    let namespace = ctx.settings().lease_namespace.as_str();
    let cluster = ctx.cluster();
    let Some(lease) = fetch_lease(ctx).await? else {
        return Ok(Outcome::not_needed("the maintenance lock is not held"));
    };

    let holder = lease.describe(now());
    let attempt = || async {
        let mut observed = lease.clone();
        if lease.failure_note.is_none() {
            match confirm_abandoned(ctx, &lease).await? {
                Some(lease) => observed = lease,
                None => return Ok(()),
            }
        }
        let request =
            async { cluster.clear_lease(namespace, &observed, ctx.permit()).await.map_err(refusal_to_error) };
        ctx.apply_change(&Change::ClearLock, request).await
    };

    ctx.retry("clearing the maintenance lock", attempt).await.map_err(add_active_holder_hint)?;
    Ok(match leftover_cordon_warning(ctx, &lease).await {
        None => Outcome::Done(format!("cleared (was held by {holder})")),
        Some(leftover) => Outcome::Warned(format!("cleared (was held by {holder}); {leftover}")),
    })
}

fn add_active_holder_hint(failure: Failure) -> Failure {
    match failure.kind {
        FailureKind::Denied => {
            failure.with_hint("the lock is still being renewed; only its holder can stop that run")
        }
        _ => failure,
    }
}

/// Returns a warning if the run that held the lease left its node cordoned.
async fn leftover_cordon_warning(ctx: &StepContext, lease: &LeaseRow) -> Option<String> {
    let node = lease.node.as_ref()?;
    let run = lease.run.as_ref()?;
    let node_row = ctx.cluster().fetch_node(node).await.ok()?;
    let note = node_row.cordon.filter(|note| note.run.as_ref() == Some(run))?;
    let command = cmd!("pitstop uncordon {}", node);
    Some(format!("{node} is still cordoned by {} for that run; inspect it, then run {command}", note.holder))
}

/// Releases a lease that an earlier process of this run acquired but never released.
async fn release_from_earlier_process(ctx: &StepContext) -> StepResult {
    match fetch_lease(ctx).await? {
        None => Ok(Outcome::not_needed("the maintenance lock is not held")),
        Some(lease) if lease.run.as_ref() != Some(&ctx.shared.run) => {
            let message = lease.describe(now());
            Ok(Outcome::not_needed(format!("the maintenance lock is not held by this run, but by {message}")))
        }
        Some(_) => {
            let (renewer, _) = acquire_and_renew(ctx).await?;
            release_held(ctx, &renewer).await
        }
    }
}
