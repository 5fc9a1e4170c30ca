//! Reads the annotations that pause a roll or approve its next node.

use super::lease::{LEASE_NAME, lease_path, lock_scope};
use crate::error::ignore_not_found;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::KubeObject;
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::client::watch;
use crate::kube::rows::{Annotations, HandoverWire, LeaseWire, sanitize_owned};
use crate::{Error, Result};
use futures::StreamExt as _;
use pitstop_domain::run::roll::brakes::{
    APPROVE_ANNOTATION, Form, PAUSE_ANNOTATION, Pause, RUN_PAUSE_ANNOTATION, is_engaged,
};
use pitstop_domain::{Change, Delta, FailureKind, NodeName, Permit, RunId};
use serde::de::IgnoredAny;
use serde_json::json;

/// Returns the pause of the roll that holds the Lease.
fn run_pause(namespace: &str, wire: &LeaseWire) -> Option<Pause> {
    let by = wire.metadata.annotations.get(RUN_PAUSE_ANNOTATION)?;
    let run = wire.lock().filter(|lock| lock.failure_note.is_none())?.run?;
    Some(Pause {
        namespace: namespace.to_owned(),
        is_on_lease: true,
        form: Form::Annotation,
        reason: sanitize_owned(by.clone()),
        run: Some(run),
    })
}

impl Cluster {
    /// Completes when the maintenance Lease has a handover request. Never completes for a user who may not
    /// watch it.
    pub async fn await_handover_request(&self, namespace: &str) {
        let mut changes = watch::spawn_watcher::<HandoverWire>(&self.inner, lock_scope(namespace), None);
        while let Some(change) = changes.next().await {
            match change {
                Ok(Delta::Reset(rows)) if rows.iter().any(|row| row.0) => return,
                Ok(Delta::Upsert(row)) if row.0 => return,
                Err(error) if error.kind == FailureKind::Forbidden => break,
                _ => {}
            }
        }
        drop(changes);
        std::future::pending::<()>().await;
    }

    /// Fetches the pause that applies only to the roll that holds the maintenance Lease.
    pub async fn fetch_run_pause(&self) -> Result<Option<Pause>> {
        let namespace = self.maintenance_namespace();
        Ok(self.fetch_lease_object(namespace).await?.and_then(|wire| run_pause(namespace, &wire)))
    }

    /// Records that the user `by` paused `run`, or removes the pause if `by` is `None`. Fails unless `run`
    /// holds the Lease.
    pub async fn set_run_pause(&self, run: &RunId, by: Option<&str>, permit: &Permit) -> Result<()> {
        permit.check(&Change::TakeLock)?;
        let op = "annotate Lease";
        let namespace = self.maintenance_namespace();
        retry_on_conflict(|| async {
            let found = self.fetch_lease_object(namespace).await?;
            let wire = found.filter(|wire| wire.lock().is_some_and(|lock| lock.run.as_ref() == Some(run)));
            let wire =
                wire.ok_or_else(|| Error::new(FailureKind::Denied, op, LEASE_NAME, "the run has ended"))?;
            let body = json!({"metadata": {
                "uid": wire.metadata.uid, "resourceVersion": wire.metadata.resource_version,
                "annotations": {RUN_PAUSE_ANNOTATION: by},
            }});
            self.inner
                .execute(&ApiRequest::merge_patch(op, LEASE_NAME, lease_path(namespace), &body))
                .await
                .map(drop)
        })
        .await
    }

    /// Fetches the pause annotation of `namespace` or of the maintenance Lease in it. Fails only if neither
    /// is known to be set and one could not be read.
    pub async fn fetch_pause(&self, namespace: &str) -> Result<Option<Pause>> {
        let url = path(&["api", "v1", "namespaces", namespace]);
        let (object, lease) = futures::join!(
            self.get::<KubeObject<IgnoredAny, IgnoredAny, Annotations>>("read namespace", namespace, url),
            self.fetch_lease_object(namespace)
        );

        let pause = |annotations: &Annotations, labels: &pitstop_domain::Labels, is_on_lease| {
            let annotation =
                annotations.get(PAUSE_ANNOTATION).map(|value| (Form::Annotation, value.as_str()));
            let label = labels.get(PAUSE_ANNOTATION).map(|value| (Form::Label, value));
            let (form, reason) = annotation.into_iter().chain(label).find(|(_, value)| is_engaged(value))?;
            Some(Pause {
                namespace: namespace.to_owned(),
                is_on_lease,
                form,
                reason: sanitize_owned(reason.to_owned()),
                run: None,
            })
        };

        let on_namespace = ignore_not_found(object).map(|found| {
            found.and_then(|object| pause(&object.metadata.annotations, &object.metadata.labels, false))
        });

        let on_lease = lease.map(|found| {
            found.and_then(|wire| {
                pause(&wire.metadata.annotations, &wire.metadata.labels, true)
                    .or_else(|| run_pause(namespace, &wire))
            })
        });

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

    /// Removes the approval from the maintenance Lease and returns the node that it named. Each approval is
    /// returned once.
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
            let op = "remove the approval from Lease";
            let url = lease_path(namespace);
            self.inner.execute(&ApiRequest::merge_patch(op, LEASE_NAME, url, &body)).await?;
            let node: String = sanitize_owned(node.clone());
            Ok(Some(NodeName::from(node.trim())))
        })
        .await
    }
}
