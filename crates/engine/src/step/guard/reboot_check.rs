//! Detects whether a host has already rebooted, either after a request with an unknown result or externally
//! since the run started.

use crate::context::Limit;
use crate::context::StepContext;
use crate::setup::service::RebootMethod;
use crate::step::boot::boot_id::{BootEvidence, has_ssh};
use crate::step::node::lookup::last_known_node;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::short_boot_id;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::{Failure, FailureKind, NodeName, NodeRow, Outcome, Stamp, cmd};

/// Returns the step's outcome if the boot ID has changed since the run started or since the last request, or
/// `None` if it has not.
///
/// No further request is sent, regardless of who rebooted the host. Its return is verified as usual.
pub(in crate::step) async fn detect_completed_reboot(
    ctx: &StepContext,
    row: &NodeRow,
    boot: &str,
) -> Result<Option<Outcome>, Failure> {
    let checkpoint = ctx.checkpoint();
    // This is set just before a request. Even a host that reported an error may have rebooted, if systemctl
    // gave up after queuing the job.
    if let Some(before) = &checkpoint.boot.boot_before
        && before != boot
    {
        return Ok(Some(Outcome::Done(already_rebooted_message(row, boot, before))));
    }
    let Some(start) = checkpoint.boot.boot_at_start.filter(|start| start != boot) else { return Ok(None) };
    ctx.save(|saved| (saved.node, saved.boot.boot_before) = (Some(row.clone()), Some(start.clone())))?;

    let boot = short_boot_id(boot);
    let start = short_boot_id(&start);
    let message = format!(
        "{} has rebooted since this run started (boot ID {boot}, was {start}); not rebooting it again",
        row.name
    );
    if ctx.settings().service.reboot_method != RebootMethod::Manual {
        ctx.warn(message.clone()).await;
    }
    Ok(Some(Outcome::Done(message)))
}

/// Returns the failure of a run whose node another process may have patched, rebooted and uncordoned.
pub(in crate::step) fn serviced_elsewhere_failure(node: &NodeName) -> Failure {
    let reboot = cmd!("pitstop reboot {}", node);
    failure!(Denied, "{node} has rebooted since this run started, and is not rebooted again")
        .with_hint(format!("abort the run; if {node} still needs the patch command, run {reboot}"))
}

fn already_rebooted_message(row: &NodeRow, boot: &str, before: &str) -> String {
    format!(
        "{} has already rebooted (boot ID {}, was {})",
        row.name,
        short_boot_id(boot),
        short_boot_id(before)
    )
}

/// Determines the result of an earlier reboot request whose response was lost, for example because the
/// process was killed.
///
/// Returns a message if the host went down or has a new boot ID. Returns `None` if no request is pending, or
/// if the host or a live kubelet still reports the old boot ID after the shutdown timeout. Fails if there is
/// no such evidence, since another request would be unsafe.
pub(in crate::step) async fn resolve_pending_request(ctx: &StepContext) -> Result<Option<String>, Failure> {
    let checkpoint = ctx.checkpoint();
    let (Some(requested), Some(before)) = (checkpoint.boot.reboot_requested, checkpoint.boot.boot_before)
    else {
        return Ok(None);
    };
    let message = observe_request(ctx, requested, &before).await?;
    if message.is_none() {
        Box::pin(crate::step::checks::health::unplanned::check_before_resend(ctx)).await?;
        ctx.warn(format!("{}; resending the lost reboot request", unchanged_message(ctx)?)).await;
    }
    Ok(message)
}

/// Determines the result of the request that was just sent, and whose connection broke before the response.
/// The network may have broken it, so this proves nothing about the host.
pub(in crate::step) async fn confirm_unanswered_request(ctx: &StepContext) -> Result<String, Failure> {
    ctx.note("the connection broke during the reboot request; watching the node").await;
    ctx.extend(ctx.settings().timing.shutdown_timeout);
    let before = ctx.checkpoint().boot.boot_before.unwrap_or_default();
    match observe_request(ctx, now(), &before).await? {
        Some(message) => Ok(message),
        None => Err(failure!(Timeout, "the reboot request was lost: {}", unchanged_message(ctx)?)
            .with_hint("retry; the boot ID is compared again before the host is rebooted")),
    }
}

fn unchanged_message(ctx: &StepContext) -> Result<String, Failure> {
    let timeout = format_duration(ctx.settings().timing.shutdown_timeout);
    Ok(format!("the boot ID of {} has not changed for {timeout}", ctx.node()?))
}

/// Watches the node after a request with an unknown result. Returns a message if no further request may be
/// sent, or `None` if the request was lost.
async fn observe_request(
    ctx: &StepContext,
    requested: Stamp,
    before: &str,
) -> Result<Option<String>, Failure> {
    let row = last_known_node(ctx).await?;
    let timing = &ctx.settings().timing;
    // Allow time for the next kubelet heartbeat.
    let earliest = if has_ssh(ctx, &row) { now() } else { now().plus(timing.stale_after) };
    let deadline = requested.plus(timing.shutdown_timeout).max(earliest);

    let mut wait = ctx.wait(Limit::Within(deadline.since(now())));
    let mut missed = 0;
    let mut evidence = BootEvidence::default();
    loop {
        match evidence.poll_boot_id(ctx, &row).await {
            Ok(boot) if boot != before => return Ok(Some(already_rebooted_message(&row, &boot, before))),
            Ok(_) => missed = 0,
            Err(error) if error.kind == FailureKind::Identity => return Err(error.into()),
            // A single lost response does not indicate a reboot.
            Err(error) if error.kind.is_transient() && missed < 2 => missed += 1,
            Err(error) if error.kind.is_transient() && has_ssh(ctx, &row) => {
                let node = &row.name;
                let boot = short_boot_id(before);
                let message =
                    format!("{node} is unreachable after an earlier reboot request (boot ID {boot})");
                return presume_reboot(ctx, message);
            }
            // A host that is shutting down refuses logins.
            Err(error) => ctx.set_status(format!("{}: {error}", row.name)),
        }

        let is_over = wait.is_over();
        let is_unknown = is_over && !evidence.is_confirmed(timing.stale_after);
        // The node has gone down, or a pod could not deliver another request. The next steps wait for a new
        // boot ID.
        if evidence.is_unready || is_unknown && ctx.backends().host_pods().is_some() {
            let node = &row.name;
            let boot = short_boot_id(before);
            return presume_reboot(
                ctx,
                format!("{node} stopped reporting after the reboot request (boot ID {boot})"),
            );
        }

        if is_unknown {
            return Err(unknown_state_failure(&row, requested));
        }
        if is_over {
            return Ok(None);
        }

        wait.pause(format!(
            "{} may have received a reboot request {} ago but is still up; waiting before resending",
            row.name,
            format_duration(now().since(requested))
        ))
        .await?;
    }
}

/// Records that a resume must look again. The network or the API server may have failed instead of the node.
fn presume_reboot(ctx: &StepContext, message: String) -> Result<Option<String>, Failure> {
    ctx.save(|checkpoint| checkpoint.boot.is_reboot_presumed = true)?;
    Ok(Some(message))
}

fn unknown_state_failure(row: &NodeRow, requested: Stamp) -> Failure {
    let node = &row.name;
    let age = format_duration(now().since(requested));
    let reason = "it refuses SSH logins or its kubelet is not reporting";
    failure!(Timeout, "the state of {node} is unknown {age} after the reboot request: {reason}")
        .with_hint("inspect the machine; a retry always checks the boot ID before requesting a reboot")
}
