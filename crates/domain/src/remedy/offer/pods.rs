//! Remedies that bypass the PDB by deleting an unready pod, a healthy pod or all remaining pods of a node.

use super::{Condition, Diagnosis, Met, Offer};
use crate::base::time::format_duration;
use crate::cluster::budget::BudgetRow;
use crate::cluster::node::OUT_OF_SERVICE;
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::outlook::PodOutlook;
use crate::forecast::placement::SchedulingModel;
use crate::remedy::class::BlockClass;
use crate::remedy::facts::{BudgetFacts, CoveredPod};
use crate::remedy::impact::{add_risks, causes_downtime};
use crate::remedy::{Harm, Remedy, kubectl};

/// Checks that the pod is failing rather than starting. A starting pod may be Ready soon, and deleting it
/// discards its progress.
fn check_wont_recover(diagnosis: &Diagnosis<'_>, pod: &CoveredPod) -> Condition {
    let description = "the pod will not become Ready";
    let now = diagnosis.facts.now;
    let age = format_duration(now.since(pod.row.starting_since().unwrap_or(now)));
    match diagnosis.outlook(&pod.row) {
        PodOutlook::Failing(fault) => Condition::check(description, true, fault.to_string()),
        PodOutlook::Unexplained => Condition::check(description, true, format!("not Ready, age {age}")),
        PodOutlook::Ready | PodOutlook::Starting { .. } | PodOutlook::Displaced => {
            let reason = format!("only {age} old; it may still be starting (replaying a log, copying data)");
            Condition::new(description, Met::Unknown, reason)
        }
    }
}

/// Offers to delete an unready pod. This bypasses the PDB but affects no pod that is serving.
pub(super) fn offer_delete_unready(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    if diagnosis.has(BlockClass::NotTheBudget) {
        return None;
    }
    let pod = diagnosis.first_target(false)?;
    let offer = diagnosis
        .eviction_offer(Remedy::DeleteUnready, "Deletes a pod that is not Ready; no extra downtime")
        .require("the pod is not Ready", true, pod.row.key.name.as_str())
        .with_condition(check_wont_recover(diagnosis, pod))
        .with_command(kubectl::delete(&pod.row.key, Some(&pod.resource_version)))
        .with_warning("bypasses the PDB; applies only if the pod is unchanged (UID and resourceVersion)");
    Some(offer.removing(diagnosis, &[&pod.row]))
}

/// Offers to delete a healthy pod, which reduces availability until its replacement is Ready.
pub(super) fn offer_delete_healthy(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    if diagnosis.has(BlockClass::NotTheBudget) {
        return None;
    }
    let pod = diagnosis.first_target(true)?;

    let mut offer = diagnosis
        .eviction_offer(Remedy::DeleteHealthy, "One fewer pod until its replacement is Ready")
        .removing_one(diagnosis, &pod.row)
        .with_command(kubectl::delete(&pod.row.key, None))
        .with_warning("bypasses the PDB, so a concurrent drain could remove another pod");

    let facts = diagnosis.facts;
    let all_allow = facts.overlapping(&pod.row).chain([&facts.budget]).all(BudgetRow::allows_disruption);
    if diagnosis.has(BlockClass::Overlap) && all_allow && offer.harm() == Some(Harm::Brief) {
        let advice =
            "each PDB allows this disruption; to unblock later drains too, narrow or remove one of them";
        offer.advice = Some(advice.to_owned());
    }
    Some(offer)
}

