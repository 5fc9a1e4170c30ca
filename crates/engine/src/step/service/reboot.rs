//! Requests a reboot exactly once and waits for the host to go down.

use super::command;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use crate::setup::service::RebootMethod;
use crate::setup::settings::Settings;
use crate::step::boot::boot_id::{BootPace, fetch_boot_id, fetch_boot_id_after_request, has_ssh};
use crate::step::boot::reboot_record;
use crate::step::guard::clearance::{self, Checked, Disruption};
use crate::step::guard::reboot_check;
use crate::step::node::local_command::{run_guard, run_logged};
use crate::step::node::lookup::{fetch_node, last_known_node, require_hosts};
use pitstop_backend::clock::now;
use pitstop_backend::host::RebootResponse;
use pitstop_backend::{Clearance, Error};
use pitstop_domain::base::text::short_boot_id;
use pitstop_domain::base::time::{format_duration, format_timer};
use pitstop_domain::run::guard::{OUTAGE_IMPACT, causes_outage};
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, Failure, FailureKind, NodeName, NodeRow, Outcome, Stamp, Step, StepKind, cmd};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

/// How long a shutdown can be blocked before systemd forces the reboot (`JobTimeoutSec` of `reboot.target`).
const FORCED_REBOOT_TIMEOUT: Duration = Duration::from_mins(32);

/// The exit status of ssh if its connection was cut, and also if it never had one.
const SSH_FAILURE: i32 = 255;

/// Plans the step that requests the reboot of `node`.
pub(crate) fn plan(node: &NodeName, input: &PlanInput) -> Step {
    let settings = &input.settings;
    let service = &input.settings.service;
    let outage = causes_outage(node, &input.cluster).then(|| format!(". Until it is back, {OUTAGE_IMPACT}"));
    let what = match &service.reboot_method {
        RebootMethod::Ssh => format!("reboot {node}"),
        RebootMethod::Command(argv) => {
            format!("reboot {node} using {}", argv.first().map_or("", String::as_str))
        }
        RebootMethod::Manual => {
            format!("reboot {node} manually, before or after confirming; pitstop verifies the boot ID")
        }
    };

    // Allow time to wait out an earlier request with an unknown result before sending another.
    let timeout = SHORT_TIMEOUT
        + settings.timing.shutdown_timeout
        + if service.reboot_method == RebootMethod::Ssh { Duration::ZERO } else { service.command_timeout };
    Step {
        timeout,
        undo: Some("cannot be undone".to_owned()),
        ..Step::for_node(
            StepKind::Reboot,
            node,
            what + &outage.unwrap_or_default(),
            service.reboot_method.command_line(node, input.address(node)),
        )
    }
}

/// Plans the step that waits for `node` to go down.
pub(crate) fn plan_shutdown(node: &NodeName, settings: &Settings) -> Step {
    let timing = &settings.timing;
    // Allow extra time for the user to reach the machine.
    let is_manual = settings.service.reboot_method == RebootMethod::Manual;
    let timeout =
        if is_manual { timing.shutdown_timeout + timing.boot_timeout } else { timing.shutdown_timeout };
    let what =
        format!("wait up to {} for {node} to go down or report a new boot ID", format_duration(timeout));
    let command = cmd!("ssh {} cat /proc/sys/kernel/random/boot_id", node);
    Step { timeout, may_skip: true, ..Step::for_node(StepKind::Down, node, what, command) }
}

