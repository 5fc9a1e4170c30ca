//! Lets `pitstop runs resume` approve the control-plane node that a run in another terminal is waiting for.

use crate::commands::run::{RunOptions, confirm};
use crate::domain::{Exit, Failure, Policy};
use crate::engine::session::Proposal;
use crate::engine::{Backends, brakes};
use crate::output::prompt::LinePrompt;
use crate::output::{Format, print_json, print_line, print_notice};

/// Approves the node that run `id` is waiting for. Returns `None` if no process is waiting, so that the run
/// must be taken over.
pub async fn approve(
    backends: &Backends,
    policy: &Policy,
    id: &str,
    options: &RunOptions,
) -> Result<Option<Exit>, Failure> {
    let Some((run, node)) = brakes::find_awaited_approval(backends, id).await else { return Ok(None) };
    print_notice(&format!("run {run} in {} awaits approval of control-plane node {node}", policy.context));

    let permit =
        confirm(Proposal::approve(&node), policy, options, &mut LinePrompt::new()).await?.into_permit();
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
