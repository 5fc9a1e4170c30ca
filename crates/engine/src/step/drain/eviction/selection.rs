//! Limits a drain to the one pod that a remedy removes, so that every safeguard of a drain applies to it.

use pitstop_backend::error::RefusalClass;
use pitstop_backend::kube::Eviction;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::remedy::PodToMove;
use pitstop_domain::{Change, Permit, Resolution};
use tokio::time::Instant;

/// How the pod is removed.
#[derive(Debug, Clone)]
pub(crate) enum Removal {
    Evict,
    /// Deletes the pod, unless it has become Ready.
    DeleteUnready,
    /// Deletes the pod, unless its PDB has lost another one since this remedy was confirmed.
    DeleteHealthy(Box<Resolution>),
}

/// The only pod that a drain removes.
#[derive(Debug, Clone)]
pub(crate) struct Selection {
    pub(crate) target: PodToMove,
    pub(crate) removal: Removal,
    /// When to give up if the request has not been accepted.
    pub(crate) deadline: Instant,
}

impl Selection {
    pub(crate) fn deletes(&self) -> bool {
        !matches!(self.removal, Removal::Evict)
    }

    pub(super) fn change(&self) -> Change {
        let node = Some(self.target.node.clone());
        let pod = self.target.pod.clone();
        let why = match self.removal {
            Removal::Evict => return Change::Evict { node, pod },
            Removal::DeleteUnready => ", which is not Ready",
            Removal::DeleteHealthy(_) => ", bypassing its PDB",
        };
        Change::Delete { node, pod, why: why.to_owned() }
    }

    /// Deletes the pod. The API server checks no PDB for a deletion, so each attempt checks its own
    /// condition.
    pub(super) async fn delete(
        &self,
        cluster: &Cluster,
        grace: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        let PodToMove { pod, node, .. } = &self.target;
        if let Removal::DeleteHealthy(resolution) = &self.removal {
            let budget = cluster.fetch_budget(&resolution.budget).await?.row;
            let pods = cluster.list_pods_in_namespace(&pod.namespace).await?;
            // An earlier attempt may have succeeded without a response.
            if !pods.iter().any(|row| row.key == *pod && row.deleting.is_none()) {
                return Ok(Eviction::Gone);
            }
            let healthy = pods.iter().filter(|row| budget.counts_as_healthy(row)).count();
            resolution.ensure_health_unchanged(i32::try_from(healthy).unwrap_or(i32::MAX))?;
            return cluster.delete_pod(pod, node, grace, permit).await;
        }

        let Some((row, version)) = cluster.fetch_pod_by_uid(pod).await? else { return Ok(Eviction::Gone) };
        if row.has_ready_condition {
            return Err(failure!(Refused, "{pod} is now Ready and was not deleted")
                .with_hint("diagnose its PDB again")
                .into());
        }
        cluster.delete_pod_if_unchanged(pod, &version, node, grace, permit).await
    }
}

/// Returns whether a refusal is likely to clear in seconds. A PDB must not stay relaxed for any other.
pub(super) fn is_retryable(error: &Error) -> bool {
    match &error.refusal {
        Some(
            RefusalClass::BudgetExhausted { .. }
            | RefusalClass::BudgetStale { .. }
            | RefusalClass::Throttled
            | RefusalClass::Conflict
            | RefusalClass::Replaced
            | RefusalClass::WebhookUnavailable(_),
        ) => true,
        Some(RefusalClass::Other) | None => error.kind.is_transient(),
        Some(_) => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::FailureKind;

    #[test]
    fn retries_eviction_during_api_outage() {
        let make_error = |kind, refusal| Error { refusal, ..Error::new(kind, "evict", "shop/a", "no") };
        for kind in [FailureKind::Timeout, FailureKind::Unreachable] {
            assert!(is_retryable(&make_error(kind, Some(RefusalClass::Other))), "{kind:?}");
            assert!(is_retryable(&make_error(kind, None)), "{kind:?}");
        }
        assert!(!is_retryable(&make_error(FailureKind::Unexpected, Some(RefusalClass::Other))));
        assert!(!is_retryable(&make_error(FailureKind::Refused, Some(RefusalClass::MultipleBudgets))));
    }
}
