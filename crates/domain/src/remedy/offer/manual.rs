//! Remedies that pitstop explains but does not apply, because they need a human decision or credentials that
//! it lacks.

use super::{Condition, Diagnosis, Offer};
use crate::base::selector::{Requirement, SelectorOperator};
use crate::base::text::abbreviate;
use crate::base::time::format_duration;
use crate::cluster::inspection::EvictionAnswer;
use crate::cluster::operators::{AllowsEviction, Operator, Release};
use crate::cluster::owner_status::{OwnerHealth, OwnerStatus};
use crate::cluster::pod::PodRow;
use crate::cmd;
use crate::remedy::Remedy;
use crate::remedy::class::BlockClass;
use crate::remedy::detect::{known_operator, overdue_switchover, release};
use crate::remedy::facts::BudgetFacts;
use crate::remedy::managers::primary_role;
use crate::remedy::promise::NoDowntime;
use serde_json::json;
use std::collections::BTreeSet;

/// Labels that controllers add to their pods and that change with every rollout.
const CONTROLLER_LABELS: [&str; 5] = [
    "pod-template-hash",
    "controller-revision-hash",
    "statefulset.kubernetes.io/pod-name",
    "apps.kubernetes.io/pod-index",
    "pod-template-generation",
];

/// Offers the harmless manual remedies: an operator handover and narrowing the PDB.
pub(super) fn safe_offers(diagnosis: &Diagnosis<'_>) -> Vec<Offer> {
    let is_wide = diagnosis.has_any(&[BlockClass::Overlap, BlockClass::WideSelector]);
    let mut offers = Vec::new();
    match diagnosis.facts.interception() {
        Some(EvictionAnswer::Refused(_) | EvictionAnswer::Postponed(_)) => {
            offers.push(offer_webhook_review(diagnosis));
        }
        Some(EvictionAnswer::Immovable(_)) => offers.push(offer_machine_stop(diagnosis)),
        Some(EvictionAnswer::Admitted | EvictionAnswer::OperatorMoves(_)) | None => {
            offers.extend(diagnosis.has(BlockClass::OperatorOwned).then(|| offer_handover(diagnosis)));
        }
    }
    offers.extend((is_wide || has_unscalable_pods(diagnosis)).then(|| offer_narrow(diagnosis)));
    offers
}

fn offer_webhook_review(diagnosis: &Diagnosis<'_>) -> Offer {
    let offer = Offer {
        title: "resolve the reason for the refusal".to_owned(),
        advice: Some("no change to a PDB gets an eviction past it".to_owned()),
        ..Offer::new(Remedy::HandOver, "The drain retries the eviction until its timeout")
    };
    offer
        .with_commands(diagnosis.facts.owner.as_ref().map(OwnerStatus::command))
        .with_command(cmd!("kubectl get validatingwebhookconfigurations,mutatingwebhookconfigurations"))
}

fn offer_machine_stop(diagnosis: &Diagnosis<'_>) -> Offer {
    let stop =
        |pod: &PodRow| Some(cmd!("virtctl stop {} -n {}", pod.owner.as_ref()?.name, pod.key.namespace));
    let offer = Offer {
        title: "stop the virtual machine".to_owned(),
        advice: Some("it cannot migrate, and is down until you start it again".to_owned()),
        ..Offer::new(Remedy::HandOver, "DOWNTIME: the machine shuts down")
    };
    offer.with_commands(diagnosis.targets().filter_map(|pod| stop(&pod.row)))
}

