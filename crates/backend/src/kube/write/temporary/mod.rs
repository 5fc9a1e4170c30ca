//! Applies and reverts the temporary changes that remedy a blocked eviction.
//!
//! Patches are conditional on the UID and `resourceVersion` that were read, and their responses are checked
//! to confirm the change.

mod dry_run;
mod ownership;
mod policies;
mod records;

pub(in crate::kube) use ownership::{LAST_APPLIED, field_state, last_applied};

use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::read::owners::{BudgetDetail, as_i32, budget_path, object_path, parse_budget_detail};
use crate::{Error, Result};
use pitstop_domain::cluster::temporary_change::{ObjectKey, restart_patch};
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::{BudgetSpec, Change, Permit};
use serde_json::{Value, json};

/// The `/scale` subresource of a workload.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ScaleObject {
    /// The desired number of replicas (`spec.replicas`).
    pub replicas: i32,
    /// The workload's UID.
    pub uid: String,
    resource_version: String,
}

/// The minimum replica count of a HorizontalPodAutoscaler.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AutoscalerMinimum {
    /// The value of `spec.minReplicas`, or `None` if it is unset, which the server treats as 1.
    pub min: Option<i32>,
    /// Why it never scales down, if it shows that.
    pub why_never_lower: Option<&'static str>,
    /// The autoscaler's UID.
    pub uid: String,
    resource_version: String,
}

/// Returns the API path of an object or one of its subresources. Fails if the kind is not built in.
fn builtin_path(op: &'static str, key: &ObjectKey, subresource: &[&str]) -> Result<String> {
    object_path(key, subresource).ok_or_else(|| Error::unexpected(op, key, "not a built-in kind"))
}

/// Returns a patch of `spec` that only applies to this version of the object.
fn conditional_patch(uid: &str, version: &str, spec: Value) -> Value {
    json!({"metadata": {"uid": uid, "resourceVersion": version}, "spec": spec})
}

fn string_or_empty(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

/// Returns the error for a patch that had no effect. `noun` is the patched kind, such as `node`.
pub(super) fn not_applied_error(request: &ApiRequest, noun: &str) -> Error {
    let message = format!("the server accepted the patch, but returned the {noun} unchanged");
    request.unexpected(message).hint("an admission webhook may have reverted it")
}

impl Cluster {
    /// Patches the spec of a PDB. Fails with a conflict (409) if the PDB changed in any respect since it was
    /// read.
    pub async fn patch_budget(
        &self,
        current: &BudgetDetail,
        spec: &BudgetSpec,
        change: &Change,
        permit: &Permit,
    ) -> Result<BudgetDetail> {
        permit.check(change)?;
        let key = &current.row.key;
        let body =
            conditional_patch(&current.row.uid, &current.resource_version, spec.patch_from(&current.spec));
        let request = ApiRequest::merge_patch("patch PDB", key, budget_path(key), &body);
        let updated = parse_budget_detail(&self.fetch(&request).await?);
        updated.filter(|updated| updated.spec == *spec).ok_or_else(|| not_applied_error(&request, "object"))
    }

    /// Fetches the `/scale` subresource of a workload.
    pub async fn fetch_scale(&self, key: &ObjectKey) -> Result<ScaleObject> {
        let op = "read the scale of";
        let object = self.get(op, key, self.scalable_path(key).await? + "/scale").await?;
        parse_scale(&object).ok_or_else(|| Error::unexpected(op, key, "invalid Scale object"))
    }

    /// Sets a workload's replica count. Fails with a conflict if the workload changed since it was read.
    pub async fn set_scale(
        &self,
        key: &ObjectKey,
        current: &ScaleObject,
        replicas: i32,
        change: &Change,
        permit: &Permit,
    ) -> Result<ScaleObject> {
        permit.check(change)?;
        let body = conditional_patch(&current.uid, &current.resource_version, json!({"replicas": replicas}));
        let request = ApiRequest::merge_patch("scale", key, self.scalable_path(key).await? + "/scale", &body);
        let updated = parse_scale(&self.fetch(&request).await?);
        updated
            .filter(|updated| updated.replicas == replicas)
            .ok_or_else(|| not_applied_error(&request, "object"))
    }

    /// Fetches the minimum replica count of a HorizontalPodAutoscaler.
    pub async fn fetch_min_replicas(&self, key: &ObjectKey) -> Result<AutoscalerMinimum> {
        Ok(parse_min_replicas(&self.get("read HPA", key, builtin_path("read HPA", key, &[])?).await?))
    }

    /// Sets or clears an autoscaler's `minReplicas`. Fails with a conflict if the autoscaler changed since it
    /// was read.
    pub async fn set_min_replicas(
        &self,
        key: &ObjectKey,
        current: &AutoscalerMinimum,
        min: Option<i32>,
        change: &Change,
        permit: &Permit,
    ) -> Result<AutoscalerMinimum> {
        permit.check(change)?;
        let body = conditional_patch(&current.uid, &current.resource_version, json!({"minReplicas": min}));
        let request = ApiRequest::merge_patch("patch HPA", key, builtin_path("patch HPA", key, &[])?, &body);
        let updated = parse_min_replicas(&self.fetch(&request).await?);
        // The server may default a removed field to 1.
        let is_set = updated.min == min || (min.is_none() && updated.min == Some(1));
        if is_set { Ok(updated) } else { Err(not_applied_error(&request, "object")) }
    }

    /// Restarts a Deployment's rollout, as `kubectl rollout restart` does. The previous `stamp` rolls it
    /// back. Fails with a conflict if the Deployment changed since it was read.
    pub async fn restart_rollout(
        &self,
        current: &Workload,
        stamp: Option<&str>,
        change: &Change,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(change)?;
        let (op, key) = ("restart the rollout of", &current.key);
        let body = conditional_patch(&key.uid, &current.version, restart_patch(stamp));
        let request = ApiRequest::merge_patch(op, key, builtin_path(op, key, &[])?, &body);
        self.inner.execute(&request).await.map(drop)
    }
}

fn parse_scale(object: &Value) -> Option<ScaleObject> {
    let metadata = &object["metadata"];
    Some(ScaleObject {
        // The server omits a replica count of zero.
        replicas: object["spec"].as_object()?.get("replicas").and_then(as_i32).unwrap_or(0),
        uid: string_or_empty(&metadata["uid"]),
        resource_version: string_or_empty(&metadata["resourceVersion"]),
    })
}

fn parse_min_replicas(object: &Value) -> AutoscalerMinimum {
    let metadata = &object["metadata"];
    let conditions = object["status"]["conditions"].as_array().map(Vec::as_slice).unwrap_or_default();
    let active = conditions.iter().find(|it| it["type"] == "ScalingActive");
    let why_never_lower = if object["spec"]["behavior"]["scaleDown"]["selectPolicy"] == "Disabled" {
        Some("has scaling down disabled")
    } else if active.is_some_and(|it| it["status"] == "False") {
        Some("has no metrics")
    } else if active.is_none() && !conditions.is_empty() {
        // The controller obeys a raised minimum without reading a metric.
        Some("has read no metric yet")
    } else {
        None
    };

    AutoscalerMinimum {
        why_never_lower,
        min: as_i32(&object["spec"]["minReplicas"]),
        uid: string_or_empty(&metadata["uid"]),
        resource_version: string_or_empty(&metadata["resourceVersion"]),
    }
}

#[cfg(test)]
mod tests;
