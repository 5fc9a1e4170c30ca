//! The maintenance lock, implemented as a `coordination.k8s.io` Lease named `pitstop`. Every write is
//! conditional on the resource version that was read.
//!
//! Clocks may differ between machines, so a holder's liveness is not inferred from timestamps. As in
//! client-go's leader election, a caller must observe `renewTime` unchanged for a full lease duration before
//! taking over or clearing the lease, unless a failed run marked it. Takeover is never implicit: the claim
//! must request it.

use super::aborts::ABORTED_ANNOTATION;
use crate::kube::client::request::{ApiRequest, READ_HEDGE_DELAY, path};
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::client::watch::ListScope;
use crate::kube::rows::{FIELD_MANAGER, LeaseWire, lease_step};
use crate::kube::{Cluster, HeldLease, LeaseClaim, LeaseError};
use crate::{Error, Result, clock};
use pitstop_domain::run::roll::brakes::{PAUSE_ANNOTATION, RUN_PAUSE_ANNOTATION};
use pitstop_domain::{Change, Failure, FailureKind, LeaseRow, Permit, RunId, Stamp};
use serde_json::{Value, json};
use std::time::Duration;

/// The name of the maintenance Lease.
pub(in crate::kube) const LEASE_NAME: &str = "pitstop";

const ACQUIRE: &str = "acquire the maintenance lock";

/// The timeout for a renewal. A slower one is abandoned, so that it can be retried before the lease expires.
const RENEW_TIMEOUT: Duration = Duration::from_secs(10);

/// The namespace of the kubelets' heartbeat Leases.
pub(in crate::kube) const NODE_LEASE_NAMESPACE: &str = "kube-node-lease";

/// Returns the API path of the Leases in a namespace.
pub(in crate::kube) fn leases_path(namespace: &str) -> String {
    path(&["apis", "coordination.k8s.io", "v1", "namespaces", namespace, "leases"])
}

pub(super) fn lease_path(namespace: &str) -> String {
    format!("{}/{LEASE_NAME}", leases_path(namespace))
}

/// Returns the scope for watching the maintenance Lease.
pub(in crate::kube) fn lock_scope(namespace: &str) -> ListScope {
    ListScope::new("read the maintenance lock", "watch the maintenance lock", leases_path(namespace))
        .fields(format!("metadata.name={LEASE_NAME}"))
}

impl From<Failure> for LeaseError {
    fn from(failure: Failure) -> Self {
        Self::Failed(failure.into())
    }
}

impl From<Error> for LeaseError {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Cluster {
    /// Acquires the maintenance lease if it is free.
    ///
    /// A lease that is stale or left by a failed run is only taken over if `claim.adopt` is set. A matching
    /// run ID is not sufficient, because another user may have resumed that run.
    pub async fn acquire_lease(&self, claim: &LeaseClaim, permit: &Permit) -> Result<HeldLease, LeaseError> {
        permit.check(&Change::TakeLock)?;
        let found = self.fetch_lease_object(&claim.namespace).await?;
        let is_missing = found.is_none();
        match self.write_claim(claim, found).await {
            // The user may be allowed to create only this Lease. An apply has no precondition, so it sets no
            // holder.
            Err(LeaseError::Failed(error)) if is_missing && error.kind == FailureKind::Forbidden => {
                let body = json!({"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": {"name": LEASE_NAME}});
                let request = ApiRequest::apply(ACQUIRE, "", lease_path(&claim.namespace), &body);
                match self.fetch(&request).await {
                    Ok(created) => self.write_claim(claim, Some(created)).await,
                    Err(other) => {
                        Err(if other.kind == FailureKind::Forbidden { error } else { other }.into())
                    }
                }
            }
            result => result,
        }
    }

