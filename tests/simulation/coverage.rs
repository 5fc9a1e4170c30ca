//! What the seeds of `cargo test` must reach, so that a change to the generator or the engine cannot hollow them out.

use crate::generate::generate;
use pitstop::domain::StepKind;
use std::collections::BTreeSet;

/// Returns whether a generated run can have a step of this kind.
fn is_simulated(kind: StepKind) -> bool {
    use StepKind as S;
    // These start a local program, or connect to a server that the simulator lacks.
    let is_external = matches!(kind, S::Command | S::Provision | S::Power | S::Health | S::HealthAfter)
        || matches!(kind, S::Before | S::After | S::BeforeNode | S::AfterNode);
    // The remaining steps of a replacement and a migration, which cannot run without those.
    let is_dependent =
        matches!(kind, S::RemoveMember | S::DeleteNode | S::Join | S::ByHand | S::Inspect | S::Measure);
    !is_external && !is_dependent
}

/// Returns the names of the counters that must not be zero.
pub fn expected() -> BTreeSet<String> {
    let steps = StepKind::ALL.into_iter().filter(|kind| is_simulated(*kind));
    let mut names: BTreeSet<String> = steps.map(|kind| format!("step {kind:?}")).collect();
    for case in (0..2000).map(generate) {
        names.insert(format!("cluster {:?}", case.cluster.distribution));
        for process in &case.processes {
            names.insert(format!("front end {:?}", process.front_end));
            names.extend(process.faults.iter().map(|it| format!("fault {}", it.fault.name())));
        }
    }
    names
}
