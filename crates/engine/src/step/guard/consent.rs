//! Lets a step harm an application only with consent, and journals what has accepted each loss.

use crate::check::lost_memory::LostMemory;
use crate::context::StepContext;
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::forecast::last_pod::Harm;
use pitstop_domain::health::acceptance::{Acceptances, DataLoss};
use pitstop_domain::health::drain_findings::AppFinding;
use pitstop_domain::{Failure, FailureKind, PodRow, Text};
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED: usize = 12;
const MAX_NAMED_APPS: usize = 3;

/// Reports each of `findings`, and returns a failure for those that are not accepted.
pub(crate) async fn judge_findings(
    ctx: &StepContext,
    findings: Vec<AppFinding<'_>>,
    surgeable: &BTreeSet<String>,
) -> Option<Failure> {
    let mut open = Vec::new();
    for finding in findings {
        if !ctx.is_finding_accepted(&finding.id, &finding.harm.to_string()).await {
            open.push(finding);
        }
    }
    refuse_findings(&open, surgeable)
}

/// Returns the failure for the `open` findings, if there are any.
pub(crate) fn refuse_findings(open: &[AppFinding<'_>], surgeable: &BTreeSet<String>) -> Option<Failure> {
    let failure = match open {
        [] => return None,
        [only] => {
            let Harm { app, effect, cause, .. } = only.harm;
            Failure::new(FailureKind::Denied, format!("{} {effect}", app.path())).with_cause(cause)
        }
        _ => {
            let apps: BTreeSet<_> = open.iter().map(|finding| finding.harm.app.path()).collect();
            let failure = failure!(Denied, "the run would harm {}", abbreviate(apps, MAX_NAMED_APPS));
            failure.with_causes(open.iter().take(MAX_LISTED).map(|finding| finding.harm.to_string()))
        }
    };
    Some(failure.with_hint(AppFinding::hint_for_all(open, surgeable)))
}

/// Fails unless the loss of the memory-backed volumes of `pods` is accepted. Their node is about to restart or to
/// lose power.
pub(super) async fn clear_memory(ctx: &StepContext, pods: &[PodRow]) -> Result<(), Failure> {
    let read = || Box::pin(LostMemory::read(ctx.cluster(), pods.iter().collect()));
    let memory = ctx.retry("reading the volumes of the pods", read).await?;
    let findings = memory.findings();
    if findings.is_empty() {
        return Ok(());
    }

    let overrides = &ctx.shared.accepted;
    let accepted = overrides.acceptances(&ctx.shared.plan.drain, &memory.inspection.kept_answers);
    overrides.grant(findings.clone(), &accepted);
    match judge_findings(ctx, accepted.open(findings.clone()), &BTreeSet::new()).await {
        Some(failure) => Err(failure),
        None => expect(ctx, findings, &accepted),
    }
}

/// Journals what the pods of `findings` are about to lose, and what has accepted that.
pub(crate) fn expect<'a>(
    ctx: &StepContext,
    findings: impl IntoIterator<Item = AppFinding<'a>>,
    accepted: &Acceptances<'_>,
) -> Result<(), Failure> {
    let mut losses: BTreeMap<Text, Vec<DataLoss>> = BTreeMap::new();
    for finding in findings {
        let Some(pod) = &finding.harm.pod else { continue };
        losses.entry(pod.uid.clone()).or_default().push(DataLoss::new(&finding, accepted));
    }

    let known = ctx.checkpoint().forecast.data_losses;
    if losses.iter().all(|(pod, losses)| known.get(pod) == Some(losses)) {
        return Ok(());
    }
    ctx.save(|checkpoint| checkpoint.forecast.data_losses.extend(losses))
}