    /// Makes `claim` the holder, provided that the lease is still as `found`.
    async fn write_claim(
        &self,
        claim: &LeaseClaim,
        found: Option<LeaseWire>,
    ) -> Result<HeldLease, LeaseError> {
        let op = ACQUIRE;
        let since = clock::now();
        let adopted = found.as_ref().and_then(LeaseWire::lock);
        if let Some(row) = &adopted
            && !(claim.adopt && is_adoptable(row, claim))
        {
            return Err(LeaseError::Held(Box::new(row.clone())));
        }

        let request = if let Some(wire) = found {
            let mut body = lease_body(claim, since, wire.spec.lease_transitions + 1);
            body["metadata"]["resourceVersion"] = wire.metadata.resource_version.as_str().into();
            // A pause and the aborts outlast the runs that hold the lock. An approval does not.
            for key in [PAUSE_ANNOTATION, ABORTED_ANNOTATION] {
                if let Some(value) = wire.metadata.annotations.get(key) {
                    body["metadata"]["annotations"][key] = value.as_str().into();
                }
            }
            if let Some(value) = wire.metadata.labels.get(PAUSE_ANNOTATION) {
                body["metadata"]["labels"][PAUSE_ANNOTATION] = value.into();
            }
            ApiRequest::put(op, "", lease_path(&claim.namespace), &body)
        } else {
            ApiRequest::post(op, "", leases_path(&claim.namespace), &lease_body(claim, since, 0))
        };

        match self.fetch::<LeaseWire>(&request.query("fieldManager", FIELD_MANAGER)).await {
            Ok(LeaseWire { metadata, .. }) => {
                let claim = claim.clone();
                let uid = metadata.uid.into();
                let resource_version = metadata.resource_version.into();
                Ok(HeldLease { claim, adopted, since, handover_requested_by: None, uid, resource_version })
            }
            // A 409 means either a concurrent update or that the lease already exists. Identify the new
            // holder.
            Err(error) if error.kind == FailureKind::Conflict => {
                let holder = self.fetch_lease(&claim.namespace).await?;
                Err(holder.map_or(LeaseError::Failed(error), |row| LeaseError::Held(Box::new(row))))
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
        permit.check(&Change::TakeLock)?;
        step.clone_into(&mut held.claim.step);
        let body = renewal_patch(held, &json!({lease_step::STEP: step, lease_step::FAILURE_NOTE: null}));
        self.patch_lease(held, "renew the maintenance lock", &body).await
    }

    /// Releases the lease. With a `failure_note`, it instead stays held and is marked as left by a failed
    /// run.
    ///
    /// Releasing a lease that is already free or deleted succeeds, because the response to an earlier attempt
    /// may have been lost.
    pub async fn release_lease(
        &self,
        held: &HeldLease,
        failure_note: Option<&str>,
        permit: &Permit,
    ) -> Result<(), LeaseError> {
        permit.check(&Change::ReturnLock)?;
        let body = match failure_note {
            Some(note) => {
                renewal_patch(held, &json!({lease_step::FAILURE_NOTE: note, lease_step::WANTED_BY: null}))
            }
            None => release_patch(&held.uid, &held.resource_version),
        };

        let result = self.patch_lease(&mut held.clone(), "release the maintenance lock", &body).await;
        let is_gone =
            matches!(&result, Err(LeaseError::Failed(error)) if error.kind == FailureKind::NotFound);
        if is_gone && failure_note.is_none() && self.fetch_lease(&held.claim.namespace).await?.is_none() {
            return Ok(());
        }
        result
    }

    /// Clears a lease left by another run, provided that it still matches `observed`. The caller must have
    /// verified that it is no longer being renewed.
    pub async fn clear_lease(
        &self,
        namespace: &str,
        observed: &LeaseRow,
        permit: &Permit,
    ) -> Result<(), LeaseError> {
        permit.check(&Change::ClearLock)?;
        let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(()) };
        match wire.lock() {
            None => return Ok(()),
            Some(row) if !row.is_unchanged_since(observed) => return Err(LeaseError::Held(Box::new(row))),
            Some(_) => {}
        }
        let body = release_patch(&wire.metadata.uid, &wire.metadata.resource_version);
        let request = ApiRequest::merge_patch("clear the maintenance lock", "", lease_path(namespace), &body);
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
        permit.check(&Change::TakeLock)?;
        let namespace = self.maintenance_namespace();
        // A conflict means that the lease was renewed concurrently.
        let other_holder = retry_on_conflict(|| async {
            let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(None) };
            let holder = wire.lock();
            if holder.as_ref().is_none_or(|row| row.run.as_ref() != Some(run)) {
                return Ok(holder);
            }
            let body = json!({"metadata": {
                "uid": wire.metadata.uid, "resourceVersion": wire.metadata.resource_version,
                "annotations": {lease_step::WANTED_BY: requester},
            }});
            let op = "request a run handover via Lease";
            let url = lease_path(namespace);
            self.inner.execute(&ApiRequest::merge_patch(op, LEASE_NAME, url, &body)).await.map(|_| None)
        });
        other_holder.await?.map_or(Ok(()), |row| Err(LeaseError::Held(Box::new(row))))
    }