/// Leads to the custom resource. A known operator adds its procedure, with its release condition and commands.
fn offer_handover(diagnosis: &Diagnosis<'_>) -> Offer {
    let Some((operator, pod)) = known_operator(diagnosis.facts) else {
        return Offer::new(Remedy::HandOver, "Depends on the operator")
            .with_warning("check the operator's documentation for a maintenance mode")
            .with_commands(diagnosis.facts.owner.as_ref().map(OwnerStatus::command));
    };

    let when_safe = NoDowntime::OperatorDecides.describe("the operator waits until it is safe");
    let effect = match operator.release {
        Release::AfterCordon if diagnosis.standbys().is_empty() => {
            "DOWNTIME: the operator restarts its only instance on another node"
        }
        Release::AfterCordon | Release::ToReplica { .. } => "Brief interruption; another pod takes over",
        other if other.is_automatic() => &when_safe,
        _ => "One member is down until it restarts",
    };

    let is_alone = release(diagnosis.facts) == Some(AllowsEviction::Never);
    if diagnosis.has_nowhere_to_replicate() {
        let title = "add a second member, or plan an outage".to_owned();
        let advice = Some(format!(
            "{} is the only member, so no other can take its data; delete-healthy moves it with DOWNTIME",
            pod.row.key.name
        ));
        return Offer {
            title,
            advice,
            ..Offer::new(
                Remedy::HandOver,
                &NoDowntime::OperatorDecides.describe("the data is replicated first"),
            )
        }
        .with_commands(diagnosis.facts.owner.as_ref().map(OwnerStatus::command));
    }

    // A procedure stops a member too.
    if let Some(owner) = diagnosis.facts.owner.as_ref().filter(|it| it.health == OwnerHealth::Unhealthy) {
        let title = format!("postpone the drain until {} {} has recovered", owner.key.kind, owner.key.name);
        let advice = (!diagnosis.is_degraded()).then(|| "it may not survive the loss of a member".to_owned());
        return Offer { title, advice, ..Offer::new(Remedy::HandOver, "Changes nothing") }
            .with_command(owner.command())
            .with_warning(operator.describe());
    }

    let advice = diagnosis.operator_in_charge().map(|Operator { name, .. }| {
        if is_alone {
            format!("{name} cannot move its only instance without DOWNTIME; to avoid that, add a second one")
        } else if let Some(waited) = overdue_switchover(diagnosis.facts) {
            format!(
                "{name} has not acted {} after the cordon; check it, and switch over manually",
                format_duration(waited)
            )
        } else {
            format!("{name} knows when and how the pod can move safely")
        }
    });

    let is_schedulable = |other: &PodRow| diagnosis.facts.node_of(other).is_some_and(|node| !node.cordoned);
    let can_take_over = |other: &&PodRow| {
        other.is_spare(diagnosis.facts.now) && other.node != pod.row.node && is_schedulable(other)
    };
    let standby = diagnosis.standbys().into_iter().find(can_take_over);
    let standby = if primary_role(&pod.row.labels).is_some() { standby } else { None };
    let title =
        if is_alone { "use the operator's maintenance mode" } else { "use the operator's own procedure" };
    Offer { advice, title: title.to_owned(), ..Offer::new(Remedy::HandOver, effect) }
        .downtime_if(is_alone, "until the only instance is back")
        .with_commands(diagnosis.facts.owner.iter().filter(|it| !it.is_healthy()).map(OwnerStatus::command))
        .with_commands(if is_alone {
            operator.downtime_commands(&pod.row)
        } else {
            operator.commands(&pod.row, standby)
        })
        .with_warning(operator.describe())
        .with_warning("if several nodes are cordoned first, there may be no node to move to")
}

/// Returns whether the PDB is not computed because it selects pods whose owner has no replica count.
fn has_unscalable_pods(diagnosis: &Diagnosis<'_>) -> bool {
    diagnosis.has(BlockClass::Uncomputed)
        && !diagnosis.facts.budget.has_valid_status()
        && diagnosis.facts.unscalable_pods().next().is_some()
}

/// Offers to take the unscalable pods out of the PDB.
fn offer_exclusion(diagnosis: &Diagnosis<'_>) -> Offer {
    let facts = diagnosis.facts;
    let key = &facts.budget.key;
    let owners = facts.unscalable_pods().filter_map(|pod| pod.owner.as_ref());
    let owners: BTreeSet<String> = owners.map(|owner| format!("{} {}", owner.kind, owner.name)).collect();
    let owners = abbreviate(owners, 2);
    let mut offer = Offer::new(Remedy::Narrow, &NoDowntime::OnlyPdbChanges.describe("the PDB works again"))
        .require("the PDB covers pods with no replica count", true, &owners)
        .with_warning("also update the source manifests, or the next such pod will break the PDB again");

    let Some(selector) = narrower_selector(facts) else {
        return offer.with_command(cmd!("kubectl -n {} edit pdb {}", key.namespace, key.name));
    };
    if facts.ownership.operator().is_none() {
        offer.advice = Some(format!("it also selects the pods of {owners}, which it cannot count"));
    }
    let patch = json!({"spec": {"selector": selector}});
    offer.with_command(cmd!("kubectl -n {} patch pdb {} --type merge -p {}", key.namespace, key.name, patch))
}