/// Requests the reboot.
///
/// The boot ID is read immediately beforehand, and stale checks are rerun. If an earlier request was sent and
/// the boot ID has changed, the host has rebooted and gets no second request, whatever the response was. The
/// same applies to a host that was rebooted externally since the run started.
pub(crate) async fn request_reboot(ctx: &StepContext) -> StepResult {
    let method = match command::rebooting_command(ctx)? {
        Some(command) => RebootMethod::Command(command.argv),
        None => ctx.settings().service.reboot_method.clone(),
    };
    if method == RebootMethod::Ssh {
        require_hosts(ctx)?;
    }
    if let Some(message) = reboot_check::resolve_pending_request(ctx).await? {
        return Ok(Outcome::Done(message));
    }

    let row = fetch_node(ctx).await?;
    let boot = ctx.retry("reading the boot ID", || fetch_boot_id(ctx, &row)).await?;
    if let Some(outcome) = reboot_check::detect_completed_reboot(ctx, &row, &boot).await? {
        return Ok(outcome);
    }

    if ctx.checkpoint().shows_boot_after(&row, &boot) {
        let host = short_boot_id(&boot);
        let node = &row.name;
        let reported = short_boot_id(&row.boot_id);
        bail!(
            Identity,
            "not the same machine: the host reports boot ID {host}, but Node {node} reports {reported}"
        );
    }

    command::ensure_no_interrupted_command(ctx, "the roll's command")?;
    Box::pin(run_guard(ctx.backends(), &ctx.shared.plan, |_| row.address.clone())).await?;
    loop {
        if method == RebootMethod::Ssh {
            crate::context::host_access::hold(ctx, &row.name).await?;
        }

        let checked = clearance::check(ctx, Disruption::Service).await?;
        match Box::pin(record_and_send(ctx, &method, &row, &boot, checked)).await {
            // A check failed after the request was journaled. It has been withdrawn, so the wait can start
            // over.
            Err(failure) if failure.kind == FailureKind::Conflict && !clearance::is_marked_sent(ctx) => {
                ctx.sleep_poll_interval().await;
                if ctx.retry("reading the boot ID", || fetch_boot_id(ctx, &row)).await? != boot {
                    return Err(failure);
                }
            }
            result => return result,
        }
    }
}

/// Records the request in the journal and on the Node, and sends it. Removes both records if it does not
/// leave.
async fn record_and_send(
    ctx: &StepContext,
    method: &RebootMethod,
    row: &NodeRow,
    boot: &str,
    checked: Checked<'_>,
) -> StepResult {
    let is_recorded = AtomicBool::new(false);
    let is_cleared = AtomicBool::new(false);
    let save = |checkpoint: &mut crate::store::checkpoint::Checkpoint| {
        checkpoint.node = Some(row.clone());
        checkpoint.boot.boot_before = Some(boot.to_owned());
        checkpoint.boot.heartbeat_before = row.heartbeat;
        checkpoint.boot.reboot_requested = Some(now());
        checkpoint.boot.is_reboot_presumed = false;
        is_recorded.store(true, Ordering::Relaxed);
    };

    let change = Change::Reboot(row.name.clone());
    let record = async {
        ctx.begin_irreversible(&change, save).await?;
        Ok(reboot_record::set(ctx, row).await?)
    };
    let before_send = async {
        let clearance = checked.confirm_after(Box::pin(record)).await?;
        is_cleared.store(true, Ordering::Relaxed);
        Ok::<_, Error>(clearance)
    };

    // The request is for the host's boot, which a silent kubelet has not reported.
    let host = NodeRow { boot_id: boot.to_owned(), ..row.clone() };
    let response = send_reboot_request(ctx, method, &host, Box::pin(before_send)).await;
    ctx.record_result(&change, &response);

    let is_recorded = is_recorded.load(Ordering::Relaxed);
    if is_recorded && !is_cleared.load(Ordering::Relaxed) {
        ctx.save(|checkpoint| checkpoint.boot.reboot_requested = None)?;
    }

    let result = handle_reboot_response(ctx, method, response, row, short_boot_id(boot)).await;
    // An earlier request can still take effect, whatever has become of this one.
    if is_recorded && !row.is_reboot_pending && ctx.checkpoint().boot.reboot_requested.is_none() {
        reboot_record::withdraw(ctx, row).await;
    }
    result
}

