//! The last step of a remedy: verifies that the pods it removed were replaced.

use super::{fetch_facts, planned_resolution, wait};
use crate::context::{StepContext, StepResult};
use pitstop_domain::remedy::BudgetFacts;
use pitstop_domain::{Outcome, Remedy};
use std::time::Duration;
use tokio::time::Instant;

/// How long a controller may take to create the replacement of an unhealthy pod.
const CREATE_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits for the replacements, and fails if they do not appear or do not become Ready in time.
pub(crate) async fn await_recovery(ctx: &StepContext) -> StepResult {
    let chosen = planned_resolution(ctx)?;
    // The replacement of an unhealthy pod is not expected to be healthy.
    let was_unhealthy = matches!(chosen.remedy, Remedy::AllowUnhealthy | Remedy::DeleteUnready);
    let outcome =
        if was_unhealthy { wait_until_created(ctx).await? } else { wait::wait_for_recovery(ctx).await? };
    let Outcome::Warned(why) = outcome else { return Ok(outcome) };
    Err(failure!(Denied, "the application did not recover after {}: {why}", chosen.remedy)
        .with_hint(format!("check the pods and events in namespace {}", chosen.budget.namespace)))
}

async fn wait_until_created(ctx: &StepContext) -> StepResult {
    let deadline = Instant::now() + CREATE_TIMEOUT;
    loop {
        let facts = fetch_facts(ctx).await?;
        let Some(why) = missing_pods(&facts) else {
            let (key, healthy) = (&facts.budget.key, facts.healthy());
            let (expected, spec) = (facts.budget.expected, facts.spec);
            return Ok(Outcome::Done(format!(
                "{healthy} of {expected} pods of {key} are Ready; the PDB specifies {spec}"
            )));
        };
        if Instant::now() >= deadline {
            return Ok(Outcome::Warned(why));
        }
        ctx.set_status(why);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Describes the pods that a workload under the PDB should have but that do not exist.
fn missing_pods(facts: &BudgetFacts) -> Option<String> {
    let live = || facts.pods.iter().filter(|pod| pod.row.deleting.is_none());
    if live().next().is_none() {
        return Some(format!("{} has no pods", facts.budget.key));
    }
    facts.workloads.iter().flatten().find_map(|workload| {
        let replicas = usize::try_from(workload.replicas?).ok()?;
        let created = live().filter(|pod| workload.owns(&pod.row)).count();
        (created < replicas).then(|| format!("{} has created {created} of {replicas} pods", workload.key))
    })
}
