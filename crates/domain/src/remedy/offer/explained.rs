//! Remedies that pitstop explains but does not apply, because they need a human decision or credentials that it lacks.

use super::{Case, Condition, Offer};
use crate::operators::{AllowsEviction, Release};
use crate::pod::{Owner, PodRow};
use crate::remedy::Remedy;
use crate::remedy::class::BlockClass;
use crate::remedy::detect::{known_operator, release};
use crate::remedy::facts::BudgetFacts;

use crate::table::Table;
use serde_json::json;
use std::collections::BTreeMap;

/// Labels that controllers add to their pods and that change with every rollout.
const OF_CONTROLLERS: [&str; 5] = [
    "pod-template-hash",
    "controller-revision-hash",
    "statefulset.kubernetes.io/pod-name",
    "apps.kubernetes.io/pod-index",
    "pod-template-generation",
];

/// Offers the harmless manual remedies: adding capacity, an operator handover and narrowing the PDB.
pub(super) fn safe(case: &Case<'_>) -> Vec<Offer> {
    let mut offers = Vec::new();
    if case.has_any(&[BlockClass::NoCapacity, BlockClass::AppUnhealthy]) {
        offers.push(capacity(case));
    }
    if case.has(BlockClass::OperatorOwned) {
        offers.push(hand_over(case));
    }
    if case.has_any(&[BlockClass::Overlap, BlockClass::WideSelector]) || has_sizeless(case) {
        offers.push(narrow(case));
    }
    offers
}

/// Offers the operator's own procedure, with its release condition and commands.
fn hand_over(case: &Case<'_>) -> Offer {
    let namespace = &case.facts.budget.key.namespace;
    let Some((operator, pod)) = known_operator(case.facts) else {
        let owners = case.facts.pods.iter().filter_map(|pod| pod.row.owner.as_deref());
        let owner = owners.chain(case.facts.keepers.operator()).find(|owner| !owner.is_builtin());
        let offer = Offer::new(Remedy::HandOver, "what its operator does")
            .beware("see the operator's manual for a maintenance mode")
            .restores("nothing");
        return match owner {
            Some(owner) => offer.types(crate::cmd!(
                "kubectl -n {} describe {} {}",
                namespace,
                resource(owner),
                owner.name
            )),
            None => offer.types(crate::cmd!("kubectl -n {} get pods -o wide", namespace)),
        };
    };
    let effect = match operator.release {
        Release::AfterCordon | Release::ToReplica => "Short; another pod takes the role",
        other if other.is_by_itself() => "No downtime; the operator waits until it is safe",
        _ => "one member is missing until it is back",
    };
    let is_alone = release(case.facts) == Some(AllowsEviction::Never);
    let offer = Offer::new(Remedy::HandOver, effect)
        .downtime_if(is_alone, "until the only instance is back")
        .beware(operator.words());
    let offer = operator.commands(&pod.row).into_iter().fold(offer, Offer::types);
    offer.beware("if several nodes are cordoned first, it may have nowhere to go").restores("nothing")
}

/// `cluster.postgresql.cnpg.io`, as kubectl takes it.
fn resource(owner: &Owner) -> String {
    let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
    format!("{}.{group}", owner.kind.to_lowercase()).trim_end_matches('.').to_owned()
}

fn capacity(case: &Case<'_>) -> Offer {
    let facts = case.facts;
    let namespace = &facts.budget.key.namespace;
    let mut offer = Offer::new(Remedy::Capacity, "Make room for the pods, or repair the application");
    let cordoned = facts.nodes.iter().flat_map(Table::values).filter(|node| {
        node.cordoned
            && node.is_ready()
            && !facts.targets().any(|pod| pod.row.node.as_ref() == Some(&node.name))
    });
    for name in cordoned.map(|node| &node.name) {
        offer = offer.types(crate::cmd!("kubectl uncordon {}  # unless somebody services it", name));
    }
    for pod in facts.pods.iter().filter(|pod| pod.row.unplaced().is_some() || pod.is_sick()).take(3) {
        offer = offer.types(crate::cmd!("kubectl -n {} describe pod {}", namespace, pod.row.key.name));
    }
    for workload in facts.workloads.iter().flatten().filter(|one| one.key.kind == "Deployment") {
        offer = offer.types(crate::cmd!(
            "kubectl -n {} rollout undo {}  # after a bad rollout",
            namespace,
            workload.word()
        ));
    }
    offer.beware("do not uncordon a node that another run is servicing").restores("nothing")
}

/// Returns whether the PDB is not computed because it selects pods whose owner has no replica count.
fn has_sizeless(case: &Case<'_>) -> bool {
    case.has(BlockClass::Uncomputed)
        && !case.facts.budget.is_counted()
        && case.facts.sizeless().next().is_some()
}

