//! Remedies that start replacement pods first: scaling up the workload, or restarting its rollout. One is
//! recommended only if `--surge` could choose it, or once the tool that would revert it is suspended.

use super::{Condition, Diagnosis, Met, Offer, surge_size};
use crate::base::text::pluralize;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::scaling::{CountOwner, SurgeMethod};
use crate::forecast::drain::RemedyStep;
use crate::forecast::surge::overlap_reason;
use crate::remedy::class::BlockClass;
use crate::remedy::facts::{Autoscaler, Workload};
use crate::remedy::promise::NoDowntime;
use crate::remedy::scaling::Fit;
use crate::remedy::{Remedy, kubectl};

/// Offers to scale up, evict the pods and scale back down.
pub(super) fn offer_surge(diagnosis: &Diagnosis<'_>, notes: &mut Vec<String>) -> Option<Offer> {
    if !diagnosis.has(BlockClass::StructuralZero) || diagnosis.has(BlockClass::Overlap) {
        return None;
    }

    let delta = surge_size(diagnosis.facts, notes)?;
    let extra = if delta == 1 { "a pod".to_owned() } else { format!("{delta} pods") };
    let mut offer = diagnosis
        .eviction_offer(
            Remedy::Surge,
            &NoDowntime::SuccessorFirst.describe(&format!("Temporarily adds {extra}")),
        )
        .with_condition(check_single_workload(diagnosis));
    offer.surge = Some(delta);
    let Ok(Some(workload)) = diagnosis.workload() else { return Some(offer) };

    offer = offer.with_requirements(diagnosis, workload, SurgeMethod::Raise, delta);
    // Never write a replica count that was not read or that an operator manages.
    let can_scale = workload.is_scalable && workload.ownership.operator().is_none();
    if !can_scale {
        return Some(offer);
    }
    let Some(replicas) = workload.replicas else { return Some(offer) };
    let row = &diagnosis.facts.budget;
    let surged = replicas + delta;

    let targets: Vec<&PodRow> = diagnosis.targets().map(|pod| &*pod.row).collect();
    let count = pluralize(usize::try_from(surged).unwrap_or(0), "replica");
    offer = offer
        .require(
            "all its pods are healthy",
            row.healthy >= diagnosis.facts.expected(),
            format!("{} of {}", row.healthy, diagnosis.facts.expected()),
        )
        .adding_pods(diagnosis, &surge_steps(&targets, delta), &targets)
        .with_warning(format!("the application must support running {count} at once (no singleton lock)"));

    let no_autoscaler = "no autoscaler removes the extra pods";
    offer = match &workload.autoscaler {
        Err(reason) => offer.with_condition(Condition::new(no_autoscaler, Met::Unknown, reason)),
        Ok(None) => offer
            .require(no_autoscaler, true, "no autoscaler targets it")
            .with_command(kubectl::scale(workload, replicas, surged)),
        Ok(Some(autoscaler)) => raise_min_replicas(offer, autoscaler, surged),
    };

    let (revert, restored) = match &workload.autoscaler {
        Ok(Some(autoscaler)) => (min_replicas_command(autoscaler, autoscaler.min), "minReplicas"),
        _ => (kubectl::scale(workload, surged, replicas), "the replica count"),
    };
    // An autoscaler acts later, so the workload looks complete until then. Only the PDB shows the new pod.
    let evictions =
        targets.iter().flat_map(|pod| [kubectl::wait_for_disruption(&row.key), kubectl::evict(&pod.key)]);
    let offer = offer
        .with_commands(evictions)
        .with_command(revert)
        .with_undo(format!("{restored} is restored when the new pod is Ready"));
    Some(offer.with_warning("the controller chooses which pod to remove on scale-down"))
}

/// Each eviction needs all extra pods. The last replacement is not awaited, because scaling down removes it.
fn surge_steps<'a>(targets: &[&'a PodRow], delta: i32) -> Vec<RemedyStep<'a>> {
    let Some(first) = targets.first() else { return Vec::new() };
    let mut steps: Vec<_> = (0..delta).map(|_| RemedyStep::AddBeside(first)).collect();
    for pod in targets {
        steps.extend([RemedyStep::AwaitReady(delta), RemedyStep::Remove(vec![pod])]);
    }
    steps
}

fn min_replicas_command(autoscaler: &Autoscaler, min: Option<i32>) -> String {
    let key = &autoscaler.key;
    let patch = serde_json::json!({"spec": {"minReplicas": min}});
    crate::cmd!("kubectl -n {} patch hpa {} --type merge -p {}", key.namespace, key.name, patch)
}

/// Amends the offer to raise the autoscaler's minimum, because the autoscaler would undo manual scaling at
/// its next sync (15s).
fn raise_min_replicas(offer: Offer, autoscaler: &Autoscaler, desired: i32) -> Offer {
    let has_operator = autoscaler.ownership.operator().is_some();
    offer
        .with_command(min_replicas_command(autoscaler, Some(desired)))
        .warn_if(has_operator, "with KEDA, raise minReplicaCount on the ScaledObject instead")
        .with_warning(
            "the autoscaler would undo manual scaling, so minReplicas is raised temporarily instead; it removes the \
             extra pod in its own time",
        )
}

