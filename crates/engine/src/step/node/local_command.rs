//! Runs the user's programs on this machine.

use crate::context::StepContext;
use crate::context::output::excerpt;
use crate::setup::settings::Backends;
use pitstop_backend::Error;
use pitstop_backend::local;
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell;
use pitstop_domain::base::text::join;
use pitstop_domain::run::roll::RollPosition;
use pitstop_domain::{Failure, NodeName, Plan, RollAction};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;

/// Runs the guard program that must exit 0 before a roll's command may run.
///
/// It runs for the node of a node run, or for the first node of each role in a whole roll. Returns its
/// output, or `None` if no guard is configured.
pub async fn run_guard(
    backends: &Backends,
    plan: &Plan,
    address: impl Fn(&NodeName) -> Option<String>,
) -> Result<Option<String>, Failure> {
    let Some(roll) = &plan.roll else { return Ok(None) };
    let RollAction::Command(name) = &roll.options.action else { return Ok(None) };
    let service = &backends.settings.service;
    let (Some(guard), Some(command)) = (service.guards.get(name), service.commands.get(name)) else {
        return Ok(None);
    };

    let mut outputs = BTreeMap::new();
    for node in &plan.nodes {
        let position = roll.position_of(node);
        if position.as_ref().is_some_and(|position| !position.is_first) {
            continue;
        }

        let argv = fill_position(guard, position.as_ref().or(roll.place.as_ref()));
        let guard = backends.command(&argv, node, address(node).as_deref())?;
        let argv = guard.argv().to_vec();
        if outputs.contains_key(&argv) {
            continue;
        }

        let (status, lines) = local::run_check(&guard, command.timeout).await?;
        let command_line = redact(&shell::join(&argv));
        let lines = excerpt(&lines, " | ");
        if status != 0 {
            return Err(failure!(
                Denied,
                "precondition of {name} failed for {node}: {command_line} exited with status {status}"
            )
            .with_cause(lines)
            .with_hint(format!("it must exit with status 0; see [cluster.CONTEXT.command.{name}] before")));
        }

        let message = format!("{command_line} succeeded{}{lines}", if lines.is_empty() { "" } else { ": " });
        outputs.insert(argv, message);
    }
    Ok(Some(join(outputs.values(), "; ")))
}

/// Substitutes the placeholders for the node's position in the roll.
pub(in crate::step) fn fill_position(argv: &[String], position: Option<&RollPosition>) -> Vec<String> {
    position.map_or_else(|| argv.to_vec(), |position| position.expand_placeholders(argv))
}

/// Runs a local program with its output in the log. Returns its exit status and an excerpt of its last line.
pub(crate) async fn run_logged(
    ctx: &StepContext,
    command: &local::LocalCommand,
    timeout: impl Fn() -> Duration + Send + Sync,
) -> Result<(i32, String), Error> {
    let (sender, mut receiver) = mpsc::channel::<String>(64);
    let log_output = async {
        let mut log = ctx.output_log("");
        let mut last_line = String::new();
        while let Some(line) = receiver.recv().await {
            log.push(&line).await;
            last_line = line;
        }
        log.finish().await;
        excerpt(&[last_line], "")
    };
    let (status, last_line) = futures::join!(Box::pin(local::run(command, timeout, sender)), log_output);
    Ok((status?, last_line))
}
