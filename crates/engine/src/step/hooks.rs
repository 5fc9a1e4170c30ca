//! Runs user-defined local commands before and after a run, for example to silence alerts and re-enable them.

use super::patch::log_output;
use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use crate::setup::service::CommandSpec;
use crate::setup::service::ServiceOptions;
use futures::FutureExt;
use pitstop_backend::local;
use pitstop_domain::plan::SHORT_TIMEOUT;
use pitstop_domain::secret::redact;
use pitstop_domain::{Change, Failure, NodeName, Outcome, Plan, Step, StepKind, shell};
use tokio::sync::mpsc;

/// Inserts the configured hooks after the lock step and before the unlock step. Node runs within a roll get no hooks.
pub(crate) fn insert_hooks(mut plan: Plan, input: &PlanInput) -> Plan {
    let needs_hooks = plan.kind.rules().reboots && !plan.nodes.is_empty() && !plan.is_query();
    let position_of = |plan: &Plan, kind| plan.steps.iter().position(|step| step.kind == kind);
    for (kind, anchor, offset) in
        [(StepKind::Before, StepKind::Lock, 1), (StepKind::After, StepKind::Unlock, 0)]
    {
        let command = configured_hook(&input.settings.service, kind).filter(|_| needs_hooks);
        if let (Some(command), Some(index)) = (command, position_of(&plan, anchor)) {
            plan.steps.insert(index + offset, plan_hook(kind, command, &plan.nodes));
        }
    }
    plan
}

fn configured_hook(service: &ServiceOptions, kind: StepKind) -> Option<&CommandSpec> {
    if kind == StepKind::Before { service.before.as_ref() } else { service.after.as_ref() }
}

fn plan_hook(kind: StepKind, command: &CommandSpec, nodes: &[NodeName]) -> Step {
    let (when, undo) = if kind == StepKind::Before {
        ("before changing any node", "run the after hook, if configured")
    } else {
        ("after the nodes are back", "nothing to undo; the run is complete")
    };
    let argv = expand_args(command, nodes).unwrap_or_else(|_| command.argv.clone());
    Step {
        timeout: command.timeout + SHORT_TIMEOUT,
        may_skip: true,
        undo: Some(undo.to_owned()),
        unchecked: vec!["whether the command is idempotent; a retry reruns it".to_owned()],
        ..Step::new(kind, format!("run the hook locally {when}"), redact(&shell::join(&argv)))
    }
}

/// Returns the hook's arguments with `{node}` replaced by the run's first node.
fn expand_args(command: &CommandSpec, nodes: &[NodeName]) -> Result<Vec<String>, Failure> {
    let node = nodes.first().map(NodeName::as_str).unwrap_or_default();
    Ok(local::expand_template(&command.argv, node, None)?)
}

/// Ends the step of a hook that is not configured. A pod that wraps up a run has the cluster's current configuration, so a
/// hook that it lacks was removed on purpose.
pub(super) async fn report_missing(ctx: &StepContext) -> StepResult {
    if ctx.shared.wrap_up.is_none() {
        return Err(failure!(Local, "this hook is not configured on this machine")
            .with_hint("run it manually, or set it in [cluster.CONTEXT.around]"));
    }
    let message = format!("this hook is no longer configured, and did not run: {}", ctx.step.command);
    ctx.warn(message.clone()).await;
    Ok(Outcome::not_needed(message))
}

/// Runs the step's hook. The after hook runs even if the run was cancelled.
pub(crate) async fn run(ctx: &StepContext) -> StepResult {
    let Some(command) = configured_hook(&ctx.settings().service, ctx.step.kind).cloned() else {
        return report_missing(ctx).await;
    };
    let argv = expand_args(&command, &ctx.shared.plan.nodes)?;
    let change = Change::Around(redact(&shell::join(&argv)));
    ctx.permit().check(&change)?;
    let (sender, receiver) = mpsc::channel(64);
    let work = local::run(&argv, || command.timeout + ctx.extra_time(), sender).boxed();
    // The after hook reverts a change, so an abort must not block it.
    let execution = match ctx.step.kind {
        StepKind::After => ctx.revert_change(&change, work).boxed(),
        _ => ctx.apply_change(&change, work).boxed(),
    };
    let (result, _) = futures::join!(execution, log_output(ctx, receiver));
    match result? {
        0 => Ok(Outcome::Done("succeeded".to_owned())),
        status => Err(failure!(Refused, "the hook exited with status {status}")
            .with_hint("see the log for its output; retry, or run it manually and skip the step (K)")),
    }
}