fn check_single_workload(diagnosis: &Diagnosis<'_>) -> Condition {
    let description = "its pods belong to one workload";
    Condition::from_fetched(description, &diagnosis.workload(), |workload| match workload {
        None => (false, "they belong to none or several".to_owned()),
        Some(workload) if diagnosis.targets().any(|pod| pod.row.operator().is_some()) => {
            (false, format!("scaling {} would change its members", workload.key))
        }
        Some(workload) => (true, workload.key.to_string()),
    })
}

impl Offer {
    /// Adds what `--surge` requires of a workload that gets `extra` pods in this `way`.
    fn with_requirements(
        mut self,
        diagnosis: &Diagnosis<'_>,
        workload: &Workload,
        way: SurgeMethod,
        extra: i32,
    ) -> Self {
        for requirement in workload.requirements(way) {
            let met = match requirement.fit {
                Fit::Met => Met::Yes,
                Fit::Impossible => Met::No,
                Fit::Unwanted => Met::Unknown,
            };
            self.conditions.push(Condition::new(requirement.what, met, requirement.evidence));
        }

        let autoscaler = workload.autoscaler.as_ref().ok().and_then(Option::as_ref);
        let scaling = workload.reviewed_scaling(autoscaler);
        let names_node = |pod: &PodRow| diagnosis.facts.inspection().names_node(&pod.key);
        let of_pod = diagnosis.targets().find_map(|pod| overlap_reason(&pod.row, names_node(&pod.row)));
        if let (None, Some(why)) = (&scaling.obstacle, of_pod) {
            self.conditions.push(Condition::new(
                "a second copy may run, and runs elsewhere",
                Met::Unknown,
                why,
            ));
        }
        self.objection = scaling.obstacle.clone().or(of_pod.map(str::to_owned));

        let (met, reason) = if scaling.lacks_probe {
            (Met::Unknown, "a container has no readiness probe")
        } else {
            (Met::Yes, "")
        };
        self.conditions.push(Condition::new("the new pod serves once it is Ready", met, reason));

        let namespace = &workload.key.namespace;
        let (edited, field) = workload.count_field(autoscaler);
        match (way, &scaling.count) {
            // Nothing shows which fields an unknown controller enforces.
            (SurgeMethod::Restart, CountOwner::Controller(why)) => {
                self.reverted_by = edited.reverter_of(field).map(|manager| manager.name().to_owned());
                self.with_condition(Condition::new("no controller reverts the restart", Met::Unknown, why))
            }
            (SurgeMethod::Restart, _) => {
                self.with_manager_check(&workload.ownership, "spec.template", namespace)
            }
            (SurgeMethod::Raise, count) => {
                if let Some(why) = scaling.why_over_maximum(extra) {
                    self = self.require("its autoscaler allows the extra pods", false, why);
                }
                if let (Some(owner), CountOwner::Tool(why)) = (edited.operator(), count) {
                    self.reverted_by = Some(format!("{} {}", owner.kind, owner.name));
                    self.conditions.push(Condition::new(
                        "no operator reverts minReplicas",
                        Met::Unknown,
                        why,
                    ));
                }
                if *count == CountOwner::Contested {
                    self = self.with_manager_check(&workload.ownership, "spec.replicas", namespace);
                }
                self.with_manager_check(edited, field, namespace)
            }
        }
    }
}

/// Offers a rollout restart, which replaces every pod without consulting the PDB. Availability is unaffected
/// if the strategy surges and allows no unavailable pods.
pub(super) fn offer_restart(diagnosis: &Diagnosis<'_>) -> Option<Offer> {
    let classes =
        [BlockClass::StructuralZero, BlockClass::Overlap, BlockClass::Uncomputed, BlockClass::WideSelector];
    let Ok(Some(workload)) = diagnosis.workload() else { return None };
    let is_deployment = workload.key.kind == "Deployment";
    if !is_deployment || !diagnosis.has_any(&classes) {
        return None;
    }

    let surge = usize::try_from(workload.max_surge()).unwrap_or(0);
    let steps = diagnosis.targets().next().map(|pod| RemedyStep::Roll { pod: &pod.row, surge });
    let replaced: Vec<&PodRow> =
        diagnosis.facts.pods.iter().map(|pod| &*pod.row).filter(|pod| workload.owns(pod)).collect();
    let namespace = &workload.key.namespace;
    let offer = diagnosis
        .eviction_offer(Remedy::Restart, &NoDowntime::RollingRestart.describe("Rolling restart"))
        .with_requirements(diagnosis, workload, SurgeMethod::Restart, 0)
        .adding_pods(diagnosis, steps.as_slice(), &replaced)
        .with_command(crate::cmd!("kubectl -n {} rollout restart {}", namespace, workload.kubectl_name()))
        .with_command(kubectl::rollout_status(workload))
        .with_warning(format!("all replicas of {} are replaced, not only the one on this node", workload.key))
        .with_warning("new pods pick up changed ConfigMaps and mutable image tags");
    Some(offer.with_undo("a rollout that does not complete is rolled back"))
}
