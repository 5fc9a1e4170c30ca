//! What an eviction would destroy, and what would keep the pod's replacement from starting.

use super::health::{Health, predict_health};
use crate::base::ids::{PodKey, Text};
use crate::base::time::Stamp;
use crate::cluster::inspection::{Hazard, Inspection};
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cmd;
use crate::forecast::pod_class::PodClass;

/// Returns whether a drain would stop a pod of this class, given the necessary flags, or release its claims.
pub fn needs_inspection(pod: &PodRow, class: &PodClass) -> bool {
    // A pod that has finished still keeps its claims from being deleted.
    if pod.is_finished() && pod.deleting.is_none() {
        return matches!(class, PodClass::Finished | PodClass::Refuse(_))
            && !persistent_claims(pod).is_empty();
    }
    matches!(class, PodClass::Evict | PodClass::Refuse(_)) && pod.is_active() && !pod.is_daemon()
}

/// Returns whether anything is lost if the pod's replacement does not start. Nothing is if the pod is broken
/// already or is never replaced.
pub fn needs_replacement(pod: &PodRow, now: Stamp) -> bool {
    pod.owner.is_some()
        && !pod.runs_once()
        && !pod.is_finished()
        && pod.phase != PodPhase::Pending
        && (pod.has_ready_condition || !matches!(predict_health(pod, None, now), Health::Stuck(_)))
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

/// Refuses a pod whose eviction would destroy data.
pub(super) fn reclassify(inspection: &Inspection, pod: &PodKey, class: PodClass) -> PodClass {
    let Some(Hazard::DataLoss(why)) = inspection.hazards.get(pod) else { return class };
    match class {
        // The drain would remove an awaited pod once it has finished, which also releases the claim.
        PodClass::Evict | PodClass::Awaited | PodClass::Finished => PodClass::Refuse(vec![why.clone()]),
        PodClass::Refuse(reasons) => PodClass::Refuse([vec![why.clone()], reasons].concat()),
        other => other,
    }
}