/// Returns the addition to the selector that keeps every scalable pod, and no other.
fn narrower_selector(facts: &BudgetFacts) -> Option<serde_json::Value> {
    const JOB_LABEL: &str = "job-name";
    if let Some((label, value)) = distinguishing_label(facts) {
        return Some(json!({"matchLabels": {label: value}}));
    }
    let has_label = |pod: &PodRow| pod.labels.contains_key(JOB_LABEL);
    if !facts.unscalable_pods().all(has_label) || facts.pods.iter().all(|pod| has_label(&pod.row)) {
        return None;
    }

    // A merge patch replaces the whole list.
    let mut expressions = facts.budget.selector.expressions.clone();
    expressions.push(Requirement {
        key: JOB_LABEL.to_owned(),
        operator: SelectorOperator::DoesNotExist,
        values: Vec::new(),
    });
    Some(json!({"matchExpressions": expressions}))
}

/// Finds a label that every scalable pod has and no unscalable pod has.
fn distinguishing_label(facts: &BudgetFacts) -> Option<(&str, &str)> {
    let is_unscalable = |pod: &PodRow| facts.unscalable_pods().any(|other| other.key == pod.key);
    let scalable: Vec<&PodRow> =
        facts.pods.iter().map(|pod| &*pod.row).filter(|pod| !is_unscalable(pod)).collect();
    let first = scalable.first()?;
    let is_distinguishing = |&(key, value): &(&str, &str)| {
        !CONTROLLER_LABELS.contains(&key)
            && scalable.iter().all(|pod| pod.labels.get(key) == Some(value))
            && facts.unscalable_pods().all(|pod| pod.labels.get(key) != Some(value))
    };
    first.labels.iter().find(is_distinguishing)
}

fn offer_narrow(diagnosis: &Diagnosis<'_>) -> Offer {
    let facts = diagnosis.facts;
    if has_unscalable_pods(diagnosis) && !diagnosis.has(BlockClass::Overlap) {
        return offer_exclusion(diagnosis);
    }

    let key = &facts.budget.key;
    let others =
        facts.other_budgets.iter().filter(|other| facts.pods.iter().any(|pod| other.covers(&pod.row)));
    let others: Vec<&str> = others.map(|other| other.key.name.as_str()).collect();
    if others.is_empty() {
        return Offer::new(
            Remedy::Narrow,
            &NoDowntime::OnlyPdbChanges.describe("pods that it no longer selects lose their protection"),
        )
        .require("the PDB covers multiple workloads", true, "use one PDB per workload")
        .with_command(cmd!("kubectl -n {} edit pdb {}", key.namespace, key.name));
    }

    let condition = Condition::check("another PDB covers the same pods", true, others.join(", "));
    let names = [key.name.as_str()].into_iter().chain(others);
    Offer::new(Remedy::Narrow, &NoDowntime::OnlyPdbChanges.describe("the other PDB still protects the pods"))
        .with_condition(condition)
        .with_commands(names.map(|name| cmd!("kubectl -n {} edit pdb {}", key.namespace, name)))
        .with_warning("compare both PDBs first; removing the stricter one weakens protection")
        .with_warning("also update the source manifests, or the overlap will return")
}

/// Offers the most destructive remedy that applies, with exact commands so that users need not improvise.
pub(super) fn offer_last_resort(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    let key = &diagnosis.facts.budget.key;
    if diagnosis.has(BlockClass::NotTheBudget) {
        let pod = &diagnosis.facts.targets().find(|pod| pod.row.deleting.is_some())?.row;
        let namespace = &pod.key.namespace;
        let name = &pod.key.name;
        let finalizers = pod.finalizers.join(", ");
        let warning = format!("blocked by finalizer {finalizers}; find the controller that must remove it");
        let offer =
            Offer::new(Remedy::ForceDelete, "Two copies of the pod may run at once; data may be lost")
                .with_command(cmd!("kubectl -n {} delete pod {} --grace-period=0 --force", namespace, name))
                .with_warning(
                    "confirm that the node is off (power state, cloud console); NotReady is not sufficient",
                )
                .warn_if(!finalizers.is_empty(), warning)
                .with_undo(
                    "remove the node.kubernetes.io/out-of-service taint, if set, once the node is back",
                );
        return Some(offer);
    }

    let offer = Offer::new(Remedy::DeleteBudget, "Removes the protection, including for all later drains")
        .with_command(cmd!("kubectl -n {} get pdb {} -o yaml > {}.yaml", key.namespace, key.name, key.name))
        .with_command(cmd!("kubectl -n {} delete pdb {}", key.namespace, key.name))
        .with_commands(diagnosis.targets().map(|pod| crate::remedy::kubectl::evict(&pod.row.key)))
        .with_command(cmd!("kubectl create -f {}.yaml", key.name))
        .with_warning("pitstop does not delete PDBs; this is the PDB owner's decision")
        .with_undo("restore it manually from the saved manifest");
    Some(offer)
}
