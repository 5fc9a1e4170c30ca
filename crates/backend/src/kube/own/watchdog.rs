//! The requests with which the watchdog replaces a lost runner, and remembers what it has reported.

use super::lease::{LEASE_NAME, lease_path};
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path};
use crate::{Result, clock};
use pitstop_domain::{Change, LeaseRow, Permit, PodKey};
use serde_json::{Value, json};

/// The annotation on the lock that has the time of the last renewal, once the lack of further ones was
/// reported.
const REPORTED: &str = "pitstop.dev/reported";

fn last_renewal(lock: &LeaseRow) -> String {
    lock.renewed.map(clock::rfc3339).unwrap_or_default()
}

impl Cluster {
    /// Marks a runner's pod as failed by a disruption, so that its Job starts a successor and counts no
    /// failure.
    ///
    /// Deleting the pod would not do, because the Job waits for a final phase, which a lost kubelet never
    /// reports.
    pub async fn fail_runner_pod(&self, pod: &PodKey, message: &str, permit: &Permit) -> Result<()> {
        // The successor takes over the lock, so this requires the same permit.
        permit.check(&Change::TakeLock)?;
        let condition = json!({
            "type": "DisruptionTarget", "status": "True", "reason": "RunnerLost", "message": message,
            "lastTransitionTime": clock::rfc3339(clock::now()),
        });
        let body = json!({
            "metadata": {"uid": pod.uid.as_str()},
            "status": {"phase": "Failed", "reason": "RunnerLost", "message": message, "conditions": [condition]},
        });
        let url = core_path(&pod.namespace, &["pods", &pod.name, "status"]);
        self.inner.execute(&ApiRequest::strategic_merge_patch("replace runner", pod, url, &body)).await?;
        Ok(())
    }

    /// Returns whether [`Self::mark_lock_reported`] was called since the last renewal of `lock`.
    pub async fn is_lock_reported(&self, lock: &LeaseRow) -> Result<bool> {
        let url = lease_path(self.maintenance_namespace());
        let lease: Option<Value> = self.get_opt("read the maintenance lock", "", url).await?;
        Ok(lease.is_some_and(|lease| lease["metadata"]["annotations"][REPORTED] == last_renewal(lock)))
    }

    /// Records that `lock` was reported as abandoned. The record expires with any renewal, so the write needs
    /// no condition.
    pub async fn mark_lock_reported(&self, lock: &LeaseRow, permit: &Permit) -> Result<()> {
        permit.check(&Change::TakeLock)?;
        let body = json!({"metadata": {"annotations": {REPORTED: last_renewal(lock)}}});
        let url = lease_path(self.maintenance_namespace());
        self.inner.execute(&ApiRequest::merge_patch("annotate Lease", LEASE_NAME, url, &body)).await?;
        Ok(())
    }
}
