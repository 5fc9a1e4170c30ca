//! What the seeds of `cargo test` must reach, so that a change to the generator or the engine cannot hollow
//! them out.

use crate::generate::generate;
use pitstop::domain::StepKind;
use std::collections::{BTreeMap, BTreeSet};

/// Further seeds, which reach what the first ones miss: `--wait-for-pods`, a whole migration, and an
/// exclusion.
pub const RARE_SEEDS: [u64; 3] = [186, 266, 332];

/// In how many cases each invariant must have had something to compare.
const COMPARISONS: [(&str, usize); 31] = [
    ("configuration/check", 3),
    ("configuration/command", 2),
    ("data/autoscaler", 3),
    ("data/memory", 1),
    ("data/separated", 3),
    ("data/withdrawn", 1),
    ("forgotten", 1),
    ("needless-outage", 10),
    ("needless-stop", 30),
    ("success", 40),
    ("success/drain", 8),
    ("control-plane", 20),
    ("drained", 40),
    ("one-reboot", 40),
    ("one-reboot/retry", 4),
    ("own-cluster", 5),
    ("owner", 1),
    ("patience", 3),
    ("recovered", 2),
    ("recovery/remedy", 5),
    ("report", 80),
    ("result/application", 5),
    ("result/node", 3),
    ("screen/all-clear", 3),
    ("proof", 2),
    ("spreading", 2),
    ("stable-peers", 4),
    ("summary/outage", 2),
    ("surge", 8),
    ("verified", 25),
    ("verified/relapse", 1),
];

/// Returns the least value of each counter.
pub fn minimums() -> BTreeMap<String, usize> {
    let comparisons = COMPARISONS.map(|(invariant, count)| (format!("compared {invariant}"), count));
    expected().into_iter().map(|name| (name, 1)).chain(comparisons).collect()
}

/// Returns the names of the counters that must not be zero.
fn expected() -> BTreeSet<String> {
    let mut names: BTreeSet<String> =
        StepKind::ALL.into_iter().map(|kind| format!("step {kind:?}")).collect();
    names.extend(["reboot prompt", "busy cluster"].map(str::to_owned));
    names.extend(["relax", "surge"].map(|remedy| format!("console remedy {remedy}")));
    names.extend(["Node", "Pod", "Budget", "Lock", "Journal"].map(|object| format!("faulty write {object}")));
    for case in (0..2000).map(generate) {
        names.insert(format!("cluster {:?}", case.cluster.distribution));
        for process in &case.processes {
            names.insert(format!("front end {:?}", process.front_end));
            names.extend(process.faults.iter().map(|it| format!("fault {}", it.fault.name())));
        }
    }
    names
}
