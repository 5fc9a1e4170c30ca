//! Implements the `pitstop runs` subcommands that follow or control a run in a Job.

use super::{control, pause};
use crate::cli::{DecisionArgs, GlobalFlags, Output};
use crate::commands::connect;
use crate::commands::run::{attached, run_options};
use crate::domain::run::remote::job_of_holder;
use crate::domain::{Exit, Failure, FailureKind, RunCommand};
use crate::engine::{Backends, attach};
use crate::output::print_notice;
use crate::setup::Environment;
use crate::tui::launch::attach_console;
use std::io::IsTerminal;

/// Implements `pitstop runs attach`.
pub(super) async fn attach(
    global: &GlobalFlags,
    id: Option<&str>,
    is_plain: bool,
    output: Output,
) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    let backends = connect(&environment).await?;
    let run = attach::find_run(&backends, id).await?;
    if !is_plain
        && output == Output::Text
        && std::io::stdin().is_terminal()
        && std::io::stdout().is_terminal()
    {
        drop(backends);
        return attach_console(environment, global, run).await;
    }

    let options = run_options(global, &environment, false, false, output)?;
    let view = attached::follow(&backends, &run, &options).await?;
    Ok(view.as_ref().map_or(Exit::Interrupted, attached::exit_status))
}

/// Sends `command` for the step that the run is at.
pub(super) async fn decide(
    global: &GlobalFlags,
    args: &DecisionArgs,
    command: RunCommand,
) -> Result<Exit, Failure> {
    let environment = Environment::new(global)?;
    let backends = connect(&environment).await?;
    let policy = environment.policy(&backends.cluster);
    let options = run_options(global, &environment, args.yes, false, args.output)?;
    if let Some(view) = attach::reach(&backends, &args.id, |text| print_notice(&text)).await {
        // A confirmation names the step that is waiting.
        let command = match command {
            RunCommand::Confirm(_) => RunCommand::Confirm(view.current().unwrap_or(0)),
            command => command,
        };
        return control::send(&backends, &policy, &view, command, &options).await;
    }

    if command == RunCommand::Pause
        && let Some(exit) = pause::pause(&backends, &policy, &args.id, &options).await?
    {
        return Ok(exit);
    }
    Err(explain_unreachable(&backends, &args.id).await?)
}

/// Explains why a run that exists takes no commands.
async fn explain_unreachable(backends: &Backends, id: &str) -> Result<Failure, Failure> {
    let run = attach::find_run(backends, Some(id)).await?;
    let lock = backends.cluster.fetch_lease(&backends.settings.lease_namespace).await?;
    let lock = lock.filter(|lock| lock.run.as_ref() == Some(&run) && lock.failure_note.is_none());
    let denied = |reason: String| {
        Failure::new(FailureKind::Denied, format!("run {run} does not accept commands: {reason}"))
    };

    Ok(match (lock, backends.cluster.fetch_run_status().await) {
        (None, _) => denied("it is not in progress".to_owned())
            .with_hint(format!("to see its result, run {}", crate::cmd!("pitstop runs show {}", run))),
        (Some(lock), _) if job_of_holder(&lock.holder).is_none() => {
            denied(format!("it is not detached, but driven by {}", lock.holder)).with_hint(format!(
                "to stop it after its current step, run {}",
                crate::cmd!("pitstop runs handover {}", run)
            ))
        }
        (Some(_), Err(error)) => Failure::from(error).with_hint("apply the current roles (rbac.yaml)"),
        (Some(_), Ok(_)) => denied("its runner is not reporting".to_owned())
            .with_hint(format!("for details, run {}", crate::cmd!("pitstop runs attach {}", run))),
    })
}
