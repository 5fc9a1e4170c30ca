//! Determines which workloads own a PDB's pods, how they scale and which tools manage them. Objects are
//! fetched individually, and only to diagnose a blocked eviction.

mod management;
mod status;
mod template;

pub(super) use management::parse_management;
pub(super) use template::{HASH_LABEL, without_restart};

use crate::error::{ignore_not_found, ignore_permanent};
use crate::kube::Cluster;
use crate::kube::client::denial::without_preambles;
use crate::kube::client::request::{ApiRequest, core_path, path};
use crate::kube::rows::{BudgetWire, HeartbeatWire, PodWire, Wire as _, sanitize_owned};
use crate::{Error, Result};
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::cluster::temporary_change::ObjectKey;
use pitstop_domain::remedy::facts::{Autoscaler, Rollout, Strategy, Workload};
use pitstop_domain::remedy::managers::Ownership;
use pitstop_domain::remedy::scaling::NO_SURGE;
use pitstop_domain::run::roll::brakes::is_engaged;
use pitstop_domain::{Amount, BudgetKey, BudgetRow, BudgetSpec, PodKey, PodRow, Text, UnhealthyPolicy};
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// A PDB with the details needed to patch it.
#[derive(Debug, Clone, PartialEq)]
pub struct BudgetDetail {
    pub row: BudgetRow,
    pub spec: BudgetSpec,
    pub keepers: Ownership,
    /// The PDB's `metadata.resourceVersion`.
    pub resource_version: String,
}

/// Returns the API path of an object or its subresource, or `None` if its kind is not supported.
pub(in crate::kube) fn object_path(key: &ObjectKey, subresource: &[&str]) -> Option<String> {
    let root = match (key.api_version.as_str(), key.kind.as_str()) {
        ("apps/v1", "Deployment" | "ReplicaSet" | "StatefulSet" | "DaemonSet")
        | ("batch/v1", "Job")
        | ("autoscaling/v2", "HorizontalPodAutoscaler") => "apis",
        ("v1", "ReplicationController") => "api",
        _ => return None,
    };
    let object = path(&["namespaces", &key.namespace, &format!("{}s", key.kind.to_lowercase()), &key.name]);
    Some(format!("/{root}/{}{object}{}", key.api_version, path(subresource)))
}

/// Returns the API path of a PDB.
pub(in crate::kube) fn budget_path(key: &BudgetKey) -> String {
    path(&["apis", "policy", "v1", "namespaces", &key.namespace, "poddisruptionbudgets", &key.name])
}

impl Cluster {
    /// Fetches a PDB with its field managers and resource version.
    pub async fn fetch_budget(&self, key: &BudgetKey) -> Result<BudgetDetail> {
        let object: Value = self.get("read PDB", key, budget_path(key)).await?;
        parse_budget_detail(&object).ok_or_else(|| Error::unexpected("read PDB", key, "invalid PDB object"))
    }

    /// Fetches a pod and its `resourceVersion`, or `None` if it does not exist.
    pub async fn fetch_pod(&self, namespace: &str, name: &str) -> Result<Option<(PodRow, String)>> {
        let target = format!("{namespace}/{name}");
        let url = core_path(namespace, &["pods", name]);
        let Some(wire) = self.get_opt::<PodWire>("read pod", target, url).await? else { return Ok(None) };
        let version = wire.resource_version().to_owned();
        Ok(wire.into_row().map(|row| (row, version)))
    }

    /// Like `fetch_pod`, but returns `None` unless the UID also matches.
    pub async fn fetch_pod_by_uid(&self, key: &PodKey) -> Result<Option<(PodRow, String)>> {
        let found = self.fetch_pod(&key.namespace, &key.name).await?;
        Ok(found.filter(|(row, _)| row.key.uid == key.uid))
    }

    /// Follows a pod's owner references to its top-level workload, such as the Deployment behind a
    /// ReplicaSet. For a custom kind that cannot be scaled, only the reference is returned.
    pub async fn fetch_workload(&self, namespace: &str, owner: &Owner) -> Result<Workload> {
        let mut uids = Vec::new();
        let mut revisions = BTreeMap::new();
        let mut owner = owner.clone();
        // The longest built-in chain is a ReplicaSet owned by a Deployment.
        for _ in 0..3 {
            uids.push(owner.uid.clone());
            let key = owner_key(namespace, &owner);
            let Some(url) = object_path(&key, &[]) else {
                return Box::pin(self.with_custom_scale(key.clone(), custom_workload(key, uids))).await;
            };

            let object: Value = self.get("read pod owner", &key, url).await?;
            let revision = object["metadata"]["annotations"]["deployment.kubernetes.io/revision"].as_str();
            revisions.extend(revision.and_then(|it| Some((owner.uid.clone(), it.parse::<u64>().ok()?))));

            let management = parse_management(&object);
            match &management.controller {
                Some(parent) if parent.is_builtin() => owner = parent.clone(),
                _ => {
                    let autoscaler = self.find_autoscaler(&key).await.map_err(|error| error.to_string());
                    // A ReplicaSet is only one revision of its owner, such as an Argo Rollout.
                    let parent = management
                        .operator()
                        .filter(|_| key.kind == "ReplicaSet")
                        .map(|it| owner_key(namespace, it));
                    let mut workload = parse_workload(key, &object, management, autoscaler, uids);
                    workload.rollout.revisions = revisions;
                    return match parent {
                        Some(parent) => Box::pin(self.with_custom_scale(parent, workload)).await,
                        None => Ok(workload),
                    };
                }
            }
        }
        Err(Error::unexpected("read pod owner", &owner.name, "ownerReferences chain is too long"))
    }

