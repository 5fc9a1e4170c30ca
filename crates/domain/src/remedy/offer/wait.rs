//! The remedy of waiting, for a limited time, until the PDB allows a disruption.

use super::{Condition, Diagnosis, Met, Offer};
use crate::base::text::prefixed;
use crate::cluster::operators::Release;
use crate::cluster::owner_status::OwnerHealth;
use crate::remedy::class::{BlockClass, Waiting};
use crate::remedy::detect::overdue_switchover;
use crate::remedy::{Remedy, kubectl};

/// Offers to wait, with evidence for whether waiting can help.
pub(super) fn offer_wait(diagnosis: &Diagnosis<'_>) -> Offer {
    let first_summary = diagnosis.findings.first();
    let cause = first_summary.map(super::BlockFinding::summary).unwrap_or_default();
    let (met, reason) = match first_summary.map_or(Waiting::MayHelp, |finding| finding.waiting) {
        Waiting::Helps => (Met::Yes, cause),
        Waiting::MayHelp => (Met::Unknown, cause),
        Waiting::Never => (Met::No, Waiting::Never.to_string()),
    };

    // An operator that depends on an optional component may never act automatically.
    let operator = diagnosis.operator_in_charge().filter(|operator| {
        operator.release.is_automatic() && !matches!(operator.release, Release::OnRequestTo(_))
    });
    let is_passing = met == Met::Yes
        || diagnosis.has(BlockClass::RunningJob)
        || (diagnosis.has(BlockClass::Recovering) && !diagnosis.is_degraded());
    let advice = match operator {
        _ if diagnosis.has(BlockClass::Webhook) => (met == Met::Yes && !diagnosis.is_degraded())
            .then(|| "its operator moves the pod once a drain requests the eviction".to_owned()),
        _ if let Some(node) = diagnosis.facts.describe_awaited_node() => Some(node),
        Some(_) if overdue_switchover(diagnosis.facts).is_some() || diagnosis.has_nowhere_to_replicate() => {
            None
        }
        // Only its own resources show whether the data is safe.
        Some(operator) if operator.release == Release::WhenDataIsSafe => {
            let command = diagnosis.targets().flat_map(|pod| operator.commands(&pod.row, None)).next();
            Some(operator.describe() + &prefixed("; to see what it waits for, run ", command))
        }
        // In an unhealthy system, the operator may have no member to move to.
        Some(_) if diagnosis.facts.owner.as_ref().is_some_and(|it| it.health == OwnerHealth::Unhealthy) => {
            None
        }
        Some(operator) => Some(operator.describe()),
        None if is_passing => first_summary.map(|finding| finding.class.description().to_owned()),
        None => None,
    };

    Offer { advice, ..Offer::new(Remedy::Wait, "Waits until the pod can leave; changes nothing") }
        .with_condition(Condition::new("waiting can help", met, reason))
        .with_command(kubectl::wait_for_disruption(&diagnosis.facts.budget.key))
        .with_warning(if diagnosis.facts.describe_awaited_node().is_some() {
            "stops if no node comes within 15m"
        } else {
            "stops after 10m, or when waiting can no longer help"
        })
}
