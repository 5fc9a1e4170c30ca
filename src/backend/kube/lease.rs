//! The maintenance lock, implemented as a `coordination.k8s.io` Lease named `pitstop`. Every write is conditional on
//! the resource version that was read.
//!
//! Clocks may differ between machines, so a holder's liveness is not inferred from timestamps. As in client-go's leader
//! election, a caller must observe `renewTime` unchanged for a full lease duration before taking over or clearing the
//! lease, unless a failed run marked it. Takeover is never implicit: the claim must request it.

use super::answer::decode;
use super::request::{ApiRequest, LATE, path};
use super::rows::{LeaseWire, MANAGER, lease_step};
use super::{Cluster, LeaseClaim, LeaseHeld, LeaseRefused};
use crate::backend::clock;
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::ids::RunId;
use crate::domain::lock::LeaseRow;
use crate::domain::report::FailureKind;
use crate::domain::time::Stamp;
use serde_json::{Value, json};
use std::time::Duration;

/// The name of the maintenance Lease.
pub(super) const NAME: &str = "pitstop";

/// The timeout for a renewal. A slower one is abandoned, so that it can be retried before the lease expires.
const RENEWAL: Duration = Duration::from_secs(10);

/// The namespace of the kubelets' heartbeat Leases.
pub(super) const BEATS: &str = "kube-node-lease";

/// Returns the API path of the Leases in a namespace.
pub(super) fn leases(namespace: &str) -> String {
    path(&["apis", "coordination.k8s.io", "v1", "namespaces", namespace, "leases"])
}

impl From<Error> for LeaseRefused {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

impl Cluster {
    /// Acquires the maintenance lease if it is free.
    ///
    /// A lease that is stale or left by a failed run is only taken over if `claim.adopt` is set. A matching run ID is
    /// not sufficient, because another user may have resumed that run.
    pub async fn lease_take(&self, claim: &LeaseClaim, permit: &Permit) -> Result<LeaseHeld, LeaseRefused> {
        permit.check(&Change::TakeLock).map_err(Error::from)?;
        let now = clock::now();
        let Some(found) = self.lease(&claim.namespace).await? else {
            return self.create(claim, now).await;
        };
        let present = found.lock();
        if let Some(row) = &present
            && !(claim.adopt && may_be_adopted(row, claim))
        {
            return Err(LeaseRefused::Held(Box::new(row.clone())));
        }
        let body = body(claim, &found.metadata.resource_version, now, found.spec.lease_transitions + 1);
        self.write(claim.clone(), &body, ApiRequest::put, (present, now)).await
    }

    async fn create(&self, claim: &LeaseClaim, now: Stamp) -> Result<LeaseHeld, LeaseRefused> {
        let mut body = body(claim, "", now, 0);
        if let Some(metadata) = body["metadata"].as_object_mut() {
            metadata.remove("resourceVersion");
        }
        self.write(claim.clone(), &body, ApiRequest::post, (None, now)).await
    }

    /// Creates or replaces the lease. If another writer wins the race, the error identifies the new holder.
    async fn write(
        &self,
        claim: LeaseClaim,
        body: &Value,
        verb: fn(&'static str, &'static str, String, &Value) -> ApiRequest,
        (adopted, since): (Option<LeaseRow>, Stamp),
    ) -> Result<LeaseHeld, LeaseRefused> {
        let is_new = body["metadata"].get("resourceVersion").is_none();
        let mut to = leases(&claim.namespace);
        if !is_new {
            to.push_str("/pitstop");
        }
        let ask = verb("take the maintenance lease", NAME, to, body).query("fieldManager", MANAGER);
        match self.inner.ask(&ask).await {
            Ok(answer) => {
                let wire: LeaseWire = decode(&ask, &answer.body)?;
                let (uid, version) = (wire.metadata.uid.into(), wire.metadata.resource_version.into());
                Ok(LeaseHeld { claim, adopted, since, wanted_by: None, uid, version })
            }
            // A 409 means either a concurrent update or that the lease already exists.
            Err(error) if error.kind == FailureKind::Conflict => {
                match self.lease_read(&claim.namespace).await? {
                    Some(row) => Err(LeaseRefused::Held(Box::new(row))),
                    None => Err(LeaseRefused::Failed(error)),
                }
            }
            Err(error) => Err(LeaseRefused::Failed(error)),
        }
    }