    /// Returns the custom resource `key` as the workload if it has a `scale` subresource, and otherwise
    /// `base`.
    async fn with_custom_scale(&self, key: ObjectKey, base: Workload) -> Result<Workload> {
        let Some(url) = ignore_permanent(self.scalable_path(&key).await)? else { return Ok(base) };
        let scale = ignore_permanent(self.fetch_scale(&key).await)?;
        let Some(replicas) = scale.map(|scale| scale.replicas).or(base.replicas) else { return Ok(base) };
        // A role may grant the subresource alone. A revert by an unseen manager still ends the surge.
        let object: Option<Value> = ignore_permanent(self.get("read pod owner", &key, url).await)?;

        // A custom status has no standard form, so without a ReplicaSet only the pods show whether it is
        // healthy.
        let mut rollout = base.rollout.clone();
        if base.replicas.is_none() {
            rollout.replicas = replicas;
            rollout.available = replicas;
        }
        Ok(Workload {
            ownership: object.as_ref().map(parse_management).unwrap_or_default(),
            is_opted_out: object.as_ref().is_some_and(is_opted_out),
            replicas: Some(replicas),
            is_scalable: true,
            rollout,
            autoscaler: self.find_autoscaler(&key).await.map_err(|error| error.to_string()),
            key,
            ..base
        })
    }

    async fn find_autoscaler(&self, workload: &ObjectKey) -> Result<Option<Autoscaler>> {
        let namespace = &workload.namespace;
        let url = path(&["apis", "autoscaling", "v2", "namespaces", namespace, "horizontalpodautoscalers"]);
        let list = self.fetch_items::<Value>(&ApiRequest::list("list HPAs", url)).await;
        // If the API group is not served, there are no autoscalers.
        Ok(ignore_not_found(list)?.iter().flatten().find_map(|object| parse_autoscaler(object, workload)))
    }

    /// Returns the time since the kube-controller-manager, which computes PDB status, last renewed its leader
    /// Lease.
    pub async fn controller_lease_age(&self) -> Result<Duration> {
        let url = format!("{}/kube-controller-manager", crate::kube::own::lease::leases_path("kube-system"));
        let now = self.server_time().await?;
        let lease: HeartbeatWire = self.get("read Lease", "kube-system/kube-controller-manager", url).await?;
        // By this machine's clock, a working controller could appear to be down.
        let age = lease.into_row().map(|lease| now.since(lease.at));
        age.ok_or_else(|| Error::unexpected("read Lease", "kube-controller-manager", "never renewed"))
    }

    /// Returns whether the namespace is being deleted.
    pub async fn is_namespace_terminating(&self, namespace: &str) -> Result<bool> {
        let url = path(&["api", "v1", "namespaces", namespace]);
        let found = ignore_not_found(self.get::<Value>("read namespace", namespace, url).await)?;
        Ok(found.is_some_and(|object| object["status"]["phase"] == "Terminating"))
    }
}

fn string_or_empty(value: &Value) -> String {
    sanitize_owned(value.as_str().unwrap_or_default().to_owned())
}

pub(in crate::kube) fn as_i32(value: &Value) -> Option<i32> {
    i32::try_from(value.as_i64()?).ok()
}

/// Parses a PDB object. Returns `None` if it is malformed.
pub(in crate::kube) fn parse_budget_detail(object: &Value) -> Option<BudgetDetail> {
    let row = serde_json::from_value::<BudgetWire>(object.clone()).ok()?.into_row()?;
    let unhealthy = match object["spec"]["unhealthyPodEvictionPolicy"].as_str() {
        None => None,
        Some("AlwaysAllow") => Some(UnhealthyPolicy::AlwaysAllow),
        Some(_) => Some(UnhealthyPolicy::IfHealthyBudget),
    };
    Some(BudgetDetail {
        spec: BudgetSpec { demand: row.demand, unhealthy },
        keepers: parse_management(object),
        resource_version: string_or_empty(&object["metadata"]["resourceVersion"]),
        row,
    })
}

fn owner_key(namespace: &str, owner: &Owner) -> ObjectKey {
    ObjectKey {
        api_version: owner.api_version.clone().into(),
        kind: owner.kind.clone().into(),
        namespace: namespace.to_owned(),
        name: owner.name.clone().into(),
        uid: owner.uid.clone().into(),
    }
}

