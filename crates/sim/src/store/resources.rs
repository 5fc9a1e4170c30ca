//! The static table of the simulated API server's built-in resources.

/// A resource type in the Kubernetes API.
#[derive(Debug)]
pub struct Resource {
    /// The API group, which is empty for the core group.
    pub group: &'static str,
    /// Version within the group, for example `v1`.
    pub version: &'static str,
    /// Name in URLs, for example `pods`.
    pub plural: &'static str,
    /// Kind in objects, for example `Pod`.
    pub kind: &'static str,
    /// Singular name that kubectl accepts.
    pub singular: &'static str,
    pub short_names: &'static [&'static str],
    /// Categories such as `all`.
    pub categories: &'static [&'static str],
    /// Whether objects live in a namespace.
    pub namespaced: bool,
    /// Whether there is a `/status` subresource (then the main resource ignores `status`).
    pub status: bool,
    /// Whether there is a `/scale` subresource.
    pub scale: bool,
    /// Whether the server maintains `metadata.generation`.
    pub generation: bool,
}

impl Resource {
    /// Returns the `apiVersion` of the resource's objects, such as `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.to_owned()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Returns `true` if a CRD defines the resource, so that the server has no schema for it.
    pub fn is_custom(&self) -> bool {
        !ALL.iter().any(|builtin| **builtin == *self)
    }

    /// Returns the name used in error messages, such as `pods` or `deployments.apps`.
    pub fn qualified_name(&self) -> String {
        super::status::qualify(self.plural, self.group)
    }

    /// Returns the path of the resource's API group and version, such as `api/v1` or `apis/apps/v1`.
    pub fn group_path(&self) -> String {
        format!("{}/{}", if self.group.is_empty() { "api" } else { "apis" }, self.api_version())
    }

    /// Returns the API path of one object.
    pub fn path(&self, namespace: &str, name: &str) -> String {
        let scope = if self.namespaced { format!("/namespaces/{namespace}") } else { String::new() };
        format!("/{}{scope}/{}/{name}", self.group_path(), self.plural)
    }
}

impl PartialEq for Resource {
    fn eq(&self, other: &Self) -> bool {
        self.plural == other.plural && self.group == other.group && self.version == other.version
    }
}

impl Eq for Resource {}

const BASE: Resource = Resource {
    group: "",
    version: "v1",
    plural: "",
    kind: "",
    singular: "",
    short_names: &[],
    categories: &[],
    namespaced: true,
    status: false,
    scale: false,
    generation: false,
};
const APPS: Resource =
    Resource { group: "apps", categories: &["all"], status: true, scale: true, generation: true, ..BASE };
const BATCH: Resource =
    Resource { group: "batch", categories: &["all"], status: true, generation: true, ..BASE };