/// Offers the out-of-service taint if one of the PDB's pods is on a dead node.
pub(super) fn offer_out_of_service(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    let facts = diagnosis.facts;
    let node = &facts.dead_node()?.name;
    let untaint = crate::cmd!("kubectl taint node {} {}-", node, OUT_OF_SERVICE);
    let replace = crate::cmd!("pitstop replace {}", node);
    let warning = format!(
        "confirm that {node} is powered off first, or pods still running there will run twice on the same \
         volumes"
    );
    let mut offer =
        Offer::new(Remedy::OutOfService, &format!("Deletes all pods on {node}; their owners recreate them"))
            .with_command(crate::cmd!(
                "kubectl taint node {} {}=nodeshutdown:NoExecute",
                node,
                OUT_OF_SERVICE
            ))
            .with_undo(format!("run {untaint} once {node} is back, or replace the node with {replace}"));

    offer.needs.add_losses(facts.find_losses_on_dead_node(node));

    // Releasing a pod does not bring it back if its volume is on the dead node, or if no other node fits it.
    let on_node = || facts.pods.iter().filter(|pod| pod.row.node.as_ref() == Some(node));
    let can_move = on_node().any(|pod| pod.pins.is_empty() && !lacks_node(facts, &pod.row));
    let helps = on_node().any(|pod| pod.is_target) || (diagnosis.has(BlockClass::Stranded) && can_move);
    // A pod that tolerates the taint can be scheduled on the dead node again.
    let is_tainted = facts.dead_node()?.taints.iter().any(|taint| taint.starts_with(OUT_OF_SERVICE));
    let advice = (helps && !is_tainted)
        .then(|| format!("{node} is down; if you cannot bring it back, power it off and release its pods"));
    Some(
        Offer { advice, ..offer }
            .with_warning(warning)
            .warn_if(!can_move, "no other node fits this PDB's pods now, so they will be Pending"),
    )
}

/// Returns whether it is established that no schedulable node fits the successor of `pod`.
fn lacks_node(facts: &BudgetFacts, pod: &PodRow) -> bool {
    let Ok(cluster) = &facts.cluster else { return false };
    let mut model = SchedulingModel::for_pods(cluster, [pod]);
    if let Some(id) = model.find(pod) {
        model.remove(id);
    }
    model.feasible_nodes(pod).0.is_empty()
}

/// Offers to drain the node by deleting its pods, which bypasses every PDB.
pub(super) fn offer_disable_eviction(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    let node = diagnosis.targets().next()?.row.node.as_ref()?;
    let facts = diagnosis.facts;
    let mut offer =
        diagnosis.eviction_offer(Remedy::DisableEviction, "Deletes the node's pods, bypassing all PDBs");
    let cluster = match &facts.cluster {
        Ok(cluster) => cluster,
        Err(why) => return Some(offer.require("the node's other pods are known", false, why)),
    };
    let residents = cluster.pods().on_node(node).iter().map(|pod| &**pod);
    let removed: Vec<&PodRow> = residents.filter(|pod| pod.needs_eviction()).collect();

    // These operators decide on each eviction request, whatever the PDB allows.
    let is_vetoed = |pod: &&PodRow| {
        Operator::from_labels(&pod.labels)
            .is_some_and(|operator| operator.intercepts_evictions(cluster.pods().all()))
    };

    let mut down = Vec::new();
    for budget in cluster.budgets().values() {
        let covered: Vec<&PodRow> =
            removed.iter().copied().filter(|pod| budget.covers(pod) && pod.deleting.is_none()).collect();
        if covered.is_empty() {
            continue;
        }

        let is_allowed = budget.allows_disruption()
            && usize::try_from(budget.allowed).is_ok_and(|allowed| allowed >= covered.len());
        if budget.key != facts.budget.key && (!is_allowed || covered.iter().any(is_vetoed)) {
            add_risks(&mut offer.needs, &BudgetFacts::from_state(budget, cluster, facts.now), &covered);
        }

        let pods: Vec<&PodRow> = cluster.pods_covered_by(budget).collect();
        if causes_downtime(facts, &pods, |pod| covered.iter().any(|gone| gone.key == pod.key)) {
            down.push(budget.key.to_string());
        }
    }

    let down = down.join(", ");
    let offer = offer
        .downtime_if(!down.is_empty(), &format!("for {down}: deletes the node's pods, bypassing all PDBs"))
        .with_command(crate::cmd!(
            "kubectl drain {} --ignore-daemonsets --disable-eviction --timeout=10m",
            node
        ))
        .with_warning("bypasses all PDBs for pods on the node, not only this one")
        .removing(diagnosis, &removed);
    Some(offer)
}