/// Creates a placeholder workload for a custom kind, which is managed by an operator and not fetched.
fn custom_workload(key: ObjectKey, uids: Vec<Text>) -> Workload {
    Workload {
        key,
        ownership: Ownership::default(),
        replicas: None,
        is_scalable: false,
        strategy: Strategy::None,
        rollout: Rollout::default(),
        has_probe: false,
        min_ready: Duration::ZERO,
        restarted_at: None,
        release: String::new(),
        lasting_volume: None,
        is_opted_out: false,
        version: String::new(),
        autoscaler: Ok(None),
        uids,
    }
}

fn parse_workload(
    key: ObjectKey,
    object: &Value,
    management: Ownership,
    autoscaler: Result<Option<Autoscaler>, String>,
    uids: Vec<Text>,
) -> Workload {
    let (spec, pod) = (&object["spec"], &object["spec"]["template"]["spec"]);
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();

    let containers = list(&pod["containers"]);

    Workload {
        replicas: as_i32(&spec["replicas"]),
        is_scalable: matches!(key.kind.as_str(), "Deployment" | "ReplicaSet" | "ReplicationController"),
        strategy: parse_strategy(&key.kind, spec),
        rollout: parse_rollout(object),
        has_probe: !containers.is_empty() && containers.iter().all(|item| item["readinessProbe"].is_object()),
        min_ready: Duration::from_secs(spec["minReadySeconds"].as_u64().unwrap_or(0)),
        restarted_at: spec["template"]["metadata"]["annotations"]
            [pitstop_domain::cluster::temporary_change::RESTARTED_AT]
            .as_str()
            .map(str::to_owned),
        release: template::digest(object),
        lasting_volume: template::lasting_volume(pod),
        is_opted_out: is_opted_out(object),
        version: string_or_empty(&object["metadata"]["resourceVersion"]),
        key,
        ownership: management,
        autoscaler,
        uids,
    }
}

fn is_opted_out(object: &Value) -> bool {
    object["metadata"]["annotations"][NO_SURGE].as_str().is_some_and(is_engaged)
}

fn parse_strategy(kind: &str, spec: &Value) -> Strategy {
    match kind {
        "Deployment" if spec["strategy"]["type"] == "Recreate" => Strategy::Recreate,
        "Deployment" => {
            let rolling = &spec["strategy"]["rollingUpdate"];
            let quarter = Amount::Percent(25);
            Strategy::Rolling {
                surge: parse_int_or_percent(&rolling["maxSurge"]).unwrap_or(quarter),
                unavailable: parse_int_or_percent(&rolling["maxUnavailable"]).unwrap_or(quarter),
            }
        }
        "StatefulSet" if spec["updateStrategy"]["type"] == "OnDelete" => Strategy::OnDelete,
        "StatefulSet" => Strategy::InPlace,
        _ => Strategy::None,
    }
}

fn parse_int_or_percent(value: &Value) -> Option<Amount> {
    match value {
        Value::Number(_) => as_i32(value).map(Amount::Pods),
        Value::String(text) => text.strip_suffix('%')?.parse().ok().map(Amount::Percent),
        _ => None,
    }
}

fn parse_rollout(object: &Value) -> Rollout {
    let status = &object["status"];
    let metadata = &object["metadata"];
    let conditions = status["conditions"].as_array();
    let condition = |kind: &str| conditions.into_iter().flatten().find(|item| item["type"] == kind);
    let count = |field: &str| as_i32(&status[field]).unwrap_or(0);
    Rollout {
        revisions: BTreeMap::new(),
        generation: metadata["generation"].as_i64().unwrap_or(0),
        observed: status["observedGeneration"].as_i64().unwrap_or(0),
        replicas: count("replicas"),
        updated: count("updatedReplicas"),
        available: count("availableReplicas"),
        is_paused: object["spec"]["paused"] == true,
        progressing: condition("Progressing")
            .map(|item| (item["status"] == "True", string_or_empty(&item["reason"]))),
        failure: condition("ReplicaFailure")
            .filter(|item| item["status"] == "True")
            .map(|item| without_preambles(&string_or_empty(&item["message"]))),
    }
}

/// Parses an autoscaler if its scale target is the given workload.
fn parse_autoscaler(object: &Value, workload: &ObjectKey) -> Option<Autoscaler> {
    let target = &object["spec"]["scaleTargetRef"];
    // Compare API groups only, since the reference may use any version.
    let group = |api_version: &str| api_version.split_once('/').map_or("", |(group, _)| group).to_owned();
    let is_target = target["kind"] == workload.kind.as_str()
        && target["name"] == workload.name.as_str()
        && group(target["apiVersion"].as_str().unwrap_or_default()) == group(&workload.api_version);

    is_target.then(|| Autoscaler {
        key: ObjectKey {
            api_version: "autoscaling/v2".into(),
            kind: "HorizontalPodAutoscaler".into(),
            namespace: workload.namespace.clone(),
            name: string_or_empty(&object["metadata"]["name"]),
            uid: string_or_empty(&object["metadata"]["uid"]),
        },
        min: as_i32(&object["spec"]["minReplicas"]),
        max: as_i32(&object["spec"]["maxReplicas"]).unwrap_or(1),
        ownership: parse_management(object),
    })
}

#[cfg(test)]
mod tests;
