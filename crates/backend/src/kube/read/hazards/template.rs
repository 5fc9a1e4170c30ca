//! Builds the pod that an owner would create in place of an evicted one.

use super::Inspector;
use super::references::{ObjectKind, Reference, items, pull_secrets, required_by};
use crate::Result;
use crate::kube::client::request::{core_path, path};
use pitstop_domain::cluster::pod::Owner;
use pitstop_domain::{PodRow, Text};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The fields of a running pod that the scheduler or admission sets, and that a new pod must not have.
const ASSIGNED_FIELDS: [&str; 5] =
    ["nodeName", "priority", "preemptionPolicy", "overhead", "ephemeralContainers"];

/// The labels that the StatefulSet controller adds to its template.
const STATEFUL_SET_LABELS: [&str; 3] =
    ["statefulset.kubernetes.io/pod-name", "apps.kubernetes.io/pod-index", "controller-revision-hash"];

/// A replacement pod. It has no `Debug`, because its environment variables can contain secrets.
pub(super) struct Template {
    pub namespace: Text,
    /// The pod, or `None` if its owner will not create one.
    pub pod: Option<Value>,
    /// Whether the pod is a copy of the running one, which includes whatever webhooks injected.
    pub is_copy: bool,
    /// Whether the owner is a StatefulSet with `podManagementPolicy: Parallel`.
    pub is_parallel: bool,
    /// The newest revision of a StatefulSet, and the lowest ordinal that is created from it.
    pub update: Option<(String, u64)>,
    /// The objects that the pod needs, other than the claims of the running pod.
    pub references: BTreeSet<Reference>,
    pub pull_secrets: BTreeSet<Reference>,
    pub owner_problem: Option<String>,
}

impl Inspector<'_> {
    /// Builds the replacement of `row` from its owner's template, or else from the running pod. Returns
    /// `None` if neither can be read.
    pub(super) async fn fetch_template(&self, row: &PodRow) -> Result<Option<Template>> {
        let (namespace, Some(owner)) = (&row.key.namespace, &row.owner) else { return Ok(None) };
        let mut object = Value::Null;
        if let Some(url) = owner_path(namespace, owner) {
            match self.cluster.get_opt::<Value>("read the owner of", &row.key, url).await {
                Ok(Some(found)) if found["metadata"]["deletionTimestamp"].is_null() => object = found,
                Ok(found) => {
                    let problem = if found.is_some() { "is being deleted" } else { "does not exist" };
                    return Ok(Some(Template::orphaned(
                        row,
                        format!("{} {} {problem}", owner.kind, owner.name),
                    )));
                }
                Err(error) => self.skip_unreadable("owners", error)?,
            }
        }

        let is_parallel = object["spec"]["podManagementPolicy"] == "Parallel";
        if let Some(template) = current_template(row, &object) {
            let update = object["status"]["updateRevision"]
                .as_str()
                .map(|name| (pitstop_domain::base::text::sanitize(name), partition(&object)));
            return Ok(Some(Template { is_parallel, update, ..Template::new(row, owner, template) }));
        }

        let url = core_path(namespace, &["pods", &row.key.name]);
        let mut pod = match self.cluster.get_opt::<Value>("read pod", &row.key, url).await {
            Ok(Some(pod)) => pod,
            Ok(None) => return Ok(None),
            Err(error) => return self.skip_unreadable("pods", error).map(|()| None),
        };
        if let Some(spec) = pod.get_mut("spec").and_then(Value::as_object_mut) {
            spec.retain(|field, _| !ASSIGNED_FIELDS.contains(&field.as_str()));
        }
        Ok(Some(Template { is_parallel, is_copy: true, ..Template::new(row, owner, pod) }))
    }
}

/// Returns the path of an owner that has a pod template.
fn owner_path(namespace: &str, owner: &Owner) -> Option<String> {
    let (group, resource): (&[&str], &str) = match (owner.api_version.as_str(), owner.kind.as_str()) {
        ("apps/v1", "ReplicaSet") => (&["apis", "apps", "v1"], "replicasets"),
        ("apps/v1", "StatefulSet") => (&["apis", "apps", "v1"], "statefulsets"),
        ("batch/v1", "Job") => (&["apis", "batch", "v1"], "jobs"),
        ("v1", "ReplicationController") => (&["api", "v1"], "replicationcontrollers"),
        _ => return None,
    };
    Some(path(group) + &path(&["namespaces", namespace, resource, &owner.name]))
}