/// Converts the response to a reboot request into the step's result.
async fn handle_reboot_response(
    ctx: &StepContext,
    method: &RebootMethod,
    response: Result<RebootResponse, Error>,
    row: &NodeRow,
    boot: &str,
) -> StepResult {
    match response {
        Ok(_) if *method == RebootMethod::Manual => {
            let message = format!("reboot {} manually now (previous boot ID {boot})", row.name);
            ctx.warn(message.clone()).await;
            Ok(Outcome::Done(message))
        }
        Ok(RebootResponse::Requested { status: Some(_) }) => {
            Ok(Outcome::Done(format!("{} accepted the reboot request (boot ID {boot})", row.name)))
        }
        Ok(RebootResponse::Requested { status: None })
            if !has_ssh(ctx, row) || *method != RebootMethod::Ssh =>
        {
            reboot_check::confirm_unanswered_request(ctx).await.map(Outcome::Done)
        }
        Ok(RebootResponse::Requested { status: None }) => Ok(Outcome::Done(format!(
            "{} closed the connection after the request (boot ID {boot})",
            row.name
        ))),
        // failed before the request was sent
        Err(error) if ctx.checkpoint().boot.reboot_requested.is_none() => Err(error.into()),
        // A host can go down without closing its connections.
        Err(error) if error.kind.is_transient() && *method == RebootMethod::Ssh && has_ssh(ctx, row) => {
            let result = reboot_check::confirm_unanswered_request(ctx).await;
            result.map(Outcome::Done).map_err(|failure| failure.with_cause(error.to_string()))
        }
        // The request may still have arrived after a transient error, or if a command failed after sending
        // it.
        Err(error)
            if error.kind.is_transient()
                || matches!(method, RebootMethod::Command(_)) && error.kind == FailureKind::Refused =>
        {
            Err(Failure::from(error)
                .with_hint("the host may have received the request; a retry checks the boot ID first"))
        }
        Err(error) => {
            // The request was definitely rejected, so no reboot is pending.
            ctx.save(|checkpoint| checkpoint.boot.reboot_requested = None)?;
            Err(error.into())
        }
    }
}

/// Sends the reboot request with the configured method. Nothing is sent until `before_send` succeeds.
async fn send_reboot_request(
    ctx: &StepContext,
    method: &RebootMethod,
    row: &NodeRow,
    before_send: impl Future<Output = Result<Clearance, Error>> + Send,
) -> Result<RebootResponse, Error> {
    match method {
        RebootMethod::Ssh => require_hosts(ctx)?.reboot(row, ctx.permit(), before_send).await,
        RebootMethod::Manual => {
            ctx.permit().check(&Change::Reboot(row.name.clone()))?;
            before_send.await?.redeem(&row.name).map(|()| RebootResponse::Requested { status: None })
        }
        RebootMethod::Command(template) => {
            ctx.permit().check(&Change::Reboot(row.name.clone()))?;
            let program = ctx.backends().command(template, &row.name, row.address.as_deref())?;
            let of_roll = command::rebooting_command(ctx)?;
            let timeout =
                of_roll.as_ref().map_or(ctx.settings().service.command_timeout, |command| command.timeout);
            before_send.await?.redeem(&row.name)?;

            // Only the user's extensions of the step, from here on, apply to the command.
            let granted = ctx.extra_time();
            if of_roll.is_some() {
                // It can do more than reboot, so a resume must not start it a second time unnoticed.
                ctx.save(|checkpoint| checkpoint.command.command_started = Some(now()))?;
            }

            let (status, last_line) =
                run_logged(ctx, &program, || timeout + ctx.extra_time().saturating_sub(granted)).await?;
            if of_roll.is_some() {
                ctx.save(|checkpoint| {
                    checkpoint.command.command_started = None;
                    checkpoint.boot.reboot_requested = Some(now());
                })?;
            }

            if status == 0 {
                return Ok(RebootResponse::Requested { status: Some(0) });
            }
            if status == SSH_FAILURE {
                return Ok(RebootResponse::Requested { status: None });
            }

            let message = format!("{} exited with status {status}", program.program());
            Err(Error::new(FailureKind::Refused, "reboot", row.name.as_str(), message).because(last_line))
        }
    }
}

