//! Checks for PersistentVolumeClaims that exist only because a pod still uses them.

use super::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::forecast::drain::{ClaimRow, persistent_claims};
use pitstop_domain::{FailureKind, Offender, Pods};

/// Checks that no running pod uses a claim that is being deleted or has lost its volume.
pub(super) fn check_claims(input: &GateInput) -> RuleResult {
    let claims = match &input.claims {
        None => return not_applicable("claims were not listed"),
        Some(Err(failure)) if failure.kind == FailureKind::Forbidden => {
            return not_applicable(format!("not checked: {}", failure.to_line()));
        }
        Some(Err(failure)) => return Err(failure.clone()),
        Some(Ok(claims)) => claims,
    };
    let pods = input.pods()?;
    let offenders = claims.iter().filter_map(|claim| claim_offender(claim, pods)).collect();
    pass_if_empty(offenders, pluralize(claims.len(), "claim"))
}

fn claim_offender(claim: &ClaimRow, pods: &Pods) -> Option<Offender> {
    let (namespace, name) = &claim.key;
    if claim.deleting.is_none() && !claim.is_lost {
        return None;
    }

    let mut running = pods.in_namespace(namespace).filter(|pod| pod.is_active() && pod.node.is_some());
    let pod = &running.find(|pod| persistent_claims(pod).contains(&claim.key))?.key.name;
    let (problem, hint) = if claim.deleting.is_some() {
        let hint = format!("to keep the data, run {}", claim.retain_command());
        (format!("is being deleted and disappears when pod {pod} stops"), hint)
    } else {
        let hint = "copy the data out of the pod, or recreate the PersistentVolume".to_owned();
        (format!("has lost its volume {}, so pod {pod} cannot restart", claim.volume), hint)
    };
    let offender = Offender::new("PersistentVolumeClaim", name.as_str(), problem);
    Some(offender.in_namespace(namespace).since(claim.deleting).hint(hint))
}
