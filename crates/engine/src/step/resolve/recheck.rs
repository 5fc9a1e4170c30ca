//! Verifies that a remedy risks no more than the user has agreed to.

use super::{fetch_budget_facts, planned_resolution, read};
use crate::context::StepContext;
use crate::step::guard::consent;
use futures::FutureExt;
use pitstop_domain::health::acceptance::DataLoss;
use pitstop_domain::remedy::{BudgetFacts, Consent, PodToMove, Targets, analyze};
use pitstop_domain::{Analysis, Failure, PodRow};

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
pub(super) async fn ensure_consent(
    ctx: &StepContext,
    facts: &BudgetFacts,
    analysis: &Analysis,
) -> Result<(), Failure> {
    let remedy = planned_resolution(ctx)?.remedy;
    let Some(offer) = analysis.offer(remedy) else { return ensure_targets_may_leave(ctx, facts).await };
    ensure_given(ctx, facts, &offer.needs).await
}

/// Fails unless the targets may leave their volumes. A PDB that no longer blocks has no offer that would ask.
pub(super) async fn ensure_targets_may_leave(ctx: &StepContext, facts: &BudgetFacts) -> Result<(), Failure> {
    let targets: Vec<&PodRow> = facts.targets().map(|pod| &*pod.row).collect();
    let mut needs = Consent::default();
    needs.add_losses(facts.find_losses(&targets));
    ensure_given(ctx, facts, &needs).await
}

async fn ensure_given(ctx: &StepContext, facts: &BudgetFacts, needs: &Consent) -> Result<(), Failure> {
    let (overrides, options) = (&ctx.shared.accepted, &ctx.shared.plan.drain);
    let accepted = overrides.acceptances(options, facts.kept_answers());
    overrides.grant(needs.losses.iter().map(DataLoss::as_finding), &accepted);
    for risk in &needs.risks {
        ctx.is_finding_accepted(&risk.finding, &risk.evidence).await;
    }
    for loss in needs.erasures().filter(|_| !options.delete_emptydir_data) {
        ctx.is_finding_accepted(&loss.finding, &loss.harm.to_string()).await;
    }
    let missing = needs.without(options, |finding| overrides.contains(finding, ctx.step.kind));
    missing.ensure_none(planned_resolution(ctx)?.remedy)?;

    consent::expect(ctx, needs.losses.iter().map(DataLoss::as_finding), &accepted)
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
    ensure_consent(ctx, &facts, &analysis).await?;
    // To accept that one member is down is not to accept that another fails later.
    if analysis.is_blocked && resolution.remedy.weakens_protection() {
        resolution.ensure_health_unchanged(analysis.healthy)?;
    }
    Ok(analysis)
}
