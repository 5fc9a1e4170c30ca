//! Remedies that pitstop explains but does not apply, because they need a human decision or credentials that it lacks.

use super::{Condition, Diagnosis, Offer};
use crate::operators::{AllowsEviction, Release};
use crate::pod::Owner;
use crate::remedy::Remedy;
use crate::remedy::class::BlockClass;
use crate::remedy::detect::{known_operator, release};
use crate::remedy::facts::BudgetFacts;
use crate::{PodRow, Table};

use serde_json::json;
use std::collections::BTreeMap;

/// Labels that controllers add to their pods and that change with every rollout.
const CONTROLLER_LABELS: [&str; 5] = [
    "pod-template-hash",
    "controller-revision-hash",
    "statefulset.kubernetes.io/pod-name",
    "apps.kubernetes.io/pod-index",
    "pod-template-generation",
];

/// Offers the harmless manual remedies: adding capacity, an operator handover and narrowing the PDB.
pub(super) fn safe_offers(diagnosis: &Diagnosis<'_>) -> Vec<Offer> {
    let mut offers = Vec::new();
    if diagnosis.has_any(&[BlockClass::NoCapacity, BlockClass::AppUnhealthy]) {
        offers.push(offer_capacity(diagnosis));
    }
    if diagnosis.has(BlockClass::OperatorOwned) {
        offers.push(offer_handover(diagnosis));
    }
    if diagnosis.has_any(&[BlockClass::Overlap, BlockClass::WideSelector]) || has_unscalable_pods(diagnosis) {
        offers.push(offer_narrow(diagnosis));
    }
    offers
}

/// Offers the operator's own procedure, with its release condition and commands.
fn offer_handover(diagnosis: &Diagnosis<'_>) -> Offer {
    let namespace = &diagnosis.facts.budget.key.namespace;
    let Some((operator, pod)) = known_operator(diagnosis.facts) else {
        let owners = diagnosis.facts.pods.iter().filter_map(|pod| pod.row.owner.as_deref());
        let owner = owners.chain(diagnosis.facts.ownership.operator()).find(|owner| !owner.is_builtin());
        let offer = Offer::new(Remedy::HandOver, "Depends on the operator")
            .with_warning("check the operator's documentation for a maintenance mode")
            .with_undo("nothing");
        return match owner {
            Some(owner) => offer.with_command(crate::cmd!(
                "kubectl -n {} describe {} {}",
                namespace,
                resource_args(owner),
                owner.name
            )),
            None => offer.with_command(crate::cmd!("kubectl -n {} get pods -o wide", namespace)),
        };
    };
    let effect = match operator.release {
        Release::AfterCordon | Release::ToReplica => "Brief interruption; another pod takes over",
        other if other.is_automatic() => "No downtime; the operator waits until it is safe",
        _ => "One member is down until it restarts",
    };
    let is_alone = release(diagnosis.facts) == Some(AllowsEviction::Never);
    let offer = Offer::new(Remedy::HandOver, effect)
        .downtime_if(is_alone, "until the only instance is back")
        .with_warning(operator.describe());
    let offer = operator.commands(&pod.row).into_iter().fold(offer, Offer::with_command);
    offer
        .with_warning("if several nodes are cordoned first, there may be no node to move to")
        .with_undo("nothing")
}

/// `cluster.postgresql.cnpg.io`, as kubectl takes it.
fn resource_args(owner: &Owner) -> String {
    let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
    format!("{}.{group}", owner.kind.to_lowercase()).trim_end_matches('.').to_owned()
}

fn offer_capacity(diagnosis: &Diagnosis<'_>) -> Offer {
    let facts = diagnosis.facts;
    let namespace = &facts.budget.key.namespace;
    let mut offer = Offer::new(Remedy::Capacity, "Add capacity or fix the application");
    let cordoned = facts.nodes.iter().flat_map(Table::values).filter(|node| {
        node.cordoned
            && node.is_ready()
            && !facts.targets().any(|pod| pod.row.node.as_ref() == Some(&node.name))
    });
    for name in cordoned.map(|node| &node.name) {
        offer = offer.with_command(crate::cmd!("kubectl uncordon {}  # unless somebody services it", name));
    }
    for pod in
        facts.pods.iter().filter(|pod| pod.row.unschedulable_reason().is_some() || pod.is_failing()).take(3)
    {
        offer = offer.with_command(crate::cmd!("kubectl -n {} describe pod {}", namespace, pod.row.key.name));
    }
    for workload in facts.workloads.iter().flatten().filter(|one| one.key.kind == "Deployment") {
        offer = offer.with_command(crate::cmd!(
            "kubectl -n {} rollout undo {}  # after a bad rollout",
            namespace,
            workload.kubectl_name()
        ));
    }
    offer.with_warning("do not uncordon a node that another run is using").with_undo("nothing")
}

/// Returns whether the PDB is not computed because it selects pods whose owner has no replica count.
fn has_unscalable_pods(diagnosis: &Diagnosis<'_>) -> bool {
    diagnosis.has(BlockClass::Uncomputed)
        && !diagnosis.facts.budget.has_valid_status()
        && diagnosis.facts.unscalable_pods().next().is_some()
}