    /// Renews the lease and records the current step on it. Also updates `held` with any handover request.
    pub async fn lease_renew(
        &self,
        held: &mut LeaseHeld,
        step: &str,
        permit: &Permit,
    ) -> Result<(), LeaseRefused> {
        permit.check(&Change::TakeLock).map_err(Error::from)?;
        step.clone_into(&mut held.claim.step);
        let body = json!({
            "metadata": {
                "uid": held.uid, "resourceVersion": held.version,
                "annotations": {lease_step::STEP: step, lease_step::FAILURE_NOTE: null},
            },
            "spec": {"renewTime": clock::rfc3339_micro(clock::now())},
        });
        self.change(held, "renew the maintenance lease", &body).await
    }

    /// Releases the lease. With a `failure_note`, it instead stays held and is marked as left by a failed run.
    ///
    /// Releasing a lease that is already free or deleted succeeds, because the response to an earlier attempt may have
    /// been lost.
    pub async fn lease_release(
        &self,
        held: &LeaseHeld,
        failure_note: Option<&str>,
        permit: &Permit,
    ) -> Result<(), LeaseRefused> {
        permit.check(&Change::ReturnLock).map_err(Error::from)?;
        let body = match failure_note {
            Some(words) => json!({
                "metadata": {
                    "uid": held.uid, "resourceVersion": held.version,
                    "annotations": {lease_step::FAILURE_NOTE: words, lease_step::WANTED_BY: null},
                },
                "spec": {"renewTime": clock::rfc3339_micro(clock::now())},
            }),
            None => given_back(&held.uid, &held.version),
        };
        match self.change(&mut held.clone(), "release the maintenance lease", &body).await {
            Err(LeaseRefused::Failed(error))
                if error.kind == FailureKind::NotFound && failure_note.is_none() =>
            {
                match self.lease_read(&held.claim.namespace).await? {
                    None => Ok(()),
                    Some(_) => Err(LeaseRefused::Failed(error)),
                }
            }
            changed => changed,
        }
    }

    /// Clears a lease left by another run, provided that it still matches `observed`. The caller must have verified
    /// that it is no longer being renewed.
    pub async fn lease_clear(
        &self,
        namespace: &str,
        seen: &LeaseRow,
        permit: &Permit,
    ) -> Result<(), LeaseRefused> {
        permit.check(&Change::ClearLock).map_err(Error::from)?;
        let Some(found) = self.lease(namespace).await? else { return Ok(()) };
        match found.lock() {
            None => return Ok(()),
            Some(row) if !row.is_still(seen) => return Err(LeaseRefused::Held(Box::new(row))),
            Some(_) => {}
        }
        let body = given_back(&found.metadata.uid, &found.metadata.resource_version);
        let to = format!("{}/pitstop", leases(namespace));
        let ask = ApiRequest::merge("clear the maintenance lease", NAME, to, &body);
        self.inner.ask(&ask).await?;
        Ok(())
    }

    /// Requests that the lease holder hand over `run`. The holder sees the request at its next renewal.
    pub async fn lease_ask(&self, run: &RunId, who: &str, permit: &Permit) -> Result<(), LeaseRefused> {
        permit.check(&Change::TakeLock).map_err(Error::from)?;
        let namespace = self.maintenance_namespace();
        loop {
            let Some(found) = self.lease(namespace).await? else { return Ok(()) };
            match found.lock() {
                Some(row) if row.run.as_ref() != Some(run) => return Err(LeaseRefused::Held(Box::new(row))),
                None => return Ok(()),
                Some(_) => {}
            }
            let body = json!({"metadata": {
                "uid": found.metadata.uid, "resourceVersion": found.metadata.resource_version,
                "annotations": {lease_step::WANTED_BY: who},
            }});
            let to = format!("{}/pitstop", leases(namespace));
            let ask = ApiRequest::merge("ask for the run", NAME, to, &body);
            match self.inner.ask(&ask).await {
                // The lease was renewed concurrently, so read it again.
                Err(error) if error.kind == FailureKind::Conflict => {}
                asked => return asked.map(drop).map_err(LeaseRefused::Failed),
            }
        }
    }

