//! Runs a roll's user-defined command locally for one node, instead of rebooting the node.

use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use crate::setup::service::CommandSpec;
use crate::setup::settings::Timing;
use crate::step::boot::reboot_record;
use crate::step::boot::return_evidence::{Missing, ReturnEvidence};
use crate::step::guard::clearance::{self, Checked, Disruption};
use crate::step::node::local_command::fill_position;
use crate::step::node::local_command::run_guard;
use crate::step::node::local_command::run_logged;
use crate::store::checkpoint::Checkpoint;
use pitstop_backend::clock::now;
use pitstop_backend::local::LocalCommand;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::observe::watched_update::NodeIdentity;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::run::roll::RollPosition;
use pitstop_domain::{Change, Failure, FailureKind, NodeName, NodeRow, Outcome, RollAction, Step, StepKind};
use std::time::Duration;
use tokio::time::Instant;

/// Plans the step that runs the command `name` for `node`.
pub(crate) fn plan(node: &NodeName, name: &str, position: Option<&RollPosition>, input: &PlanInput) -> Step {
    let settings = &input.settings;
    let command = settings.service.commands.get(name);
    let argv = command.map(|command| input.format_command(&fill_position(&command.argv, position), node));
    let timeout = command.map_or(SHORT_TIMEOUT, |command| command.timeout);
    let what = format!(
        "run command {name} locally for {node} (timeout {}), then wait for {node} to be Ready",
        format_duration(timeout)
    );

    Step {
        timeout: timeout * 2 + settings.timing.ready_timeout + SHORT_TIMEOUT + CHECK_TIMEOUT,
        undo: Some("cannot be undone; the command's changes remain".to_owned()),
        unchecked: vec!["whether the command is idempotent; a retry reruns it".to_owned()],
        ..Step::for_node(StepKind::Command, node, what, argv.unwrap_or_default())
    }
}

/// Turns the built-in `reboot` step into one that runs the command `name`, which is declared to reboot its
/// node.
pub(crate) fn plan_as_reboot(
    reboot: Step,
    node: &NodeName,
    name: &str,
    position: Option<&RollPosition>,
    input: &PlanInput,
) -> Step {
    let Step { command, timeout, .. } = plan(node, name, position, input);
    let what = format!("reboot {node} by running command {name} locally");
    Step { what, command, timeout: reboot.timeout + timeout, ..reboot }
}

/// Returns the roll's command, if the steps of the built-in reboot run it. Its position in the roll is filled
/// in.
pub(super) fn rebooting_command(ctx: &StepContext) -> Result<Option<CommandSpec>, Failure> {
    if !matches!(ctx.shared.plan.roll_action(), Some(RollAction::Command(_))) {
        return Ok(None);
    }
    let (_, command) = configured_command(ctx)?;
    Ok(Some(CommandSpec { argv: fill_position(&command.argv, position(ctx)), ..command }))
}

/// Runs the check of the roll's command after the reboot that it has caused, if there is such a check.
pub(super) async fn check_after_reboot(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    let Some(RollAction::Command(name)) = ctx.shared.plan.roll_action() else { return Ok(()) };
    let Some(check) = check_command(ctx, name, row)? else { return Ok(()) };
    ctx.extend(CHECK_TIMEOUT);
    let checked = run_post_check(ctx, name, &check).await;
    checked.map_err(|failure| failure.with_hint("see the log for its output; a retry reruns only the check"))
}

fn position(ctx: &StepContext) -> Option<&RollPosition> {
    ctx.shared.plan.roll.as_ref()?.place.as_ref()
}

const NO_CHANGE_MESSAGE: &str = "no change detected in Node object, boot ID, kubelet, kernel or OS image";

/// Runs the command, waits until the node is back and then runs the command's check, if it has one.
pub(crate) async fn run(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let (name, command) = configured_command(ctx)?;
    let checkpoint = ctx.checkpoint();
    let (before, when) = match checkpoint.node {
        Some(before) if checkpoint.command.awaits_return => (before, "before the resume".to_owned()),
        _ => {
            let before = ctx.fetch_node(node).await?;
            let took = Box::pin(execute(ctx, &name, &command, &before)).await?;
            (before, format!("after {}", format_duration(took)))
        }
    };

    let finish = async {
        let row = Box::pin(wait_until_back(ctx, &before)).await?;
        let changed = record_node_changes(ctx, &row)?.unwrap_or_default();
        if let Some(check) = check_command(ctx, &name, &before)? {
            run_post_check(ctx, &name, &check).await?;
        }
        Ok(Outcome::Done(format!("{name} succeeded {when}; {node} is Ready; {changed}")))
    };

    let result = finish.await;
    // After an interruption, a resume continues to wait instead of running the command again.
    if !ctx.cancel.is_cancelled() {
        ctx.save(|checkpoint| checkpoint.command.awaits_return = false)?;
    }
    result
}

