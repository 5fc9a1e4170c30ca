//! Decides which pods of a drain may leave now, and why each of the others stays.
//!
//! The engine describes what it sees in a [`DrainView`] and calls [`decide`] after every event. For each pod that is
//! still to be evicted, the first of the [`RULES`] that applies holds it. The engine evicts a pod without a hold once
//! its PDB allows that and the earlier waves (`forecast/wave.rs`) have left, and a direct read has confirmed its
//! [`Reliance`].

mod capacity;
mod hazard;
mod hold;
mod last_pod;
mod members;
mod memory;
mod other_runs;
mod pacing;
mod pinned;
mod reliance;
mod replacement;
mod surge;
#[cfg(test)]
mod tests;
mod view;

pub use hold::{Obstacle, PodHold, Reading, Rule};
pub use memory::Memory;
pub use other_runs::{OVERDUE_AFTER, OtherRun};
pub use pacing::{FAILURE_TIMEOUT, Replicas, startup_timeout};
pub use pinned::Verification;
pub use reliance::{Evidence, Reliance};
pub use replacement::SETTLING_TIME;
pub use surge::Successor;
pub use view::{DrainView, Inspected, LatestForecast, Progress, Target, known_pods};

use crate::base::failure::Failure;
use crate::base::ids::{PodKey, Text};
use crate::cluster::workload::apps::Application;
use last_pod::LastPods;
use members::Turns;
use pinned::PinnedPods;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the hold of a pod, if the rule applies to it.
type Check = fn(&Facts<'_>, &Target<'_>) -> Option<PodHold>;

/// The rules, in order of precedence.
const RULES: [Check; 10] = [
    // With `--surge`, the pod's successor does not serve yet.
    surge::await_successor,
    // Its PDB waits for a pod that will get no node.
    capacity::report_pdb_without_node,
    // With `--surge`, it is the replica that will get the successor, so the other replicas leave first.
    surge::await_other_replicas,
    // It cannot move, and pods that may need it have yet to leave.
    pinned::keep_for_last,
    // Its eviction would destroy data, or its replacement would not start.
    hazard::stop_at_hazard,
    // It is the node autoscaler, and the drain needs a new node.
    capacity::keep_autoscaler,
    // Its application has no Ready pod elsewhere, or only on nodes that other runs are draining. This is judged
    // for all of its pods at once, in `LastPods::judge`.
    last_pod::keep_serving,
    // Its replacement could take the capacity that such an application needs.
    capacity::keep_order,
    // Another member of its system has left, and is not Ready again.
    members::await_turn,
    // Its last inspection for hazards is too old.
    hazard::await_inspection,
];

/// What the rules read. Those that concern several pods at once are evaluated first.
struct Facts<'a> {
    view: &'a DrainView<'a>,
    memory: &'a Memory,
    pinned: PinnedPods,
    last_pods: LastPods,
    turns: Turns,
}

/// What the engine must read or arrange for a later decision.
#[derive(Debug, Default)]
pub struct Needs {
    /// The namespaces whose pods must be known.
    pub namespaces: BTreeSet<Text>,
    /// The namespaces in which the owners of the workloads must be read.
    pub parents: BTreeSet<Text>,
    /// The applications whose desired size must be read, because they may have been scaled down.
    pub sizes: Vec<Application>,
    /// The applications to reserve among the drains of a roll, or to keep reserved.
    pub reservations: Vec<Application>,
    /// The applications to record in the journal before their last pod leaves to request a node.
    pub node_requesters: Vec<Application>,
    /// What to read directly just before each pod is evicted.
    pub reliances: BTreeMap<PodKey, Reliance>,
    /// Whether to verify now that the moved applications work on the roll's updated nodes.
    pub verification: bool,
}

#[derive(Debug)]
pub struct Decision {
    pub holds: BTreeMap<PodKey, PodHold>,
    pub needs: Needs,
    /// The finding to report if the drain times out now.
    pub timeout_finding: Option<Failure>,
    /// What the next decision starts from.
    pub memory: Memory,
}

pub fn decide(view: &DrainView<'_>, mut memory: Memory) -> Decision {
    let pinned = PinnedPods::judge(view);
    let mut needs = Needs { verification: pinned.needs_verification, ..Needs::default() };
    hazard::remember_accepted(view, &mut memory);
    let last_pods = LastPods::judge(view, &pinned, &mut memory, &mut needs);
    let turns = Turns::judge(view, &mut memory, &mut needs);
    let timeout_finding = last_pods.describe_timeout(view, &memory);

    let facts = Facts { view, memory: &memory, pinned, last_pods, turns };
    let mut holds = BTreeMap::new();
    for target in view.targets.iter().filter(|target| target.is_unsent()) {
        let Some(mut hold) = RULES.iter().find_map(|rule| rule(&facts, target)) else { continue };
        // The inspection can run beside the forecast. A last pod may stay for long, so its inspection would expire.
        let may_leave_soon = hold.awaits == Some(Reading::Forecast) && hold.rule != Rule::LastPod;
        if may_leave_soon && hazard::await_inspection(&facts, target).is_some() {
            hold.awaits = Some(Reading::Both);
        }
        holds.insert(target.row.key.clone(), hold);
    }
    Decision { holds, needs, timeout_finding, memory }
}
