//! What taking a pod past its PodDisruptionBudget (PDB) puts at risk, judged by the members that remain
//! Ready.

use super::detect::relevant_pods;
use super::facts::Workload;
use super::{BudgetFacts, Consent};
use crate::base::text::{abbreviate, pluralize};
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::forecast::drain::persistent_claims;
use crate::health::gate::GateId;
use std::collections::BTreeSet;

const MAX_LISTED: usize = 3;

/// Whether the pod is one of several identical copies, as opposed to a member with an identity of its own.
pub(super) fn is_interchangeable(pod: &PodRow) -> bool {
    matches!(pod.owner_kind(), "ReplicaSet" | "ReplicationController" | "Job")
        && Operator::from_labels(&pod.labels).is_none()
}

/// The replicas of a Deployment without persistent storage or an operator, which form no quorum.
pub(super) struct Copies {
    pub ready: usize,
    pub desired: usize,
}

impl Copies {
    /// Returns `None` if the pod is, or may be, more than a copy.
    pub(super) fn of(facts: &BudgetFacts, pod: &PodRow) -> Option<Self> {
        let workload = facts.workloads.iter().flatten().find(|workload| workload.owns(pod))?;
        let is_operated = facts.ownership.operator().or(workload.ownership.operator()).is_some();
        if !is_stateless(pod) || is_operated {
            return None;
        }

        let ready =
            facts.reachable_pods().filter(|other| workload.owns(&other.row) && other.row.is_spare(facts.now));
        Some(Self { ready: ready.count(), desired: usize::try_from(workload.replicas?).ok()? })
    }

    /// Returns whether at least half stay Ready without `count` more.
    pub(super) fn can_spare(&self, count: usize) -> bool {
        self.ready.saturating_sub(count) * 2 >= self.desired
    }
}

pub(super) fn is_stateless(pod: &PodRow) -> bool {
    is_interchangeable(pod)
        && persistent_claims(pod).is_empty()
        && pod.rules.as_ref().is_none_or(|rules| rules.host_paths.is_empty())
}

/// Whether removing the `removed` pods leaves one of the systems in `pods` without a healthy pod.
pub(super) fn causes_downtime(
    facts: &BudgetFacts,
    pods: &[&PodRow],
    removed: impl Fn(&PodRow) -> bool,
) -> bool {
    let healthy = || pods.iter().copied().filter(|pod| pod.is_spare(facts.now));
    let has_survivor = |lost: &PodRow| {
        healthy().any(|pod| {
            !removed(pod) && (pod.workload() == lost.workload() || facts.membership.relates(lost, pod, false))
        })
    };
    // A pod that keeps crashing is no survivor, but still serves while it is Ready.
    pods.iter()
        .any(|pod| pod.has_ready_condition && pod.deleting.is_none() && removed(pod) && !has_survivor(pod))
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
        if (pod.has_ready_condition || !is_interchangeable(pod))
            && !pod.runs_to_completion()
            && !Copies::of(facts, pod).is_some_and(|copies| copies.can_spare(removed.len()))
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

/// Returns the pods to move and the other members of their systems. The PDB may cover only some of them.
pub(super) fn members(facts: &BudgetFacts) -> Vec<&PodRow> {
    members_with(facts, &relevant_pods(facts).map(|pod| &*pod.row).collect::<Vec<_>>())
}

fn members_with<'a>(facts: &'a BudgetFacts, pods: &[&PodRow]) -> Vec<&'a PodRow> {
    let is_member = |other: &PodRow| {
        pods.iter().any(|pod| {
            pod.key == other.key || facts.membership.relates(pod, other, facts.budget.covers(other))
        })
    };

    let namespace = &facts.budget.key.namespace;
    let neighbors = facts.cluster.iter().flat_map(|cluster| cluster.pods().in_namespace(namespace));
    let known = facts.pods.iter().map(|pod| &pod.row).chain(neighbors).chain(&facts.peers);
    let mut seen = BTreeSet::new();
    known.map(|pod| &**pod).filter(|pod| is_member(pod) && seen.insert(&pod.key)).collect()
}

/// Describes the members other than `pod` that are not Ready or do not exist.
pub(super) fn other_members_down(facts: &BudgetFacts, pod: &PodRow) -> Option<String> {
    let members = members_with(facts, &[pod]);
    let has_members = |workload: &&Workload| members.iter().any(|member| workload.owns(member));
    let workloads: Vec<&Workload> = facts.workloads.iter().flatten().filter(has_members).collect();

    let is_up = |other: &PodRow| {
        other.key == pod.key || (other.is_spare(facts.now) && facts.dead_node_of(other).is_none())
    };
    let shortfall = |workload: &Workload| {
        let up = members.iter().filter(|other| workload.owns(other) && is_up(other)).count();
        Some(usize::try_from(workload.replicas?).ok()?.saturating_sub(up))
    };
    // The extra pod of a rollout, or one that has been replaced, is not missed.
    let is_spare = |other: &PodRow| {
        workloads.iter().any(|workload| workload.owns(other) && shortfall(workload) == Some(0))
    };
    let down = members.iter().filter(|other| !is_up(other) && !is_spare(other));
    let down: BTreeSet<String> = down.map(|other| other.key.to_string()).collect();
    if !down.is_empty() {
        let verb = if down.len() == 1 { "is" } else { "are" };
        return Some(format!("{} {verb} already down", abbreviate(down, MAX_LISTED)));
    }

    // Without the replica counts, only the PDB shows how many members there should be.
    let counted = if workloads.is_empty() {
        None
    } else {
        workloads.iter().copied().map(shortfall).sum::<Option<usize>>()
    };
    let key = &facts.budget.key;
    let count = |pods: i32| usize::try_from(pods).unwrap_or(0);
    let existing = facts.pods.len();
    let missing =
        counted.unwrap_or(count(facts.budget.expected).saturating_sub(facts.finished_pods.len() + existing));
    if missing > 0 {
        return Some(format!("{key} already lacks {}", pluralize(missing, "pod")));
    }

    // This may also be a number that was chosen never to be reached.
    let required = count(facts.budget.desired);
    (counted.is_none() && required > existing)
        .then(|| format!("{key} requires {required} pods and covers {existing}"))
}
