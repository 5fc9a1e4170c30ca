//! The workloads and PodDisruptionBudgets (PDBs) of a scenario.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::settings::Span;

/// The Kubernetes kind of a workload.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize)]
pub enum Kind {
    #[default]
    Deployment,
    StatefulSet,
    DaemonSet,
    Job,
    /// A CronJob that never starts Jobs and only reports its last success.
    CronJob,
    Pod,
}

/// A pod, or a controller that runs pods.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Workload {
    pub kind: Kind,
    pub namespace: String,
    /// The workload's name, which is also the value of its pods' `app` label.
    pub name: String,
    /// The number of replicas, or of completions for a Job. Ignored for a DaemonSet.
    #[serde(default = "one")]
    pub replicas: u32,
    pub image: Option<String>,
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    /// The node labels that the pods require.
    #[serde(default)]
    pub node_selector: BTreeMap<String, String>,
    /// The CPU request of each pod, such as `500m`.
    pub cpu: Option<String>,
    /// The memory request of each pod, such as `2Gi`.
    pub memory: Option<String>,
    /// The required node affinity, as the allowed values for each label.
    #[serde(default)]
    pub affinity: BTreeMap<String, Vec<String>>,
    /// The keys of the taints that the pods tolerate. `*` tolerates all taints, including that of a cordon.
    #[serde(default)]
    pub tolerates: Vec<String>,
    /// The node label to use as the key of a hard topology spread constraint.
    pub spread_over: Option<String>,
    /// Whether persistent volumes are local to the node where a pod first starts.
    #[serde(default)]
    pub local: bool,
    #[serde(default)]
    pub tolerate_control_plane: bool,
    /// Whether each pod must run on a different node (required anti-affinity by hostname).
    #[serde(default)]
    pub spread: bool,
    pub priority_class: Option<String>,
    /// The pods' `terminationGracePeriodSeconds`. Defaults to 30.
    pub grace: Option<u32>,
    #[serde(default)]
    pub empty_dir: bool,
    /// Further `emptyDir` volumes by name, each with the path at which it is mounted.
    #[serde(default)]
    pub empty_dirs: BTreeMap<String, String>,
    /// Whether the pods mount a persistent volume. A StatefulSet gets one per pod.
    #[serde(default)]
    pub claim: bool,
    #[serde(default)]
    pub host_network: bool,
    /// A port to expose through a Service of the same name.
    pub port: Option<u16>,
    /// Whether the Service (see `port`) backs a validating admission webhook of the same name.
    #[serde(default)]
    pub webhook: bool,
    /// A finalizer to put on each pod.
    pub finalizer: Option<String>,
    /// Overrides the time from binding a pod until it runs.
    pub start: Option<Span>,
    /// Overrides the time from running until Ready.
    pub ready: Option<Span>,
    /// Overrides the time from deleting a pod until it stops.
    pub stop: Option<Span>,
    /// Whether the containers crash-loop and never become Ready.
    #[serde(default)]
    pub crash: bool,
    /// How long a Job's containers run.
    pub runs: Option<Span>,
    /// A Deployment's `maxSurge`.
    pub max_surge: Option<Amount>,
    /// A Deployment's `maxUnavailable`.
    pub max_unavailable: Option<Amount>,
    /// Whether a StatefulSet uses the `Parallel` pod management policy.
    #[serde(default)]
    pub parallel: bool,
    /// Whether a StatefulSet uses the `OnDelete` update strategy.
    #[serde(default)]
    pub on_delete: bool,
    pub autoscale: Option<Autoscale>,
    /// A PDB that selects exactly this workload's pods.
    pub budget: Option<Budget>,
    /// The field manager that owns the replica count and the PDB, such as `argocd-controller`.
    pub managed_by: Option<String>,
    /// The custom resource that owns a bare pod, as `GROUP/VERSION KIND NAME`.
    pub owned_by: Option<String>,
    /// A CronJob's schedule, in cron syntax.
    pub schedule: Option<String>,
    /// How long ago a CronJob last succeeded. If absent, it never has.
    pub succeeded: Option<Span>,
    #[serde(default)]
    pub command: Vec<String>,
    /// The lines that the containers log, in rotation.
    #[serde(default)]
    pub log: Vec<String>,
    /// A Job's `backoffLimit`. Defaults to 6.
    pub backoff_limit: Option<u32>,
}

/// The replica bounds of a workload's HorizontalPodAutoscaler.
#[derive(Clone, Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Autoscale {
    /// The autoscaler's `minReplicas`.
    pub min: u32,
    /// The autoscaler's `maxReplicas`.
    pub max: u32,
}

/// A PodDisruptionBudget in a scenario.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct Budget {
    /// The PDB's name. When defined on a workload, it defaults to the workload's name.
    pub name: String,
    /// The PDB's namespace. When defined on a workload, the workload's namespace is used.
    pub namespace: String,
    /// The labels to select, where `{}` selects every pod in the namespace. When defined on a workload, its
    /// `app` label is added.
    pub selector: BTreeMap<String, String>,
    /// Whether to omit the selector, so that the PDB matches nothing.
    pub no_selector: bool,
    /// The PDB's `minAvailable`.
    pub min_available: Option<Amount>,
    /// The PDB's `maxUnavailable`.
    pub max_unavailable: Option<Amount>,
    /// The PDB's `unhealthyPodEvictionPolicy`.
    pub unhealthy: Option<Policy>,
    /// The field manager that owns the PDB's spec.
    pub managed_by: Option<String>,
    /// When the PDB's operator deletes it.
    pub release: Option<Release>,
}

/// The condition under which an operator deletes the PDB that protects a pod.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Release {
    /// The pod's node is cordoned.
    Cordoned,
    /// The pod's node is cordoned and has no attached volumes.
    Detached,
}

impl Release {
    /// Returns the value used in the PDB's annotation.
    pub fn as_str(self) -> &'static str {
        match self {
            Release::Cordoned => "cordoned",
            Release::Detached => "detached",
        }
    }
}

/// A PDB's policy for evicting pods that are not Ready.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Policy {
    /// Evict them only while enough healthy pods remain.
    IfHealthyBudget,
    AlwaysAllow,
}

/// An absolute number of pods or a percentage, like Kubernetes' `IntOrString`.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize)]
#[serde(untagged)]
pub enum Amount {
    Count(u32),
    /// A percentage, such as `"25%"`.
    Share(String),
}

fn one() -> u32 {
    1
}

impl Workload {
    /// Creates a workload with one replica and default settings.
    pub fn new(kind: Kind, namespace: &str, name: &str) -> Self {
        Self { kind, namespace: namespace.to_owned(), name: name.to_owned(), replicas: 1, ..Self::default() }
    }
}