macro_rules! resources {
    ($($(#[$doc:meta])* $id:ident: $plural:literal, $kind:literal, $singular:literal, [$($short:literal),*], { $($field:ident: $value:expr),* } .. $base:ident;)*) => {
        $($(#[$doc])*
        pub static $id: Resource = Resource {
            plural: $plural, kind: $kind, singular: $singular, short_names: &[$($short),*], $($field: $value,)* ..$base
        };)*
        /// All built-in resources, in discovery order.
        pub static ALL: &[&Resource] = &[$(&$id),*];
    };
}

resources! {
    NODES: "nodes", "Node", "node", ["no"], { namespaced: false, status: true } .. BASE;
    PODS: "pods", "Pod", "pod", ["po"], { categories: &["all"], status: true } .. BASE;
    NAMESPACES: "namespaces", "Namespace", "namespace", ["ns"], { namespaced: false, status: true } .. BASE;
    SERVICE_ACCOUNTS: "serviceaccounts", "ServiceAccount", "serviceaccount", ["sa"], {} .. BASE;
    CONFIG_MAPS: "configmaps", "ConfigMap", "configmap", ["cm"], {} .. BASE;
    SECRETS: "secrets", "Secret", "secret", [], {} .. BASE;
    SERVICES: "services", "Service", "service", ["svc"], { categories: &["all"], status: true } .. BASE;
    /// Endpoints (the older form of endpoint slices).
    ENDPOINTS: "endpoints", "Endpoints", "endpoints", ["ep"], {} .. BASE;
    EVENTS: "events", "Event", "event", ["ev"], {} .. BASE;
    REPLICATION_CONTROLLERS: "replicationcontrollers", "ReplicationController", "replicationcontroller", ["rc"], { categories: &["all"], status: true, scale: true, generation: true } .. BASE;
    PERSISTENT_VOLUMES: "persistentvolumes", "PersistentVolume", "persistentvolume", ["pv"], { namespaced: false, status: true } .. BASE;
    PERSISTENT_VOLUME_CLAIMS: "persistentvolumeclaims", "PersistentVolumeClaim", "persistentvolumeclaim", ["pvc"], { status: true } .. BASE;
    RESOURCE_QUOTAS: "resourcequotas", "ResourceQuota", "resourcequota", ["quota"], { status: true } .. BASE;
    LIMIT_RANGES: "limitranges", "LimitRange", "limitrange", ["limits"], {} .. BASE;
    DEPLOYMENTS: "deployments", "Deployment", "deployment", ["deploy"], {} .. APPS;
    REPLICA_SETS: "replicasets", "ReplicaSet", "replicaset", ["rs"], {} .. APPS;
    STATEFUL_SETS: "statefulsets", "StatefulSet", "statefulset", ["sts"], {} .. APPS;
    DAEMON_SETS: "daemonsets", "DaemonSet", "daemonset", ["ds"], { scale: false } .. APPS;
    /// Revisions of StatefulSets and DaemonSets.
    CONTROLLER_REVISIONS: "controllerrevisions", "ControllerRevision", "controllerrevision", [], { group: "apps" } .. BASE;
    JOBS: "jobs", "Job", "job", [], {} .. BATCH;
    CRON_JOBS: "cronjobs", "CronJob", "cronjob", ["cj"], {} .. BATCH;
    POD_DISRUPTION_BUDGETS: "poddisruptionbudgets", "PodDisruptionBudget", "poddisruptionbudget", ["pdb"], { group: "policy", status: true, generation: true } .. BASE;
    LEASES: "leases", "Lease", "lease", [], { group: "coordination.k8s.io" } .. BASE;
    /// Events in the `events.k8s.io` group. They are served from the stored core events.
    EVENTS_V1: "events", "Event", "event", ["ev"], { group: "events.k8s.io" } .. BASE;
    HORIZONTAL_POD_AUTOSCALERS: "horizontalpodautoscalers", "HorizontalPodAutoscaler", "horizontalpodautoscaler", ["hpa"], { group: "autoscaling", version: "v2", categories: &["all"], status: true } .. BASE;
    VOLUME_ATTACHMENTS: "volumeattachments", "VolumeAttachment", "volumeattachment", [], { group: "storage.k8s.io", namespaced: false, status: true } .. BASE;
    STORAGE_CLASSES: "storageclasses", "StorageClass", "storageclass", ["sc"], { group: "storage.k8s.io", namespaced: false } .. BASE;
    /// The storage drivers of each node.
    CSI_NODES: "csinodes", "CSINode", "csinode", [], { group: "storage.k8s.io", namespaced: false } .. BASE;
    PRIORITY_CLASSES: "priorityclasses", "PriorityClass", "priorityclass", ["pc"], { group: "scheduling.k8s.io", namespaced: false, generation: true } .. BASE;
    RUNTIME_CLASSES: "runtimeclasses", "RuntimeClass", "runtimeclass", [], { group: "node.k8s.io", namespaced: false } .. BASE;
    /// Validating webhook configurations. They are stored, but the webhooks are never called.
    VALIDATING_WEBHOOKS: "validatingwebhookconfigurations", "ValidatingWebhookConfiguration", "validatingwebhookconfiguration", [], { group: "admissionregistration.k8s.io", namespaced: false, generation: true } .. BASE;
    /// Mutating webhook configurations. They are stored, but the webhooks are never called.
    MUTATING_WEBHOOKS: "mutatingwebhookconfigurations", "MutatingWebhookConfiguration", "mutatingwebhookconfiguration", [], { group: "admissionregistration.k8s.io", namespaced: false, generation: true } .. BASE;
    /// Validating admission policies. They are stored, but the scenario determines their decisions.
    VALIDATING_POLICIES: "validatingadmissionpolicies", "ValidatingAdmissionPolicy", "validatingadmissionpolicy", [], { group: "admissionregistration.k8s.io", namespaced: false, status: true, generation: true } .. BASE;
    VALIDATING_POLICY_BINDINGS: "validatingadmissionpolicybindings", "ValidatingAdmissionPolicyBinding", "validatingadmissionpolicybinding", [], { group: "admissionregistration.k8s.io", namespaced: false, generation: true } .. BASE;
    CUSTOM_RESOURCE_DEFINITIONS: "customresourcedefinitions", "CustomResourceDefinition", "customresourcedefinition", ["crd", "crds"], { group: "apiextensions.k8s.io", namespaced: false, status: true, generation: true } .. BASE;
    ENDPOINT_SLICES: "endpointslices", "EndpointSlice", "endpointslice", [], { group: "discovery.k8s.io", generation: true } .. BASE;
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_resources_and_builds_paths() {
        let kinds = super::super::Kinds::default();
        assert_eq!(kinds.find("apps", "v1", "deployments"), Some(&DEPLOYMENTS));
        assert_eq!(kinds.find("apps", "v1beta1", "deployments"), None);
        assert_eq!(kinds.find_kind("policy/v1", "PodDisruptionBudget"), Some(&POD_DISRUPTION_BUDGETS));
        assert_eq!(DEPLOYMENTS.qualified_name(), "deployments.apps");
        assert_eq!(PODS.path("a", "b"), "/api/v1/namespaces/a/pods/b");
        assert_eq!(NODES.path("", "n"), "/api/v1/nodes/n");
    }
}
