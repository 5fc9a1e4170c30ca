//! Runs a command on a host as a systemd unit and logs its output. The command starts only once, and a
//! resumed run can reattach to it.

use crate::context::Limit;
use crate::context::StepContext;
use crate::context::output::excerpt;
use crate::step::guard::clearance::{self, Disruption};
use crate::step::node::lookup::require_hosts;
use futures::FutureExt as _;
use pitstop_backend::Error;
use pitstop_backend::host::{Unit, unit_name};
use pitstop_domain::base::secret::redact;
use pitstop_domain::health::upgrade::{Task, diagnose_failure, error_lines};
use pitstop_domain::{Change, Failure, NodeRow, cmd};

/// Maximum number of output lines included in a failure.
const MAX_ERROR_LINES: usize = 5;

/// Returns whether this run's unit for `task` exists on the host.
pub(super) async fn exists(ctx: &StepContext, row: &NodeRow, task: &str) -> Result<bool, Failure> {
    let hosts = require_hosts(ctx)?;
    let name = unit_name(&ctx.shared.run, task);
    Ok(ctx.retry("querying the host", || hosts.fetch_unit(row, &name)).await?.is_some())
}

/// Runs `task` as root until it exits. Reattaches if an earlier process of this run already started it.
pub(super) async fn run(ctx: &StepContext, row: &NodeRow, task: &Task) -> Result<(), Failure> {
    run_with_output(ctx, row, task, &mut Vec::new()).await
}

/// Like [`run`], for a task that may start only through the gate.
pub(super) async fn run_disruptive(
    ctx: &StepContext,
    row: &NodeRow,
    task: &Task,
    disruption: Disruption<'_>,
) -> Result<(), Failure> {
    Box::pin(start_and_follow(ctx, row, task, Some(disruption), &mut Vec::new())).await
}

/// Runs `task` until it exits and appends its lines to `output`. Lines already there, from earlier tasks, may
/// help to explain a failure.
pub(super) async fn run_with_output(
    ctx: &StepContext,
    row: &NodeRow,
    task: &Task,
    output: &mut Vec<String>,
) -> Result<(), Failure> {
    Box::pin(start_and_follow(ctx, row, task, None, output)).await
}

async fn start(
    ctx: &StepContext,
    row: &NodeRow,
    task: &Task,
    disruption: Option<Disruption<'_>>,
) -> Result<(), Error> {
    let hosts = require_hosts(ctx)?;
    let name = unit_name(&ctx.shared.run, task.name);
    let change = Change::Patch { node: row.name.clone(), command: redact(&task.argv.join(" ")) };
    let Some(disruption) = disruption else {
        return ctx.apply_change(&change, hosts.start_unit(row, &name, &task.argv, ctx.permit())).await;
    };
    let checked = clearance::check(ctx, disruption).await?;
    let request = async {
        let clearance = checked.confirm().await?;
        hosts.start_disruptive_unit(row, &name, &task.argv, ctx.permit(), clearance).await
    };
    ctx.apply_change(&change, Box::pin(request)).await
}

async fn start_and_follow(
    ctx: &StepContext,
    row: &NodeRow,
    task: &Task,
    disruption: Option<Disruption<'_>>,
    output: &mut Vec<String>,
) -> Result<(), Failure> {
    let hosts = require_hosts(ctx)?;
    let name = unit_name(&ctx.shared.run, task.name);
    let command = redact(&task.argv.join(" "));
    let fetch_unit = || hosts.fetch_unit(row, &name);

    if ctx.retry("querying the host", fetch_unit).await?.is_some() {
        let text = format!("{}: {} was already started; waiting for it to finish", row.name, task.name);
        ctx.note(text).await;
    } else {
        ctx.note(format!("on {}: {command}", row.name)).await;
        let start = || start(ctx, row, task, disruption).boxed();
        if hosts.pods().is_none() {
            start().await?;
        } else {
            // A task that restarts the kubelet can break the stream that started it.
            let start_once = || async { if fetch_unit().await?.is_some() { Ok(()) } else { start().await } };
            ctx.retry("starting the command", start_once).await?;
        }
    }

    // In a step that covers several hosts, prefix each line with its host.
    let prefix = if ctx.step.node.is_none() { format!("{}: ", row.name) } else { String::new() };
    let mut log = ctx.output_log(&prefix);
    let mut logged = 0;
    let mut wait = ctx.wait(Limit::Step);
    loop {
        let unit =
            ctx.retry("querying the host", fetch_unit).await?.ok_or_else(|| Unit::missing_error(row))?;
        let lines = ctx.retry("reading command output", || hosts.fetch_unit_log(row, &unit)).await?;
        for line in lines.iter().skip(logged) {
            log.push(line).await;
        }
        logged = logged.max(lines.len());

        if let Some(status) = unit.exit_code {
            log.finish().await;
            let removed = ctx.retry("cleaning up", || hosts.remove_unit(row, &unit, &name)).await;
            // An attempt whose response was lost may have removed it already.
            if removed.is_err() && ctx.retry("querying the host", fetch_unit).await?.is_some() {
                removed?;
            }
            output.extend(lines);
            return check_exit_status(ctx, row, task, status, output);
        }

        // The command's output is the progress.
        wait.pause_silently().await?;
    }
}

/// Converts an unexpected exit status into a failure with the relevant output lines and a hint.
fn check_exit_status(
    ctx: &StepContext,
    row: &NodeRow,
    task: &Task,
    status: i32,
    lines: &[String],
) -> Result<(), Failure> {
    if status == 0 || task.extra_success_codes.contains(&status) {
        return Ok(());
    }

    let is_script = task.argv.first().is_some_and(|arg| arg == "sh");
    let command_line = task.argv[if is_script { 2 } else { 0 }..].join(" ");
    let program = match task.name {
        "images" => "image pull".to_owned(),
        _ => command_line.split_whitespace().take(3).collect::<Vec<_>>().join(" "),
    };

    let exit = if status < 0 { "was killed".to_owned() } else { format!("exited with status {status}") };
    let diagnosis = diagnose_failure(lines);
    let cause = diagnosis.map(|(cause, ..)| format!("{cause}: ")).unwrap_or_default();
    let failure = failure!(Refused, "{cause}{program} {exit} on {}", row.name);

    let mut relevant = error_lines(lines);
    // kubeadm's individual checks state the problem, whereas its last line only reports that there is one.
    if relevant.iter().any(|line| line.contains("[ERROR ")) {
        relevant.retain(|line| line.contains("[ERROR "));
    } else if relevant.is_empty() {
        relevant = lines.iter().map(String::as_str).collect();
    }

    let start = relevant.len().saturating_sub(MAX_ERROR_LINES);
    let failure = failure
        .with_causes(relevant[start..].iter().map(|line| format!("output: {}", excerpt(&[line.trim()], ""))));
    Err(match diagnosis {
        Some((_, state, hint)) => failure.with_cause(format!("{} {state}", row.name)).with_hint(hint),
        None => failure.with_cause(format!("the state of {} is unknown", row.name)).with_hint(format!(
            "inspect the host with {}, then retry",
            ctx.settings().service.hosts.adapt_hint(&cmd!("ssh {} sudo journalctl -e", row.name))
        )),
    })
}