/// Runs the command once, and returns how long it took to succeed.
async fn execute(
    ctx: &StepContext,
    name: &str,
    command: &CommandSpec,
    row: &NodeRow,
) -> Result<Duration, Failure> {
    ensure_no_interrupted_command(ctx, &format!("command {name}"))?;
    // Rerun the guard, whose result may have changed during the drain.
    run_guard(ctx.backends(), &ctx.shared.plan, |_| row.address.clone()).await?;

    let program = expand(ctx, &command.argv, row)?;
    // A check that cannot be expanded must stop the command.
    check_command(ctx, name, row)?;

    let change = Change::Command { node: row.name.clone(), name: name.to_owned() };
    ctx.permit().check(&change)?;
    // Keep the node state from before the first attempt as the baseline for retries.
    ctx.save(|checkpoint| {
        checkpoint.node.get_or_insert_with(|| row.clone());
    })?;

    let checked = clearance::check(ctx, Disruption::Service).await?;
    let started = Instant::now();
    let on_exit = |checkpoint: &mut Checkpoint, status| {
        checkpoint.command.serviced = Some(name.to_owned());
        checkpoint.command.awaits_return = status == 0;
    };
    let status = run_journaled(ctx, &change, Some(checked), &program, command.timeout, on_exit).await?;
    if status != 0 {
        return Err(failure!(Refused, "{name} exited with status {status}")
            .with_hint("see the log for its output; a retry reruns it"));
    }
    Ok(started.elapsed())
}

fn expand(ctx: &StepContext, argv: &[String], row: &NodeRow) -> Result<LocalCommand, Failure> {
    Ok(ctx.backends().command(&fill_position(argv, position(ctx)), &row.name, row.address.as_deref())?)
}
fn check_command(ctx: &StepContext, name: &str, row: &NodeRow) -> Result<Option<LocalCommand>, Failure> {
    ctx.settings().service.checks.get(name).map(|check| expand(ctx, check, row)).transpose()
}

const CHECK_TIMEOUT: Duration = Duration::from_mins(5);

/// Runs the command's read-only check, which must confirm that nothing is left to change. Its output goes to
/// the log.
async fn run_post_check(ctx: &StepContext, name: &str, check: &LocalCommand) -> Result<(), Failure> {
    let (status, last_line) = run_logged(ctx, check, || CHECK_TIMEOUT).await?;
    if status == 0 {
        return Ok(());
    }
    Err(failure!(Refused, "{name} succeeded, but its check exited with status {status}: {last_line}")
        .with_hint("the check reports pending changes (see the log); a retry reruns the command"))
}

/// Fails once if an earlier process exited while running a command for the node, because only the user can
/// determine the result.
pub(in crate::step) fn ensure_no_interrupted_command(
    ctx: &StepContext,
    description: &str,
) -> Result<(), Failure> {
    let Some(started) = ctx.checkpoint().command.command_started else { return Ok(()) };
    ctx.save(|checkpoint| {
        checkpoint.command.command_started = None;
        checkpoint.lost.iter_mut().for_each(|lost| lost.is_requested = true);
    })?;

    let node = ctx.node()?;
    let age = format_duration(now().since(started));
    let failure = failure!(
        Unexpected,
        "{description} was started for {node} {age} ago by a process that has exited; its result is unknown"
    );
    Err(failure.with_hint(
        "check whether it is still running and what it changed; then skip this step (K), or retry to rerun it",
    ))
}

/// Runs a local program as a journaled change, logs its output and returns its exit status.
///
/// The checkpoint update made by `on_exit` is saved together with the program's completion, so a crash cannot
/// record one without the other. A program that disrupts a node requires `checked`.
pub(in crate::step) async fn run_journaled(
    ctx: &StepContext,
    change: &Change,
    checked: Option<Checked<'_>>,
    command: &LocalCommand,
    timeout: Duration,
    on_exit: impl FnOnce(&mut Checkpoint, i32),
) -> Result<i32, Failure> {
    ctx.begin_irreversible(change, |checkpoint| checkpoint.command.command_started = Some(now())).await?;
    if let Some(checked) = checked {
        let cleared = checked.confirm().await.and_then(|clearance| Ok(clearance.redeem(ctx.node()?)?));
        if let Err(failure) = cleared {
            ctx.record_result::<()>(change, &Err(failure.clone().into()));
            ctx.save(|checkpoint| checkpoint.command.command_started = None)?;
            return Err(failure);
        }
    }

    let result = run_logged(ctx, command, || timeout + ctx.extra_time()).await.map(|(status, _)| status);
    ctx.record_result(change, &result);
    match &result {
        Ok(status) => ctx.save(|checkpoint| {
            checkpoint.command.command_started = None;
            on_exit(checkpoint, *status);
        })?,
        // A program that could not be started has changed nothing.
        Err(error) if error.kind == FailureKind::Local => {
            ctx.save(|checkpoint| checkpoint.command.command_started = None)?;
        }
        Err(_) => {}
    }
    Ok(result?)
}

