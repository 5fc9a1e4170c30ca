//! Detects PodDisruptionBudgets that would block any drain.

use super::{GateInput, RuleResult, pass_if_empty};
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::cluster::budget::find_overlaps;
use pitstop_domain::cluster::operators::{AllowsEviction, find_budget_manager};
use pitstop_domain::{
    BudgetKey, BudgetRow, ClusterState, Offender, OffenderKind, PodRow, TableKind, UnhealthyPolicy, cmd,
};
use std::collections::BTreeSet;

/// Checks that no PDB forbids all disruptions or is already violated, and that no pod is covered by two PDBs.
///
/// A PDB that only temporarily allows no disruptions, as during an eviction or a rollout, passes because
/// waiting helps. It fails if one of its pods is unschedulable. A PDB that an operator relaxes on its own
/// during a drain also passes.
pub(super) fn check_budgets(input: &GateInput) -> RuleResult {
    let budgets = input.cluster.require(TableKind::Budgets)?.budgets();
    let pods = input.pods()?;
    let mut offenders: Vec<Offender> =
        budgets.values().filter_map(|budget| budget_offender(budget, &input.cluster)).collect();
    for overlap in find_overlaps(pods.all(), budgets.values()) {
        let names: Vec<&str> = overlap.budgets.iter().map(|key| key.name.as_str()).collect();
        let Some(first) = overlap.budgets.first() else { continue };
        let problem = format!(
            "covers the same {} as {}, so eviction is always refused",
            pluralize(overlap.pods.len(), "pod"),
            names[1..].join(", ")
        );
        let shared = overlap.pods.iter().filter_map(|key| pods.rows().get(key));
        let edit = cmd!("kubectl -n {} edit pdb {}", first.namespace, first.name);
        offenders
            .push(pdb_offender(first, problem, shared).hint(format!("narrow one of the selectors: {edit}")));
    }
    pass_if_empty(offenders, pluralize(budgets.len(), "PDB"))
}

/// Builds the offender for a PDB, with the workloads of `pods` as its owners.
fn pdb_offender<'a>(key: &BudgetKey, problem: String, pods: impl Iterator<Item = &'a PodRow>) -> Offender {
    let owners = join(pods.map(super::pods::workload_label).collect::<BTreeSet<_>>(), ", ");
    Offender::new(OffenderKind::Pdb, &key.name, problem).in_namespace(&key.namespace).with_owner(owners)
}

fn budget_offender(budget: &BudgetRow, cluster: &ClusterState) -> Option<Offender> {
    let covered: Vec<&PodRow> = cluster.pods_covered_by(budget).collect();
    covered.first()?;

    let covered = covered.iter().copied();
    let in_namespace = || cluster.pods().in_namespace(&budget.key.namespace).map(|pod| &**pod);
    let operator_of =
        |pod: &PodRow| find_budget_manager(pod, in_namespace().filter(|pod| !pod.is_finished()));
    let is_released = |pod: &PodRow| {
        operator_of(pod).is_some_and(|operator| {
            operator.is_known
                && matches!(operator.allows, AllowsEviction::Automatically | AllowsEviction::Conditionally)
        })
    };

    let stuck =
        covered.clone().filter_map(operator_of).find(|operator| operator.allows == AllowsEviction::Never);
    let problem = match budget.permanent_block_reason() {
        Some(_) if budget.has_valid_status() && covered.clone().all(is_released) => return None,
        Some(reason) => {
            format!("never allows a disruption: {}", stuck.map_or(reason, |operator| operator.description))
        }
        None if is_violated(budget) => {
            format!("is violated: {} of {} required pods are healthy", budget.healthy, budget.desired)
        }
        None => {
            format!("allows no disruptions: pod {} is unschedulable", unschedulable_pod(budget, cluster)?)
        }
    };
    let hint = format!("to list remedies, run {}", cmd!("pitstop plan resolve {}", budget.key));
    Some(pdb_offender(&budget.key, problem, covered).hint(hint))
}

/// Returns an unschedulable pod of a PDB that allows no disruptions. Waiting does not help in that case, unless
/// a node is coming.
fn unschedulable_pod<'a>(budget: &BudgetRow, cluster: &'a ClusterState) -> Option<&'a str> {
    let is_stuck =
        |pod: &PodRow| pod.unschedulable_reason().is_some() && !cluster.node_prospect(pod).is_awaited();
    let mut pods = cluster.pods_covered_by(budget);
    pods.find(|pod| is_exhausted(budget) && is_stuck(pod)).map(|pod| pod.key.name.as_str())
}

/// Returns whether the PDB has fewer healthy pods than it requires, so that even unready pods cannot be
/// evicted. `AlwaysAllow` lifts that restriction.
fn is_violated(budget: &BudgetRow) -> bool {
    is_exhausted(budget)
        && budget.healthy < budget.desired
        && budget.unhealthy == UnhealthyPolicy::IfHealthyBudget
}

/// Returns whether the PDB allows no disruptions although none is in progress.
fn is_exhausted(budget: &BudgetRow) -> bool {
    budget.is_current() && budget.allowed == 0 && budget.disrupted.is_empty()
}
