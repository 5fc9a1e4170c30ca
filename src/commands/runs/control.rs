//! Sends commands to a detached run: `pitstop runs pause`, `resume`, `retry`, `skip`, `confirm` and `abort`.

use crate::commands::run::{RunOptions, attached};
use crate::domain::run::guard::{grant_control, required_control_level};
use crate::domain::run::policy::effect;
use crate::domain::run::result::Departure;
use crate::domain::run::summary::name_nodes;
use crate::domain::run::undo::plan_undo;
use crate::domain::{
    Attendance, ConfirmLevel, Confirmation, Exit, Failure, FailureKind, Permit, Policy, RunCommand,
    RunResult, RunView,
};
use crate::engine::{Backends, attach};
use crate::output::prompt::{self, LinePrompt};
use crate::output::summary::Summary;
use crate::output::{Format, print_json, print_line};

/// Confirms `command`, sends it for the step that `view` shows, and reports the run's answer.
///
/// An abort is followed until its changes are undone. The other commands return as soon as they are accepted.
pub async fn send(
    backends: &Backends,
    policy: &Policy,
    view: &RunView,
    command: RunCommand,
    options: &RunOptions,
) -> Result<Exit, Failure> {
    let id = &view.id;
    let position = view.position();
    required_control_level(policy, &command)?;

    if let Some(reason) = view.remote_refusal(&command, &position) {
        return Err(Failure::new(
            FailureKind::Denied,
            format!("run {id} cannot accept the command: {reason}"),
        )
        .with_cause(attached::describe_state(view)));
    }

    let effect = effect(view, &command).describe(view);
    if options.shows_summary() && command != RunCommand::Pause {
        summarize(view, &command, &effect, &policy.context).print();
    }

    let permit = confirm(policy, &command, options).await?;
    attach::send(backends, id, position.clone(), command.clone(), &permit).await?;
    match options.format {
        Format::Json if command == RunCommand::Abort => {}
        Format::Json => {
            print_json(&serde_json::json!({"run": id, "accepted": command, "position": position}))?;
        }
        Format::Text => print_line(&format!("accepted: {effect}"))?,
    }

    if command != RunCommand::Abort {
        let (purpose, next) = match command {
            RunCommand::Pause => ("continue", crate::cmd!("pitstop runs resume {}", id)),
            _ => ("follow it", crate::cmd!("pitstop runs attach {}", id)),
        };
        crate::output::print_notice(&format!("to {purpose}, run {next}"));
        return Ok(Exit::Done);
    }

    Ok(match attached::follow(backends, id, options).await? {
        None => Exit::Interrupted,
        Some(view) => RunResult::of(&view).exit(Attendance::Flag, Departure::EndedAbort),
    })
}

fn summarize(view: &RunView, command: &RunCommand, effect: &str, context: &str) -> Summary {
    let mut summary = Summary::new(format!(
        "Detached {} of {} in {context}",
        view.operation_name(),
        name_nodes(&view.nodes)
    ));
    summary.add("State", [attached::describe_state(view)]);
    summary.add("Effect", [effect.to_owned()]);

    match command {
        RunCommand::Abort => {
            let plan = plan_undo(view);
            summary.add("Undo", plan.steps.into_iter().map(|step| step.what));
            summary.add("Remains", plan.remaining);
        }
        RunCommand::Resume { accept } => {
            summary.add("Accepted", accept.iter().map(|(name, reason)| format!("{name} ({reason})")));
        }
        _ => {}
    }
    summary
}

/// Obtains the permit to send `command`, either from `--yes` or by prompting the user.
pub(super) async fn confirm(
    policy: &Policy,
    command: &RunCommand,
    options: &RunOptions,
) -> Result<Permit, Failure> {
    let level = required_control_level(policy, command)?;
    if options.is_confirmed {
        return grant_control(policy, command, Confirmation::Flag { context: options.context.clone() });
    }
    if !prompt::is_interactive() {
        return Err(Failure::new(FailureKind::Local, "the command requires confirmation")
            .with_hint("cannot prompt without a terminal; use --yes"));
    }

    let (question, expected) = match &level {
        ConfirmLevel::TypeContext(name) => {
            (format!("Type the context name ({name}) to continue:"), name.as_str())
        }
        _ => ("Type y to continue:".to_owned(), "y"),
    };

    prompt::discard_pending_input();
    match LinePrompt::new().read_line(&question).await? {
        Some(response) if response == expected => {
            grant_control(policy, command, Confirmation::Typed(response))
        }
        _ => Err(Failure::new(FailureKind::Cancelled, "the command was not confirmed")),
    }
}
