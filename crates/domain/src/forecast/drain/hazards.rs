//! What an eviction would destroy, and what would keep the pod's replacement from starting.

use super::health::{Health, predict_health};
use super::verdict::MergedPod;
use super::{ForecastInput, Replacement};
use crate::base::ids::{PodKey, Text};
use crate::base::time::Stamp;
use crate::cluster::inspection::{Hazard, Inspection};
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cmd;
use crate::forecast::last_pod::{Harm, is_single, protected_app};
use crate::forecast::placement::SchedulingModel;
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

/// Returns what a single replica loses if it starts on another node.
pub(super) fn find_host_data<'a>(
    input: &'a ForecastInput<'a>,
    space: &SchedulingModel<'a>,
    pod: &MergedPod<'a>,
) -> Option<Harm> {
    let row = pod.row;
    let paths = &row.rules.as_ref()?.host_paths;
    if paths.is_empty() || pod.class != PodClass::Evict {
        return None;
    }

    let app = protected_app(row)?;
    let may_move = match &pod.replacement {
        Replacement::NewNode => true,
        Replacement::Returns { names_node: true, .. } | Replacement::Nowhere { tied_to: Some(_), .. } => {
            false
        }
        _ => space.has_other_node(input.inspection.successor(row)),
    };
    let neighbors = input.cluster.pods().of_workload(row);
    (may_move && is_single(row, neighbors)).then(|| Harm {
        app,
        effect: "would start on another node without its data".to_owned(),
        cause: format!("its only replica writes to the hostPath {}", paths.join(", ")),
        advice: "move that data, or pin the workload to its node with a node selector".to_owned(),
    })
}
