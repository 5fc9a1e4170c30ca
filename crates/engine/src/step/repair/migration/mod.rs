//! Steps for migrating to another cluster.
//!
//! pitstop runs the checks that can be automated. The user performs and confirms the other steps, and each
//! confirmation is journaled.

mod probes;

pub(crate) use probes::follow_traffic;
pub(crate) use probes::measure_probes;

use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use crate::step::node::local_command::run_logged;
use pitstop_backend::local::{LocalCommand, Subject};
use pitstop_domain::base::secret::redact;
use pitstop_domain::base::shell::{self, split};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::{Failure, FailureKind, Outcome, Request, Step, StepKind, cmd};
use std::time::Duration;

/// Plans the migration from the current context to the one in `request`.
pub(crate) fn plan(settings: &Settings, request: &Request) -> Vec<Step> {
    let from = settings.context.as_str();
    let check = settings.service.move_check.as_ref().map(|check| redact(&shell::join(&check.argv)));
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
            format!("probe the applications on {from} and {to} before traffic is switched"),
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
            format!("# the same probes, compared with the start of this run, and a second check of {to}"),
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
                &format!("# manual: use your provisioner{}", prefixed("; verified by ", check)),
                format!("cannot be undone; {from} no longer exists"),
            )
        },
    ]
}

/// Records that the user has confirmed a manual step. The last one must also pass the configured check.
pub(crate) async fn record_manual_step(ctx: &StepContext) -> StepResult {
    if let Err(failure) = follow_traffic(&ctx.shared, ctx.index + 1).await {
        ctx.warn(failure.to_line()).await;
    }

    let is_last = ctx.index + 1 == ctx.shared.plan.steps.len();
    let mut message = format!("{}: confirmed by {}", ctx.step.what, ctx.settings().holder);
    if let Some(check) = ctx.settings().service.move_check.as_ref()
        && is_last
    {
        let subject = Subject { context: &ctx.settings().context, node: None, address: None };
        let program = ctx.cluster().local_command(&check.argv, subject)?;
        let (status, last_line) = run_logged(ctx, &program, || check.timeout + ctx.extra_time()).await?;
        let command = redact(&shell::join(&check.argv));
        let output = prefixed(": ", Some(last_line).filter(|line| !line.is_empty()));
        if status != 0 {
            return Err(failure!(Refused, "{command} exited with status {status}{output}")
                .with_hint("finish decommissioning the old cluster, then retry"));
        }
        message = format!("{message}; verified by {command}{output}");
    }

    ctx.mark_request_sent().await;
    Ok(Outcome::Done(message))
}

const INSPECT_TIMEOUT: Duration = Duration::from_mins(10);

/// Runs the step's read-only pitstop command. Exit code 2 is reported as a warning.
pub(crate) async fn inspect(ctx: &StepContext) -> StepResult {
    let what = &ctx.step.what;
    Ok(match run_pitstop(ctx, &ctx.step.command).await? {
        (true, last_line) => Outcome::Done(format!("{what}: {last_line}")),
        (false, last_line) => {
            Outcome::Warned(format!("could not {what}; see the log for details: {last_line}"))
        }
    })
}

/// Runs a read-only pitstop command as a subprocess. Returns whether it had no findings, and its last line.
async fn run_pitstop(ctx: &StepContext, command: &str) -> Result<(bool, String), Failure> {
    let args = split(command).map_err(|reason| Failure::new(FailureKind::Unexpected, reason))?;
    let mut argv = ctx.settings().service.program.clone();
    argv.extend(args.into_iter().skip(1));
    argv.extend(
        ctx.backends().probes.manual_addresses().into_iter().flat_map(|probe| ["--probe".to_owned(), probe]),
    );
    match run_logged(ctx, &LocalCommand::plain(&argv), || INSPECT_TIMEOUT).await? {
        (status @ (0 | 2), last_line) => Ok((status == 0, last_line)),
        (status, last_line) => {
            Err(failure!(Refused, "{command} exited with status {status}").with_cause(last_line))
        }
    }
}