    /// Patches the lease at the version last written. After a conflict, retries once if this process still holds it.
    async fn change(&self, held: &mut LeaseHeld, op: &'static str, body: &Value) -> Result<(), LeaseRefused> {
        let to = format!("{}/pitstop", leases(&held.claim.namespace));
        let mut body = body.clone();
        let mut is_second = false;
        loop {
            let ask = ApiRequest::merge(op, NAME, to.clone(), &body);
            let ask = ask.within(RENEWAL).patient(Some(LATE));
            let error = match self.inner.ask(&ask).await {
                Ok(answer) => {
                    let wire: LeaseWire = decode(&ask, &answer.body)?;
                    held.wanted_by = wire.wanted_by();
                    held.version = wire.metadata.resource_version.into();
                    return Ok(());
                }
                Err(error) => error,
            };
            // A UID mismatch is reported as 422.
            if !matches!(error.kind, FailureKind::Conflict | FailureKind::Refused) || is_second {
                return Err(LeaseRefused::Failed(error));
            }
            let found = self.lease(&held.claim.namespace).await?;
            let row = found.as_ref().and_then(LeaseWire::lock);
            match (found, row) {
                // Another process may hold the lease for the same run.
                (_, Some(row))
                    if row.run.as_ref() != Some(&held.claim.run) || row.since != Some(held.since) =>
                {
                    return Err(LeaseRefused::Held(Box::new(row)));
                }
                (Some(found), Some(_)) if found.metadata.uid == held.uid => {
                    body["metadata"]["resourceVersion"] = found.metadata.resource_version.as_str().into();
                    is_second = true;
                }
                _ => {
                    let error = Error { kind: FailureKind::NotFound, ..error };
                    return Err(LeaseRefused::Failed(
                        error.because("the lease was removed or given back meanwhile"),
                    ));
                }
            }
        }
    }

    /// Fetches the current holder of the maintenance lease, or `None` if it is free.
    pub async fn lease_read(&self, namespace: &str) -> Result<Option<LeaseRow>, Error> {
        Ok(self.lease(namespace).await?.and_then(|wire| wire.lock()))
    }

    async fn lease(&self, namespace: &str) -> Result<Option<LeaseWire>, Error> {
        let ask =
            ApiRequest::get("read the maintenance lease", NAME, format!("{}/pitstop", leases(namespace)));
        ignore_not_found(self.inner.fetch(&ask).await)
    }
}

/// Returns whether the lease was left by a failed run, or has not been renewed since the claim observed it.
fn may_be_adopted(row: &LeaseRow, claim: &LeaseClaim) -> bool {
    row.failure_note.is_some() || claim.watched.as_ref().is_some_and(|seen| row.is_still(seen))
}

fn given_back(uid: &str, version: &str) -> Value {
    let notes = json!({
        lease_step::RUN: null, lease_step::STEP: null, lease_step::NODE: null, lease_step::FAILURE_NOTE: null,
        lease_step::WANTED_BY: null,
    });
    json!({
        "metadata": {"uid": uid, "resourceVersion": version, "annotations": notes},
        "spec": {"holderIdentity": null, "acquireTime": null, "renewTime": null},
    })
}

fn body(claim: &LeaseClaim, version: &str, now: Stamp, transitions: i64) -> Value {
    let mut annotations = json!({lease_step::RUN: claim.run.0, lease_step::STEP: claim.step});
    if let Some(node) = &claim.node {
        annotations[lease_step::NODE] = json!(node.0);
    }
    json!({
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": {
            "name": NAME, "namespace": claim.namespace, "resourceVersion": version, "annotations": annotations,
        },
        "spec": {
            "holderIdentity": claim.holder,
            "leaseDurationSeconds": claim.lasts.as_secs().max(1),
            "acquireTime": clock::rfc3339_micro(now),
            "renewTime": clock::rfc3339_micro(now),
            "leaseTransitions": transitions,
        },
    })
}

#[cfg(test)]
#[path = "lease_tests.rs"]
mod tests;