    /// Patches the lease at the version last written. After a conflict, retries once if this process still
    /// holds it.
    async fn patch_lease(
        &self,
        held: &mut HeldLease,
        op: &'static str,
        body: &Value,
    ) -> Result<(), LeaseError> {
        let mut body = body.clone();
        let mut is_retry = false;
        loop {
            let request = ApiRequest::merge_patch(op, "", lease_path(&held.claim.namespace), &body);
            let request = request.with_fixed_timeout(RENEW_TIMEOUT).with_hedge_delay(READ_HEDGE_DELAY);
            let error = match self.fetch::<LeaseWire>(&request).await {
                Ok(wire) => {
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
                    let error = error.because("the lock has since been deleted or released");
                    return Err(LeaseError::Failed(Error { kind: FailureKind::NotFound, ..error }));
                }
            }
        }
    }

    /// Fetches the current holder of the maintenance lease, or `None` if it is free.
    pub async fn fetch_lease(&self, namespace: &str) -> Result<Option<LeaseRow>> {
        Ok(self.fetch_lease_object(namespace).await?.and_then(|wire| wire.lock()))
    }

    pub(super) async fn fetch_lease_object(&self, namespace: &str) -> Result<Option<LeaseWire>> {
        self.get_opt("read the maintenance lock", "", lease_path(namespace)).await
    }
}

/// Returns whether the lease was left by a failed run, or has not been renewed since the claim observed it.
fn is_adoptable(row: &LeaseRow, claim: &LeaseClaim) -> bool {
    row.failure_note.is_some()
        || claim.observed.as_ref().is_some_and(|observed| row.is_unchanged_since(observed))
}

fn renewal_patch(held: &HeldLease, annotations: &Value) -> Value {
    json!({
        "metadata": {"uid": held.uid, "resourceVersion": held.resource_version, "annotations": annotations},
        "spec": {"renewTime": clock::rfc3339_micro(clock::now())},
    })
}

fn release_patch(uid: &str, version: &str) -> Value {
    let annotations = json!({
        lease_step::RUN: null, lease_step::STEP: null, lease_step::NODE: null, lease_step::FAILURE_NOTE: null,
        lease_step::WANTED_BY: null, RUN_PAUSE_ANNOTATION: null,
    });
    json!({
        "metadata": {"uid": uid, "resourceVersion": version, "annotations": annotations},
        "spec": {"holderIdentity": null, "acquireTime": null, "renewTime": null},
    })
}

fn lease_body(claim: &LeaseClaim, now: Stamp, transitions: i64) -> Value {
    let mut annotations = json!({lease_step::RUN: claim.run.0, lease_step::STEP: claim.step});
    if let Some(node) = &claim.node {
        annotations[lease_step::NODE] = json!(node.0);
    }

    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {"name": LEASE_NAME, "namespace": claim.namespace, "annotations": annotations},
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
mod tests;
