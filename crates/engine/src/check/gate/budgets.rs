//! Detects PodDisruptionBudgets that would block any drain.

use super::{GateInput, RuleResult, pass_if_empty};
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::forecast::drain::{always_blocks, guarded_pods};
use pitstop_domain::{
    BudgetKey, BudgetRow, ClusterState, Offender, OffenderKind, PodRow, Stamp, TableKind, UnhealthyPolicy,
    cmd,
};
use std::collections::{BTreeMap, BTreeSet};

/// Checks that no PDB forbids all disruptions or is already violated, and that no pod is covered by two PDBs.
///
/// A PDB that only temporarily allows no disruptions, as during an eviction or a rollout, passes because
/// waiting helps. It fails if one of its pods is unschedulable. A PDB also passes if an operator may relax it
/// during a drain, or if it covers no pod that a drain would evict.
pub(super) fn check_budgets(input: &GateInput) -> RuleResult {
    let budgets = input.cluster.require(TableKind::Budgets)?.budgets();
    let pods = input.pods()?;
    let mut offenders: Vec<Offender> =
        budgets.values().filter_map(|budget| budget_offender(budget, &input.cluster, input.clock)).collect();
    for (overlapping, shared) in find_overlaps(pods.all(), &input.cluster) {
        let [first, others @ ..] = &overlapping[..] else { continue };
        let problem = format!(
            "covers the same {} as {}, so eviction is always refused",
            pluralize(shared.len(), "pod"),
            join(others.iter().map(|key| &key.name), ", ")
        );
        let edit = cmd!("kubectl -n {} edit pdb {}", first.namespace, first.name);
        let offender = pdb_offender(first, problem, shared.into_iter());
        offenders.push(offender.hint(format!("narrow one of the selectors: {edit}")));
    }
    pass_if_empty(offenders, pluralize(budgets.len(), "PDB"))
}

/// Finds the pods that more than one PDB covers, grouped by those PDBs in the order of their names.
///
/// Finished pods are ignored, because evicting them bypasses PDBs, and so are those that drains skip.
fn find_overlaps<'a>(
    pods: impl Iterator<Item = &'a PodRow>,
    cluster: &'a ClusterState,
) -> BTreeMap<Vec<&'a BudgetKey>, Vec<&'a PodRow>> {
    let mut overlaps: BTreeMap<_, Vec<_>> = BTreeMap::new();
    for pod in pods.filter(|pod| pod.needs_eviction()) {
        let covering: Vec<&BudgetKey> = cluster.budgets_covering(pod).map(|budget| &budget.key).collect();
        if covering.len() > 1 {
            overlaps.entry(covering).or_default().push(pod);
        }
    }
    overlaps
}

/// Builds the offender for a PDB, with the workloads of `pods` as its owners.
fn pdb_offender<'a>(key: &BudgetKey, problem: String, pods: impl Iterator<Item = &'a PodRow>) -> Offender {
    let owners = join(pods.map(super::pods::workload_label).collect::<BTreeSet<_>>(), ", ");
    Offender::new(OffenderKind::Pdb, &key.name, problem).in_namespace(&key.namespace).with_owner(owners)
}

fn budget_offender(budget: &BudgetRow, cluster: &ClusterState, now: Stamp) -> Option<Offender> {
    let guarded = guarded_pods(cluster, budget);
    if guarded.is_empty() {
        return None;
    }

    let problem = match budget.permanent_block_reason() {
        Some(_) => format!("never allows a disruption: {}", always_blocks(cluster, budget, now)?),
        None if is_violated(budget) => {
            format!("is violated: {} of {} required pods are healthy", budget.healthy, budget.desired)
        }
        None => {
            format!("allows no disruptions: pod {} is unschedulable", unschedulable_pod(budget, cluster)?)
        }
    };
    let hint = format!("to list remedies, run {}", cmd!("pitstop plan resolve {}", budget.key));
    Some(pdb_offender(&budget.key, problem, cluster.pods_covered_by(budget)).hint(hint))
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

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::base::selector::Selector;
    use pitstop_domain::cluster::budget::{Amount, BudgetConstraint, sample};

    #[test]
    fn finds_pods_covered_by_two_budgets() {
        let pod = |name: &str, app: &str, namespace: &str| {
            let mut pod = pitstop_domain::cluster::pod::sample(namespace, name);
            pod.labels.insert("app".into(), app.into());
            pod
        };
        let pods = [
            pod("a", "web", "shop"),
            pod("b", "db", "shop"),
            pod("c", "web", "other"),
            pod("d", "web", "shop"),
        ];

        let web = sample(BudgetConstraint::MaxUnavailable(Amount::Pods(1)), 3, 2, 3);
        let mut all = web.clone();
        all.key.name = "all".into();
        all.selector = Selector::default().into();
        let mut cluster = ClusterState::default();
        cluster.set_budgets(vec![web.clone(), all.clone()]);

        let expected = BTreeMap::from([(vec![&all.key, &web.key], vec![&pods[0], &pods[3]])]);
        assert_eq!(find_overlaps(pods.iter(), &cluster), expected);
    }
}
