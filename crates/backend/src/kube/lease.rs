//! The maintenance lock, implemented as a `coordination.k8s.io` Lease named `pitstop`. Every write is conditional on
//! the resource version that was read.
//!
//! Clocks may differ between machines, so a holder's liveness is not inferred from timestamps. As in client-go's leader
//! election, a caller must observe `renewTime` unchanged for a full lease duration before taking over or clearing the
//! lease, unless a failed run marked it. Takeover is never implicit: the claim must request it.

use super::request::{ApiRequest, READ_HEDGE_DELAY, path};
use super::rows::{FIELD_MANAGER, LeaseWire, lease_step};
use super::transport::decode;
use super::{Cluster, HeldLease, LeaseClaim, LeaseError};
use crate::Error;
use crate::clock;
use crate::error::ignore_not_found;
use pitstop_domain::{Change, FailureKind, LeaseRow, Permit, RunId, Stamp};
use serde_json::{Value, json};
use std::time::Duration;

/// The name of the maintenance Lease.
pub(super) const LEASE_NAME: &str = "pitstop";

/// The timeout for a renewal. A slower one is abandoned, so that it can be retried before the lease expires.
const RENEW_TIMEOUT: Duration = Duration::from_secs(10);

/// How often a handover request is sent before a conflict is reported.
const MAX_HANDOVER_ATTEMPTS: u32 = 4;
/// The namespace of the kubelets' heartbeat Leases.
pub(super) const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// Returns the API path of the Leases in a namespace.
pub(super) fn leases_path(namespace: &str) -> String {
    path(&["apis", "coordination.k8s.io", "v1", "namespaces", namespace, "leases"])
}

impl From<Error> for LeaseError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Cluster {
    /// Acquires the maintenance lease if it is free.
    ///
    /// A lease that is stale or left by a failed run is only taken over if `claim.adopt` is set. A matching run ID is
    /// not sufficient, because another user may have resumed that run.
    pub async fn acquire_lease(&self, claim: &LeaseClaim, permit: &Permit) -> Result<HeldLease, LeaseError> {
        permit.check(&Change::TakeLock).map_err(Error::from)?;
        let now = clock::now();
        let Some(wire) = self.fetch_lease_object(&claim.namespace).await? else {
            return self.create_lease(claim, now).await;
        };
        let holder = wire.lock();
        if let Some(row) = &holder
            && !(claim.adopt && is_adoptable(row, claim))
        {
            return Err(LeaseError::Held(Box::new(row.clone())));
        }
        let body = lease_body(claim, &wire.metadata.resource_version, now, wire.spec.lease_transitions + 1);
        self.write_lease(claim.clone(), &body, ApiRequest::put, (holder, now)).await
    }

