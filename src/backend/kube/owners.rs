//! Determines which workloads own a PDB's pods, how they scale and which tools manage them. Objects are fetched
//! individually, and only to diagnose a blocked eviction.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::{BeatWire, BudgetWire, PodWire, Wire as _, tidy};
use crate::backend::clock;
use crate::backend::error::{Error, ignore_not_found};
use crate::domain::budget::{Amount, BudgetRow, UnhealthyPolicy};
use crate::domain::change::{BudgetSpec, ObjectKey};
use crate::domain::ids::{BudgetKey, PodKey, Text};
use crate::domain::pod::{Owner, PodRow};
use crate::domain::remedy::facts::{Autoscaler, Rollout, Strategy, Workload};
use crate::domain::remedy::keepers::{Keepers, Tool};
use crate::domain::report::FailureKind;
use serde_json::Value;
use std::collections::BTreeMap;
use std::time::Duration;

/// A PDB with the details needed to patch it.
#[derive(Debug, Clone, PartialEq)]
pub struct BudgetDetail {
    pub row: BudgetRow,
    pub spec: BudgetSpec,
    pub keepers: Keepers,
    /// The PDB's `metadata.resourceVersion`.
    pub version: String,
}

/// Returns the API path prefix and plural name of a supported built-in kind.
pub(super) fn collection(api_version: &str, kind: &str) -> Option<(&'static [&'static str], &'static str)> {
    Some(match (api_version, kind) {
        ("apps/v1", "Deployment") => (&["apis", "apps", "v1"], "deployments"),
        ("apps/v1", "ReplicaSet") => (&["apis", "apps", "v1"], "replicasets"),
        ("apps/v1", "StatefulSet") => (&["apis", "apps", "v1"], "statefulsets"),
        ("apps/v1", "DaemonSet") => (&["apis", "apps", "v1"], "daemonsets"),
        ("batch/v1", "Job") => (&["apis", "batch", "v1"], "jobs"),
        ("v1", "ReplicationController") => (&["api", "v1"], "replicationcontrollers"),
        ("autoscaling/v2", "HorizontalPodAutoscaler") => {
            (&["apis", "autoscaling", "v2"], "horizontalpodautoscalers")
        }
        _ => return None,
    })
}

/// Returns the API path of an object or its subresource, or `None` if its kind is not supported.
pub(super) fn object_path(key: &ObjectKey, subresource: &[&str]) -> Option<String> {
    let (root, plural) = collection(&key.api_version, &key.kind)?;
    let mut segments = root.to_vec();
    segments.extend(["namespaces", &key.namespace, plural, &key.name]);
    segments.extend(subresource);
    Some(path(&segments))
}

/// Returns the API path of a PDB.
pub(super) fn budget_path(key: &BudgetKey) -> String {
    path(&["apis", "policy", "v1", "namespaces", &key.namespace, "poddisruptionbudgets", &key.name])
}

impl Cluster {
    /// Fetches a PDB with its field managers and resource version.
    pub async fn budget(&self, key: &BudgetKey) -> Result<BudgetDetail, Error> {
        let ask = ApiRequest::get("read budget", key.to_string(), budget_path(key));
        let object: Value = self.inner.fetch(&ask).await?;
        detail(&object).ok_or_else(|| {
            Error::new(FailureKind::Unexpected, "read budget", key.to_string(), "it is not a budget")
        })
    }

    /// Fetches a pod and its `resourceVersion`, or `None` if it does not exist.
    pub async fn pod(&self, namespace: &str, name: &str) -> Result<Option<(PodRow, String)>, Error> {
        let to = path(&["api", "v1", "namespaces", namespace, "pods", name]);
        let ask = ApiRequest::get("read pod", format!("{namespace}/{name}"), to);
        let Some(wire) = ignore_not_found(self.inner.fetch::<PodWire>(&ask).await)? else { return Ok(None) };
        let version = wire.version().to_owned();
        Ok(wire.row().map(|row| (row, version)))
    }

