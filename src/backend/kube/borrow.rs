//! The changes that a way out of a block makes for a while, and takes back: each holds only for the object as it was
//! read (uid and resourceVersion), and each answer is checked.

use super::Cluster;
use super::owners::{BudgetDetail, budget_path, detail, int, object_path};
use super::request::ApiRequest;
use crate::backend::error::Error;
use crate::domain::change::{BudgetSpec, Change, ObjectKey};
use crate::domain::guard::Permit;
use crate::domain::report::FailureKind;
use serde_json::{Value, json};

/// An object's size as its `/scale` tells it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleObject {
    /// `spec.replicas`.
    pub replicas: i32,
    /// `metadata.uid`.
    pub uid: String,
    version: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Bound {
    /// `spec.minReplicas`; `None` = not set, which the server reads as 1.
    pub min: Option<i32>,
    /// `metadata.uid`.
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
    /// Changes a budget's fields. It must still be the one that was read, in its whole state: else a conflict (409).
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

    pub async fn scale(&self, key: &ObjectKey) -> Result<ScaleObject, Error> {
        let op = "read the scale of";
        let to = builtin_path(op, key, &["scale"])?;
        let object: Value = self.inner.fetch(&ApiRequest::get(op, key.to_string(), to)).await?;
        scale_of(&object)
            .ok_or_else(|| Error::new(FailureKind::Unexpected, op, key.to_string(), "the answer is no scale"))
    }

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

    pub async fn bound(&self, key: &ObjectKey) -> Result<Bound, Error> {
        let op = "read autoscaler";
        let to = builtin_path(op, key, &[])?;
        Ok(bound_of(&self.inner.fetch(&ApiRequest::get(op, key.to_string(), to)).await?))
    }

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
        // a server that has a default writes it where a field was taken away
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
        // a replica count of zero is left out of the answer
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
