//! What the API server reports about pods' owners, references, quotas and admission.

use super::local_volume::VolumeSizes;
use super::operators::{Operator, Release};
use super::pod::PodRow;
use super::scheduling::{NamespaceLabels, ResourceAmounts};
use super::webhook_cycle::{AwaitedWebhook, WebhookCycle};
pub use super::workload::scaling::Scaling;
use crate::base::ids::{PodKey, Text};
use crate::base::selector::Selector;
use crate::base::table::Table;
use crate::cluster::kept_answers::KeptAnswers;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The reason why evicting a pod is harmful although its PDB may allow it, most severe first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hazard {
    /// Only the pod keeps its data from being deleted, or the consent to that has been withdrawn.
    DataLoss(String),
    /// The replacement needs an object that is missing, or would not be admitted.
    CannotStart(String),
    /// The pod serves the webhook that must admit its replacement. While it runs, another pod can start.
    LastBackend(String),
    /// No replacement can be created now, but waiting should resolve that: an admission webhook is
    /// unavailable, or the pod is about to be deleted with its namespace or owner.
    Transient(String),
    /// The dry run was denied but the pod's controller may be treated differently, or an image pull secret is
    /// missing.
    Inconclusive(String),
    /// The replacement would start, but until then no pod in the scope of its webhook can be created.
    BlocksOthers(String),
}

impl Hazard {
    /// Returns whether it can keep the pod on its node, unlike a doubt or a side effect.
    pub fn is_decisive(&self) -> bool {
        !matches!(self, Self::Inconclusive(_) | Self::BlocksOthers(_))
    }
}

/// The response of admission control to the dry run of an eviction, in its own words.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EvictionAnswer {
    Admitted,
    /// A webhook responds with 429, which asks for a retry. Nothing shows whether that will succeed.
    Postponed(String),
    Refused(String),
    /// The pod's operator refuses the eviction, and reports that it cannot move the pod.
    Immovable(String),
    /// The pod's operator is known to move a pod whose eviction it refuses, and does not report that it cannot.
    #[serde(untagged)]
    OperatorMoves(String),
}

/// What KubeVirt reports about a virtual machine.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Machine {
    pub name: Text,
    /// The reason of the condition `LiveMigratable`, if that is false.
    pub obstacle: Option<String>,
    /// Whether its `evictionStrategy` is `External`, so that another controller decides.
    pub is_external: bool,
}

/// A webhook's refusal of an eviction.
pub struct WebhookRefusal<'a> {
    pub webhook: &'a str,
    pub message: &'a str,
    /// Whether the status code is 429.
    pub asks_to_retry: bool,
    /// The pod and its virtual machine, as far as they could be read.
    pub pod: Option<&'a PodRow>,
    pub machine: Option<Machine>,
}

impl EvictionAnswer {
    pub fn refusal(&self) -> Option<&str> {
        match self {
            Self::Admitted => None,
            Self::Postponed(text)
            | Self::Refused(text)
            | Self::Immovable(text)
            | Self::OperatorMoves(text) => Some(text),
        }
    }
}

impl From<WebhookRefusal<'_>> for EvictionAnswer {
    fn from(WebhookRefusal { webhook, message, asks_to_retry, pod, machine }: WebhookRefusal<'_>) -> Self {
        let asks_to_wait = format!("webhook {webhook} asks to wait: {message}");
        match (machine, pod) {
            (Some(Machine { is_external: true, .. }), _) => return Self::Postponed(asks_to_wait),
            (Some(Machine { name, obstacle: Some(reason), .. }), Some(pod)) => {
                let stop = crate::cmd!("virtctl stop {} -n {}", name, pod.key.namespace);
                return Self::Immovable(format!(
                    "its virtual machine cannot migrate ({reason}), so stop it ({stop})"
                ));
            }
            _ => {}
        }

        let operator = pod.and_then(|pod| Operator::from_labels(&pod.labels));
        let moves_on_request = operator.is_some_and(|operator| operator.release == Release::OnRequest);
        if Operator::moves_refused_pods(webhook) || (asks_to_retry && moves_on_request) {
            Self::OperatorMoves(asks_to_wait)
        } else if asks_to_retry {
            Self::Postponed(asks_to_wait)
        } else {
            Self::Refused(format!("webhook {webhook} refuses it: {message}"))
        }
    }
}

/// The result of the dry runs, which are made only if a webhook covers evictions.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EvictionAnswers {
    pub pods: BTreeMap<PodKey, EvictionAnswer>,
    /// A sentence on why some pods have no answer.
    pub note: Option<String>,
}

impl EvictionAnswers {
    /// Returns the answers that do not admit their pod's eviction.
    pub fn objections(&self) -> Vec<(PodKey, EvictionAnswer)> {
        self.pods.clone().into_iter().filter(|(_, answer)| answer.refusal().is_some()).collect()
    }

    pub fn admit(&self, pod: &PodKey) -> bool {
        self.pods.get(pod) == Some(&EvictionAnswer::Admitted)
    }
}

/// The pod that an owner would create now in place of a running one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NewPod {
    /// The running pod's row, with the new spec.
    pub row: PodRow,
    pub limits: ResourceAmounts,
    /// Whether the template names the node, so that the scheduler is not involved.
    pub names_node: bool,
    /// Set if a StatefulSet would create the pod from another revision.
    pub revision: Option<Revision>,
}

