//! Runs the configured patch command on a host before its reboot and streams the output to the log.

mod execution;

use super::presence::boot_now;
use super::reboot::read_node;
use crate::domain::change::PatchState;
use crate::domain::ids::NodeName;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::secret::scrub;
use crate::domain::shell;
use crate::domain::text::count;
use crate::domain::time::brief;
use crate::domain::undo::patch_blocks_uncordon;
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Settings;
use execution::PatchExecution;
use tokio::sync::mpsc;
use tokio::time::Instant;

/// Plans the patch step, or returns `None` if no patch command is configured.
pub(in crate::engine) fn plan(node: &NodeName, settings: &Settings) -> Option<Step> {
    let patch = settings.service.patch.as_ref()?;
    Some(Step {
        // Let the command's own timeout expire first so that the failure is reported as such.
        timeout: patch.limit + SHORT,
        may_skip: true,
        undo: Some("cannot be undone: what it changed on the host stays".to_owned()),
        unchecked: vec![
            "whether the command may run twice; a retry after a failure runs it again".to_owned(),
        ],
        ..Step::on(
            StepKind::Patch,
            node,
            format!("run the patch command on the host of {node}, within {}", brief(patch.limit)),
            format!("{} {}", crate::cmd!("ssh {}", node), scrub(&shell::remote(&patch.argv))),
        )
    })
}

/// Streams a program's output to the log with secrets redacted. Returns the line count and the last line.
pub(super) async fn log(job: &Job, mut told: mpsc::Receiver<String>) -> (usize, String) {
    let (mut lines, mut last) = (0, String::new());
    while let Some(line) = told.recv().await {
        lines += 1;
        last = scrub(&line);
        job.say(last.clone());
        job.note(last.clone()).await;
    }
    (lines, last)
}

/// Runs the patch command, or follows one that is already running. Only a retry after a reported failure runs it again.
pub(super) async fn patch(job: &Job) -> StepEnding {
    if is_undo(job) {
        return wait_before_abort(job).await;
    }
    let history = execution::history(job);
    if history.is_in_flight() {
        job.asks().await;
    }
    let row = read_node(job).await?;
    let summary = if history.state() == Some(PatchState::Succeeded) {
        "succeeded before the run was interrupted".to_owned()
    } else {
        let (execution, began) = (PatchExecution::current(job, &row)?, Instant::now());
        execution.ensure_started().await?;
        let end = execution.follow().await?;
        if let Some(failure) = end.failure {
            return Err(failure);
        }
        let when = if history.is_in_flight() { "waiting" } else { "running" };
        format!(
            "succeeded after {when} for {}, {} of output",
            brief(began.elapsed()),
            count(end.lines, "line")
        )
    };
    // A reboot that happened before the command finished must not count as this run's reboot.
    let boot = job.patiently("reading the boot id", || boot_now(job, &row)).await?;
    job.save(|checkpoint| checkpoint.boot_at_start = Some(boot))?;
    Ok(Outcome::Done(summary))
}

fn is_undo(job: &Job) -> bool {
    job.shared.events.look(|view| view.steps.get(job.index).is_some_and(|step| step.is_undo)) == Some(true)
}

/// Waits for the command to end, and never starts it. A failed command is only a warning, so that the abort continues.
async fn wait_before_abort(job: &Job) -> StepEnding {
    let row = read_node(job).await?;
    let end = PatchExecution::current(job, &row)?.follow().await.map_err(|report| {
        report.hint(format!("{} stays cordoned; uncordon it once the patch command has ended", row.name))
    })?;
    Ok(match end.failure {
        None => Outcome::Done(end.state.describe(&row.name)),
        Some(_) if end.state == PatchState::NotStarted => Outcome::needless(end.state.describe(&row.name)),
        Some(failure) => Outcome::Warned(Report { hint: None, ..failure }.line()),
    })
}

/// Refuses to uncordon a node during an abort that could not wait for the end of the patch command.
pub(super) fn deny_uncordon_while_running(job: &Job) -> Result<(), Report> {
    if job.shared.events.look(patch_blocks_uncordon) != Some(true) {
        return Ok(());
    }
    let message = format!("{} stays cordoned because the patch command may still be running", job.node()?);
    Err(Report::new(FailureKind::Denied, message).hint("uncordon the node once the command has ended"))
}