/// Records and returns how the node differs from before the command. Returns `None` if no command has run for
/// it.
///
/// Called again after the post-return checks pass, because a machine may go down only after the command
/// exits.
pub(super) fn record_node_changes(ctx: &StepContext, row: &NodeRow) -> Result<Option<String>, Failure> {
    let checkpoint = ctx.checkpoint();
    let (Some(_), Some(before)) = (&checkpoint.command.serviced, &checkpoint.node) else { return Ok(None) };
    let message = match NodeIdentity::from_row(before).describe_changes(&NodeIdentity::from_row(row)) {
        message if message.is_empty() => NO_CHANGE_MESSAGE.to_owned(),
        message => format!("changed: {message}"),
    };
    if checkpoint.command.changed.as_ref() != Some(&message) {
        ctx.save(|checkpoint| checkpoint.command.changed = Some(message.clone()))?;
    }
    Ok(Some(message))
}

fn configured_command(ctx: &StepContext) -> Result<(String, CommandSpec), Failure> {
    if let Some(RollAction::Command(name)) = ctx.shared.plan.roll_action()
        && let Some(command) = ctx.settings().service.commands.get(name)
    {
        return Ok((name.clone(), command.clone()));
    }
    Err(failure!(Local, "this roll's command is no longer configured")
        .with_hint("set [cluster.CONTEXT.command.NAME] in the configuration"))
}

/// Returns how long a node is observed if it shows no new boot after its command, which may have scheduled
/// one unseen.
fn observation_period(timing: &Timing) -> Duration {
    timing.verify_interval * 12
}

/// Waits until the node is back. A command can return before its effect, so the first Ready status proves
/// nothing.
async fn wait_until_back(ctx: &StepContext, before: &NodeRow) -> Result<NodeRow, Failure> {
    let node = ctx.node()?;
    let timing = &ctx.settings().timing;
    let period = observation_period(timing);
    let timeout = period + timing.ready_timeout;
    let mut wait = ctx.wait(Limit::Within(timeout));
    ctx.extend(period);

    let mut evidence: Option<ReturnEvidence> = None;
    let mut is_going_down = false;
    loop {
        let text = match ctx.cluster().fetch_node(node).await {
            Err(error) => format!("could not get node {node}: {error}"),
            Ok(row) => {
                let evidence = evidence.get_or_insert_with(|| ReturnEvidence::new(&row));
                let has_booted = row.boot_id != before.boot_id || row.uid != before.uid;
                let is_observing = !has_booted && wait.elapsed() < period;
                if is_observing {
                    evidence.discard_heartbeat(&row);
                }

                let Some(missing) = evidence.find_missing(ctx.backends().hosts_of(&row), &row).await else {
                    adopt_node(ctx, &row)?;
                    if is_going_down {
                        reboot_record::close(ctx, &row).await;
                    }
                    return Ok(row);
                };

                if matches!(missing, Missing::Shutdown(_)) && !is_going_down {
                    is_going_down = true;
                    wait.set_limit(Limit::Within(timeout + timing.shutdown_timeout + timing.boot_timeout));
                    ctx.extend(timing.shutdown_timeout + timing.boot_timeout);
                    ctx.note(format!("{}; waiting for its return", missing.describe(&row))).await;
                    Box::pin(reboot_record::set_observed(ctx, &row)).await;
                }

                if is_observing && missing == Missing::Heartbeat {
                    format!(
                        "observing {node} for {}, in case the command reboots it",
                        format_duration(period)
                    )
                } else {
                    missing.describe(&row)
                }
            }
        };

        if wait.is_over() {
            return Err(failure!(
                Timeout,
                "{node} is not back {} after the command",
                format_duration(wait.timeout())
            )
            .with_cause(text)
            .with_hint("inspect the machine; a retry reruns the command"));
        }

        wait.pause(text).await?;
    }
}

/// Records the node's new UID if the command recreated it. That is expected, and the new object has none of
/// this run's annotations.
fn adopt_node(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    if ctx.checkpoint().node_uid.as_ref() == Some(&row.uid) {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.node_uid = Some(row.uid.clone()))
}