    async fn create_lease(&self, claim: &LeaseClaim, now: Stamp) -> Result<HeldLease, LeaseError> {
        let mut body = lease_body(claim, "", now, 0);
        if let Some(metadata) = body["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        self.write_lease(claim.clone(), &body, ApiRequest::post, (None, now)).await
    }

    /// Creates or replaces the lease. If another writer wins the race, the error identifies the new holder.
    async fn write_lease(
        &self,
        claim: LeaseClaim,
        body: &Value,
        build_request: fn(&'static str, &'static str, String, &Value) -> ApiRequest,
        (adopted, since): (Option<LeaseRow>, Stamp),
    ) -> Result<HeldLease, LeaseError> {
        let is_new = body["metadata"].get("resourceVersion").is_none();
        let mut url = leases_path(&claim.namespace);
        if !is_new {
            url.push_str("/pitstop");
        }
        let request =
            build_request("acquire the maintenance lock", "", url, body).query("fieldManager", FIELD_MANAGER);
        match self.inner.execute(&request).await {
            Ok(response) => {
                let wire: LeaseWire = decode(&request, &response.body)?;
                let (uid, version) = (wire.metadata.uid.into(), wire.metadata.resource_version.into());
                Ok(HeldLease {
                    claim,
                    adopted,
                    since,
                    handover_requested_by: None,
                    uid,
                    resource_version: version,
                })
            }
            // A 409 means either a concurrent update or that the lease already exists.
            Err(error) if error.kind == FailureKind::Conflict => {
                match self.fetch_lease(&claim.namespace).await? {
                    Some(row) => Err(LeaseError::Held(Box::new(row))),
                    None => Err(LeaseError::Failed(error)),
                }
            }
            Err(error) => Err(LeaseError::Failed(error)),
        }
    }

    /// Renews the lease and records the current step on it. Also updates `held` with any handover request.
    pub async fn renew_lease(
        &self,
        held: &mut HeldLease,
        step: &str,
        permit: &Permit,
    ) -> Result<(), LeaseError> {
        permit.check(&Change::TakeLock).map_err(Error::from)?;
        step.clone_into(&mut held.claim.step);
        let body = json!({
            "metadata": {
                "uid": held.uid, "resourceVersion": held.resource_version,
                "annotations": {lease_step::STEP: step, lease_step::FAILURE_NOTE: null},
            },
            "spec": {"renewTime": clock::rfc3339_micro(clock::now())},
        });
        self.patch_lease(held, "renew the maintenance lock", &body).await
    }

    /// Releases the lease. With a `failure_note`, it instead stays held and is marked as left by a failed run.
    ///
    /// Releasing a lease that is already free or deleted succeeds, because the response to an earlier attempt may have
    /// been lost.
    pub async fn release_lease(
        &self,
        held: &HeldLease,
        failure_note: Option<&str>,
        permit: &Permit,
    ) -> Result<(), LeaseError> {
        permit.check(&Change::ReturnLock).map_err(Error::from)?;
        let body = match failure_note {
            Some(note) => json!({
                "metadata": {
                    "uid": held.uid, "resourceVersion": held.resource_version,
                    "annotations": {lease_step::FAILURE_NOTE: note, lease_step::WANTED_BY: null},
                },
                "spec": {"renewTime": clock::rfc3339_micro(clock::now())},
            }),
            None => release_patch(&held.uid, &held.resource_version),
        };
        match self.patch_lease(&mut held.clone(), "release the maintenance lock", &body).await {
            Err(LeaseError::Failed(error))
                if error.kind == FailureKind::NotFound && failure_note.is_none() =>
            {
                match self.fetch_lease(&held.claim.namespace).await? {
                    None => Ok(()),
                    Some(_) => Err(LeaseError::Failed(error)),
                }
            }
            result => result,
        }
    }

    /// Clears a lease left by another run, provided that it still matches `observed`. The caller must have verified
    /// that it is no longer being renewed.
    pub async fn clear_lease(
        &self,
        namespace: &str,
        observed: &LeaseRow,
        permit: &Permit,
    ) -> Result<(), LeaseError> {
        permit.check(&Change::ClearLock).map_err(Error::from)?;
        let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(()) };
        match wire.lock() {
            None => return Ok(()),
            Some(row) if !row.is_unchanged_since(observed) => return Err(LeaseError::Held(Box::new(row))),
            Some(_) => {}
        }
        let body = release_patch(&wire.metadata.uid, &wire.metadata.resource_version);
        let url = format!("{}/pitstop", leases_path(namespace));
        let request = ApiRequest::merge_patch("clear the maintenance lock", "", url, &body);
        self.inner.execute(&request).await?;
        Ok(())
    }

