//! Finds out whether a pod that leaves its run will have a successor.
//!
//! `helm uninstall` removes the Job, its roles and the watchdog together, so only the pod itself can report
//! that it has none.

use super::{Ending, Pod};
use pitstop_domain::{Exit, FailureKind, cmd};
use std::time::Duration;
use tokio::time::timeout;

const READ_TIMEOUT: Duration = Duration::from_secs(3);

impl Pod<'_> {
    /// Returns whether the pod's Job is known to exist.
    pub(super) async fn has_job(&self) -> bool {
        let read = self.backends.cluster.is_job_finished(&self.identity.namespace, &self.identity.job);
        matches!(timeout(READ_TIMEOUT, read).await, Ok(Ok(Some(_))))
    }

    /// Returns how a pod ends that is terminated before it has a run. Its predecessor may have left one.
    pub(super) async fn end_before_start(&self, had_job: bool) -> Ending {
        let Some(loss) = self.find_loss(had_job).await else {
            return Ending::new(
                Exit::HandedOver,
                "terminated before starting; the Job's next pod takes over",
            );
        };
        let list = cmd!("pitstop runs list");
        let summary =
            format!("terminated before starting, and {loss}. To find a run that has stopped, run {list}");
        Ending::new(Exit::Findings, summary)
    }

    /// Returns why no successor can continue the run, if that is known.
    pub(super) async fn find_loss(&self, had_job: bool) -> Option<&'static str> {
        let cluster = &self.backends.cluster;
        // The lock shows whether the roles are gone, because they may never have allowed reading Jobs.
        let (job, lock) = futures::join!(
            timeout(READ_TIMEOUT, cluster.is_job_finished(&self.identity.namespace, &self.identity.job)),
            timeout(READ_TIMEOUT, cluster.fetch_lease(&self.backends.settings.lease_namespace))
        );
        if let Ok(Err(error)) = lock
            && matches!(error.kind, FailureKind::Unauthorized | FailureKind::Forbidden)
        {
            return Some("the runner's service account or roles were removed");
        }

        match job {
            Ok(Ok(None)) if had_job => Some("its Job was deleted"),
            Ok(Ok(Some(true))) => Some("its Job has ended"),
            _ => None,
        }
    }
}
