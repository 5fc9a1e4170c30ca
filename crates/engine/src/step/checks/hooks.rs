//! Runs user-defined local commands before and after a run, for example to silence alerts and re-enable them.

use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use crate::setup::service::{CommandSpec, ServiceOptions, format_command_line};
use crate::step::node::local_command::run_logged;
use futures::FutureExt;
use pitstop_domain::base::shell;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, Failure, NodeName, Outcome, Plan, Step, StepKind};

/// Inserts the configured hooks after the lock step and before the unlock step. Node runs within a roll get
/// no hooks.
pub(crate) fn insert_hooks(mut plan: Plan, input: &PlanInput) -> Plan {
    let needs_hooks = plan.kind.rules().reboots && !plan.nodes.is_empty() && !plan.is_query();
    let position_of = |plan: &Plan, kind| plan.steps.iter().position(|step| step.kind == kind);
    for (kind, anchor, offset) in
        [(StepKind::Before, StepKind::Lock, 1), (StepKind::After, StepKind::Unlock, 0)]
    {
        if needs_hooks
            && let Some(command) = configured_hook(&input.settings.service, kind)
            && let Some(index) = position_of(&plan, anchor)
        {
            plan.steps.insert(index + offset, plan_hook(kind, command, &plan.nodes[0]));
        }
    }
    plan
}

fn configured_hook(service: &ServiceOptions, kind: StepKind) -> Option<&CommandSpec> {
    if kind == StepKind::Before { service.before.as_ref() } else { service.after.as_ref() }
}

fn plan_hook(kind: StepKind, command: &CommandSpec, first_node: &NodeName) -> Step {
    let (when, undo) = if kind == StepKind::Before {
        ("before changing any node", "run the after hook, if configured")
    } else {
        ("after the nodes are back", "nothing to undo; the run is complete")
    };

    Step {
        timeout: command.timeout + SHORT_TIMEOUT,
        may_skip: true,
        undo: Some(undo.to_owned()),
        unchecked: vec!["whether the command is idempotent; a retry reruns it".to_owned()],
        ..Step::new(
            kind,
            format!("run the hook locally {when}"),
            format_command_line(&command.argv, first_node, None),
        )
    }
}

/// Ends the step of a hook that is not configured. A pod that wraps up a run has the cluster's current
/// configuration, so a hook that it lacks was removed on purpose.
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
    let first_node = ctx.shared.plan.nodes.first().cloned().unwrap_or_default();
    match execute(ctx, &command, &first_node).await? {
        0 => Ok(Outcome::Done("succeeded".to_owned())),
        status => Err(failure!(Refused, "the hook exited with status {status}")
            .with_hint("see the log for its output; retry, or run it manually and skip the step (K)")),
    }
}

/// Runs any hook as a journaled change, and returns its exit status.
pub(in crate::step) async fn execute(
    ctx: &StepContext,
    hook: &CommandSpec,
    node: &NodeName,
) -> Result<i32, Failure> {
    let needs_address = shell::placeholder::is_used(&hook.argv, "address");
    let address = if needs_address { ctx.fetch_node(node).await?.address } else { None };
    let command = ctx.backends().command(&hook.argv, node, address.as_deref())?;
    let change = Change::Around(format_command_line(&hook.argv, node, address.as_deref()));
    ctx.permit().check(&change)?;
    let work = run_logged(ctx, &command, || hook.timeout + ctx.extra_time()).boxed();
    // These hooks revert a change, so an abort must not block them.
    let (status, _) = if matches!(ctx.step.kind, StepKind::After | StepKind::AfterNode) {
        ctx.revert_change(&change, work).boxed().await?
    } else {
        ctx.apply_change(&change, work).boxed().await?
    };
    Ok(status)
}
