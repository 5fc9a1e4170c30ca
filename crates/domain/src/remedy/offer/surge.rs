//! Remedies that start replacement pods first: scaling up the workload, or restarting its rollout.

use super::{Condition, Diagnosis, Met, Offer, check_field_managers, surge_size};
use crate::budget::Amount;
use crate::remedy::class::BlockClass;
use crate::remedy::facts::{Autoscaler, Strategy, Workload};
use crate::remedy::{Remedy, kubectl};
use crate::text::pluralize;

/// Offers to scale up, evict the pods and scale back down.
pub(super) fn offer_surge(diagnosis: &Diagnosis<'_>, notes: &mut Vec<String>) -> Option<Offer> {
    if !diagnosis.has(BlockClass::StructuralZero) || diagnosis.has(BlockClass::Overlap) {
        return None;
    }
    let delta = surge_size(diagnosis.facts, notes)?;
    let extra = if delta == 1 { "a pod".to_owned() } else { format!("{delta} pods") };
    let mut offer = Offer::new(Remedy::Surge, &format!("Adds {extra} for the move; no downtime"))
        .with_condition(diagnosis.target_condition())
        .with_condition(check_single_workload(diagnosis));
    offer.surge = Some(delta);
    let Ok(Some(workload)) = diagnosis.workload() else { return Some(offer) };
    // Never write a replica count that was not read or that an operator manages.
    let can_scale = workload.is_scalable && workload.ownership.operator().is_none();
    let Some(replicas) = workload.replicas.filter(|_| can_scale) else { return Some(offer) };
    offer = offer
        .with_condition(check_stateless(workload))
        .with_condition(check_not_recreate(workload))
        .with_condition(check_rollout_complete(workload))
        .with_condition(check_all_healthy(diagnosis))
        .with_condition(diagnosis.capacity_condition())
        .with_condition(check_readiness_probe(workload))
        .with_warning(format!(
            "the application must tolerate {} at the same time (no singleton lock)",
            format_replicas(replicas + delta)
        ));
    offer = match &workload.autoscaler {
        Err(reason) => {
            offer.with_condition(Condition::new("no autoscaler removes the extra pods", Met::Unknown, reason))
        }
        Ok(None) => {
            let (condition, warning) =
                check_field_managers(&workload.ownership, &["spec.replicas"], &workload.key.namespace);
            offer.traps.extend(warning);
            offer
                .with_condition(Condition::new(
                    "no autoscaler removes the extra pods",
                    Met::Yes,
                    "none targets it",
                ))
                .with_condition(condition)
                .with_command(kubectl::scale(workload, replicas, replicas + delta))
                .with_command(kubectl::rollout_status(workload))
        }
        Ok(Some(autoscaler)) => raise_autoscaler_minimum(offer, workload, autoscaler, replicas + delta),
    };
    for pod in diagnosis.targets() {
        offer = offer.with_command(kubectl::evict(&pod.row.key));
    }
    offer = match &workload.autoscaler {
        Ok(Some(autoscaler)) => offer
            .with_command(min_replicas_command(autoscaler, autoscaler.min))
            .with_undo("minReplicas goes back when the new pod is Ready"),
        _ => offer
            .with_command(kubectl::scale(workload, replicas + delta, replicas))
            .with_undo("the replicas go back when the new pod is Ready"),
    };
    Some(offer.with_warning("on scaling back the controller picks which pod goes"))
}

fn format_replicas(replicas: i32) -> String {
    pluralize(usize::try_from(replicas).unwrap_or(0), "replica")
}

fn min_replicas_command(autoscaler: &Autoscaler, min: Option<i32>) -> String {
    let patch = serde_json::json!({"spec": {"minReplicas": min}});
    crate::cmd!(
        "kubectl -n {} patch hpa {} --type merge -p {}",
        autoscaler.key.namespace,
        autoscaler.key.name,
        patch
    )
}

/// Amends the offer to raise the autoscaler's minimum, because the autoscaler would undo manual scaling at its next
/// sync (15s).
fn raise_autoscaler_minimum(
    mut offer: Offer,
    workload: &Workload,
    autoscaler: &Autoscaler,
    desired: i32,
) -> Offer {
    let fits = desired <= autoscaler.max;
    let reason = format!("{} allows at most {}", autoscaler.key.name, autoscaler.max);
    let (condition, warning) =
        check_field_managers(&autoscaler.ownership, &["spec.minReplicas"], &autoscaler.key.namespace);
    offer.traps.extend(warning);
    if let Some(owner) = autoscaler.ownership.operator() {
        let message = format!("{} {} keeps the autoscaler", owner.kind, owner.name);
        offer = offer.with_condition(Condition::new("no operator resets minReplicas", Met::Unknown, message));
        offer.traps.push("with KEDA, raise minReplicaCount of the ScaledObject instead".to_owned());
    }
    offer
        .with_condition(Condition::check(&format!("the autoscaler has room for {desired}"), fits, reason))
        .with_condition(condition)
        .with_command(min_replicas_command(autoscaler, Some(desired)))
        .with_command(kubectl::rollout_status(workload))
        .with_warning(
            "an autoscaler undoes a manual scale, so its minimum is raised instead, and restored later",
        )
}

