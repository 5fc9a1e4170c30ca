//! Runs the configured patch command on a host before its reboot and streams the output to the log.

mod execution;

use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use crate::step::boot::boot_id::fetch_boot_id;
use crate::step::node::lookup::fetch_node;
use execution::PatchExecution;
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::run::change::PatchState;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::run::undo::patch_blocks_uncordon;
use pitstop_domain::{Failure, NodeName, NodeRow, Outcome, Step, StepKind, cmd};
use tokio::time::Instant;

/// Plans the patch step, or returns `None` if no patch command is configured.
pub(crate) fn plan(node: &NodeName, settings: &Settings) -> Option<Step> {
    let patch = settings.service.patch.as_ref()?;
    let what = format!("run the patch command on {node} (timeout {})", format_duration(patch.timeout));
    let command = format!("{} {}", cmd!("ssh {}", node), redact(&shell::join_for_ssh(&patch.argv)));
    Some(Step {
        // Let the command's own timeout expire first so that the failure is reported as such.
        timeout: patch.timeout + SHORT_TIMEOUT,
        may_skip: true,
        undo: Some("cannot be undone; changes to the host remain".to_owned()),
        unchecked: vec!["whether the command is idempotent; a retry after a failure reruns it".to_owned()],
        ..Step::for_node(StepKind::Patch, node, what, command)
    })
}

/// Runs the patch command, or follows one that is already running. Only a retry after a reported failure runs
/// it again.
pub(crate) async fn run_patch(ctx: &StepContext) -> StepResult {
    if ctx.shared.events.with_step(ctx.index, |step| step.is_undo) {
        return wait_before_abort(ctx).await;
    }

    let history = execution::history(ctx);
    if history.is_in_flight() {
        ctx.mark_request_sent().await;
    }

    let row = fetch_node(ctx).await?;
    let summary = if history.state() == Some(PatchState::Succeeded) {
        "succeeded before the run was interrupted".to_owned()
    } else {
        let execution = PatchExecution::current(ctx, &row)?;
        let started = Instant::now();
        execution.ensure_started().await?;
        let end = execution.follow().await?;
        if let Some(failure) = end.failure {
            return Err(failure);
        }
        let when = if history.is_in_flight() { "waiting" } else { "running" };
        let elapsed = format_duration(started.elapsed());
        let line_count = pluralize(end.lines, "line");
        format!("succeeded after {when} for {elapsed}, {line_count} of output")
    };

    let is_continued = history.is_in_flight() || history.state() == Some(PatchState::Succeeded);
    record_boot(ctx, &row, is_continued).await?;
    Ok(Outcome::Done(summary))
}

/// Makes the current boot the one that the run's reboot ends, because a reboot before the command finished
/// does not count.
///
/// If an earlier process started the command (`is_continued`), the journal may be outdated, and the new boot
/// can instead be the run's own reboot.
async fn record_boot(ctx: &StepContext, row: &NodeRow, is_continued: bool) -> Result<(), Failure> {
    let boot = ctx.retry("reading the boot ID", || fetch_boot_id(ctx, row)).await?;
    if let Some(start) = ctx.checkpoint().boot.boot_at_start.filter(|start| *start != boot) {
        // pitstop requests a reboot only after the command has finished, so an earlier process made this
        // request.
        if crate::step::boot::reboot_record::was_requested_in(ctx, row, &start).await? {
            return Ok(());
        }
        // An uncordon removes the record of the request, so its absence is evidence only under this run's
        // cordon.
        if is_continued && !crate::step::node::cordon_owner::owns_cordon(ctx, &fetch_node(ctx).await?) {
            return Err(crate::step::guard::reboot_check::serviced_elsewhere_failure(&row.name));
        }
    }
    ctx.save(|checkpoint| checkpoint.boot.boot_at_start = Some(boot))
}

/// Waits for the command to end, and never starts it. A failed command is only a warning, so that the abort
/// continues.
async fn wait_before_abort(ctx: &StepContext) -> StepResult {
    let row = fetch_node(ctx).await?;
    let end = PatchExecution::current(ctx, &row)?.follow().await.map_err(|failure| {
        failure.with_hint(format!("{} stays cordoned; uncordon it after the patch command exits", row.name))
    })?;
    Ok(match end.failure {
        None => Outcome::Done(end.state.describe(&row.name)),
        Some(_) if end.state == PatchState::NotStarted => Outcome::not_needed(end.state.describe(&row.name)),
        Some(failure) => Outcome::Warned(Failure { hint: None, ..failure }.to_line()),
    })
}

/// Refuses to uncordon a node during an abort that could not wait for the end of the patch command.
pub(in crate::step) fn deny_uncordon_while_running(ctx: &StepContext) -> Result<(), Failure> {
    if ctx.shared.events.with_view(patch_blocks_uncordon) != Some(true) {
        return Ok(());
    }
    Err(failure!(Denied, "{} stays cordoned because the patch command may still be running", ctx.node()?)
        .with_hint("uncordon the node after the command exits"))
}
