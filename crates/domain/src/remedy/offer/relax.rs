//! Remedies that temporarily change the PDB, either for one eviction or for unready pods.

use super::{Condition, Diagnosis, Met, Offer, expected_pods};
use crate::base::text::join;
use crate::cluster::budget::{Amount, BudgetConstraint, UnhealthyPolicy};
use crate::cluster::temporary_change::BudgetSpec;
use crate::forecast::drain::RemedyStep;
use crate::forecast::size;
use crate::remedy::class::BlockClass;
use crate::remedy::{Remedy, kubectl};
use std::collections::BTreeSet;

/// The first Kubernetes minor version that enables `unhealthyPodEvictionPolicy` by default (beta).
const UNHEALTHY_POLICY_MIN_MINOR: u32 = 27;

fn operator_condition(diagnosis: &Diagnosis<'_>) -> Option<Condition> {
    let owner = diagnosis.facts.ownership.operator()?;
    let reason = format!("{} {} owns it and will overwrite changes", owner.kind, owner.name);
    Some(Condition::check("no operator manages the PDB", false, reason))
}

/// Offers to allow the eviction of unready pods regardless of the PDB.
pub(super) fn offer_allow_unhealthy(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    let facts = diagnosis.facts;
    let is_allowed = facts.budget.unhealthy == UnhealthyPolicy::AlwaysAllow;
    if is_allowed || !diagnosis.has(BlockClass::AppUnhealthy) || diagnosis.has(BlockClass::Overlap) {
        return None;
    }

    let patched = BudgetSpec { unhealthy: Some(UnhealthyPolicy::AlwaysAllow), ..facts.spec };
    let (apply, revert) = kubectl::patch(facts, patched);
    let unready: Vec<_> = diagnosis.targets().filter(|pod| !pod.row.has_ready_condition).collect();
    let first = unready.first().map_or("all are Ready", |pod| &pod.row.key.name);

    let supports = |minor: &u32| (*minor >= UNHEALTHY_POLICY_MIN_MINOR, format!("1.{minor}"));
    let support =
        Condition::from_fetched("the API server supports the policy (1.27+)", &facts.server_minor, supports);
    let mut offer = diagnosis
        .eviction_offer(Remedy::AllowUnhealthy, "Evicts pods that are not Ready; no extra downtime")
        .require("a pod to be evicted is not Ready", !unready.is_empty(), first)
        .with_condition(support)
        .with_manager_check(&facts.ownership, "spec.unhealthyPodEvictionPolicy", &facts.budget.key.namespace)
        .with_command(apply)
        .with_commands(unready.iter().map(|pod| kubectl::evict(&pod.row.key)))
        .with_command(revert)
        .with_warning("pods that are still starting can also be evicted while the policy applies")
        .with_undo("the policy is restored immediately after the evictions")
        .removing(diagnosis, &unready.iter().map(|pod| &*pod.row).collect::<Vec<_>>());
    offer.conditions.extend(operator_condition(diagnosis));
    Some(offer)
}

/// Offers to relax the PDB just enough for one eviction.
pub(super) fn offer_relax(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    if diagnosis.has_any(&[BlockClass::Overlap, BlockClass::NotTheBudget])
        || (diagnosis.has(BlockClass::Webhook) && diagnosis.facts.budget.allows_disruption())
    {
        return None;
    }

    let facts = diagnosis.facts;
    let relaxed = relaxed_demand(diagnosis)?;
    let patched = BudgetSpec { demand: relaxed, ..facts.spec };
    let (apply, revert) = kubectl::patch(facts, patched);
    let field = match facts.spec.demand {
        BudgetConstraint::MaxUnavailable(_) => "spec.maxUnavailable",
        _ => "spec.minAvailable",
    };

    let target = diagnosis.first_target(true).or_else(|| diagnosis.targets().next());
    let controller =
        Condition::from_fetched("the disruption controller is running", &facts.controller_lease_age, |age| {
            (
                age.as_secs() <= 30,
                format!("its lease was renewed {} ago", crate::base::time::format_duration(*age)),
            )
        });

    let left = facts.healthy() - i32::from(target.is_none_or(|pod| pod.row.has_ready_condition));
    let mut offer = diagnosis
        .eviction_offer(
            Remedy::Relax,
            &format!("Briefly one fewer pod: {left} of {} healthy", diagnosis.full_size()),
        )
        .with_condition(controller)
        .with_condition(check_no_concurrent_eviction(diagnosis))
        .with_manager_check(&facts.ownership, field, &facts.budget.key.namespace)
        .with_commands([apply, kubectl::wait_for_disruption(&facts.budget.key)])
        .with_commands(target.map(|pod| kubectl::evict(&pod.row.key)))
        .with_command(revert)
        .with_warning("a concurrent drain could use the extra disruption")
        .with_undo("the PDB is restored immediately after the eviction");

    offer.conditions.extend(operator_condition(diagnosis));
    offer.relaxed = Some(relaxed);
    offer = match target {
        Some(pod) if pod.row.has_ready_condition => offer.removing_one(diagnosis, &pod.row),
        Some(pod) => offer.removing(diagnosis, &[&pod.row]),
        None => offer,
    };

    if diagnosis.targets().count() > 1 {
        let rounds: Vec<_> = diagnosis
            .targets()
            .flat_map(|pod| [RemedyStep::Remove(vec![&pod.row]), RemedyStep::AwaitReady(0)])
            .collect();
        offer.is_single_use = diagnosis
            .play(&rounds)
            .is_ok_and(|forecast| forecast.stall.is_some() || !forecast.preempts.is_empty());
    }
    Some(offer)
}

fn relaxed_demand(diagnosis: &Diagnosis<'_>) -> Option<BudgetConstraint> {
    let facts = diagnosis.facts;
    let row = &facts.budget;
    // Percentages and `maxUnavailable` depend on the owners' scale. An integer `minAvailable` works even if
    // that lookup fails.
    if facts.is_status_stale() || row.expected == 0 {
        let healthy = facts.pods.iter().filter(|pod| row.counts_as_healthy(&pod.row)).count();
        let healthy = i32::try_from(healthy).unwrap_or(i32::MAX);
        return (healthy > 0).then_some(BudgetConstraint::MinAvailable(Amount::Pods(healthy - 1)));
    }
    size::relaxed_demand(facts.spec.demand, row.healthy, expected_pods(facts))
}

/// Checks that no other eviction can consume the extra disruption.
fn check_no_concurrent_eviction(diagnosis: &Diagnosis<'_>) -> Condition {
    let description = "no other drain is using this PDB";
    let disrupted = &diagnosis.facts.budget.disrupted;
    if !disrupted.is_empty() {
        return Condition::check(description, false, format!("already evicting {}", disrupted.join(", ")));
    }
    let facts = diagnosis.facts;
    let hosts = facts.reachable_pods().filter_map(|pod| facts.node_of(&pod.row));
    let nodes: BTreeSet<_> = hosts.filter(|node| node.cordoned).map(|node| &node.name).collect();
    if nodes.len() > 1 {
        let reason = format!("its pods are on cordoned nodes {}", join(nodes, ", "));
        return Condition::new(description, Met::Unknown, reason);
    }
    Condition::new(description, Met::Yes, "no other eviction is in progress")
}
