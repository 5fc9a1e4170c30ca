//! Runs user-defined local commands before a node is drained and after it has returned to service.

use crate::context::{StepContext, StepResult};
use crate::setup::health_options::HealthOptions;
use crate::setup::plan_input::PlanInput;
use crate::setup::service::CommandSpec;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Outcome, Plan, Step, StepKind};

fn configured(options: &HealthOptions, kind: StepKind) -> Option<&CommandSpec> {
    if kind == StepKind::BeforeNode { options.before_node.as_ref() } else { options.after_node.as_ref() }
}

/// Inserts the hooks before the drain and after the uncordon of a run that returns its node to service.
pub(super) fn insert_hooks(plan: &mut Plan, input: &PlanInput) {
    let (true, [node]) = (plan.kind.rules().reboots, plan.nodes.as_slice()) else { return };
    for (kind, anchor, offset, when) in [
        (StepKind::BeforeNode, StepKind::Drain, 0, "before draining"),
        (StepKind::AfterNode, StepKind::Uncordon, 1, "after the return of"),
    ] {
        let hook = configured(&input.settings.service.health, kind);
        let position = plan.steps.iter().position(|step| step.kind == anchor);
        let (Some(hook), Some(position)) = (hook, position) else { continue };
        let what = format!("run the hook locally {when} {node}");
        let step = Step {
            timeout: hook.timeout + SHORT_TIMEOUT,
            may_skip: true,
            undo: (kind == StepKind::BeforeNode).then(|| "run the after_node hook, if configured".to_owned()),
            unchecked: vec!["whether the command is idempotent; a retry reruns it".to_owned()],
            ..Step::for_node(kind, node, what, input.format_command(&hook.argv, node))
        };
        plan.steps.insert(position + offset, step);
    }
}

/// Runs the step's hook. The one after the node reverts a change, so it also runs during an abort.
pub(crate) async fn run_hook(ctx: &StepContext) -> StepResult {
    let Some(hook) = configured(&ctx.settings().service.health, ctx.step.kind) else {
        return crate::step::checks::hooks::report_missing(ctx).await;
    };
    let node = ctx.node()?;
    let status = crate::step::checks::hooks::execute(ctx, hook, node).await?;
    if status == 0 {
        return Ok(Outcome::Done(format!("{} for {node} succeeded", ctx.step.kind.label())));
    }
    Err(failure!(Refused, "the hook for {node} exited with status {status}")
        .with_hint("see the log for its output; retry, or run it manually and skip the step (K)"))
}
