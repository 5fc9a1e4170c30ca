//! Gates: what must be true before something irreversible, judged from one reading of the world.
//!
//! [`scene`] reads, the other files judge; judging is pure, so each rule has a plain test. A source that did not
//! answer gives an [`Unknown`](Verdict::Unknown) gate, and an unknown gate is not open.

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

pub fn closed(gates: &[Gate]) -> Vec<&Gate> {
    gates.iter().filter(|gate| !gate.verdict.is_open()).collect()
}

/// Whether a gate stays closed until somebody does something about it: waiting does not open it.
pub fn lasts(gate: &Gate) -> bool {
    gate.verdict == Verdict::Failed && gate.name.persistence() == Persistence::Lasting
}

/// What a rule says of a scene.
enum Judgement {
    Passed(String),
    Failed(Vec<Offender>),
    NotApplicable(String),
    /// Not passed, and accepted beforehand: the reason, and what it rests on.
    Accepted(String, String),
}

/// `Err` = a source did not answer, which counts as not passed.
type Judged = Result<Judgement, Report>;

#[expect(clippy::unnecessary_wraps, reason = "the last word of a rule, which may fail before")]
fn judged(offenders: Vec<Offender>, evidence: String) -> Judged {
    Ok(if offenders.is_empty() { Judgement::Passed(evidence) } else { Judgement::Failed(offenders) })
}

#[expect(clippy::unnecessary_wraps, reason = "the last word of a rule, which may fail before")]
fn needless(why: impl Into<String>) -> Judged {
    Ok(Judgement::NotApplicable(why.into()))
}
