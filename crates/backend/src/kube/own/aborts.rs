//! Lists, on the maintenance Lease, the aborted runs whose copy in the cluster does not show the abort.
//!
//! The list outlasts the holders of the lock, because another process can continue such a run at any later time.

use super::lease::{LEASE_NAME, lease_path};
use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::rows::LeaseWire;
use pitstop_domain::{Change, LeaseRow, Permit, RunId};
use serde_json::json;

/// Holds the IDs of the runs, oldest first and separated by commas.
pub(super) const ABORTED_ANNOTATION: &str = "pitstop.dev/aborted";
const MAX_RUNS: usize = 32;

/// The contents of the maintenance Lease, whether or not it is held.
#[derive(Debug, Clone, Default)]
pub struct LockRecord {
    pub holder: Option<LeaseRow>,
    pub aborted: Vec<RunId>,
}

fn aborted_runs(wire: &LeaseWire) -> Vec<RunId> {
    let list = wire.metadata.annotations.get(ABORTED_ANNOTATION).map_or("", String::as_str);
    list.split(',').filter(|id| !id.is_empty()).map(RunId::from).collect()
}

impl Cluster {
    pub async fn fetch_lock_record(&self, namespace: &str) -> Result<LockRecord> {
        let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(LockRecord::default()) };
        Ok(LockRecord { holder: wire.lock(), aborted: aborted_runs(&wire) })
    }

    /// Adds `run` to the list, or removes it. Returns whether the list has it now, which needs an existing Lease.
    ///
    /// Unless the caller `holds_lock`, a run that holds the lock is not added, because another process is driving it. The
    /// list belongs to the maintenance lock and requires the same permit.
    pub async fn set_aborted(
        &self,
        namespace: &str,
        run: &RunId,
        is_listed: bool,
        holds_lock: bool,
        permit: &Permit,
    ) -> Result<bool> {
        permit.check(&Change::TakeLock)?;
        retry_on_conflict(|| async {
            let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(false) };
            let mut runs = aborted_runs(&wire);
            if runs.contains(run) == is_listed {
                return Ok(is_listed);
            }

            let is_driven =
                wire.lock().is_some_and(|lock| lock.run.as_ref() == Some(run) && lock.failure_note.is_none());
            if is_listed && is_driven && !holds_lock {
                return Ok(false);
            }

            runs.retain(|other| other != run);
            runs.extend(is_listed.then(|| run.clone()));
            let kept: Vec<&str> =
                runs.iter().skip(runs.len().saturating_sub(MAX_RUNS)).map(RunId::as_str).collect();
            let body = json!({"metadata": {
                "uid": wire.metadata.uid, "resourceVersion": wire.metadata.resource_version,
                "annotations": {ABORTED_ANNOTATION: (!kept.is_empty()).then(|| kept.join(","))},
            }});
            let op = "record an abort on Lease";
            self.inner
                .execute(&ApiRequest::merge_patch(op, LEASE_NAME, lease_path(namespace), &body))
                .await?;
            Ok(is_listed)
        })
        .await
    }
}
