//! `pitstop runs handover`: stops a run after its current step so that a colleague can resume it.

use super::{Exit, Format, json, line, notice};
use crate::domain::config::Policy;
use crate::domain::guard::{Confirmation, GuardInput, Permit, PermitFor, Request, grant_for};
use crate::domain::plan::Kind;
use crate::domain::report::Report;
use crate::engine::journal::Record;
use crate::engine::{Backends, handover};

/// Requests a handover, waits for the run to stop and prints the command that resumes it.
pub async fn hand_over(
    backends: &Backends,
    policy: &Policy,
    record: &Record,
    format: Format,
) -> Result<Exit, Report> {
    let run = &record.header.run;
    let permit = permit(policy, record)?;
    handover::hand_over(backends, record, &permit, |text| notice(&text)).await?;
    let resume = crate::cmd!("pitstop runs resume {}", run);
    match format {
        Format::Json => json(&serde_json::json!({"run": run, "resume": resume}))?,
        Format::Text => line(&format!("handed over: your colleague types: {resume}"))?,
    }
    Ok(Exit::Done)
}

/// Grants a permit without prompting, because the user named the run and a handover only changes who continues it.
fn permit(policy: &Policy, record: &Record) -> Result<Permit, Report> {
    let request = Request::new(Kind::Unlock, record.header.nodes.clone());
    let given = Confirmation::Flag { context: Some(policy.context.clone()) };
    grant_for(PermitFor::Begin, policy, &request, GuardInput::default(), given)
}