    /// Requests that the lease holder hand over `run`. The holder sees the request at its next renewal.
    pub async fn request_handover(
        &self,
        run: &RunId,
        requester: &str,
        permit: &Permit,
    ) -> Result<(), LeaseError> {
        permit.check(&Change::TakeLock).map_err(Error::from)?;
        let namespace = self.maintenance_namespace();
        let mut attempts = 0;
        loop {
            attempts += 1;
            let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(()) };
            match wire.lock() {
                Some(row) if row.run.as_ref() != Some(run) => return Err(LeaseError::Held(Box::new(row))),
                None => return Ok(()),
                Some(_) => {}
            }
            let body = json!({"metadata": {
                "uid": wire.metadata.uid, "resourceVersion": wire.metadata.resource_version,
                "annotations": {lease_step::WANTED_BY: requester},
            }});
            let url = format!("{}/pitstop", leases_path(namespace));
            let request = ApiRequest::merge_patch("request a run handover via Lease", LEASE_NAME, url, &body);
            match self.inner.execute(&request).await {
                // The lease was renewed concurrently, so read it again.
                Err(error) if error.kind == FailureKind::Conflict && attempts < MAX_HANDOVER_ATTEMPTS => {}
                result => return result.map(drop).map_err(LeaseError::Failed),
            }
        }
    }

    /// Patches the lease at the version last written. After a conflict, retries once if this process still holds it.
    async fn patch_lease(
        &self,
        held: &mut HeldLease,
        op: &'static str,
        body: &Value,
    ) -> Result<(), LeaseError> {
        let url = format!("{}/pitstop", leases_path(&held.claim.namespace));
        let mut body = body.clone();
        let mut is_retry = false;
        loop {
            let request = ApiRequest::merge_patch(op, "", url.clone(), &body);
            let request = request.with_fixed_timeout(RENEW_TIMEOUT).with_hedge_delay(Some(READ_HEDGE_DELAY));
            let error = match self.inner.execute(&request).await {
                Ok(response) => {
                    let wire: LeaseWire = decode(&request, &response.body)?;
                    held.handover_requested_by = wire.handover_requester();
                    held.resource_version = wire.metadata.resource_version.into();
                    return Ok(());
                }
                Err(error) => error,
            };
            // A UID mismatch is reported as 422.
            if !matches!(error.kind, FailureKind::Conflict | FailureKind::Refused) || is_retry {
                return Err(LeaseError::Failed(error));
            }
            let found = self.fetch_lease_object(&held.claim.namespace).await?;
            let row = found.as_ref().and_then(LeaseWire::lock);
            match (found, row) {
                // Another process may hold the lease for the same run.
                (_, Some(row))
                    if row.run.as_ref() != Some(&held.claim.run) || row.since != Some(held.since) =>
                {
                    return Err(LeaseError::Held(Box::new(row)));
                }
                (Some(found), Some(_)) if found.metadata.uid == held.uid => {
                    body["metadata"]["resourceVersion"] = found.metadata.resource_version.as_str().into();
                    is_retry = true;
                }
                _ => {
                    let error = Error { kind: FailureKind::NotFound, ..error };
                    return Err(LeaseError::Failed(
                        error.because("the lock has since been deleted or released"),
                    ));
                }
            }
        }
    }

    /// Fetches the current holder of the maintenance lease, or `None` if it is free.
    pub async fn fetch_lease(&self, namespace: &str) -> Result<Option<LeaseRow>, Error> {
        Ok(self.fetch_lease_object(namespace).await?.and_then(|wire| wire.lock()))
    }

    async fn fetch_lease_object(&self, namespace: &str) -> Result<Option<LeaseWire>, Error> {
        let request =
            ApiRequest::get("read the maintenance lock", "", format!("{}/pitstop", leases_path(namespace)));
        ignore_not_found(self.inner.fetch(&request).await)
    }
}

/// Returns whether the lease was left by a failed run, or has not been renewed since the claim observed it.
fn is_adoptable(row: &LeaseRow, claim: &LeaseClaim) -> bool {
    row.failure_note.is_some()
        || claim.observed.as_ref().is_some_and(|observed| row.is_unchanged_since(observed))
}

fn release_patch(uid: &str, version: &str) -> Value {
    let annotations = json!({
        lease_step::RUN: null, lease_step::STEP: null, lease_step::NODE: null, lease_step::FAILURE_NOTE: null,
        lease_step::WANTED_BY: null,
    });
    json!({
        "metadata": {"uid": uid, "resourceVersion": version, "annotations": annotations},
        "spec": {"holderIdentity": null, "acquireTime": null, "renewTime": null},
    })
}

fn lease_body(claim: &LeaseClaim, version: &str, now: Stamp, transitions: i64) -> Value {
    let mut annotations = json!({lease_step::RUN: claim.run.0, lease_step::STEP: claim.step});
    if let Some(node) = &claim.node {
        annotations[lease_step::NODE] = json!(node.0);
    }
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": LEASE_NAME, "namespace": claim.namespace, "resourceVersion": version, "annotations": annotations,
        },
        "spec": {
            "holderIdentity": claim.holder,
            "leaseDurationSeconds": claim.duration.as_secs().max(1),
            "acquireTime": clock::rfc3339_micro(now),
            "renewTime": clock::rfc3339_micro(now),
            "leaseTransitions": transitions,
        },
    })
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
