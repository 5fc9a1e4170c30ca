//! Finds the objects without which a pod cannot start, and checks that they exist. Only their metadata is
//! requested.

use super::{Inspector, Scope, concurrently};
use crate::Result;
use crate::error::ignore_not_found;
use crate::kube::client::request::{ApiRequest, path};
use crate::kube::client::shapes::KubeObject;
use futures::FutureExt as _;
use pitstop_domain::Text;
use pitstop_domain::base::text::sanitize;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// A kind of object that an inspection accesses. The debug name is the Kubernetes kind.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::kube) enum ObjectKind {
    Namespace,
    ServiceAccount,
    PersistentVolumeClaim,
    ConfigMap,
    Secret,
    PriorityClass,
    RuntimeClass,
    Pod,
}

impl ObjectKind {
    pub(super) fn group(self) -> &'static str {
        match self {
            Self::PriorityClass => "scheduling.k8s.io",
            Self::RuntimeClass => "node.k8s.io",
            _ => "",
        }
    }

    pub(super) fn resource(self) -> &'static str {
        match self {
            Self::Namespace => "namespaces",
            Self::ServiceAccount => "serviceaccounts",
            Self::PersistentVolumeClaim => "persistentvolumeclaims",
            Self::ConfigMap => "configmaps",
            Self::Secret => "secrets",
            Self::PriorityClass => "priorityclasses",
            Self::RuntimeClass => "runtimeclasses",
            Self::Pod => "pods",
        }
    }

    /// Returns what remains unchecked without access to this kind.
    pub(super) fn subject(self) -> &'static str {
        if self == Self::Pod { "admission" } else { self.resource() }
    }

    fn is_namespaced(self) -> bool {
        !matches!(self, Self::Namespace | Self::PriorityClass | Self::RuntimeClass)
    }

    /// Returns whether Kubernetes itself recreates or protects the object with this name.
    fn is_guaranteed(self, name: &str) -> bool {
        matches!(
            (self, name),
            (Self::ServiceAccount, "default")
                | (Self::ConfigMap, "kube-root-ca.crt")
                | (Self::PriorityClass, "system-cluster-critical" | "system-node-critical")
                | (Self::Namespace, "default" | "kube-system")
        )
    }
}

/// An object that a pod needs.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Reference {
    pub kind: ObjectKind,
    /// Empty for a cluster-scoped object.
    pub namespace: Text,
    pub name: Text,
}

/// Returns the items of a JSON array, or none if `value` is something else.
pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

/// Returns the objects that a pod with this spec needs in order to start.
///
/// The kubelet ignores optional references, missing image pull secrets and the volumes that no container
/// mounts.
pub(super) fn required_by(namespace: &str, spec: &Value) -> BTreeSet<Reference> {
    use ObjectKind::{ConfigMap, Secret};

    let mut found = BTreeSet::new();
    found.insert(Reference { kind: ObjectKind::Namespace, namespace: Text::new(), name: namespace.into() });

    let mut add = |kind: ObjectKind, source: &Value, field: &str| {
        if let Some(name) =
            source[field].as_str().filter(|name| !name.is_empty() && source["optional"] != true)
        {
            let namespace = if kind.is_namespaced() { namespace } else { "" };
            found.insert(Reference { kind, namespace: namespace.into(), name: sanitize(name).into() });
        }
    };

    add(ObjectKind::ServiceAccount, spec, "serviceAccountName");
    add(ObjectKind::PriorityClass, spec, "priorityClassName");
    add(ObjectKind::RuntimeClass, spec, "runtimeClassName");

    let containers = || items(&spec["initContainers"]).iter().chain(items(&spec["containers"]));
    for container in containers() {
        for variable in items(&container["env"]) {
            add(ConfigMap, &variable["valueFrom"]["configMapKeyRef"], "name");
            add(Secret, &variable["valueFrom"]["secretKeyRef"], "name");
        }
        for source in items(&container["envFrom"]) {
            add(ConfigMap, &source["configMapRef"], "name");
            add(Secret, &source["secretRef"], "name");
        }
    }

    for volume in items(&spec["volumes"]) {
        // The scheduler needs a claim even if it is not mounted.
        add(ObjectKind::PersistentVolumeClaim, &volume["persistentVolumeClaim"], "claimName");

        let mut mounts = containers().flat_map(|container| items(&container["volumeMounts"]));
        if !mounts.any(|mount| mount["name"] == volume["name"]) {
            continue;
        }

        add(ConfigMap, &volume["configMap"], "name");
        add(Secret, &volume["secret"], "secretName");
        add(Secret, &volume["csi"]["nodePublishSecretRef"], "name");
        for source in items(&volume["projected"]["sources"]) {
            add(ConfigMap, &source["configMap"], "name");
            add(Secret, &source["secret"], "name");
        }
    }

    found.retain(|object| !object.kind.is_guaranteed(&object.name));
    found
}