fn check_single_workload(diagnosis: &Diagnosis<'_>) -> Condition {
    let description = "its pods are of one Deployment or ReplicaSet";
    Condition::from_fetched(description, &diagnosis.workload(), |workload| match workload {
        None => (false, "they are of none, or of several".to_owned()),
        Some(workload) if workload.key.kind == "StatefulSet" => {
            let reason = "a StatefulSet gets a new member instead, and scaling back takes the highest one";
            (false, format!("{}: {reason}", workload.key))
        }
        Some(workload) if workload.ownership.operator().is_some() => {
            (false, format!("an operator keeps {}", workload.key))
        }
        Some(workload) => (workload.is_scalable, workload.key.to_string()),
    })
}

fn check_stateless(workload: &Workload) -> Condition {
    let reason = if workload.mounts_claims { "its pods mount claims" } else { "its pods mount no claim" };
    Condition::check("its pods keep no volume of their own", !workload.mounts_claims, reason)
}

fn check_not_recreate(workload: &Workload) -> Condition {
    Condition::check("its strategy is not Recreate", workload.strategy != Strategy::Recreate, "")
}

fn check_rollout_complete(workload: &Workload) -> Condition {
    let rollout = &workload.rollout;
    let desired = workload.replicas.unwrap_or(0);
    let is_deployment = workload.key.kind == "Deployment";
    let is_complete = rollout.observed >= rollout.generation
        && rollout.replicas == desired
        && rollout.available >= desired
        && (!is_deployment || rollout.updated == desired);
    let reason = if is_complete {
        format!("{desired} of {desired} updated and available")
    } else {
        format!("{} updated, {} available of {desired}", rollout.updated, rollout.available)
    };
    Condition::check("its last rollout is complete", is_complete, reason)
}

fn check_all_healthy(diagnosis: &Diagnosis<'_>) -> Condition {
    let row = &diagnosis.facts.budget;
    let reason = format!("{} of {}", row.healthy, row.expected);
    Condition::check("all its pods are healthy", row.healthy >= row.expected, reason)
}

fn check_readiness_probe(workload: &Workload) -> Condition {
    let (met, reason) = if workload.has_probe {
        (Met::Yes, "")
    } else {
        (Met::Unknown, "not on every container: Ready means no more than started")
    };
    Condition::new("a readiness probe tells when the new pod serves", met, reason)
}

/// Offers a rollout restart, which replaces every pod without consulting the PDB. Availability is unaffected if the
/// strategy surges and allows no unavailable pods.
pub(super) fn offer_restart(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    let classes =
        [BlockClass::StructuralZero, BlockClass::Overlap, BlockClass::Uncomputed, BlockClass::WideSelector];
    let Ok(Some(workload)) = diagnosis.workload() else { return None };
    if !diagnosis.has_any(&classes)
        || workload.key.kind != "Deployment"
        || diagnosis.has(BlockClass::PinnedPod)
    {
        return None;
    }
    let (strategy, reason) = check_rolling_strategy(workload);
    let (manager_condition, warning) =
        check_field_managers(&workload.ownership, &["spec.template"], &workload.key.namespace);
    let namespace = &workload.key.namespace;
    let mut offer = Offer::new(Remedy::Restart, "Restarts it; no downtime if its readiness probe works")
        .with_condition(diagnosis.target_condition())
        .with_condition(Condition::check("it adds a pod before it takes one away", strategy, reason))
        .with_condition(check_rollout_complete(workload))
        .with_condition(Condition::check("its rollout is not paused", !workload.rollout.is_paused, ""))
        .with_condition(diagnosis.capacity_condition())
        .with_condition(check_readiness_probe(workload))
        .with_condition(manager_condition)
        .with_command(crate::cmd!("kubectl -n {} rollout restart {}", namespace, workload.kubectl_name()))
        .with_command(kubectl::rollout_status(workload))
        .with_warning("all replicas are replaced, not only the one on this node")
        .with_warning("changed ConfigMaps and moving image tags are picked up by the new pods")
        .with_undo("nothing");
    offer.traps.extend(warning);
    if let Some(operator) = workload.ownership.operator() {
        let message = format!("{} {}", operator.kind, operator.name);
        offer =
            offer.with_condition(Condition::new("no operator keeps the pod template", Met::Unknown, message));
    }
    if workload.has_anti_affinity {
        offer = offer
            .with_warning("its pods may not share a node: without a free one the rollout stops half-way");
    }
    Some(offer)
}

/// Returns whether the effective `maxSurge` is at least 1 and `maxUnavailable` is 0, with an explanation. As in
/// `deployment_util.go`, percentages round up for the former and down for the latter.
fn check_rolling_strategy(workload: &Workload) -> (bool, String) {
    let Strategy::Rolling { surge, unavailable } = workload.strategy else {
        return (false, "its strategy is Recreate".to_owned());
    };
    let desired = workload.replicas.unwrap_or(0);
    let floor = match unavailable {
        Amount::Pods(count) => count,
        Amount::Percent(percent) => percent.saturating_mul(desired).div_euclid(100),
    };
    let (max_surge, max_unavailable) = (surge.resolve(desired), floor);
    (
        max_surge >= 1 && max_unavailable == 0,
        format!("maxSurge {surge} = {max_surge}, maxUnavailable {unavailable} = {max_unavailable}"),
    )
}
