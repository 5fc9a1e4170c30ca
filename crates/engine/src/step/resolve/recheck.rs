//! Verifies that a remedy risks no more than the user has agreed to.

use super::{fetch_budget_facts, planned_resolution, read};
use crate::context::StepContext;
use futures::FutureExt;
use pitstop_domain::remedy::{BudgetFacts, PodToMove, Targets, analyze};
use pitstop_domain::{Analysis, Failure};

/// Reads everything that the forecast of a remedy for `targets` depends on.
pub(super) async fn inspect(ctx: &StepContext, targets: &[PodToMove]) -> Result<BudgetFacts, Failure> {
    let budget = &planned_resolution(ctx)?.budget;
    let targets = Targets::Exact(targets.iter().map(|target| target.pod.clone()).collect());
    let read = || async {
        let mut facts = fetch_budget_facts(ctx.cluster(), budget, &targets).boxed().await?;
        read::inspect_replacements(ctx.cluster(), &mut facts).boxed().await.map(|()| facts)
    };
    ctx.retry("reading the PDB, its pods and their owners", read).await
}

/// Fails unless the run has the drain options that the remedy needs, and each of its risks is accepted.
pub(super) async fn ensure_consent(ctx: &StepContext, analysis: &Analysis) -> Result<(), Failure> {
    let Some(offer) = analysis.offer(planned_resolution(ctx)?.remedy) else { return Ok(()) };
    let mut accepted = Vec::new();
    for risk in &offer.needs.risks {
        if ctx.is_finding_accepted(&risk.finding, &risk.evidence).await {
            accepted.push(&risk.finding);
        }
    }
    offer
        .needs
        .without(&ctx.shared.plan.drain, |finding| accepted.contains(&finding))
        .ensure_none(offer.remedy)
}

/// Repeats the diagnosis just before `targets` are removed. The first one can be old, and a resumed run omits
/// it.
pub(super) async fn before_change(ctx: &StepContext, targets: &[PodToMove]) -> Result<Analysis, Failure> {
    let resolution = planned_resolution(ctx)?;
    if resolution.needs_health_checks() {
        crate::step::checks::health::ensure_recent_pass(ctx).boxed().await?;
    }

    let mut facts = inspect(ctx, targets).await?;
    // A pod that an earlier attempt or another drain has evicted needs nothing more.
    for pod in &mut facts.pods {
        pod.is_target &= pod.row.deleting.is_none();
    }

    let analysis = analyze(&facts);
    ensure_consent(ctx, &analysis).await?;
    // To accept that one member is down is not to accept that another fails later.
    if analysis.is_blocked && resolution.remedy.weakens_protection() {
        resolution.ensure_health_unchanged(analysis.healthy)?;
    }
    Ok(analysis)
}
