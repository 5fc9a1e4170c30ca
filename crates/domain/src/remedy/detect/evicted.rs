//! Finds a pod that a drain has left without a node, and that the unready pods of a PDB may need.

use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::unready_since;
use crate::cluster::workload::outlook::is_start_in_doubt;
use crate::remedy::class::{BlockClass, BlockFinding, Waiting};
use crate::remedy::facts::BudgetFacts;
use std::time::Duration;

/// Clients fail as soon as a pod stops, which can be this long before its replacement is created.
const STOP_TIME: Duration = Duration::from_mins(2);

/// Leads the finding about the PDB's unready pods with that pod. While it is down, they are not recovering.
pub(super) fn name_evicted_pod(facts: &BudgetFacts, findings: &mut [BlockFinding]) {
    let is_about_health =
        |it: &&mut BlockFinding| matches!(it.class, BlockClass::AppUnhealthy | BlockClass::Recovering);
    let Some(evidence) = describe_evicted_pod(facts) else { return };
    for finding in findings.iter_mut().filter(is_about_health).take(1) {
        finding.class = BlockClass::AppUnhealthy;
        finding.waiting = Waiting::MayHelp;
        finding.evidence.insert(0, evidence.clone());
    }
}

fn describe_evicted_pod(facts: &BudgetFacts) -> Option<String> {
    // A pod that has only just started may need nothing but time.
    let is_in_trouble = |pod: &&PodRow| {
        let is_placed = pod.node.is_some() && pod.is_active() && !pod.has_ready_condition;
        is_placed && (facts.outlook(pod).is_broken() || is_start_in_doubt(pod, facts.now))
    };
    let failed_at =
        facts.pods.iter().map(|pod| &*pod.row).filter(is_in_trouble).filter_map(unready_since).min()?;

    let cordoned = facts.targets().filter_map(|pod| facts.node_of(&pod.row)).find(|node| node.cordoned)?;
    let cordoned_at = cordoned.cordon.as_ref()?.since?;
    // Trouble that is older than the cordon has another cause.
    if failed_at < cordoned_at {
        return None;
    }

    let is_evicted = |pod: &&PodRow| {
        let is_in_time = pod.created.is_some_and(|at| cordoned_at <= at && at <= failed_at.plus(STOP_TIME));
        is_in_time && pod.may_hold_data() && pod.unschedulable_reason().is_some() && !facts.budget.covers(pod)
    };
    let unbound = facts.cluster.as_ref().ok()?.pods().unbound().iter().map(|pod| &**pod);
    let evicted =
        unbound.filter(is_evicted).min_by_key(|pod| pod.key.namespace != facts.budget.key.namespace)?;
    Some(format!(
        "{} has had no node since the cordon of {}, and these pods may need it",
        evicted.key, cordoned.name
    ))
}