/// Polls until the host stops responding or reports a new boot ID.
pub(crate) async fn wait_for_shutdown(ctx: &StepContext) -> StepResult {
    let checkpoint = ctx.checkpoint();
    let before = checkpoint.boot.boot_before.unwrap_or_default();
    let row = last_known_node(ctx).await?;
    let started = now();
    let mut wait = ctx.wait(Limit::Step);
    let mut pace = BootPace::new(ctx, &row);
    loop {
        if let Some(outcome) = detect_shutdown_via_api(ctx, &row, started).await {
            return Ok(outcome);
        }

        let status = match fetch_boot_id_after_request(ctx, &row, &before).await {
            Ok(boot) if boot != before => {
                let boot = short_boot_id(&boot);
                return Ok(Outcome::Done(format!("{} already has new boot ID {boot}", row.name)));
            }
            Ok(_) => explain_pending_shutdown(ctx, &row, wait.elapsed()).await,
            // Without SSH, this error comes from the API server and does not show that the node is down.
            Err(error) if error.kind.is_transient() && has_ssh(ctx, &row) => {
                return Ok(Outcome::Done(format!("{} stopped responding", row.name)));
            }
            // A different host key means a different host.
            Err(error) if error.kind == FailureKind::Identity => return Err(error.into()),
            // A host that is shutting down refuses logins for a while (`pam_nologin`).
            Err(error) => {
                let elapsed = format_timer(wait.elapsed());
                match error.kind {
                    FailureKind::Unauthorized | FailureKind::Forbidden => {
                        format!("{} is shutting down (SSH login refused), {elapsed}", row.name)
                    }
                    _ => format!("{}: {error}, {elapsed}", row.name),
                }
            }
        };
        pace.pause(&mut wait, status.into()).await?;
    }
}

/// Returns what is delaying the shutdown, and extends the step's deadline.
///
/// A visibly blocked shutdown gets until systemd forces the reboot. Otherwise the timeout is tripled, because
/// not every cause of delay is visible.
async fn explain_pending_shutdown(ctx: &StepContext, row: &NodeRow, elapsed: Duration) -> String {
    let name = &row.name;
    let is_manual = ctx.settings().service.reboot_method == RebootMethod::Manual;
    let blocker = match ctx.backends().ssh_hosts_of(row) {
        Some(hosts) if !is_manual => hosts.describe_shutdown_delay(row).await.ok().flatten(),
        _ => None,
    };

    if !is_manual {
        ctx.extend_to(if blocker.is_some() { FORCED_REBOOT_TIMEOUT } else { ctx.step.timeout * 3 });
    }

    let elapsed_text = format_timer(elapsed);
    match &blocker {
        Some(blocker) => format!("{name} is shutting down, {elapsed_text}: {blocker}"),
        None if is_manual => format!("reboot {name} manually now; no reboot detected yet, {elapsed_text}"),
        None => format!("{name} has not rebooted yet, {elapsed_text}"),
    }
}

/// Detects the shutdown without SSH by the node becoming NotReady. Returns `None` to keep polling.
///
/// A reboot shorter than the kubelet's grace period is never observed this way. The step is then skipped, and
/// the next one waits for the node's return.
async fn detect_shutdown_via_api(ctx: &StepContext, row: &NodeRow, started: Stamp) -> Option<Outcome> {
    if has_ssh(ctx, row) {
        return None;
    }

    let elapsed = now().since(started);
    let timing = &ctx.settings().timing;
    match ctx.cluster().fetch_node(&row.name).await {
        Ok(node) if !node.is_ready() => {
            Some(Outcome::Done(format!("{} became NotReady after {}", row.name, format_duration(elapsed))))
        }
        _ if elapsed + timing.poll * 3 >= ctx.step.timeout => {
            let message = format!(
                "cannot detect the shutdown of {} without SSH; the next step waits for it to return",
                row.name
            );
            Some(Outcome::not_needed(message))
        }
        _ => None,
    }
}
