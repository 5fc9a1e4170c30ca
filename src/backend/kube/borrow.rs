//! Applies and reverts the temporary changes that remedy a blocked eviction.
//!
//! Patches are conditional on the UID and `resourceVersion` that were read, and their responses are checked to confirm
//! the change.

use super::Cluster;
use super::owners::{BudgetDetail, budget_path, detail, int, object_path};
use super::request::ApiRequest;
use crate::backend::error::Error;
use crate::domain::change::{BudgetSpec, Change, ObjectKey};
use crate::domain::guard::Permit;
use crate::domain::report::FailureKind;
use serde_json::{Value, json};

/// The `/scale` subresource of a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleObject {
    /// The desired number of replicas (`spec.replicas`).
    pub replicas: i32,
    /// The workload's UID.
    pub uid: String,
    version: String,
}

/// The minimum replica count of a HorizontalPodAutoscaler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    /// The value of `spec.minReplicas`, or `None` if it is unset, which the server treats as 1.
    pub min: Option<i32>,
    /// The autoscaler's UID.
    pub uid: String,
    version: String,
}

/// Returns the API path of an object or one of its subresources. Fails if the kind is not built in.
fn builtin_path(op: &'static str, key: &ObjectKey, subresource: &[&str]) -> Result<String, Error> {
    object_path(key, subresource)
        .ok_or_else(|| Error::new(FailureKind::Unexpected, op, key.to_string(), "it is of no built-in kind"))
}

fn word(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn undone(ask: &ApiRequest) -> Error {
    let message = "the server accepted the change, but its answer does not show it";
    Error::new(FailureKind::Unexpected, ask.op, &ask.target, message)
        .hint("an admission webhook may have undone it")
}

impl Cluster {
    /// Patches the spec of a PDB. Fails with a conflict (409) if the PDB changed in any respect since it was read.
    pub async fn patch_budget(
        &self,
        was: &BudgetDetail,
        to: &BudgetSpec,
        change: &Change,
        permit: &Permit,
    ) -> Result<BudgetDetail, Error> {
        permit.check(change)?;
        let key = &was.row.key;
        let body = json!({
            "metadata": {"uid": was.row.uid, "resourceVersion": was.version},
            "spec": to.patch_from(&was.spec),
        });
        let ask = ApiRequest::merge("change budget", key.to_string(), budget_path(key), &body);
        let answer: Value = self.inner.fetch(&ask).await?;
        detail(&answer).filter(|after| after.spec == *to).ok_or_else(|| undone(&ask))
    }

    /// Fetches the `/scale` subresource of a built-in workload.
    pub async fn scale(&self, key: &ObjectKey) -> Result<ScaleObject, Error> {
        let op = "read the scale of";
        let to = builtin_path(op, key, &["scale"])?;
        let object: Value = self.inner.fetch(&ApiRequest::get(op, key.to_string(), to)).await?;
        scale_of(&object)
            .ok_or_else(|| Error::new(FailureKind::Unexpected, op, key.to_string(), "the answer is no scale"))
    }

    /// Sets a workload's replica count. Fails with a conflict if the workload changed since it was read.
    pub async fn set_scale(
        &self,
        key: &ObjectKey,
        was: &ScaleObject,
        replicas: i32,
        change: &Change,
        permit: &Permit,
    ) -> Result<ScaleObject, Error> {
        permit.check(change)?;
        let op = "scale";
        let to = builtin_path(op, key, &["scale"])?;
        let body = json!({
            "metadata": {"uid": was.uid, "resourceVersion": was.version},
            "spec": {"replicas": replicas},
        });
        let ask = ApiRequest::merge(op, key.to_string(), to, &body);
        let answer: Value = self.inner.fetch(&ask).await?;
        scale_of(&answer).filter(|after| after.replicas == replicas).ok_or_else(|| undone(&ask))
    }

    /// Fetches the minimum replica count of a HorizontalPodAutoscaler.
    pub async fn bound(&self, key: &ObjectKey) -> Result<Bound, Error> {
        let op = "read autoscaler";
        let to = builtin_path(op, key, &[])?;
        Ok(bound_of(&self.inner.fetch(&ApiRequest::get(op, key.to_string(), to)).await?))
    }

    /// Sets or clears an autoscaler's `minReplicas`. Fails with a conflict if the autoscaler changed since it was read.
    pub async fn set_bound(
        &self,
        key: &ObjectKey,
        was: &Bound,
        min: Option<i32>,
        change: &Change,
        permit: &Permit,
    ) -> Result<Bound, Error> {
        permit.check(change)?;
        let op = "change autoscaler";
        let to = builtin_path(op, key, &[])?;
        let body = json!({
            "metadata": {"uid": was.uid, "resourceVersion": was.version},
            "spec": {"minReplicas": min},
        });
        let ask = ApiRequest::merge(op, key.to_string(), to, &body);
        let after = bound_of(&self.inner.fetch(&ask).await?);
        // The server may default a removed field to 1.
        let is_set = after.min == min || (min.is_none() && after.min == Some(1));
        if is_set { Ok(after) } else { Err(undone(&ask)) }
    }

    /// Restarts a Deployment's rollout, as `kubectl rollout restart` does.
    pub async fn restart_rollout(
        &self,
        key: &ObjectKey,
        stamp: &str,
        change: &Change,
        permit: &Permit,
    ) -> Result<(), Error> {
        permit.check(change)?;
        let op = "restart the rollout of";
        let to = builtin_path(op, key, &[])?;
        let annotations = json!({"kubectl.kubernetes.io/restartedAt": stamp});
        let body = json!({
            "metadata": {"uid": key.uid},
            "spec": {"template": {"metadata": {"annotations": annotations}}},
        });
        let ask = ApiRequest::merge(op, key.to_string(), to, &body);
        self.inner.ask(&ask).await.map(drop)
    }
}

fn scale_of(object: &Value) -> Option<ScaleObject> {
    let metadata = &object["metadata"];
    Some(ScaleObject {
        // The server omits a replica count of zero.
        replicas: object["spec"].as_object().map(|spec| spec.get("replicas").and_then(int).unwrap_or(0))?,
        uid: word(&metadata["uid"]),
        version: word(&metadata["resourceVersion"]),
    })
}

fn bound_of(object: &Value) -> Bound {
    let metadata = &object["metadata"];
    Bound {
        min: int(&object["spec"]["minReplicas"]),
        uid: word(&metadata["uid"]),
        version: word(&metadata["resourceVersion"]),
    }
}

#[cfg(test)]
#[path = "borrow_tests.rs"]
mod tests;
