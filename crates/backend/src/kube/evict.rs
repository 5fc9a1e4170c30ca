//! Evicts and deletes pods with a UID precondition, preserving the details of the server's response.

use super::request::{ApiRequest, WRITE_HEDGE_DELAY, path};
use super::{Cluster, Eviction, RefusalClass};
use crate::Error;
use crate::error::ignore_not_found;
use pitstop_domain::{Change, FailureKind, NodeName, Permit, PodKey};
use serde::{Deserialize, Serialize};

/// The body of `POST …/pods/NAME/eviction` (`policy/v1`).
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct EvictionBody<'a> {
    api_version: &'static str,
    kind: &'static str,
    metadata: EvictedPod<'a>,
    delete_options: DeleteOptions<'a>,
}

#[derive(Debug, Serialize)]
struct EvictedPod<'a> {
    name: &'a str,
    namespace: &'a str,
}

/// The `DeleteOptions` of a removal. The UID is always a precondition. The resource version changes with every status
/// update, so it is only set if the exact state matters.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct DeleteOptions<'a> {
    api_version: &'static str,
    kind: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    grace_period_seconds: Option<i64>,
    preconditions: Preconditions<'a>,
}

#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
struct Preconditions<'a> {
    uid: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    resource_version: Option<&'a str>,
}

impl<'a> DeleteOptions<'a> {
    fn new(pod: &'a PodKey, grace_period: Option<i64>) -> Self {
        Self {
            api_version: "v1",
            kind: "DeleteOptions",
            grace_period_seconds: grace_period.filter(|seconds| *seconds >= 0),
            preconditions: Preconditions { uid: &pod.uid, resource_version: None },
        }
    }
}

impl<'a> EvictionBody<'a> {
    fn new(pod: &'a PodKey, grace_period: Option<i64>) -> Self {
        Self {
            api_version: "policy/v1",
            kind: "Eviction",
            metadata: EvictedPod { name: &pod.name, namespace: &pod.namespace },
            delete_options: DeleteOptions::new(pod, grace_period),
        }
    }
}

fn delete_change(pod: &PodKey, node: &NodeName) -> Change {
    Change::Delete { node: Some(node.clone()), pod: pod.clone(), why: String::new() }
}

impl Cluster {
    /// Requests the eviction of the pod with this UID. A negative or absent `grace_period` uses the pod's own.
    pub async fn evict(
        &self,
        pod: &PodKey,
        node: &NodeName,
        grace_period: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        permit.check(&Change::Evict { node: Some(node.clone()), pod: pod.clone() })?;
        let url = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name, "eviction"]);
        let request = ApiRequest::post("evict", pod.to_string(), url, &EvictionBody::new(pod, grace_period));
        let mut request = request.with_hedge_delay(Some(WRITE_HEDGE_DELAY));
        request.eviction = Some(pod.clone());
        self.interpret_removal(pod, self.inner.execute(&request).await.map(drop)).await
    }

    /// Deletes the pod with this UID, bypassing its PDB like `--disable-eviction`.
    pub async fn delete_pod(
        &self,
        pod: &PodKey,
        node: &NodeName,
        grace_period: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        permit.check(&delete_change(pod, node))?;
        let url = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let mut request =
            ApiRequest::delete("delete pod", pod.to_string(), url, &DeleteOptions::new(pod, grace_period));
        request.eviction = Some(pod.clone());
        self.interpret_removal(pod, self.inner.execute(&request).await.map(drop)).await
    }

    /// Deletes a pod only if its UID and resource version are unchanged, so that a pod that has since become Ready is
    /// spared.
    pub async fn delete_pod_if_unchanged(
        &self,
        pod: &PodKey,
        version: &str,
        node: &NodeName,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        permit.check(&delete_change(pod, node))?;
        let mut options = DeleteOptions::new(pod, None);
        options.preconditions.resource_version = Some(version);
        let url = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let mut request = ApiRequest::delete("delete pod", pod.to_string(), url, &options);
        request.eviction = Some(pod.clone());
        self.interpret_removal(pod, self.inner.execute(&request).await.map(drop)).await
    }

    /// Interprets the result of a removal. After a 404 or 409, fetches the pod to determine whether it is gone or was
    /// replaced.
    async fn interpret_removal(&self, pod: &PodKey, result: Result<(), Error>) -> Result<Eviction, Error> {
        let error = match result {
            Ok(()) => return Ok(Eviction::Accepted),
            Err(error) if matches!(error.kind, FailureKind::NotFound | FailureKind::Conflict) => error,
            Err(error) => return Err(error),
        };
        match (error.kind, self.fetch_pod_uid(pod).await) {
            (_, Ok(None)) => Ok(Eviction::Gone),
            (FailureKind::Conflict, Ok(Some(uid))) if uid != pod.uid => {
                let mut error = error.because("replaced by a new pod with the same name");
                error.refusal = Some(RefusalClass::Replaced);
                Err(error)
            }
            _ => Err(error),
        }
    }

    /// Fetches the UID of the pod with this name, or `None` if it does not exist.
    async fn fetch_pod_uid(&self, pod: &PodKey) -> Result<Option<String>, Error> {
        #[derive(Deserialize)]
        struct PodMetadataWire {
            metadata: UidWire,
        }
        #[derive(Deserialize)]
        struct UidWire {
            uid: String,
        }
        let url = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let request = ApiRequest::get("read pod", pod.to_string(), url);
        ignore_not_found(self.inner.fetch::<PodMetadataWire>(&request).await.map(|wire| wire.metadata.uid))
    }
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
