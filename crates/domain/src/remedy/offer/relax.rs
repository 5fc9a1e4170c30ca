//! Remedies that temporarily change the PDB, either for one eviction or for unready pods.

use super::{Case, Condition, Met, Offer, counted, kept_by, past_operator};
use crate::budget::{Amount, Demand, UnhealthyPolicy};
use crate::change::BudgetSpec;
use crate::remedy::class::BlockClass;
use crate::remedy::{Remedy, size, words};

/// The first Kubernetes minor version that enables `unhealthyPodEvictionPolicy` by default (beta).
const KNOWS_POLICY: u32 = 27;

fn operator_condition(case: &Case<'_>) -> Option<Condition> {
    let owner = case.facts.keepers.operator()?;
    let why = format!("{} {} owns it and writes it again", owner.kind, owner.name);
    Some(Condition::check("no operator keeps the budget", false, why))
}

/// Offers to allow the eviction of unready pods regardless of the PDB.
pub(super) fn allow_unhealthy(case: &Case<'_>) -> Option<Offer> {
    if !case.has(BlockClass::AppUnhealthy) || case.has(BlockClass::Overlap) {
        return None;
    }
    let facts = case.facts;
    if facts.budget.unhealthy == UnhealthyPolicy::AlwaysAllow {
        return None;
    }
    let ours = BudgetSpec { unhealthy: Some(UnhealthyPolicy::AlwaysAllow), ..facts.spec };
    let (set, back) = words::patch(facts, ours);
    let unready: Vec<_> = case.targets().filter(|pod| !pod.row.ready).collect();
    let (kept, trap) =
        kept_by(&facts.keepers, &["spec.unhealthyPodEvictionPolicy"], &facts.budget.key.namespace);
    let mut offer = Offer::new(Remedy::AllowUnhealthy, "Evicts pods that are not Ready; no extra downtime")
        .needs(case.needs_target())
        .needs(Condition::check(
            "a pod that is to move is not Ready",
            !unready.is_empty(),
            unready.first().map_or("all of them are Ready", |pod| &pod.row.key.name),
        ))
        .needs(Condition::known("the server knows the policy (1.27)", &facts.minor, |minor| {
            (*minor >= KNOWS_POLICY, format!("1.{minor}"))
        }))
        .needs(kept)
        .types(set);
    for pod in unready {
        offer = offer.types(words::evict(&pod.row.key));
    }
    offer.conditions.extend(operator_condition(case));
    offer.traps.extend(trap);
    if case.has(BlockClass::OperatorOwned) {
        offer = offer.beware("in a quorum application a member that is not Ready may hold the newest data");
    }
    Some(
        offer
            .types(back)
            .beware("pods that are only starting may be let go too while it lasts")
            .restores("the policy goes back right after the evictions"),
    )
}

/// Offers to relax the PDB just enough for one eviction.
pub(super) fn relax(case: &Case<'_>) -> Option<Offer> {
    let classes = [BlockClass::StructuralZero, BlockClass::AppUnhealthy, BlockClass::Uncomputed];
    if !case.has_any(&classes) || case.has_any(&[BlockClass::Overlap, BlockClass::NotTheBudget]) {
        return None;
    }
    let facts = case.facts;
    let relaxed = relaxed(case)?;
    let ours = BudgetSpec { demand: relaxed, ..facts.spec };
    let (set, back) = words::patch(facts, ours);
    let field = match facts.spec.demand {
        Demand::MaxUnavailable(_) => "spec.maxUnavailable",
        _ => "spec.minAvailable",
    };
    let (kept, trap) = kept_by(&facts.keepers, &[field], &facts.budget.key.namespace);
    let target = case.first(true).or_else(|| case.targets().next());
    let is_computed = facts.controller.as_ref().is_ok_and(|age| age.as_secs() <= 30);
    let is_down =
        target.map_or(facts.healthy() == 1, |pod| case.is_down_without(|other| other.key == pod.row.key));
    let left = facts.healthy() - i32::from(target.is_none_or(|pod| pod.row.ready));
    let mut offer = Offer::new(
        Remedy::Relax,
        &format!("One pod fewer for a moment: {left} of {} healthy", facts.healthy()),
    )
    .downtime_if(is_down, "until the next one is Ready")
    .needs(case.needs_target())
    .needs(Condition::known("the controller of budgets is at work", &facts.controller, |age| {
        (is_computed, format!("its lease was renewed {} ago", crate::time::brief(*age)))
    }))
    .needs(nothing_else(case))
    .needs(case.needs_room())
    .needs(kept)
    .types(set)
    .types(words::watch(facts));
    if let Some(pod) = target {
        offer = offer.types(words::evict(&pod.row.key));
    }
    offer.conditions.extend(operator_condition(case));
    offer.traps.extend(trap);
    offer.relaxed = Some(relaxed);
    if is_down {
        offer = offer.beware("no pod serves until the new one is Ready");
    }
    let offer = offer
        .types(back)
        .beware("until then another drain may use the free place")
        .restores("the budget is restored right after the eviction");
    Some(past_operator(case, offer))
}

fn relaxed(case: &Case<'_>) -> Option<Demand> {
    let facts = case.facts;
    let row = &facts.budget;
    // Percentages and `maxUnavailable` depend on the owners' scale. An integer `minAvailable` works even if that lookup
    // fails.
    if facts.is_dead() || row.expected == 0 {
        let healthy = facts.pods.iter().filter(|pod| row.counts(&pod.row)).count();
        let healthy = i32::try_from(healthy).unwrap_or(i32::MAX);
        return (healthy > 0).then_some(Demand::MinAvailable(Amount::Pods(healthy - 1)));
    }
    size::relaxed(facts.spec.demand, row.healthy, counted(facts))
}

/// Checks that no other eviction can consume the extra disruption.
fn nothing_else(case: &Case<'_>) -> Condition {
    let what = "nothing else is being drained under this budget";
    let disrupted = &case.facts.budget.disrupted;
    if !disrupted.is_empty() {
        return Condition::check(what, false, format!("{} is going", disrupted.join(", ")));
    }
    let mut nodes: Vec<&str> =
        case.facts.targets().filter_map(|pod| pod.row.node.as_ref().map(|node| node.as_str())).collect();
    nodes.sort_unstable();
    nodes.dedup();
    if nodes.len() > 1 {
        return Condition::new(what, Met::Unknown, format!("its pods are on cordoned {}", nodes.join(", ")));
    }
    Condition::new(what, Met::Yes, "no other eviction is under way")
}
