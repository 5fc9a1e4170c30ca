//! Applies health checks that were configured after a run had started, so that its plan has no step for them.

use super::steps::step_timeout;
use super::wait::run_checks;
use crate::context::StepContext;
use crate::setup::health_options::disrupts_nodes;
use pitstop_domain::{Failure, Kind, Outcome, StepKind};
use tokio::time::Instant;

/// Runs the checks before a step that disrupts a node.
pub(crate) async fn check_before(ctx: &StepContext) -> Result<(), Failure> {
    let kind = ctx.shared.plan.kind;
    let is_due = match ctx.step.kind {
        // A resumed reboot or replacement repeats its preflight until it is irreversible.
        StepKind::Preflight => kind != Kind::Roll,
        StepKind::Cordon | StepKind::Drain => kind == Kind::Drain,
        StepKind::Power => true,
        _ => false,
    };
    let has_passed = ctx.shared.health_passed.lock().is_some();
    if is_due && !has_passed { run_as(ctx, StepKind::Health).await } else { Ok(()) }
}

/// Runs the checks before a lost reboot request is sent again. The run has skipped its preflight by then.
pub(crate) async fn check_before_resend(ctx: &StepContext) -> Result<(), Failure> {
    run_as(ctx, StepKind::Health).await
}

/// Runs the checks after a step that ends the work on a node. A failure repeats that step, so it must be
/// harmless.
pub(crate) async fn check_after(ctx: &StepContext) -> Result<(), Failure> {
    let steps = &ctx.shared.plan.steps;
    let is_due = match ctx.step.kind {
        StepKind::WorkloadRecovery => true,
        StepKind::Drain | StepKind::Settle => {
            steps.iter().all(|step| step.kind != StepKind::WorkloadRecovery)
        }
        _ => false,
    };
    if is_due { run_as(ctx, StepKind::HealthAfter).await } else { Ok(()) }
}

async fn run_as(ctx: &StepContext, kind: StepKind) -> Result<(), Failure> {
    let plan = &ctx.shared.plan;
    let options = &ctx.settings().service.health;
    let is_planned = plan.steps.iter().any(|step| step.kind == StepKind::Health);
    // A remedy runs the checks before each pod anyway, and a wrap-up only returns a node to service.
    let is_exempt = !disrupts_nodes(plan) || plan.resolve.is_some() || ctx.shared.wrap_up.is_some();
    if is_planned || is_exempt || options.timeouts().next().is_none() {
        return Ok(());
    }

    let mut checks = ctx.clone();
    checks.step.kind = kind;
    let granted = ctx.extra_time();
    let started = Instant::now();
    ctx.extend(step_timeout(options));
    if let Outcome::Done(message) = run_checks(&checks).await? {
        ctx.note(message).await;
    }

    // The step keeps its whole timeout for its own work.
    ctx.clock.lock().extension = granted + started.elapsed();
    Ok(())
}