/// Returns the image pull secrets of a pod. It starts without them only if its images are public or already
/// on the node.
pub(super) fn pull_secrets(namespace: &str, spec: &Value) -> BTreeSet<Reference> {
    let names = items(&spec["imagePullSecrets"]).iter().filter_map(|secret| secret["name"].as_str());
    names
        .filter(|name| !name.is_empty())
        .map(|name| Reference {
            kind: ObjectKind::Secret,
            namespace: namespace.into(),
            name: sanitize(name).into(),
        })
        .collect()
}

impl Inspector<'_> {
    /// Describes each of the objects that does not exist or is being deleted.
    pub(super) async fn find_missing(
        &self,
        references: &BTreeSet<Reference>,
        permitted: &BTreeSet<Scope>,
    ) -> Result<BTreeMap<Reference, String>> {
        let readable: Vec<&Reference> =
            references.iter().filter(|one| permitted.contains(&(one.kind, one.namespace.clone()))).collect();
        let reads = readable.iter().map(|object| self.fetch_metadata(object).boxed()).collect();
        let mut problems = BTreeMap::new();
        for (result, object) in concurrently(reads).await.into_iter().zip(&readable) {
            let problem = match result {
                Ok(None) => "does not exist",
                Ok(Some(found)) if found.metadata.deletion_timestamp.is_some() => "is being deleted",
                Ok(Some(_)) => continue,
                Err(error) => {
                    self.skip_unreadable(object.kind.subject(), error)?;
                    continue;
                }
            };
            problems.insert((*object).clone(), format!("{:?} {} {problem}", object.kind, object.name));
        }
        Ok(problems)
    }

    async fn fetch_metadata(&self, object: &Reference) -> Result<Option<KubeObject>> {
        let Reference { kind, namespace, name } = object;
        let mut segments =
            if kind.group().is_empty() { vec!["api", "v1"] } else { vec!["apis", kind.group(), "v1"] };
        if kind.is_namespaced() {
            segments.extend(["namespaces", namespace.as_str()]);
        }
        segments.extend([kind.resource(), name.as_str()]);
        let request = ApiRequest::get("read", format!("{kind:?} {name}"), path(&segments)).metadata_only();
        ignore_not_found(self.cluster.fetch(&request).await)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn requires_only_what_keeps_a_pod_from_starting() {
        let spec = json!({
            "serviceAccountName": "mailer", "priorityClassName": "system-node-critical", "runtimeClassName": "gvisor",
            "imagePullSecrets": [{"name": "registry"}],
            "initContainers": [{"envFrom": [{"secretRef": {"name": "init"}}]}],
            "containers": [{
                "env": [
                    {"valueFrom": {"secretKeyRef": {"name": "extra", "optional": true}}},
                    {"valueFrom": {"configMapKeyRef": {"name": "flags", "optional": false}}},
                ],
                "volumeMounts": [{"name": "all"}, {"name": "scratch"}],
            }],
            "volumes": [
                {"name": "all", "projected": {"sources": [
                    {"secret": {"name": "tls"}}, {"configMap": {"name": "kube-root-ca.crt"}},
                ]}},
                {"name": "unmounted", "secret": {"secretName": "old"}},
                {"name": "scratch", "ephemeral": {"volumeClaimTemplate": {}}},
                {"name": "data", "persistentVolumeClaim": {"claimName": "data"}},
            ],
        });
        let names: Vec<Text> = required_by("shop", &spec).into_iter().map(|object| object.name).collect();
        assert_eq!(names, ["shop", "mailer", "data", "flags", "init", "tls", "gvisor"]);
    }
}
