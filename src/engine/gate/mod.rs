//! Safety checks that must pass before an irreversible step, evaluated against one snapshot of the cluster.
//!
//! The `input` module gathers the snapshot. The rules in the other modules are pure functions of it, so each can be
//! unit tested. If a source is unavailable, the check's verdict is `Unknown`, which does not pass.

mod apps;
mod backups;
mod baseline;
mod budgets;
mod cluster;
mod detail;
mod etcd;
mod host;
mod host_access;
mod locks;
mod loss;
mod network;
mod nodes;
mod nospace;
mod pods;
pub mod scene;
mod table;
mod watched;
mod world;

#[cfg(test)]
mod baseline_tests;
#[cfg(test)]
mod etcd_tests;
#[cfg(test)]
mod locks_tests;
#[cfg(test)]
mod loss_tests;
#[cfg(test)]
mod tests;
#[cfg(test)]
mod topology_tests;

pub use baseline::baseline_of;
pub use detail::Details;
pub use etcd::lost_data;
pub use host_access::host_access;
pub use loss::{Evidence, Presence, still_silent};
pub use pods::manifests;
pub use scene::{GateInput, ReadingPurpose, Steady};
pub use table::{GatePhase, is_misconfigured, judge, out_of_order, read_at};
pub use watched::findings_now;

use crate::domain::gate::{Gate, Offender, Persistence, Verdict};
use crate::domain::report::Report;

/// Returns the checks that did not pass.
pub fn closed(gates: &[Gate]) -> Vec<&Gate> {
    gates.iter().filter(|gate| !gate.verdict.is_open()).collect()
}

/// Returns whether a check failed in a way that waiting cannot fix.
pub fn lasts(gate: &Gate) -> bool {
    gate.verdict == Verdict::Failed && gate.name.persistence() == Persistence::Lasting
}

/// The result of a rule whose data was available.
enum Judgement {
    Passed(String),
    Failed(Vec<Offender>),
    NotApplicable(String),
    /// Failed, but overridden in advance. Holds the reason and the evidence.
    Accepted(String, String),
}

/// The result of a rule. `Err` means that a source was unavailable, which counts as not passed.
type Judged = Result<Judgement, Report>;

#[expect(clippy::unnecessary_wraps, reason = "the last word of a rule, which may fail before")]
fn judged(offenders: Vec<Offender>, evidence: String) -> Judged {
    Ok(if offenders.is_empty() { Judgement::Passed(evidence) } else { Judgement::Failed(offenders) })
}

#[expect(clippy::unnecessary_wraps, reason = "the last word of a rule, which may fail before")]
fn needless(why: impl Into<String>) -> Judged {
    Ok(Judgement::NotApplicable(why.into()))
}