    /// Like `fetch_pod`, but returns `None` unless the UID also matches.
    pub async fn pod_as_is(&self, key: &PodKey) -> Result<Option<(PodRow, String)>, Error> {
        let found = self.pod(&key.namespace, &key.name).await?;
        Ok(found.filter(|(row, _)| row.key.uid == key.uid))
    }

    /// Follows a pod's owner references to its top-level workload, such as the Deployment behind a ReplicaSet. For a
    /// custom kind, only the reference is returned.
    pub async fn workload(&self, namespace: &str, owner: &Owner) -> Result<Workload, Error> {
        let mut uids = Vec::new();
        let mut owner = owner.clone();
        // The longest built-in chain is a ReplicaSet owned by a Deployment.
        for _ in 0..3 {
            uids.push(owner.uid.clone());
            let key = key_of(namespace, &owner);
            let Some(to) = object_path(&key, &[]) else { return Ok(foreign(key, &owner, uids)) };
            let ask = ApiRequest::get("read the pods' owner", key.to_string(), to);
            let object: Value = self.inner.fetch(&ask).await?;
            let keepers = keepers(&object);
            match &keepers.controller {
                Some(above) if above.is_builtin() => owner = above.clone(),
                _ => {
                    let autoscaler = self.autoscaler(&key).await.map_err(|error| error.to_string());
                    return Ok(workload(key, &object, keepers, autoscaler, uids));
                }
            }
        }
        Err(Error::new(
            FailureKind::Unexpected,
            "read the pods' owner",
            &owner.name,
            "its owners have no end",
        ))
    }

    async fn autoscaler(&self, of: &ObjectKey) -> Result<Option<Autoscaler>, Error> {
        let to =
            path(&["apis", "autoscaling", "v2", "namespaces", &of.namespace, "horizontalpodautoscalers"]);
        let list = self.inner.fetch::<Value>(&ApiRequest::list("list autoscalers", to)).await;
        // The API group is not served, so there are no autoscalers.
        let Some(list) = ignore_not_found(list)? else { return Ok(None) };
        Ok(list["items"].as_array().into_iter().flatten().find_map(|object| autoscaler(object, of)))
    }

    /// Returns the time since the kube-controller-manager, which computes PDB status, last renewed its leader Lease.
    pub async fn controller_age(&self) -> Result<Duration, Error> {
        let to = format!("{}/kube-controller-manager", super::lease::leases("kube-system"));
        let ask = ApiRequest::get("read lease", "kube-system/kube-controller-manager", to);
        let beat = self.inner.fetch::<BeatWire>(&ask).await?.row();
        beat.map(|beat| clock::now().since(beat.at)).ok_or_else(|| {
            Error::new(
                FailureKind::Unexpected,
                "read lease",
                "kube-controller-manager",
                "it was never renewed",
            )
        })
    }

    /// Returns whether the namespace is being deleted.
    pub async fn namespace_ends(&self, namespace: &str) -> Result<bool, Error> {
        let ask = ApiRequest::get("read namespace", namespace, path(&["api", "v1", "namespaces", namespace]));
        let object: Value = self.inner.fetch(&ask).await?;
        Ok(object["status"]["phase"] == "Terminating")
    }
}

fn text(value: &Value) -> String {
    tidy(value.as_str().unwrap_or_default().to_owned())
}

pub(super) fn int(value: &Value) -> Option<i32> {
    i32::try_from(value.as_i64()?).ok()
}

/// Parses a PDB object. Returns `None` if it is malformed.
pub(super) fn detail(object: &Value) -> Option<BudgetDetail> {
    let row = serde_json::from_value::<BudgetWire>(object.clone()).ok()?.row()?;
    let unhealthy = match object["spec"]["unhealthyPodEvictionPolicy"].as_str() {
        None => None,
        Some("AlwaysAllow") => Some(UnhealthyPolicy::AlwaysAllow),
        Some(_) => Some(UnhealthyPolicy::IfHealthyBudget),
    };
    Some(BudgetDetail {
        spec: BudgetSpec { demand: row.demand, unhealthy },
        keepers: keepers(object),
        version: text(&object["metadata"]["resourceVersion"]),
        row,
    })
}