/// Offers to remove unscalable pods from the PDB by deleting finished Jobs and excluding the rest by label.
fn offer_exclusion(diagnosis: &Diagnosis<'_>) -> Offer {
    let facts = diagnosis.facts;
    let key = &facts.budget.key;
    let mut offer = Offer::new(Remedy::Narrow, "No downtime; the PDB works again");
    let owners: BTreeMap<(&str, &str), bool> =
        facts.unscalable_pods().fold(BTreeMap::new(), |mut owners, pod| {
            if let Some(owner) = &pod.owner {
                *owners.entry((&owner.kind, &owner.name)).or_insert(true) &= pod.is_finished();
            }
            owners
        });
    for ((kind, name), is_finished) in &owners {
        offer = offer.with_condition(Condition::check(
            "the PDB covers pods with no replica count",
            true,
            format!("{kind} {name}"),
        ));
        if *kind == "Job" && *is_finished {
            let job = format!("job/{name}");
            offer = offer.with_command(crate::cmd!(
                "kubectl -n {} delete {}  # it has ended",
                key.namespace,
                job
            ));
        }
    }
    if let Some((label, value)) = distinguishing_label(facts) {
        let patch = json!({"spec": {"selector": {"matchLabels": {label: value}}}});
        offer = offer.with_command(crate::cmd!(
            "kubectl -n {} patch pdb {} --type merge -p {}",
            key.namespace,
            key.name,
            patch
        ));
    } else {
        offer = offer.with_command(crate::cmd!("kubectl -n {} edit pdb {}", key.namespace, key.name));
    }
    offer
        .with_warning("also update the source manifests, or the next such pod will break the PDB again")
        .with_undo("nothing")
}

/// Finds a label that every scalable pod has and no unscalable pod has.
fn distinguishing_label(facts: &BudgetFacts) -> Option<(&str, &str)> {
    let is_unscalable = |pod: &PodRow| facts.unscalable_pods().any(|other| other.key == pod.key);
    let scalable: Vec<&PodRow> =
        facts.pods.iter().map(|pod| &*pod.row).filter(|pod| !is_unscalable(pod)).collect();
    let first = scalable.first()?;
    let is_distinguishing = |(key, value): &(&String, &String)| {
        !CONTROLLER_LABELS.contains(&key.as_str())
            && scalable.iter().all(|pod| pod.labels.get(*key) == Some(value))
            && facts.unscalable_pods().all(|pod| pod.labels.get(*key) != Some(value))
    };
    first.labels.iter().find(is_distinguishing).map(|(key, value)| (key.as_str(), value.as_str()))
}

fn offer_narrow(diagnosis: &Diagnosis<'_>) -> Offer {
    let facts = diagnosis.facts;
    if has_unscalable_pods(diagnosis) && !diagnosis.has(BlockClass::Overlap) {
        return offer_exclusion(diagnosis);
    }
    let key = &facts.budget.key;
    let others: Vec<&str> = facts
        .other_budgets
        .iter()
        .filter(|other| facts.pods.iter().any(|pod| other.covers(&pod.row)))
        .map(|other| other.key.name.as_str())
        .collect();
    let condition = if others.is_empty() {
        Condition::check("the PDB covers multiple workloads", true, "use one PDB per workload")
    } else {
        Condition::check("another PDB covers the same pods", true, others.join(", "))
    };
    let mut offer = Offer::new(Remedy::Narrow, "No downtime; the other PDB still protects the pods")
        .with_condition(condition)
        .with_command(crate::cmd!("kubectl -n {} edit pdb {}", key.namespace, key.name));
    for other in others {
        offer = offer.with_command(crate::cmd!("kubectl -n {} edit pdb {}", key.namespace, other));
    }
    offer
        .with_warning("compare both PDBs first; removing the stricter one weakens protection")
        .with_warning("also update the source manifests, or the overlap will return")
        .with_undo("nothing")
}

/// Offers the most destructive remedies, with exact commands so that users need not improvise.
pub(super) fn last_resort_offers(diagnosis: &Diagnosis<'_>) -> Vec<Offer> {
    let mut offers = Vec::new();
    let key = &diagnosis.facts.budget.key;
    if diagnosis.has(BlockClass::NotTheBudget) {
        for pod in diagnosis.facts.targets().filter(|pod| pod.row.deleting.is_some()).take(1) {
            let (namespace, name) = (&pod.row.key.namespace, &pod.row.key.name);
            let offer = Offer::new(
                Remedy::ForceDelete,
                "Two copies of the pod may run at once; data may be lost",
            )
            .with_command(crate::cmd!(
                "kubectl -n {} delete pod {} --grace-period=0 --force",
                namespace,
                name
            ))
            .with_warning(
                "confirm that the node is off (power state, cloud console); NotReady is not sufficient",
            )
            .with_undo("remove the node.kubernetes.io/out-of-service taint, if set, once the node is back");
            let finalizers = pod.row.finalizers.join(", ");
            offers.push(if finalizers.is_empty() {
                offer
            } else {
                offer.with_warning(format!(
                    "blocked by finalizer {finalizers}; find the controller that must remove it"
                ))
            });
        }
        return offers;
    }
    offers.push(
        Offer::new(Remedy::DeleteBudget, "Removes the protection, including for all later drains")
            .with_command(crate::cmd!(
                "kubectl -n {} get pdb {} -o yaml > {}.yaml",
                key.namespace,
                key.name,
                key.name
            ))
            .with_command(crate::cmd!("kubectl -n {} delete pdb {}", key.namespace, key.name))
            .with_command(crate::cmd!("kubectl create -f {}.yaml", key.name))
            .with_warning("pitstop does not delete PDBs; this is the PDB owner's decision")
            .with_undo("restore it manually from the saved manifest"),
    );
    offers
}
