//! Evicts and deletes pods with a UID precondition, preserving the details of the server's response.

use super::request::{ApiRequest, LATE_CHANGE, path};
use super::{Cluster, Eviction, RefusalClass};
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::ids::{NodeName, PodKey};
use crate::domain::report::FailureKind;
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
    fn new(pod: &'a PodKey, grace: Option<i64>) -> Self {
        Self {
            api_version: "v1",
            kind: "DeleteOptions",
            grace_period_seconds: grace.filter(|seconds| *seconds >= 0),
            preconditions: Preconditions { uid: &pod.uid, resource_version: None },
        }
    }
}

impl<'a> EvictionBody<'a> {
    fn new(pod: &'a PodKey, grace: Option<i64>) -> Self {
        Self {
            api_version: "policy/v1",
            kind: "Eviction",
            metadata: EvictedPod { name: &pod.name, namespace: &pod.namespace },
            delete_options: DeleteOptions::new(pod, grace),
        }
    }
}

fn deletion(pod: &PodKey, node: &NodeName) -> Change {
    Change::Delete { node: Some(node.clone()), pod: pod.clone(), why: String::new() }
}

impl Cluster {
    /// Requests the eviction of the pod with this UID. A negative or absent `grace_period` uses the pod's own.
    pub async fn evict(
        &self,
        pod: &PodKey,
        node: &NodeName,
        grace: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        permit.check(&Change::Evict { node: Some(node.clone()), pod: pod.clone() })?;
        let to = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name, "eviction"]);
        let ask = ApiRequest::post("evict", pod.to_string(), to, &EvictionBody::new(pod, grace));
        let mut ask = ask.patient(Some(LATE_CHANGE));
        ask.eviction = Some(pod.clone());
        self.removed(pod, self.inner.ask(&ask).await.map(drop)).await
    }

    /// Deletes the pod with this UID, bypassing its PDB like `--disable-eviction`.
    pub async fn delete_pod(
        &self,
        pod: &PodKey,
        node: &NodeName,
        grace: Option<i64>,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        permit.check(&deletion(pod, node))?;
        let to = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let mut ask = ApiRequest::delete("delete pod", pod.to_string(), to, &DeleteOptions::new(pod, grace));
        ask.eviction = Some(pod.clone());
        self.removed(pod, self.inner.ask(&ask).await.map(drop)).await
    }

    /// Deletes a pod only if its UID and resource version are unchanged, so that a pod that has since become Ready is
    /// spared.
    pub async fn delete_pod_as_seen(
        &self,
        pod: &PodKey,
        version: &str,
        node: &NodeName,
        permit: &Permit,
    ) -> Result<Eviction, Error> {
        permit.check(&deletion(pod, node))?;
        let mut options = DeleteOptions::new(pod, None);
        options.preconditions.resource_version = Some(version);
        let to = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let mut ask = ApiRequest::delete("delete pod", pod.to_string(), to, &options);
        ask.eviction = Some(pod.clone());
        self.removed(pod, self.inner.ask(&ask).await.map(drop)).await
    }

    /// Interprets the result of a removal. After a 404 or 409, fetches the pod to determine whether it is gone or was
    /// replaced.
    async fn removed(&self, pod: &PodKey, answer: Result<(), Error>) -> Result<Eviction, Error> {
        let error = match answer {
            Ok(()) => return Ok(Eviction::Accepted),
            Err(error) if matches!(error.kind, FailureKind::NotFound | FailureKind::Conflict) => error,
            Err(error) => return Err(error),
        };
        match (error.kind, self.uid_of(pod).await) {
            (_, Ok(None)) => Ok(Eviction::Gone),
            (FailureKind::Conflict, Ok(Some(uid))) if uid != pod.uid => {
                let mut error = error.because("another pod has that name now");
                error.refusal = Some(RefusalClass::Replaced);
                Err(error)
            }
            _ => Err(error),
        }
    }

    /// Fetches the UID of the pod with this name, or `None` if it does not exist.
    async fn uid_of(&self, pod: &PodKey) -> Result<Option<String>, Error> {
        #[derive(Deserialize)]
        struct Only {
            metadata: Uid,
        }
        #[derive(Deserialize)]
        struct Uid {
            uid: String,
        }
        let to = path(&["api", "v1", "namespaces", &pod.namespace, "pods", &pod.name]);
        let ask = ApiRequest::get("read pod", pod.to_string(), to);
        ignore_not_found(self.inner.fetch::<Only>(&ask).await.map(|only| only.metadata.uid))
    }
}

#[cfg(test)]
#[path = "evict_tests.rs"]
mod tests;
