//! `pitstop runs handover`: has a run end after the step under way, so that a colleague can go on with it.

use super::{Exit, Format, json, line, notice};
use crate::backend::clock::now;
use crate::backend::kube::LeaseRefused;
use crate::domain::config::Policy;
use crate::domain::guard::{Confirmation, GuardInput, Permit, PermitFor, Request, grant_for};
use crate::domain::lock::LeaseRow;
use crate::domain::plan::Kind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::resume::obstacle;
use crate::engine::Backends;
use crate::engine::copier::Copier;
use crate::engine::journal::Record;

pub async fn hand_over(
    backends: &Backends,
    policy: &Policy,
    record: &Record,
    format: Format,
) -> Result<Exit, Report> {
    let run = &record.header.run;
    if let Some(why) = record.view.as_ref().filter(|_| !record.is_alive).and_then(obstacle) {
        return Err(Report::new(FailureKind::Denied, format!("run {run} cannot be handed over: {why}")));
    }
    let permit = permit(policy, record)?;
    match held(backends, record).await? {
        Some(lock) if lock.is_expired(now()) => {
            notice(&format!("{} is silent: whoever resumes the run takes it over", lock.holder));
        }
        Some(lock) => {
            let asked = backends.cluster.lease_ask(run, &backends.settings.holder, &permit).await;
            asked.map_err(|refused| match refused {
                LeaseRefused::Failed(error) => Report::from(error),
                LeaseRefused::Held(row) => {
                    Report::new(FailureKind::Denied, format!("the lock is held by {}", row.words(now())))
                }
            })?;
            wait(backends, record, lock).await?;
        }
        // nobody drives it: the cluster needs what this machine knows
        None if record.copy.is_none() => {
            if let Some(why) = Copier::new(backends, run, &permit).copy(None, true).await {
                return Err(Report::new(FailureKind::Denied, why));
            }
        }
        None => {}
    }
    let resume = crate::cmd!("pitstop runs resume {}", run);
    match format {
        Format::Json => json(&serde_json::json!({"run": run, "resume": resume}))?,
        Format::Text => line(&format!("handed over: your colleague types: {resume}"))?,
    }
    Ok(Exit::Done)
}

/// It was asked for by its name, and changes nothing but who goes on.
fn permit(policy: &Policy, record: &Record) -> Result<Permit, Report> {
    let request = Request::new(Kind::Unlock, record.header.nodes.clone());
    let given = Confirmation::Flag { context: Some(policy.context.clone()) };
    grant_for(PermitFor::Begin, policy, &request, GuardInput::default(), given)
}

/// The lock, where a process holds it for this run.
async fn held(backends: &Backends, record: &Record) -> Result<Option<LeaseRow>, Report> {
    let lock = backends.cluster.lease_read(&backends.settings.lease_namespace).await?;
    Ok(lock.filter(|lock| lock.run.as_ref() == Some(&record.header.run) && lock.failure_note.is_none()))
}

/// Waits until the run has ended; says which step it is in.
async fn wait(backends: &Backends, record: &Record, lock: LeaseRow) -> Result<(), Report> {
    let (mut lock, mut told) = (lock, None);
    loop {
        if told != lock.step {
            let step = lock.step.as_deref().unwrap_or("its step");
            notice(&format!("{} ends the run after the step under way: {step}", lock.holder));
            told.clone_from(&lock.step);
        }
        tokio::time::sleep(backends.settings.timing.poll).await;
        match held(backends, record).await {
            Ok(Some(row)) => lock = row,
            Ok(None) => return Ok(()),
            // the API may be away while a control plane reboots
            Err(report) if report.kind.is_passing() => {}
            Err(report) => return Err(report),
        }
    }
}
