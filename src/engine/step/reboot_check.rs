//! Detects whether a host has already rebooted, either after a request with an unknown result or externally since the
//! run started.

use super::presence::{BootEvidence, is_by_host};
use super::reboot::last_known;
use crate::backend::clock::now;
use crate::domain::node::NodeRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::domain::time::{Stamp, brief};
use crate::engine::job::Job;
use crate::engine::service::RebootMethod;

/// Returns the step's outcome if the boot ID has changed since the run started or since the last request, or `None` if
/// it has not.
///
/// No further request is sent, regardless of who rebooted the host. Its return is verified as usual.
pub(super) async fn since_the_start(job: &Job, row: &NodeRow, boot: &str) -> Result<Option<Outcome>, Report> {
    let checkpoint = job.checkpoint();
    // This is set just before a request. Even a host that reported an error may have rebooted, if systemctl gave up
    // after queuing the job.
    if let Some(before) = &checkpoint.boot_before
        && before != boot
    {
        return Ok(Some(Outcome::Done(rebooted_already(row, boot, before))));
    }
    let Some(start) = checkpoint.boot_at_start.filter(|start| start != boot) else { return Ok(None) };
    let (seen, start_boot) = (row.clone(), start.clone());
    job.save(|checkpoint| {
        checkpoint.node = Some(seen);
        checkpoint.boot_before = Some(start_boot);
    })?;
    let words = format!(
        "{} was rebooted since this run started (boot {boot} instead of {start}); it is not asked again",
        row.name
    );
    if job.backends().settings.service.executor != RebootMethod::Manual {
        job.warn(words.clone()).await;
    }
    Ok(Some(Outcome::Done(words)))
}

fn rebooted_already(row: &NodeRow, boot: &str, before: &str) -> String {
    format!("{} has rebooted already: boot {boot} instead of {before}", row.name)
}

/// Determines the result of an earlier reboot request whose response was lost, for example because the process was
/// killed.
///
/// Returns a message if the host went down or has a new boot ID. Returns `None` if no request is pending, or if the
/// host or a live kubelet still reports the old boot ID after the shutdown timeout. Fails if there is no such evidence,
/// since another request would be unsafe.
pub(super) async fn by_request(job: &Job) -> Result<Option<String>, Report> {
    let checkpoint = job.checkpoint();
    let (Some(requested), Some(before)) = (checkpoint.reboot_requested, checkpoint.boot_before) else {
        return Ok(None);
    };
    let row = last_known(job).await?;
    let timing = &job.backends().settings.timing;
    // Allow time for the next kubelet heartbeat.
    let end = requested.plus(timing.gone).max(if is_by_host(job) { now() } else { now().plus(timing.fresh) });
    let (mut silent, mut witness) = (0, BootEvidence::default());
    loop {
        match witness.boot_now(job, &row).await {
            Ok(boot) if boot != before => return Ok(Some(rebooted_already(&row, &boot, &before))),
            Ok(_) => silent = 0,
            Err(error) if error.kind == FailureKind::Identity => return Err(error.into()),
            // A single lost response does not indicate a reboot.
            Err(error) if error.kind.is_passing() && silent < 2 => silent += 1,
            Err(error) if error.kind.is_passing() && is_by_host(job) => {
                let words = format!("{} was asked before, in boot {before}, and does not answer", row.name);
                return Ok(Some(words));
            }
            // A host that is shutting down refuses logins.
            Err(error) => job.say(format!("{}: {error}", row.name)),
        }
        if now() >= end && !witness.is_sure(timing.fresh) {
            return Err(unsure(&row, requested));
        }
        if now() >= end {
            let words = format!("{} kept its boot for {}", row.name, brief(timing.gone));
            job.warn(format!("{words}: the request did not reach it, and is sent again")).await;
            return Ok(None);
        }
        job.say(format!(
            "{} may have been asked to reboot {} ago and still answers; waiting before asking again",
            row.name,
            brief(now().since(requested))
        ));
        tokio::time::sleep(timing.poll).await;
    }
}

fn unsure(row: &NodeRow, requested: Stamp) -> Report {
    let words = format!(
        "{} was asked to reboot {} ago, and its state is unknown: it refuses logins, or its kubelet is silent",
        row.name,
        brief(now().since(requested))
    );
    Report::new(FailureKind::Timeout, words).hint(
        "look at the machine; retrying asks it for its boot id first, and never for a reboot before that",
    )
}
