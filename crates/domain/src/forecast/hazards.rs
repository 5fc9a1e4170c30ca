//! What an eviction would destroy, and what would keep the pod's replacement from starting.

use super::Quota;
use super::health::{Health, predict_health};
use crate::placement::{NamespaceLabels, ResourceAmounts};
use crate::{PodClass, PodKey, PodPhase, PodRow, Stamp, Text, cmd};
use std::collections::{BTreeMap, BTreeSet};

/// The reason why evicting a pod is harmful although its PDB may allow it, most severe first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Hazard {
    /// Only the pod keeps its data from being deleted.
    DataLoss(String),
    /// The replacement needs an object that is missing, or would not be admitted.
    CannotStart(String),
    /// No replacement can be created now, but waiting should resolve that: an admission webhook is unavailable, or the
    /// pod is about to be deleted with its namespace or owner.
    Transient(String),
    /// The dry run was denied but the pod's controller may be treated differently, or an image pull secret is missing.
    Inconclusive(String),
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

/// The result of checking pods' references and admission against the API server.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Inspection {
    /// The most severe hazard of each pod that has one.
    pub hazards: BTreeMap<PodKey, Hazard>,
    /// The UIDs of the StatefulSets with `podManagementPolicy: Parallel`.
    pub parallel_sets: BTreeSet<Text>,
    pub new_pods: BTreeMap<PodKey, NewPod>,
    /// Whether each claim that was read, by namespace and name, can be used on only one node at a time.
    pub single_node_claims: BTreeMap<(Text, Text), bool>,
    /// The ResourceQuotas of the pods' namespaces, or `None` if they were not read.
    pub quotas: Option<Vec<Quota>>,
    pub namespace_labels: NamespaceLabels,
    /// One sentence for each reason why something was not checked.
    pub notes: Vec<String>,
}

impl Inspection {
    /// Returns the pod that would replace `pod`, or `pod` itself if its owner was not read.
    pub(super) fn successor<'a>(&'a self, pod: &'a PodRow) -> &'a PodRow {
        self.new_pods.get(&pod.key).map_or(pod, |new| &new.row)
    }

    /// Records `hazard` unless the pod has a more severe one.
    pub fn add(&mut self, pod: &PodKey, hazard: Hazard) {
        if self.hazards.get(pod).is_none_or(|known| hazard < *known) {
            self.hazards.insert(pod.clone(), hazard);
        }
    }

    /// Refuses a pod whose eviction would destroy data.
    pub(super) fn reclassify(&self, pod: &PodKey, class: PodClass) -> PodClass {
        let Some(Hazard::DataLoss(why)) = self.hazards.get(pod) else { return class };
        match class {
            // The drain would remove an awaited pod once it has finished, which also releases the claim.
            PodClass::Evict | PodClass::Awaited | PodClass::Finished => PodClass::Refuse(vec![why.clone()]),
            PodClass::Refuse(reasons) => PodClass::Refuse([vec![why.clone()], reasons].concat()),
            other => other,
        }
    }

    /// Returns why the pod's replacement would not start, if that is established.
    pub fn start_failure(&self, pod: &PodKey) -> Option<&String> {
        match self.hazards.get(pod)? {
            Hazard::CannotStart(why) | Hazard::Transient(why) => Some(why),
            Hazard::DataLoss(_) | Hazard::Inconclusive(_) => None,
        }
    }
}

/// Returns whether a drain would stop a pod of this class, given the necessary flags, or release its claims.
pub fn needs_inspection(pod: &PodRow, class: &PodClass) -> bool {
    // A pod that has finished still keeps its claims from being deleted.
    if pod.is_finished() && pod.deleting.is_none() {
        return matches!(class, PodClass::Finished | PodClass::Refuse(_))
            && !persistent_claims(pod).is_empty();
    }
    matches!(class, PodClass::Evict | PodClass::Refuse(_)) && pod.is_active() && !pod.is_daemon()
}

/// Returns whether anything is lost if the pod's replacement does not start. Nothing is if the pod is broken already
/// or is never replaced.
pub fn needs_replacement(pod: &PodRow, now: Stamp) -> bool {
    pod.owner.is_some()
        && !pod.runs_once()
        && !pod.is_finished()
        && pod.phase != PodPhase::Pending
        && !matches!(predict_health(pod, None, now), Health::Stuck(_))
}

/// The fields of a PersistentVolumeClaim that pitstop uses.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClaimRow {
    /// The namespace and name.
    pub key: (Text, Text),
    /// The bound PersistentVolume, or empty if there is none.
    pub volume: Text,
    pub deleting: Option<Stamp>,
    /// Whether the bound PersistentVolume no longer exists (phase `Lost`).
    pub is_lost: bool,
    /// Whether no access mode allows several nodes.
    pub is_single_node: bool,
}

impl_row!(ClaimRow, key, (Text, Text));

impl ClaimRow {
    /// Returns the command that keeps the claim's volume after the claim is deleted.
    pub fn retain_command(&self) -> String {
        cmd!(
            "kubectl patch pv {} -p {}",
            self.volume,
            r#"{"spec":{"persistentVolumeReclaimPolicy":"Retain"}}"#
        )
    }
}

/// Returns the namespace and name of the claims that outlive `pod`, which excludes generic ephemeral volumes.
pub fn persistent_claims(pod: &PodRow) -> Vec<(Text, Text)> {
    let claims = pod.claims.iter().filter(|claim| !pod.is_ephemeral(claim));
    claims.map(|claim| (pod.key.namespace.clone(), claim.as_str().into())).collect()
}
