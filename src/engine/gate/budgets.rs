//! Detects PodDisruptionBudgets that would block any drain.

use super::{GateInput, Judged, judged};
use crate::domain::budget::{BudgetRow, UnhealthyPolicy, overlaps};
use crate::domain::cluster::ClusterState;
use crate::domain::feed::KeptTable;
use crate::domain::gate::Offender;
use crate::domain::operators::{AllowsEviction, keeper};
use crate::domain::pod::PodRow;
use crate::domain::text::count;
use std::collections::BTreeSet;

/// Checks that no PDB forbids all disruptions or is already violated, and that no pod is covered by two PDBs.
///
/// A PDB that only temporarily allows no disruptions, as during an eviction or a rollout, passes because waiting helps.
/// It fails if one of its pods is unschedulable. A PDB that an operator relaxes on its own during a drain also passes.
pub(super) fn budgets(scene: &GateInput) -> Judged {
    let (budgets, pods) = (scene.cluster.knowing(KeptTable::Budgets)?.budgets(), scene.pods()?);
    let mut offenders: Vec<Offender> =
        budgets.values().filter_map(|budget| blocked(budget, &scene.cluster)).collect();
    for overlap in overlaps(pods.all(), budgets.values()) {
        let names: Vec<&str> = overlap.budgets.iter().map(|key| key.name.as_str()).collect();
        let Some(first) = overlap.budgets.first() else { continue };
        let what = format!(
            "covers the same {} as {}: their eviction is always refused",
            count(overlap.pods.len(), "pod"),
            names[1..].join(", ")
        );
        let owners = owners(overlap.pods.iter().filter_map(|key| pods.rows().get(key)));
        offenders.push(
            Offender::new("PodDisruptionBudget", &first.name, what).within(&first.namespace).of(owners).hint(
                format!(
                    "narrow one of them: {}",
                    crate::cmd!("kubectl -n {} edit pdb {}", first.namespace, first.name)
                ),
            ),
        );
    }
    judged(offenders, count(budgets.len(), "budget"))
}

fn owners<'a>(pods: impl Iterator<Item = &'a PodRow>) -> String {
    let names: BTreeSet<String> = pods.map(super::pods::application).collect();
    names.into_iter().collect::<Vec<_>>().join(", ")
}

fn blocked(budget: &BudgetRow, cluster: &ClusterState) -> Option<Offender> {
    let covered: Vec<&PodRow> = cluster.covered(budget).collect();
    covered.first()?;
    let covered = covered.iter().copied();
    let near =
        || cluster.pods().within(&budget.key.namespace).map(|pod| &**pod).filter(|pod| !pod.is_finished());
    let kept = |pod: &PodRow| keeper(pod, near());
    let is_released = |pod: &PodRow| {
        kept(pod).is_some_and(|one| {
            one.is_known && matches!(one.lets, AllowsEviction::ByItself | AllowsEviction::Perhaps)
        })
    };
    let stuck = covered.clone().filter_map(kept).find(|one| one.lets == AllowsEviction::Never);
    let what = match budget.never_allows() {
        Some(_) if budget.is_counted() && covered.clone().all(is_released) => return None,
        Some(why) => format!("never allows a disruption: {}", stuck.map_or(why, |one| one.words)),
        None if is_broken(budget) => {
            format!("is broken: {} of {} needed pods are healthy", budget.healthy, budget.desired)
        }
        None => format!("has no room: pod {} has no node", unplaced(budget, covered.clone())?),
    };
    let owners = owners(covered);
    let hint = format!("the ways out: {}", crate::cmd!("pitstop plan resolve {}", budget.key));
    Some(
        Offender::new("PodDisruptionBudget", &budget.key.name, what)
            .within(&budget.key.namespace)
            .of(owners)
            .hint(hint),
    )
}

/// Returns an unschedulable pod of a PDB that allows no disruptions. Waiting does not help in that case.
fn unplaced<'a>(budget: &BudgetRow, mut pods: impl Iterator<Item = &'a PodRow>) -> Option<&'a str> {
    let is_full = budget.is_current() && budget.allowed == 0 && budget.disrupted.is_empty();
    pods.find(|pod| pod.unplaced().is_some()).filter(|_| is_full).map(|pod| pod.key.name.as_str())
}

/// Returns whether the PDB has fewer healthy pods than it requires, so that even unready pods cannot be evicted.
/// `AlwaysAllow` lifts that restriction.
fn is_broken(budget: &BudgetRow) -> bool {
    budget.is_current()
        && budget.allowed == 0
        && budget.disrupted.is_empty()
        && budget.healthy < budget.desired
        && budget.unhealthy == UnhealthyPolicy::IfHealthyBudget
}