fn key_of(namespace: &str, owner: &Owner) -> ObjectKey {
    ObjectKey {
        api_version: owner.api_version.clone().into(),
        kind: owner.kind.clone().into(),
        namespace: namespace.to_owned(),
        name: owner.name.clone().into(),
        uid: owner.uid.clone().into(),
    }
}

/// Creates a placeholder workload for a custom kind, which is managed by an operator and not fetched.
fn foreign(key: ObjectKey, owner: &Owner, uids: Vec<Text>) -> Workload {
    Workload {
        key,
        keepers: Keepers { controller: Some(owner.clone()), ..Keepers::default() },
        replicas: None,
        is_scalable: false,
        strategy: Strategy::None,
        rollout: Rollout::default(),
        has_probe: false,
        claims: false,
        spreads: false,
        autoscaler: Ok(None),
        uids,
    }
}

fn workload(
    key: ObjectKey,
    object: &Value,
    keepers: Keepers,
    autoscaler: Result<Option<Autoscaler>, String>,
    uids: Vec<Text>,
) -> Workload {
    let (spec, pod) = (&object["spec"], &object["spec"]["template"]["spec"]);
    let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
    let has_claims = list(&pod["volumes"])
        .iter()
        .any(|volume| volume["persistentVolumeClaim"].is_object() || volume["ephemeral"].is_object());
    let containers = list(&pod["containers"]);
    let required = &pod["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    Workload {
        replicas: int(&spec["replicas"]),
        is_scalable: matches!(key.kind.as_str(), "Deployment" | "ReplicaSet"),
        strategy: strategy(&key.kind, spec),
        rollout: rollout(object),
        has_probe: !containers.is_empty() && containers.iter().all(|one| one["readinessProbe"].is_object()),
        claims: has_claims || !list(&spec["volumeClaimTemplates"]).is_empty(),
        spreads: list(required).iter().any(|term| term["topologyKey"] == "kubernetes.io/hostname"),
        key,
        keepers,
        autoscaler,
        uids,
    }
}

fn strategy(kind: &str, spec: &Value) -> Strategy {
    match kind {
        "Deployment" if spec["strategy"]["type"] == "Recreate" => Strategy::Recreate,
        "Deployment" => {
            let rolling = &spec["strategy"]["rollingUpdate"];
            let quarter = Amount::Percent(25);
            Strategy::Rolling {
                surge: amount(&rolling["maxSurge"]).unwrap_or(quarter),
                unavailable: amount(&rolling["maxUnavailable"]).unwrap_or(quarter),
            }
        }
        "StatefulSet" if spec["updateStrategy"]["type"] == "OnDelete" => Strategy::OnDelete,
        "StatefulSet" => Strategy::InPlace,
        _ => Strategy::None,
    }
}

fn amount(value: &Value) -> Option<Amount> {
    match value {
        Value::Number(_) => int(value).map(Amount::Pods),
        Value::String(text) => text.strip_suffix('%')?.parse().ok().map(Amount::Percent),
        _ => None,
    }
}

fn rollout(object: &Value) -> Rollout {
    let (status, metadata) = (&object["status"], &object["metadata"]);
    let conditions = status["conditions"].as_array();
    let condition = |kind: &str| conditions.into_iter().flatten().find(|one| one["type"] == kind);
    let count = |field: &str| int(&status[field]).unwrap_or(0);
    Rollout {
        generation: metadata["generation"].as_i64().unwrap_or(0),
        observed: status["observedGeneration"].as_i64().unwrap_or(0),
        replicas: count("replicas"),
        updated: count("updatedReplicas"),
        available: count("availableReplicas"),
        is_paused: object["spec"]["paused"] == true,
        progressing: condition("Progressing").map(|one| (one["status"] == "True", text(&one["reason"]))),
        failure: condition("ReplicaFailure")
            .filter(|one| one["status"] == "True")
            .map(|one| text(&one["message"])),
    }
}

