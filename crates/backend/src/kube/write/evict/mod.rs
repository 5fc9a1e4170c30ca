//! Evicts and deletes pods with a UID precondition, preserving the details of the server's response.

mod dry_run;

pub use dry_run::SentDryRuns;

use crate::kube::client::request::{ApiRequest, WRITE_HEDGE_DELAY, core_path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::{Cluster, Eviction, RefusalClass};
use crate::{Error, Result};
use pitstop_domain::{Change, FailureKind, NodeName, Permit, PodKey};
use serde_json::{Value, json};

/// Returns the `DeleteOptions` of a removal. The UID is always a precondition. The resource version changes
/// with every status update, so callers only add it if the exact state matters.
fn delete_options(pod: &PodKey, grace_period: Option<i64>) -> Value {
    let mut options = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": pod.uid}});
    if let Some(seconds @ 0..) = grace_period {
        options["gracePeriodSeconds"] = seconds.into();
    }
    options
}

/// Returns the body of `POST …/pods/NAME/eviction`.
fn eviction_body(pod: &PodKey, grace_period: Option<i64>) -> Value {
    json!({
        "apiVersion": "policy/v1",
        "kind": "Eviction",
        "metadata": {"name": pod.name, "namespace": pod.namespace},
        "deleteOptions": delete_options(pod, grace_period),
    })
}

impl Cluster {
    /// Returns a handle that sends no duplicate of a stalled eviction or deletion, for a caller that must check the
    /// cluster again first.
    #[must_use]
    pub fn removing_once(&self) -> Self {
        Self { removes_once: true, ..self.clone() }
    }

    /// Requests the eviction of the pod with this UID. A negative or absent `grace_period` uses the pod's
    /// own.
    pub async fn evict(
        &self,
        pod: &PodKey,
        node: &NodeName,
        grace_period: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction> {
        permit.check(&Change::Evict { node: Some(node.clone()), pod: pod.clone() })?;
        let url = core_path(&pod.namespace, &["pods", &pod.name, "eviction"]);
        let request = ApiRequest::post("evict", pod, url, &eviction_body(pod, grace_period));
        self.remove(pod, request.with_hedge_delay(WRITE_HEDGE_DELAY)).await
    }

    /// Deletes the pod with this UID, bypassing its PDB like `--disable-eviction`.
    pub async fn delete_pod(
        &self,
        pod: &PodKey,
        node: &NodeName,
        grace_period: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction> {
        self.delete(pod, node, &delete_options(pod, grace_period), permit).await
    }

    /// Deletes a pod only if its UID and resource version are unchanged, so that a pod that has since become
    /// Ready is spared.
    pub async fn delete_pod_if_unchanged(
        &self,
        pod: &PodKey,
        version: &str,
        node: &NodeName,
        grace: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction> {
        let mut options = delete_options(pod, grace);
        options["preconditions"]["resourceVersion"] = version.into();
        self.delete(pod, node, &options, permit).await
    }

    async fn delete(
        &self,
        pod: &PodKey,
        node: &NodeName,
        options: &Value,
        permit: &Permit,
    ) -> Result<Eviction> {
        permit.check(&Change::Delete { node: Some(node.clone()), pod: pod.clone(), why: String::new() })?;
        let url = core_path(&pod.namespace, &["pods", &pod.name]);
        self.remove(pod, ApiRequest::delete("delete pod", pod, url, options)).await
    }

    /// Sends an eviction or deletion. After a 404 or 409, fetches the pod to determine whether it is gone or
    /// was replaced.
    async fn remove(&self, pod: &PodKey, mut request: ApiRequest) -> Result<Eviction> {
        request.eviction = Some(pod.clone());
        request.is_retried_by_caller = true;
        request.fails_if_stalled = self.removes_once;

        let Err(error) = self.inner.execute(&request).await else { return Ok(Eviction::Accepted) };
        if !matches!(error.kind, FailureKind::NotFound | FailureKind::Conflict) {
            return Err(error);
        }

        let url = core_path(&pod.namespace, &["pods", &pod.name]);
        let is_replaced = |uid: &str| !uid.is_empty() && uid != pod.uid.as_str();
        match self.get_opt::<KubeObject>("read pod", pod, url).await {
            Ok(None) => Ok(Eviction::Gone),
            Ok(Some(found)) if error.kind == FailureKind::Conflict && is_replaced(&found.metadata.uid) => {
                let error = error.because("replaced by a new pod with the same name");
                Err(Error { refusal: Some(RefusalClass::Replaced), ..error })
            }
            _ => Err(error),
        }
    }
}

#[cfg(test)]
mod tests;
