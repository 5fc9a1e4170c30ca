//! Lets `pitstop runs resume` approve the control-plane node that a run in another terminal is waiting for.

use super::prompt::LinePrompt;
use super::run::{ConfirmationInput, RunOptions, confirm};
use super::{Exit, Format, print_json, print_line, print_notice};
use crate::domain::{Failure, GuardInput, Kind, PermitPurpose, Policy, Request};
use crate::engine::{Backends, brakes};

/// Approves the node that run `id` is waiting for. Returns `None` if no process is waiting, so that the run must be taken over.
pub async fn approve(
    backends: &Backends,
    policy: &Policy,
    id: &str,
    options: &RunOptions,
) -> Result<Option<Exit>, Failure> {
    let Some((run, node)) = brakes::find_awaited_approval(backends, id).await else { return Ok(None) };
    print_notice(&format!("run {run} in {} awaits approval of control-plane node {node}", policy.context));
    let request = Request::new(Kind::Roll, vec![node.clone()]);
    // The waiting process repeats the checks.
    let (permit_for, guard_input) = (PermitPurpose::Resume { request_sent: true }, GuardInput::default());
    let input = ConfirmationInput { permit_for, policy, request: &request, guard_input };
    let permit = confirm(input, options, &mut LinePrompt::new()).await?;
    if !brakes::approve(backends, &run, &node, &permit).await? {
        print_notice("the run's process did not respond");
        return Ok(None);
    }
    match options.format {
        Format::Json => print_json(&serde_json::json!({"run": run, "approved": node}))?,
        Format::Text => print_line(&format!("approved {node}; the run continues in its own process"))?,
    }
    Ok(Some(Exit::Done))
}
