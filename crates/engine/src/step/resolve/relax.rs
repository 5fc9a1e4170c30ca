//! Remedies that temporarily relax a PDB, either for a single eviction or for pods that are not Ready. The
//! original spec is restored right afterwards.

use super::{eviction, fetch_facts, planned_resolution, recheck};
use crate::context::{StepContext, StepResult};
use crate::step::drain::eviction::Removal;
use crate::step::edit::temporary;
use pitstop_backend::kube::BudgetDetail;
use pitstop_domain::base::text::pluralize;
use pitstop_domain::remedy::PodToMove;
use pitstop_domain::{BudgetSpec, Failure, Outcome, PodKey, Remedy, UnhealthyPolicy};
use std::time::Duration;

/// How long to wait for the disruption controller to update the status of a changed PDB.
const STATUS_TIMEOUT: Duration = Duration::from_mins(2);

async fn fetch_budget(ctx: &StepContext) -> Result<BudgetDetail, Failure> {
    let key = &planned_resolution(ctx)?.budget;
    let cluster = ctx.cluster();
    ctx.retry("reading the PDB", || cluster.fetch_budget(key)).await
}

/// Relaxes the PDB and evicts the targets one at a time, waiting for each replacement before the next.
///
/// The caller must revert the last change, whatever the result.
pub(super) async fn relax_and_evict(ctx: &StepContext) -> StepResult {
    let targets = &planned_resolution(ctx)?.targets;
    if targets.is_empty() {
        bail!(Denied, "no pod specified for eviction");
    }

    let mut messages: Vec<String> = Vec::new();
    for (index, target) in targets.iter().enumerate() {
        if index > 0 {
            temporary::revert_all(ctx, Ok(Outcome::Done(String::new()))).await?;
            if let Outcome::Warned(message) = super::recovery::wait_for_recovery(ctx).await? {
                let remaining = pluralize(targets.len() - index, "pod");
                return Err(failure!(Timeout, "{remaining} not evicted: {message}").with_causes(messages));
            }
        }
        messages.push(evict_with_relaxed_budget(ctx, target).await?);
    }
    Ok(Outcome::Done(messages.join("; ")))
}

/// Evicts `target`, first relaxing the PDB by one pod if it allows no disruptions.
async fn evict_with_relaxed_budget(ctx: &StepContext, target: &PodToMove) -> Result<String, Failure> {
    let analysis = Box::pin(recheck::before_change(ctx, std::slice::from_ref(target))).await?;
    let original = fetch_budget(ctx).await?;
    if !analysis.is_blocked || original.row.allows_disruption() {
        return eviction::remove(ctx, target, Removal::Evict, STATUS_TIMEOUT).await;
    }
    let Some(relaxed) = analysis.offer(Remedy::Relax).and_then(|offer| offer.relaxed) else {
        bail!(Denied, "the PDB cannot be relaxed to allow exactly one eviction");
    };
    let relaxed_spec = BudgetSpec { demand: relaxed, ..original.spec };
    temporary::change_budget(ctx, &original, relaxed_spec, &format!("the eviction of {}", target.pod))
        .await?;
    ctx.set_status(format!("{} is set to {relaxed} until {} is evicted", original.row.key, target.pod));
    eviction::remove(ctx, target, Removal::Evict, STATUS_TIMEOUT).await
}

/// Sets the PDB's unhealthy pod eviction policy to `AlwaysAllow` and evicts the targets that are not Ready.
pub(super) async fn allow_unhealthy(ctx: &StepContext) -> StepResult {
    let original = fetch_budget(ctx).await?;
    let facts = fetch_facts(ctx).await?;
    let is_unready = |pod: &PodKey| {
        facts.pod(pod).is_some_and(|pod| !pod.row.has_ready_condition && pod.row.deleting.is_none())
    };
    let mut unready = planned_resolution(ctx)?.targets.clone();
    unready.retain(|target| is_unready(&target.pod));

    if unready.is_empty() {
        return Ok(Outcome::Done("no unready pods remain".to_owned()));
    }

    let relaxed_spec = BudgetSpec { unhealthy: Some(UnhealthyPolicy::AlwaysAllow), ..original.spec };
    temporary::change_budget(ctx, &original, relaxed_spec, "pods that are not Ready").await?;

    let mut messages = Vec::new();
    for target in &unready {
        // Skip a pod that has become Ready: the policy no longer applies, so evicting it would count against
        // the PDB.
        let current = ctx.cluster().fetch_pod_by_uid(&target.pod).await.map_err(Failure::from)?;
        if current.is_some_and(|(row, _)| row.has_ready_condition) {
            messages.push(format!("{} is now Ready and was not evicted", target.pod));
            continue;
        }
        messages.push(eviction::remove(ctx, target, Removal::Evict, STATUS_TIMEOUT).await?);
    }
    Ok(Outcome::Done(messages.join("; ")))
}
