//! The remedy of waiting, for a limited time, until the PDB allows a disruption.

use super::{Condition, Diagnosis, Met, Offer};
use crate::remedy::class::Waiting;
use crate::remedy::{Remedy, kubectl};

/// Offers to wait, with evidence for whether waiting can help.
pub(super) fn offer_wait(diagnosis: &Diagnosis<'_>) -> Offer {
    let first_summary = diagnosis.findings.first();
    let cause = first_summary.map(super::BlockFinding::summary).unwrap_or_default();
    let (met, reason) = match first_summary.map(|finding| finding.waiting).unwrap_or_default() {
        Waiting::Helps => (Met::Yes, cause),
        Waiting::MayHelp => (Met::Unknown, cause),
        Waiting::Never => (Met::No, Waiting::Never.to_string()),
    };
    Offer::new(Remedy::Wait, "Waits for an allowed disruption; changes nothing")
        .with_condition(Condition::new("waiting can help", met, reason))
        .with_command(kubectl::watch(diagnosis.facts))
        .with_warning("stops after 10m, or when waiting can no longer help")
}
