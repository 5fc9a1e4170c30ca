//! What the seeds of `cargo test` must reach, so that a change to the generator or the engine cannot hollow them out.

use crate::generate::generate;
use pitstop::domain::StepKind;
use std::collections::BTreeSet;

/// Returns the names of the counters that must not be zero.
pub fn expected() -> BTreeSet<String> {
    let mut names: BTreeSet<String> =
        StepKind::ALL.into_iter().map(|kind| format!("step {kind:?}")).collect();
    names.insert("reboot prompt".to_owned());
    for case in (0..2000).map(generate) {
        names.insert(format!("cluster {:?}", case.cluster.distribution));
        for process in &case.processes {
            names.insert(format!("front end {:?}", process.front_end));
            names.extend(process.faults.iter().map(|it| format!("fault {}", it.fault.name())));
        }
    }
    names
}
