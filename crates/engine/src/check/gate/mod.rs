//! Safety checks that must pass before an irreversible step, evaluated against one snapshot of the cluster.
//!
//! The `input` module gathers the snapshot. The rules in the other modules are pure functions of it, so each
//! can be unit tested. If a source is unavailable, the check's verdict is `Unknown`, which does not pass.

mod apps;
mod baseline;
mod budgets;
mod claims;
mod cluster;
mod control_plane;
mod detail;
mod elsewhere;
pub(crate) mod etcd;
mod fetch_scope;
pub(crate) mod hosts;
pub mod input;
mod locks;
mod network;
mod node_state;
mod nodes;
mod peers;
mod pods;
mod polled;
mod repair;
mod table;
mod watched;

#[cfg(test)]
mod tests;

pub use baseline::build_baseline;
pub use detail::DetailCache;
pub use elsewhere::fails_elsewhere;
pub use etcd::detect_data_loss;
pub use hosts::host_access::{HostChecks, host_access};
pub(crate) use hosts::host_access::{check_hosts, ignore_transient};
pub use hosts::loss::{HostPresence, LossEvidence, verify_still_lost};
pub use hosts::next_boot::NextBoots;
pub use input::{CheckPurpose, GateInput};
pub use node_state::node_regressions;
pub use pods::manifest_hashes;
pub use polled::PolledChecks;
pub use table::{GatePhase, evaluate_checks, gate_names, is_misconfigured, preexisting_problems};
pub use watched::current_findings;

use pitstop_domain::base::text::prefixed;
use pitstop_domain::health::gate::Persistence;
use pitstop_domain::{Failure, Gate, Offender, Verdict};

/// Returns the checks that did not pass.
pub fn failed_gates(gates: &[Gate]) -> Vec<&Gate> {
    gates.iter().filter(|gate| !gate.verdict.allows_progress()).collect()
}

/// Formats each check as `name: evidence`, with the first Event about its offenders.
pub(crate) fn describe_gates<'a>(gates: impl IntoIterator<Item = &'a Gate>) -> Vec<String> {
    let describe = |gate: &Gate| {
        let event = gate.offenders.iter().find_map(|offender| offender.event.as_ref());
        format!("{}: {}{}", gate.name, gate.evidence, prefixed("; last Event: ", event))
    };
    gates.into_iter().map(describe).collect()
}

/// Returns whether a check failed in a way that waiting cannot fix.
pub fn needs_intervention(gate: &Gate) -> bool {
    gate.verdict == Verdict::Failed && gate.name.persistence() == Persistence::Lasting
}

/// The result of a rule whose data was available.
enum RuleOutcome {
    Passed(String),
    Failed(Vec<Offender>),
    NotApplicable(String),
    /// Failed, but overridden in advance. Holds the reason and the evidence.
    Accepted(String, String),
}

/// The result of a rule. `Err` means that a source was unavailable, which counts as not passed.
type RuleResult = Result<RuleOutcome, Failure>;

#[expect(clippy::unnecessary_wraps, reason = "used as the return value of fallible checks")]
fn pass_if_empty(offenders: Vec<Offender>, evidence: String) -> RuleResult {
    Ok(if offenders.is_empty() { RuleOutcome::Passed(evidence) } else { RuleOutcome::Failed(offenders) })
}

#[expect(clippy::unnecessary_wraps, reason = "used as the return value of fallible checks")]
fn not_applicable(reason: impl Into<String>) -> RuleResult {
    Ok(RuleOutcome::NotApplicable(reason.into()))
}