/// Offers to remove unscalable pods from the PDB by deleting finished Jobs and excluding the rest by label.
fn leave_out(case: &Case<'_>) -> Offer {
    let facts = case.facts;
    let key = &facts.budget.key;
    let mut offer = Offer::new(Remedy::Narrow, "No downtime; the budget works again");
    let owners: BTreeMap<(&str, &str), bool> = facts.sizeless().fold(BTreeMap::new(), |mut owners, pod| {
        if let Some(owner) = &pod.owner {
            *owners.entry((&owner.kind, &owner.name)).or_insert(true) &= pod.is_finished();
        }
        owners
    });
    for ((kind, name), has_ended) in &owners {
        offer =
            offer.needs(Condition::check("pods without a size are covered", true, format!("{kind} {name}")));
        if *kind == "Job" && *has_ended {
            let job = format!("job/{name}");
            offer = offer.types(crate::cmd!("kubectl -n {} delete {}  # it has ended", key.namespace, job));
        }
    }
    if let Some((label, value)) = missing_label(facts) {
        let patch = json!({"spec": {"selector": {"matchLabels": {label: value}}}});
        offer = offer.types(crate::cmd!(
            "kubectl -n {} patch pdb {} --type merge -p {}",
            key.namespace,
            key.name,
            patch
        ));
    } else {
        offer = offer.types(crate::cmd!("kubectl -n {} edit pdb {}", key.namespace, key.name));
    }
    offer
        .beware("the source of the manifests has to change too, or the next such pod stops the budget again")
        .restores("nothing")
}

/// Finds a label that every scalable pod has and no unscalable pod has.
fn missing_label(facts: &BudgetFacts) -> Option<(&str, &str)> {
    let is_sizeless = |pod: &PodRow| facts.sizeless().any(|other| other.key == pod.key);
    let good: Vec<&PodRow> = facts.pods.iter().map(|pod| &*pod.row).filter(|pod| !is_sizeless(pod)).collect();
    let first = good.first()?;
    let is_own = |(key, value): &(&String, &String)| {
        !OF_CONTROLLERS.contains(&key.as_str())
            && good.iter().all(|pod| pod.labels.get(*key) == Some(value))
            && facts.sizeless().all(|pod| pod.labels.get(*key) != Some(value))
    };
    first.labels.iter().find(is_own).map(|(key, value)| (key.as_str(), value.as_str()))
}

fn narrow(case: &Case<'_>) -> Offer {
    let facts = case.facts;
    if has_sizeless(case) && !case.has(BlockClass::Overlap) {
        return leave_out(case);
    }
    let own = &facts.budget.key;
    let others: Vec<&str> = facts
        .others
        .iter()
        .filter(|other| facts.pods.iter().any(|pod| other.covers(&pod.row)))
        .map(|other| other.key.name.as_str())
        .collect();
    let need = if others.is_empty() {
        Condition::check("the budget covers several workloads", true, "one budget for each")
    } else {
        Condition::check("another budget covers the same pods", true, others.join(", "))
    };
    let mut offer = Offer::new(Remedy::Narrow, "No downtime; the other budget still protects the pods")
        .needs(need)
        .types(crate::cmd!("kubectl -n {} edit pdb {}", own.namespace, own.name));
    for other in others {
        offer = offer.types(crate::cmd!("kubectl -n {} edit pdb {}", own.namespace, other));
    }
    offer
        .beware("to remove the stricter one weakens the protection: compare both first")
        .beware("the source of the manifests has to change too, or the overlap comes back")
        .restores("nothing")
}

/// Offers the most destructive remedies, with exact commands so that users need not improvise.
pub(super) fn last_resorts(case: &Case<'_>) -> Vec<Offer> {
    let mut offers = Vec::new();
    let key = &case.facts.budget.key;
    if case.has(BlockClass::NotTheBudget) {
        for pod in case.facts.targets().filter(|pod| pod.row.deleting.is_some()).take(1) {
            let (namespace, name) = (&pod.row.key.namespace, &pod.row.key.name);
            let offer = Offer::new(
                Remedy::ForceDelete,
                "two copies of the pod may run at the same time, and data may be lost",
            )
            .types(crate::cmd!("kubectl -n {} delete pod {} --grace-period=0 --force", namespace, name))
            .beware("only with the node proven off (power, cloud console), never because it is NotReady")
            .restores("the taint node.kubernetes.io/out-of-service, where it was set, after the return");
            let finalizers = pod.row.finalizers.join(", ");
            offers.push(if finalizers.is_empty() {
                offer
            } else {
                offer.beware(format!("a finalizer holds it: {finalizers}: find who has to remove it"))
            });
        }
        return offers;
    }
    offers.push(
        Offer::new(Remedy::DeleteBudget, "the protection is gone, for every node that is drained later too")
            .types(crate::cmd!(
                "kubectl -n {} get pdb {} -o yaml > {}.yaml",
                key.namespace,
                key.name,
                key.name
            ))
            .types(crate::cmd!("kubectl -n {} delete pdb {}", key.namespace, key.name))
            .types(crate::cmd!("kubectl create -f {}.yaml", key.name))
            .beware("only its owner may decide that; pitstop does not do it")
            .restores("by hand, from the saved manifest"),
    );
    offers
}