/// Parses an autoscaler if its scale target is the given workload.
fn autoscaler(object: &Value, of: &ObjectKey) -> Option<Autoscaler> {
    let target = &object["spec"]["scaleTargetRef"];
    // Compare API groups only, since the reference may use any version.
    let group = |api_version: &str| api_version.split_once('/').map_or("", |(group, _)| group).to_owned();
    let is_of = target["kind"] == of.kind.as_str()
        && target["name"] == of.name.as_str()
        && group(target["apiVersion"].as_str().unwrap_or_default()) == group(&of.api_version);
    is_of.then(|| Autoscaler {
        key: ObjectKey {
            api_version: "autoscaling/v2".into(),
            kind: "HorizontalPodAutoscaler".into(),
            namespace: of.namespace.clone(),
            name: text(&object["metadata"]["name"]),
            uid: text(&object["metadata"]["uid"]),
        },
        min: int(&object["spec"]["minReplicas"]),
        max: int(&object["spec"]["maxReplicas"]).unwrap_or(1),
        keepers: keepers(object),
    })
}

/// The fields that remedies may change: display name, key under `f:spec` in `managedFields`, and the path below that
/// key.
const FIELDS: &[(&str, &str, &[&str])] = &[
    ("spec.replicas", "f:replicas", &[]),
    ("spec.template", "f:template", &["f:metadata", "f:annotations", "f:kubectl.kubernetes.io/restartedAt"]),
    ("spec.minAvailable", "f:minAvailable", &[]),
    ("spec.maxUnavailable", "f:maxUnavailable", &[]),
    ("spec.unhealthyPodEvictionPolicy", "f:unhealthyPodEvictionPolicy", &[]),
    ("spec.minReplicas", "f:minReplicas", &[]),
];

/// The labels and annotations by which deployment tools track their objects. The value names the application or
/// release.
const TRACKERS: &[(&str, &str, Tool)] = &[
    ("annotations", "argocd.argoproj.io/tracking-id", Tool::ArgoCd),
    ("labels", "argocd.argoproj.io/instance", Tool::ArgoCd),
    ("labels", "kustomize.toolkit.fluxcd.io/name", Tool::Flux),
    ("labels", "helm.toolkit.fluxcd.io/name", Tool::Flux),
    ("annotations", "meta.helm.sh/release-name", Tool::Helm),
];

/// Extracts an object's controller, field managers and deployment tools.
pub(super) fn keepers(object: &Value) -> Keepers {
    let metadata = &object["metadata"];
    let owners = metadata["ownerReferences"].as_array();
    let controller = owners.into_iter().flatten().find(|owner| owner["controller"] == true);
    let mut managers: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for entry in metadata["managedFields"].as_array().into_iter().flatten() {
        for (name, field, below) in FIELDS {
            let spec = &entry["fieldsV1"]["f:spec"][*field];
            // An owned field is an empty object. Null means that it is not owned.
            let owned = below.iter().fold(spec, |value, next| &value[*next]);
            if !owned.is_null() {
                managers.entry((*name).to_owned()).or_default().push(text(&entry["manager"]));
            }
        }
    }
    let trackers = TRACKERS.iter().filter_map(|(place, key, tool)| {
        let value = metadata[*place][*key].as_str()?;
        let source = value.split(':').next().unwrap_or(value);
        Some((*tool, tidy(source.to_owned())))
    });
    Keepers {
        controller: controller.map(|owner| Owner {
            api_version: text(&owner["apiVersion"]).into(),
            kind: text(&owner["kind"]).into(),
            name: text(&owner["name"]).into(),
            uid: text(&owner["uid"]).into(),
        }),
        managers,
        trackers: trackers.collect(),
    }
}

#[cfg(test)]
#[path = "owners_tests.rs"]
mod tests;
