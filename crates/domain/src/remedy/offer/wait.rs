//! The remedy of waiting, for a limited time, until the PDB allows a disruption.

use super::{Case, Condition, Met, Offer};
use crate::remedy::class::Waiting;
use crate::remedy::{Remedy, words};

/// Offers to wait, with evidence for whether waiting can help.
pub(super) fn wait(case: &Case<'_>) -> Offer {
    let first = case.findings.first();
    let cause = first.map(super::BlockFinding::line).unwrap_or_default();
    let (met, why) = match first.map(|finding| finding.waiting).unwrap_or_default() {
        Waiting::Helps => (Met::Yes, cause),
        Waiting::MayHelp => (Met::Unknown, cause),
        Waiting::Never => (Met::No, Waiting::Never.to_string()),
    };
    Offer::new(Remedy::Wait, "Waits until the budget has room; changes nothing")
        .needs(Condition::new("waiting can help", met, why))
        .types(words::watch(case.facts))
        .beware("it ends after 10 minutes, or when waiting can't help any more")
}
