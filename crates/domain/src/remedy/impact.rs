//! What taking a pod past its PodDisruptionBudget (PDB) puts at risk, judged by the members that remain
//! Ready.

use super::detect::known_operator;
use super::facts::Workload;
use super::{BudgetFacts, Consent};
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::health::gate::GateId;
use std::collections::BTreeSet;

const MAX_LISTED: usize = 3;

/// Whether the pod is one of several identical copies, as opposed to a member with an identity of its own.
pub(super) fn is_interchangeable(pod: &PodRow) -> bool {
    matches!(pod.owner_kind(), "ReplicaSet" | "ReplicationController" | "Job")
        && Operator::from_labels(&pod.labels).is_none()
}

fn is_healthy(pod: &PodRow) -> bool {
    pod.ready && pod.deleting.is_none()
}

/// Whether removing the `removed` pods leaves one of the workloads in `pods` without a healthy pod.
pub(super) fn causes_downtime(pods: &[&PodRow], removed: impl Fn(&PodRow) -> bool) -> bool {
    let healthy = || pods.iter().copied().filter(|pod| is_healthy(pod));
    let has_survivor =
        |lost: &PodRow| healthy().any(|pod| !removed(pod) && pod.workload() == lost.workload());
    healthy().any(|pod| removed(pod) && !has_survivor(pod))
}

/// Adds the findings that the user must accept before the `removed` pods go at once, despite their PDB.
pub(super) fn add_risks(needs: &mut Consent, facts: &BudgetFacts, removed: &[&PodRow]) {
    for pod in removed {
        if let Some(operator) = Operator::from_labels(&pod.labels).filter(|operator| operator.has_procedure())
        {
            needs.add(GateId::OperatorBypass, format!("it bypasses {} ({})", operator.name, operator.loss));
        }
        // A member that is not Ready may still vote, or have the latest data. A mere copy has nothing to
        // lose.
        if (pod.ready || !is_interchangeable(pod))
            && let Some(evidence) = other_members_down(facts, pod)
        {
            needs.add(GateId::MembersDown, evidence);
        }
    }

    let members = removed.iter().filter(|pod| !is_interchangeable(pod)).count();
    if members > 1 {
        needs.add(
            GateId::MembersDown,
            format!("{members} members of {} would stop at once", facts.budget.key),
        );
    }
}

/// An operator can give each member a workload and a PDB of its own. Only their labels then relate them.
pub(super) fn is_sibling(facts: &BudgetFacts, other: &PodRow) -> bool {
    const NAMES: [&str; 2] = ["app", "app.kubernetes.io/name"];
    let Some(pod) = facts.targets().next().filter(|_| facts.ownership.operator().is_some()) else {
        return false;
    };
    let labels = &pod.row.labels;
    if Operator::from_labels(labels).is_some_and(|operator| !operator.are_peers(&pod.row, other)) {
        return false;
    }
    NAMES.iter().any(|name| labels.contains_key(name))
        && NAMES.iter().all(|name| labels.get(name) == other.labels.get(name))
}

/// Returns the PDB's pods. It may cover only a primary, so the other pods of their owners and of their
/// operator's cluster are included.
pub(super) fn members(facts: &BudgetFacts) -> Vec<&PodRow> {
    let mut members: Vec<&PodRow> = facts.pods.iter().map(|covered| &*covered.row).collect();
    let operated = known_operator(facts);
    let is_relative = |other: &PodRow| {
        facts.workloads.iter().flatten().any(|workload| workload.owns(other))
            || operated.is_some_and(|(operator, pod)| operator.are_peers(&pod.row, other))
            || other.owner.as_ref().is_some_and(|owner| facts.owned_sets.contains(&owner.uid))
            || is_sibling(facts, other)
    };

    let mut seen: BTreeSet<_> = members.iter().map(|pod| &pod.key).collect();
    let namespace = &facts.budget.key.namespace;
    let neighbors = facts.cluster.iter().flat_map(|cluster| cluster.pods().in_namespace(namespace));
    for other in neighbors.chain(&facts.peers) {
        if !other.is_finished() && is_relative(other) && seen.insert(&other.key) {
            members.push(other);
        }
    }
    members
}

/// Describes the members other than `pod` that are not Ready or do not exist.
pub(super) fn other_members_down(facts: &BudgetFacts, pod: &PodRow) -> Option<String> {
    let workloads = facts.workloads.as_deref().unwrap_or_default();
    let members = members(facts);

    let is_up =
        |other: &PodRow| other.key == pod.key || (is_healthy(other) && facts.dead_node_of(other).is_none());
    let shortfall = |workload: &Workload| {
        let up = members.iter().filter(|other| workload.owns(other) && is_up(other)).count();
        Some(usize::try_from(workload.replicas?).ok()?.saturating_sub(up))
    };
    // The extra pod of a rollout, or one that has been replaced, is not missed.
    let is_spare = |other: &PodRow| {
        other.owner_kind() == "Job"
            || workloads.iter().any(|workload| workload.owns(other) && shortfall(workload) == Some(0))
    };
    let down = members.iter().filter(|other| !is_up(other) && !is_spare(other));
    let down: BTreeSet<String> = down.map(|other| other.key.to_string()).collect();
    if !down.is_empty() {
        let verb = if down.len() == 1 { "is" } else { "are" };
        return Some(format!("{} {verb} already down", abbreviate(down, MAX_LISTED)));
    }

    // Without the replica counts, only the PDB shows how many members there should be.
    let counted = workloads.iter().map(shortfall).sum::<Option<usize>>().filter(|_| !workloads.is_empty());
    let expected = facts
        .budget
        .expected
        .saturating_sub(i32::try_from(facts.finished_pods.len()).unwrap_or(0))
        .max(facts.budget.desired);
    let missing = counted.unwrap_or(usize::try_from(expected).unwrap_or(0).saturating_sub(facts.pods.len()));
    (missing > 0).then(|| format!("{} already lacks {}", facts.budget.key, pluralize(missing, "pod")))
}
