//! Partial Kubernetes objects for requests that do not need a row.
//!
//! Each type has only the fields that pitstop reads. A missing field is empty, and so is a list or an object
//! that is `null`. The `k8s-openapi` types are stricter and take much longer to compile; large lists use
//! `pitstop_rows`. Strings are not sanitized. Nothing here implements `Debug`, because arguments and
//! environment variables can contain secrets.

use crate::kube::rows::{
    AffinityWire, Meta, PageMeta, SelectorWire, TolerationWire, WireCondition, nullable, time,
};
use pitstop_domain::{Labels, Stamp};
use serde::Deserialize;
use serde::de::IgnoredAny;
use std::collections::BTreeMap;

/// A list whose items are read one by one.
#[derive(Deserialize)]
#[serde(bound = "T: Deserialize<'de>")]
pub(in crate::kube) struct Items<T> {
    #[serde(default, deserialize_with = "nullable")]
    pub(in crate::kube) metadata: PageMeta,
    #[serde(default = "Vec::new", deserialize_with = "nullable")]
    pub(in crate::kube) items: Vec<T>,
}

/// An object of any kind. `spec`, `status` and the annotations (`A`) are skipped unless a type is given for
/// them.
#[derive(Default, Deserialize)]
#[serde(default)]
#[serde(
    bound = "Spec: Deserialize<'de> + Default, Status: Deserialize<'de> + Default, A: Deserialize<'de> + Default"
)]
pub(in crate::kube) struct KubeObject<Spec = IgnoredAny, Status = IgnoredAny, A = IgnoredAny> {
    pub metadata: Meta<A>,
    #[serde(deserialize_with = "nullable")]
    pub spec: Spec,
    #[serde(deserialize_with = "nullable")]
    pub status: Status,
}

/// The `status` of a pod or a built-in workload. A field that the kind does not have is empty.
#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct ObjectStatus {
    #[serde(deserialize_with = "nullable")]
    pub conditions: Vec<WireCondition>,
    /// Set for a Job.
    #[serde(deserialize_with = "time")]
    pub completion_time: Option<Stamp>,
    /// Set for a CronJob.
    #[serde(deserialize_with = "time")]
    pub last_successful_time: Option<Stamp>,
    /// Set for a DaemonSet.
    pub desired_number_scheduled: Option<usize>,
}

impl ObjectStatus {
    /// Returns the condition of type `kind` if its status is `True`.
    pub(in crate::kube) fn true_condition(&self, kind: &str) -> Option<&WireCondition> {
        self.conditions.iter().find(|condition| condition.kind == kind && condition.status == "True")
    }
}

/// A pod, or the pod template of a workload.
pub(in crate::kube) type PodObject = KubeObject<PodSpec, ObjectStatus>;

/// A Deployment, DaemonSet or Job.
pub(in crate::kube) type WorkloadObject<A = IgnoredAny> = KubeObject<WorkloadSpec, ObjectStatus, A>;

#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct WorkloadSpec {
    pub template: PodObject,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct PodSpec {
    pub node_name: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub host_network: bool,
    #[serde(deserialize_with = "nullable")]
    pub priority_class_name: String,
    #[serde(deserialize_with = "nullable")]
    pub node_selector: Labels,
    #[serde(deserialize_with = "nullable")]
    pub tolerations: Vec<TolerationWire>,
    #[serde(deserialize_with = "nullable")]
    pub affinity: AffinityWire,
    #[serde(deserialize_with = "nullable")]
    pub containers: Vec<ContainerWire>,
    #[serde(deserialize_with = "nullable")]
    pub init_containers: Vec<ContainerWire>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct ContainerWire {
    pub name: String,
    pub image: String,
    #[serde(deserialize_with = "nullable")]
    pub command: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub args: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub env: Vec<EnvWire>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct EnvWire {
    pub name: String,
    #[serde(deserialize_with = "nullable")]
    pub value: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct ConfigMapWire {
    pub metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    pub data: BTreeMap<String, String>,
    /// The values are in base64.
    #[serde(deserialize_with = "nullable")]
    pub binary_data: BTreeMap<String, String>,
}

/// An EndpointSlice.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct Slice {
    pub metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    pub endpoints: Vec<EndpointWire>,
    #[serde(deserialize_with = "nullable")]
    pub ports: Vec<SlicePort>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct EndpointWire {
    #[serde(deserialize_with = "nullable")]
    pub addresses: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub conditions: EndpointConditions,
    #[serde(deserialize_with = "nullable")]
    pub node_name: String,
    pub target_ref: Option<crate::kube::rows::OwnerWire>,
}

/// An absent `ready` counts as true (the API's own rule).
#[derive(Default, Deserialize)]
pub(in crate::kube) struct EndpointConditions {
    pub ready: Option<bool>,
}

#[derive(Deserialize)]
pub(in crate::kube) struct SlicePort {
    pub port: Option<u16>,
}

/// A ValidatingWebhookConfiguration or MutatingWebhookConfiguration.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(in crate::kube) struct ConfigurationWire {
    pub metadata: Meta,
    #[serde(deserialize_with = "nullable")]
    pub webhooks: Vec<WebhookWire>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct WebhookWire {
    pub name: String,
    pub failure_policy: Option<String>,
    pub namespace_selector: Option<SelectorWire>,
    pub object_selector: Option<SelectorWire>,
    #[serde(deserialize_with = "nullable")]
    pub match_conditions: Vec<IgnoredAny>,
    #[serde(deserialize_with = "nullable")]
    pub client_config: ClientConfig,
    pub match_policy: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub rules: Vec<WebhookRule>,
}

/// A webhook that is called by URL has no Service, so its pods are unknown.
#[derive(Default, Deserialize)]
pub(in crate::kube) struct ClientConfig {
    pub service: Option<ServiceName>,
}

#[derive(Deserialize)]
pub(in crate::kube) struct ServiceName {
    pub namespace: String,
    pub name: String,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(in crate::kube) struct WebhookRule {
    #[serde(deserialize_with = "nullable")]
    pub operations: Vec<String>,
    pub scope: Option<String>,
    #[serde(deserialize_with = "nullable")]
    pub api_versions: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub api_groups: Vec<String>,
    #[serde(deserialize_with = "nullable")]
    pub resources: Vec<String>,
}
