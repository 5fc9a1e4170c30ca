//! A horizontal pod autoscaler without metrics. It keeps a workload at the replica count that it first observed,
//! clamped to its bounds. As in a real cluster, it reverts manual scaling.

use serde_json::json;

use super::context::Context;
use super::read::{Key, annotation, int, name, replicas, set_condition, text};
use super::{Change, Controller};
use crate::store::resources::HORIZONTAL_POD_AUTOSCALERS;
use crate::store::{ChangeKind, Object};

const COMPONENT: &str = "horizontal-pod-autoscaler";
/// The annotation that holds the replica count that the simulated load requires.
const LOAD: &str = "sim.pitstop.dev/load";

/// The autoscaler controller. Its work keys are HorizontalPodAutoscalers.
pub struct Autoscaler;

impl Controller for Autoscaler {
    fn name(&self) -> &'static str {
        "autoscaler"
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == HORIZONTAL_POD_AUTOSCALERS && change.kind == ChangeKind::Added {
            context.mark(Key::of(&change.object));
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(scaler) = context.get(&HORIZONTAL_POD_AUTOSCALERS, key) else { return };
        correct(context, key, &scaler);
        context.mark_every(key.clone(), context.timings.autoscale);
    }
}

fn correct(context: &mut Context, key: &Key, scaler: &Object) {
    let target = &scaler["spec"]["scaleTargetRef"];
    let place = Key::new(&key.namespace, text(target, "/name"));
    let resource = context.store.kinds().find_kind(text(target, "/apiVersion"), text(target, "/kind"));
    let found = resource
        .filter(|resource| resource.scale)
        .and_then(|resource| Some((resource, context.get(resource, &place)?)));
    let now = context.stamp(&key.name);
    let Some((resource, owner)) = found else {
        let state = json!({ "type": "AbleToScale", "status": "False", "reason": "FailedGetScale",
                            "message": "the HPA controller was unable to get the target's current scale" });
        context.modify(&HORIZONTAL_POD_AUTOSCALERS, key, |scaler| set_condition(scaler, state, &now));
        return;
    };
    let current = replicas(&owner);
    let least = int(scaler, "/spec/minReplicas").unwrap_or(1);
    let most = int(scaler, "/spec/maxReplicas").unwrap_or(current);
    let load = annotation(scaler, LOAD).parse().unwrap_or(current);
    let desired = if current == 0 { 0 } else { load.clamp(least, most.max(least)) };
    if desired != current {
        context.modify(resource, &place, |owner| owner["spec"]["replicas"] = desired.into());
        let bound = if desired > current { "below Spec.MinReplicas" } else { "above what the load asks for" };
        let message = format!("New size: {desired}; reason: Current number of replicas {bound}");
        context.tell(scaler, "SuccessfulRescale", &message, COMPONENT);
    }
    let running = int(&owner, "/status/replicas").unwrap_or_default();
    let target_name = name(&owner).to_owned();
    context.modify(&HORIZONTAL_POD_AUTOSCALERS, key, |scaler| {
        if scaler["metadata"]["annotations"][LOAD].is_null() {
            scaler["metadata"]["annotations"][LOAD] = load.to_string().into();
        }
        scaler["status"]["currentReplicas"] = running.into();
        scaler["status"]["desiredReplicas"] = desired.into();
        if desired != current {
            scaler["status"]["lastScaleTime"] = now.clone().into();
        }
        let message = format!("recommended size of {target_name} matches current size");
        let able = json!({ "type": "AbleToScale", "status": "True", "reason": "ReadyForNewScale", "message": message });
        set_condition(scaler, able, &now);
    });
}
