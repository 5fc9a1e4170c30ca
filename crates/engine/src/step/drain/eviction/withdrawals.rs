//! Finds the pods whose loss of a volume was accepted by a kept answer that no longer holds.

use crate::context::StepContext;
use futures::future::try_join_all;
use pitstop_backend::Error;
use pitstop_domain::cluster::inspection::Hazard;
use pitstop_domain::health::acceptance::{DataLoss, Source};
use pitstop_domain::{PodKey, PodRow};

/// Returns the reads for those of `pods` that rely on an answer which this process does not have itself. Most rely on none, and cost no request.
pub(super) fn find(
    ctx: &StepContext,
    pods: &[PodRow],
) -> impl Future<Output = Result<Vec<(PodKey, Hazard)>, Error>> + use<> {
    let shared = ctx.shared.clone();
    let cluster = ctx.cluster().clone();
    let mut expected = ctx.checkpoint().forecast.data_losses;
    let configured = cluster.configured_answers();
    let settled = shared.accepted.acceptances(&shared.plan.drain, &configured);
    let mut relying: Vec<(PodRow, Vec<DataLoss>)> = Vec::new();
    for pod in pods {
        let mut losses = expected.remove(&pod.key.uid).unwrap_or_default();
        losses.retain(|loss| {
            loss.accepted_by.as_ref().is_some_and(Source::is_kept) && !settled.covers(&loss.as_finding())
        });
        if !losses.is_empty() {
            relying.push((pod.clone(), losses));
        }
    }

    async move {
        let mut reads = Vec::new();
        for (pod, losses) in &relying {
            let cluster = &cluster;
            // The pod's row comes from a watch, which may have fallen silent.
            let has_own_answer = losses.iter().any(|loss| matches!(loss.accepted_by, Some(Source::Pod(_))));
            reads.push(async move {
                let fresh = if has_own_answer { cluster.fetch_pod_by_uid(&pod.key).await? } else { None };
                Ok::<_, Error>(fresh.map_or_else(|| pod.clone(), |(row, _)| row))
            });
        }
        let rows: Vec<PodRow> = try_join_all(reads).await?;
        let answers = Box::pin(cluster.read_acceptances(&Vec::from_iter(&rows))).await?;
        let accepted = shared.accepted.acceptances(&shared.plan.drain, &answers);

        let mut withdrawn = Vec::new();
        for (pod, losses) in &relying {
            for loss in losses.iter().filter(|loss| !accepted.covers(&loss.as_finding())) {
                let Some(source) = &loss.accepted_by else { continue };
                let why = format!("{}, and {source} no longer accepts that", loss.harm);
                withdrawn.push((pod.key.clone(), Hazard::DataLoss(why)));
            }
        }
        Ok(withdrawn)
    }
}
