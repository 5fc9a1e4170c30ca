//! A horizontal pod autoscaler without metrics. It keeps a workload at the replica count that it first
//! observed, clamped to its bounds. As in a real cluster, it reverts manual scaling.

use serde_json::json;

use crate::store::resources::HORIZONTAL_POD_AUTOSCALERS;
use crate::world::context::Context;
use crate::world::read::{Key, annotation, int, name, replicas, set_condition, text};
use crate::world::{Change, Controller};
use crate::{ChangeKind, Object};

const COMPONENT: &str = "horizontal-pod-autoscaler";
/// The annotation that holds the replica count that the simulated load requires.
const LOAD_ANNOTATION: &str = "sim.pitstop.dev/load";

/// The autoscaler controller. Its work keys are HorizontalPodAutoscalers.
pub struct Autoscaler;

impl Controller for Autoscaler {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == HORIZONTAL_POD_AUTOSCALERS && change.kind == ChangeKind::Added {
            context.enqueue(Key::of(&change.object));
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(hpa) = context.get(&HORIZONTAL_POD_AUTOSCALERS, key) else { return };
        reconcile_scale(context, key, &hpa);
        context.enqueue_periodic(key.clone(), context.timings.autoscale);
    }
}

fn reconcile_scale(context: &mut Context, key: &Key, hpa: &Object) {
    let target = &hpa["spec"]["scaleTargetRef"];
    let target_key = Key::new(&key.namespace, text(target, "/name"));
    let resource = context.store.kinds().find_kind(text(target, "/apiVersion"), text(target, "/kind"));
    let found = resource.filter(|r| r.scale).and_then(|r| Some((r, context.get(r, &target_key)?)));
    let now = context.stamp(&key.name);
    let Some((resource, owner)) = found else {
        let state = json!({ "type": "AbleToScale", "status": "False", "reason": "FailedGetScale",
                            "message": "the HPA controller was unable to get the target's current scale" });
        context.modify(&HORIZONTAL_POD_AUTOSCALERS, key, |hpa| set_condition(hpa, state, &now));
        return;
    };

    let current = replicas(&owner);
    let min_replicas = int(hpa, "/spec/minReplicas").unwrap_or(1);
    let max_replicas = int(hpa, "/spec/maxReplicas").unwrap_or(current);
    let load = annotation(hpa, LOAD_ANNOTATION).parse().unwrap_or(current);
    let desired = if current == 0 { 0 } else { load.clamp(min_replicas, max_replicas.max(min_replicas)) };

    if desired != current {
        context.modify(resource, &target_key, |owner| owner["spec"]["replicas"] = desired.into());
        let reason = if desired > current { "below Spec.MinReplicas" } else { "above target" };
        let message = format!("New size: {desired}; reason: Current number of replicas {reason}");
        context.record_normal(hpa, "SuccessfulRescale", &message, COMPONENT);
    }

    let running = int(&owner, "/status/replicas").unwrap_or_default();
    let target_name = name(&owner).to_owned();
    context.modify(&HORIZONTAL_POD_AUTOSCALERS, key, |hpa| {
        if hpa["metadata"]["annotations"][LOAD_ANNOTATION].is_null() {
            hpa["metadata"]["annotations"][LOAD_ANNOTATION] = load.to_string().into();
        }
        hpa["status"]["currentReplicas"] = running.into();
        hpa["status"]["desiredReplicas"] = desired.into();
        if desired != current {
            hpa["status"]["lastScaleTime"] = now.clone().into();
        }
        let message = format!("recommended size of {target_name} matches current size");
        let condition = json!({ "type": "AbleToScale", "status": "True", "reason": "ReadyForNewScale", "message": message });
        set_condition(hpa, condition, &now);

        // A scenario can have set it to False, for an autoscaler without metrics.
        let mut conditions = hpa["status"]["conditions"].as_array().into_iter().flatten();
        if !conditions.any(|it| it["type"] == "ScalingActive") {
            let active = json!({ "type": "ScalingActive", "status": "True", "reason": "ValidMetricFound" });
            set_condition(hpa, active, &now);
        }
    });
}