/// A revision of a StatefulSet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Revision {
    pub name: String,
    pub has_ready_pod: bool,
}

/// The part of an [`Inspection`] that a forecast from watched pods lacks, in a form that can be recorded.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodFindings {
    hazards: Vec<(PodKey, Hazard)>,
    /// The pods whose template names their node.
    pinned: Vec<PodKey>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    webhook_cycles: Vec<WebhookCycle>,
    #[serde(default, rename = "annotations", skip_serializing_if = "KeptAnswers::is_empty")]
    kept_answers: KeptAnswers,
    #[serde(default, skip_serializing_if = "VolumeSizes::is_empty")]
    volume_sizes: VolumeSizes,
}

impl PodFindings {
    pub fn of(inspection: &Inspection) -> Self {
        Self {
            hazards: inspection.hazards.clone().into_iter().collect(),
            pinned: inspection.new_pods.keys().filter(|pod| inspection.names_node(pod)).cloned().collect(),
            webhook_cycles: inspection.webhook_cycles.clone(),
            kept_answers: inspection.kept_answers.clone(),
            volume_sizes: inspection.volume_sizes.clone(),
        }
    }

    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    pub fn add_to(&self, inspection: &mut Inspection, pods: &Table<PodRow>) {
        inspection.hazards.extend(self.hazards.iter().cloned());
        inspection.webhook_cycles.clone_from(&self.webhook_cycles);
        inspection.kept_answers.clone_from(&self.kept_answers);
        inspection.volume_sizes.clone_from(&self.volume_sizes);
        for row in self.pinned.iter().filter_map(|pod| pods.get(pod)) {
            let new = NewPod {
                row: row.clone(),
                limits: ResourceAmounts::default(),
                names_node: true,
                revision: None,
            };
            inspection.new_pods.insert(row.key.clone(), new);
        }
    }
}

/// The result of checking pods' references and admission against the API server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inspection {
    /// The most severe hazard of each pod that has one.
    pub hazards: BTreeMap<PodKey, Hazard>,
    /// The cycles of webhooks in which one of the pods is a backend.
    pub webhook_cycles: Vec<WebhookCycle>,
    /// The last backends that must wait now for another webhook of their cycle.
    pub awaited_webhooks: BTreeMap<PodKey, AwaitedWebhook>,
    /// The UIDs of the StatefulSets with `podManagementPolicy: Parallel`.
    pub parallel_sets: BTreeSet<Text>,
    pub evictions: EvictionAnswers,
    pub new_pods: BTreeMap<PodKey, NewPod>,
    /// Whether each claim that was read, by namespace and name, can be used on only one node at a time.
    pub single_node_claims: BTreeMap<(Text, Text), bool>,
    /// The ResourceQuotas of the pods' namespaces, or `None` if they were not read.
    pub quotas: Option<Vec<Quota>>,
    pub namespace_labels: NamespaceLabels,
    /// The workloads that may need a surge, by the UID of their pods' owner.
    pub scaling: BTreeMap<Text, Scaling>,
    /// What the owners of the applications with a finding have accepted.
    pub kept_answers: KeptAnswers,
    pub volume_sizes: VolumeSizes,
    /// One sentence for each reason why something was not checked.
    pub notes: Vec<String>,
}

impl Inspection {
    /// Returns the pod that would replace `pod`, or `pod` itself if its owner was not read.
    pub(crate) fn successor<'a>(&'a self, pod: &'a PodRow) -> &'a PodRow {
        self.new_pods.get(&pod.key).map_or(pod, |new| &new.row)
    }

    /// Returns whether the template of `pod` names its node.
    pub fn names_node(&self, pod: &PodKey) -> bool {
        self.new_pods.get(pod).is_some_and(|new| new.names_node)
    }

    /// Records `hazard` unless the pod has a more severe one.
    pub fn add(&mut self, pod: &PodKey, hazard: Hazard) {
        if self.hazards.get(pod).is_none_or(|known| hazard < *known) {
            self.hazards.insert(pod.clone(), hazard);
        }
    }

    /// Returns why no replacement would be admitted once the pod is gone, although one would be now.
    pub fn lockout(&self, pod: &PodKey) -> Option<&String> {
        match self.hazards.get(pod)? {
            Hazard::LastBackend(why) => Some(why),
            _ => None,
        }
    }

    /// Returns why another pod like this one would not start now, if that is established.
    pub fn start_failure(&self, pod: &PodKey) -> Option<&String> {
        match self.hazards.get(pod)? {
            Hazard::CannotStart(why) | Hazard::Transient(why) => Some(why),
            Hazard::DataLoss(_)
            | Hazard::LastBackend(_)
            | Hazard::Inconclusive(_)
            | Hazard::BlocksOthers(_) => None,
        }
    }
}

/// A ResourceQuota.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Quota {
    pub namespace: Text,
    pub name: Text,
    /// The scopes that a pod must have, as requirements on labels of the same names.
    pub scopes: Selector,
    /// The limit minus the usage of each resource, in thousandths.
    pub free: BTreeMap<String, i128>,
    /// The limit of each resource, in thousandths.
    pub hard: BTreeMap<String, i128>,
}
