//! `pitstop runs handover`: stops a run after its current step so that a colleague can resume it.

use crate::domain::run::guard::grant_for;
use crate::domain::{Confirmation, Exit, Failure, GuardInput, Kind, Permit, PermitPurpose, Policy, Request};
use crate::engine::{Backends, Record, handover};
use crate::output::{Format, print_json, print_line, print_notice};

/// Requests a handover, waits for the run to stop and prints the command that resumes it.
pub async fn hand_over(
    backends: &Backends,
    policy: &Policy,
    record: &Record,
    format: Format,
) -> Result<Exit, Failure> {
    let run = &record.header.run;
    let permit = grant_handover(policy, record)?;
    handover::hand_over(backends, record, &permit, |text| print_notice(&text)).await?;
    let resume = crate::cmd!("pitstop runs resume {}", run);
    match format {
        Format::Json => print_json(&serde_json::json!({"run": run, "resume": resume}))?,
        Format::Text => print_line(&format!("handed over; another user can resume with: {resume}"))?,
    }
    Ok(Exit::Done)
}

/// Grants a permit without prompting, because the user named the run and a handover only changes who
/// continues it.
fn grant_handover(policy: &Policy, record: &Record) -> Result<Permit, Failure> {
    let request = Request::new(Kind::Unlock, record.header.nodes.clone());
    let confirmation = Confirmation::Flag { context: Some(policy.context.clone()) };
    grant_for(PermitPurpose::Begin, policy, &request, GuardInput::default(), confirmation)
}
