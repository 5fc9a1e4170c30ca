//! Steps for migrating to another cluster.
//!
//! pitstop runs the checks that can be automated. The user performs and confirms the other steps, and each confirmation
//! is journaled.

use super::patch::run_logged;
use crate::text::join;
use crate::{StepContext, StepResult};
use pitstop_domain::shell::split;
use pitstop_domain::{Failure, FailureKind, Outcome, ProbeReading, Request, Step, StepKind, cmd};
use std::time::Duration;

/// Plans the migration from the context `from` to the one in `request`.
pub(crate) fn plan(from: &str, request: &Request) -> Vec<Step> {
    let to = request.to.as_deref().unwrap_or("NEW");
    let step =
        |kind, what: String, command: String| Step { may_skip: true, ..Step::new(kind, what, command) };
    let manual_step = |what, command: &str, undo: String| Step {
        undo: Some(undo),
        ..step(StepKind::ByHand, what, command.to_owned())
    };
    let no_undo_needed = || "nothing to undo; users are not affected yet".to_owned();
    let until =
        request.keep_until.map(|timestamp| format!(" until {}", timestamp.format_date())).unwrap_or_default();
    vec![
        step(
            StepKind::Inspect,
            format!("verify that every node in {to} is Ready and nothing blocks maintenance"),
            cmd!("pitstop check --context {}", to),
        ),
        step(
            StepKind::Inspect,
            format!("verify that {to} has the same applications, images, PDBs and classes as {from}"),
            cmd!("pitstop compare --context {} --with {}", from, to),
        ),
        manual_step(
            format!("migrate the data to {to} and stop all writes on {from}"),
            "# manual: volumes, databases, buckets",
            no_undo_needed(),
        ),
        step(
            StepKind::Measure,
            format!("probe the applications while {from} still serves traffic"),
            "# this run's probes: --probe URL or [[probe]]".to_owned(),
        ),
        manual_step(
            format!("switch traffic to {to}"),
            "# manual: load balancer or DNS (lower the TTL in advance)",
            format!("switch traffic back to {from}"),
        ),
        step(
            StepKind::Measure,
            format!("verify that the applications respond on {to} as they did on {from}"),
            "# the same probes, compared with the start of this run".to_owned(),
        ),
        manual_step(
            format!("verify that {from} receives no traffic, and keep it for rollback{until}"),
            &cmd!("pitstop watch --context {} --probe URL", from),
            format!("switch traffic back to {from}"),
        ),
        Step {
            typed: Some(from.to_owned()),
            not_before: request.keep_until,
            ..manual_step(
                format!("decommission {from}"),
                "# manual: use your provisioner",
                format!("cannot be undone; {from} no longer exists"),
            )
        },
    ]
}

/// Records that the user has confirmed a manual step.
pub(super) async fn record_manual_step(ctx: &StepContext) -> StepResult {
    ctx.mark_request_sent().await;
    Ok(Outcome::Done(format!("{}: confirmed by {}", ctx.step.what, ctx.settings().holder)))
}

const INSPECT_TIMEOUT: Duration = Duration::from_mins(10);

/// Runs the step's read-only pitstop command as a subprocess. Exit code 2 is reported as a warning.
pub(super) async fn inspect(ctx: &StepContext) -> StepResult {
    let args = split(&ctx.step.command).map_err(|reason| Failure::new(FailureKind::Unexpected, reason))?;
    let mut argv = ctx.settings().service.program.clone();
    argv.extend(args.into_iter().skip(1));
    argv.extend(
        ctx.backends().probes.manual_addresses().into_iter().flat_map(|probe| ["--probe".to_owned(), probe]),
    );
    let (status, last_line) = run_logged(ctx, &argv, || INSPECT_TIMEOUT).await?;
    let Step { what, command, .. } = &ctx.step;
    match status {
        0 => Ok(Outcome::Done(format!("{what}: {last_line}"))),
        2 => Ok(Outcome::Warned(format!("could not {what}; see the log for details: {last_line}"))),
        _ => Err(failure!(Refused, "{command} exited with status {status}").with_cause(last_line)),
    }
}

/// How long the probes run before their results are evaluated.
const PROBE_DURATION: Duration = Duration::from_secs(15);

/// Samples the application probes and warns if any has degraded.
pub(super) async fn measure_probes(ctx: &StepContext) -> StepResult {
    let probes = &ctx.backends().probes;
    if probes.is_empty() {
        return Ok(Outcome::not_needed("no probe configured (--probe URL); check the applications manually"));
    }
    ctx.set_status("probing applications");
    tokio::time::sleep(PROBE_DURATION).await;
    let readings = probes.readings();
    let message = format!("{}: {}", ctx.step.what, join(readings.iter().map(ProbeReading::line), "; "));
    let is_worse = readings.iter().any(|reading| reading.verdict.is_worse());
    Ok(if is_worse { Outcome::Warned(message) } else { Outcome::Done(message) })
}