/// Returns the owner's template with what a StatefulSet adds to it, or `None` if the pod is not created from
/// it.
fn current_template(row: &PodRow, owner: &Value) -> Option<Value> {
    let spec = &owner["spec"];
    let mut template = spec.get("template").filter(|template| template["spec"].is_object())?.clone();
    if row.owner_kind() != "StatefulSet" {
        return Some(template);
    }

    // Pods below the partition are recreated from the previous revision.
    let is_updated = row.template_hash() == owner["status"]["updateRevision"].as_str();
    if ordinal(row)? < partition(owner) && !is_updated {
        return None;
    }

    let claims =
        items(&spec["volumeClaimTemplates"]).iter().filter_map(|claim| claim["metadata"]["name"].as_str());
    let mut volumes = items(&template["spec"]["volumes"]).to_vec();
    for name in claims {
        volumes.retain(|volume| volume["name"] != name);
        let claim = json!({"claimName": format!("{name}-{}", row.key.name)});
        volumes.push(json!({"name": name, "persistentVolumeClaim": claim}));
    }

    template["spec"]["volumes"] = volumes.into();
    Some(template)
}

pub(super) fn ordinal(row: &PodRow) -> Option<u64> {
    row.key.name.rsplit_once('-')?.1.parse().ok()
}

/// Returns the lowest ordinal that a StatefulSet creates from its newest revision.
fn partition(set: &Value) -> u64 {
    let strategy = &set["spec"]["updateStrategy"];
    // Without these settings, the controller goes by the number of old pods, which excludes the evicted one.
    if strategy["type"] == "RollingUpdate" && strategy["rollingUpdate"].is_null() {
        return set["status"]["currentReplicas"].as_u64().unwrap_or(0).saturating_sub(1);
    }
    strategy["rollingUpdate"]["partition"].as_u64().unwrap_or(0)
}

impl Template {
    /// Returns whether a StatefulSet would recreate `row` from another revision.
    pub(super) fn is_newer_than(&self, row: &PodRow) -> bool {
        let (Some((revision, first)), Some(own)) = (&self.update, row.template_hash()) else { return false };
        own != revision && ordinal(row) >= Some(*first)
    }

    fn new(row: &PodRow, owner: &Owner, mut source: Value) -> Self {
        let namespace = row.key.namespace.clone();
        let spec = source.get_mut("spec").map(Value::take).unwrap_or_default();
        let pull_secrets = pull_secrets(&namespace, &spec);
        let mut references = required_by(&namespace, &spec);
        references.retain(|object| {
            object.kind != ObjectKind::PersistentVolumeClaim
                || !row.claims.iter().any(|claim| claim.as_str() == object.name.as_str())
        });

        let mut labels = source["metadata"]["labels"].as_object().cloned().unwrap_or_default();
        let mut metadata = json!({
            "namespace": namespace, "annotations": source["metadata"]["annotations"],
            "ownerReferences": [{
                "apiVersion": owner.api_version, "kind": owner.kind, "name": owner.name, "uid": owner.uid,
                "controller": true,
            }],
        });

        // Webhooks may depend on a stable name. The server detects the conflict only after admission.
        if matches!(owner.kind.as_str(), "ReplicaSet" | "ReplicationController" | "Job") {
            metadata["generateName"] = json!(format!("{}-", owner.name));
        } else {
            metadata["name"] = json!(row.key.name);
            for (key, value) in row.labels.iter().filter(|(key, _)| STATEFUL_SET_LABELS.contains(key)) {
                labels.insert(key.to_owned(), json!(value));
            }
        }
        metadata["labels"] = labels.into();

        let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec});
        Self {
            namespace,
            pod: Some(pod),
            is_copy: false,
            is_parallel: false,
            update: None,
            references,
            pull_secrets,
            owner_problem: None,
        }
    }

    fn orphaned(row: &PodRow, problem: String) -> Self {
        Self {
            namespace: row.key.namespace.clone(),
            pod: None,
            is_copy: false,
            is_parallel: false,
            update: None,
            references: BTreeSet::new(),
            pull_secrets: BTreeSet::new(),
            owner_problem: Some(problem),
        }
    }
}
