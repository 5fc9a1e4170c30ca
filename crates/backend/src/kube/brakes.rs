//! Reads the annotations that pause a roll or approve its next node.

use super::Cluster;
use super::lease::{LEASE_NAME, lease_path};
use super::request::{ApiRequest, path};
use super::rows::{Annotations, sanitize_owned};
use super::shapes::KubeObject;
use super::transport::retry_on_conflict;
use crate::Result;
use pitstop_domain::roll::brakes::{APPROVE_ANNOTATION, PAUSE_ANNOTATION, Pause, is_engaged};
use pitstop_domain::{Change, NodeName, Permit};
use serde::de::IgnoredAny;
use serde_json::json;

impl Cluster {
    /// Fetches the pause annotation of `namespace` or of the maintenance Lease in it. Fails only if neither is known to be
    /// set and one could not be read.
    pub async fn fetch_pause(&self, namespace: &str) -> Result<Option<Pause>> {
        // Roles from before 0.3.0 allow `list` on namespaces, but not `get`.
        let request = ApiRequest::list("list namespaces", path(&["api", "v1", "namespaces"]))
            .query("fieldSelector", &format!("metadata.name={namespace}"));
        let (namespaces, lease) = futures::join!(
            self.fetch_items::<KubeObject<IgnoredAny, IgnoredAny, Annotations>>(&request),
            self.fetch_lease_object(namespace)
        );
        let pause = |annotations: &Annotations, is_on_lease| {
            let reason = annotations.get(PAUSE_ANNOTATION).filter(|value| is_engaged(value))?;
            Some(Pause {
                namespace: namespace.to_owned(),
                is_on_lease,
                reason: sanitize_owned(reason.clone()),
            })
        };
        let on_namespace = namespaces
            .map(|found| found.iter().find_map(|object| pause(&object.metadata.annotations, false)));
        let on_lease = lease.map(|found| found.and_then(|wire| pause(&wire.metadata.annotations, true)));
        match (on_namespace, on_lease) {
            (Ok(Some(pause)), _) | (_, Ok(Some(pause))) => Ok(Some(pause)),
            (Err(error), _) | (_, Err(error)) if error.kind.is_transient() => Err(error),
            (on_namespace, on_lease) => on_namespace.and(on_lease),
        }
    }

    /// Sets the annotation that approves `node` on the maintenance Lease.
    pub async fn give_approval(&self, namespace: &str, node: &NodeName, permit: &Permit) -> Result<()> {
        permit.check(&Change::TakeLock)?;
        let body = json!({"metadata": {"annotations": {APPROVE_ANNOTATION: node}}});
        let request =
            ApiRequest::merge_patch("approve a node via Lease", LEASE_NAME, lease_path(namespace), &body);
        self.inner.execute(&request).await.map(drop)
    }

    /// Removes the approval from the maintenance Lease and returns the node that it named. Each approval is returned once.
    ///
    /// The annotation belongs to the maintenance lock and requires the same permit.
    pub async fn take_approval(&self, namespace: &str, permit: &Permit) -> Result<Option<NodeName>> {
        permit.check(&Change::TakeLock)?;
        retry_on_conflict(|| async {
            let Some(wire) = self.fetch_lease_object(namespace).await? else { return Ok(None) };
            let Some(node) = wire.metadata.annotations.get(APPROVE_ANNOTATION) else { return Ok(None) };
            let body = json!({"metadata": {
                "uid": wire.metadata.uid, "resourceVersion": wire.metadata.resource_version,
                "annotations": {APPROVE_ANNOTATION: null},
            }});
            let (op, url) = ("remove the approval from Lease", lease_path(namespace));
            self.inner.execute(&ApiRequest::merge_patch(op, LEASE_NAME, url, &body)).await?;
            let node: String = sanitize_owned(node.clone());
            Ok(Some(NodeName::from(node.trim())))
        })
        .await
    }
}
