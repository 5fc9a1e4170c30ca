//! Simulated ReplicaSet controller. Scale-down follows the order of `ActivePodsWithRanks` in upstream's
//! `controller_utils.go`.

use std::collections::HashMap;

use serde_json::{Value, json};

use crate::store::resources::{PODS, REPLICA_SETS};
use crate::world::context::Context;
use crate::world::operated::is_stand_in;
use crate::world::read::{
    Key, annotation, condition, controller_of, controller_uid, generation, is_active, is_deleting, is_ready,
    name, node_of, phase, replicas, text, uid,
};
use crate::world::{Change, Controller, pods};
use crate::{Object, Resource};

const COMPONENT: &str = "replicaset-controller";

/// The ReplicaSet controller. Its work queue keys identify ReplicaSets.
pub struct ReplicaSets;

impl Controller for ReplicaSets {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource != REPLICA_SETS || !is_status_only(change) {
            enqueue_self_or_owner(change, context, &REPLICA_SETS);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(set) = context.get(&REPLICA_SETS, key).filter(|set| !is_stand_in(set)) else { return };
        let pods: Vec<Object> =
            context.index.pods_of(uid(&set)).filter(|pod| is_active(pod)).cloned().collect();
        if !is_deleting(&set) {
            manage_replicas(context, &set, &pods);
            if !context.pending_pods.is_empty() {
                return; // The status is written once the pods exist.
            }
        }
        write_status(context, key, &set);
    }
}

/// Returns whether `change` left the generation and deletion state untouched. A controller need not sync
/// again after its own status update.
pub fn is_status_only(change: &Change) -> bool {
    let spec_state = |object: &Object| (generation(object), is_deleting(object));
    change.previous.as_ref().is_some_and(|previous| spec_state(previous) == spec_state(&change.object))
}

/// Enqueues the changed object if it is a `resource`, or its controller if it is a pod controlled by a
/// `resource`.
pub fn enqueue_self_or_owner(change: &Change, context: &mut Context, resource: &Resource) {
    if *change.resource == *resource {
        context.enqueue(Key::of(&change.object));
    } else if *change.resource == PODS {
        enqueue_owner(&change.object, context, resource.kind);
    }
}

/// Enqueues the controller of `object` if it is of the given `kind`.
pub fn enqueue_owner(object: &Value, context: &mut Context, kind: &str) {
    if let Some(owner) = controller_of(object).filter(|owner| text(owner, "/kind") == kind) {
        context.enqueue(Key::new(text(object, "/metadata/namespace"), text(owner, "/name")));
    }
}

/// Creates or deletes pods to match `spec.replicas`.
fn manage_replicas(context: &mut Context, set: &Object, pods: &[Object]) {
    let desired = usize::try_from(replicas(set)).unwrap_or_default();
    if pods.len() < desired {
        let pod = pods::from_template(context, &REPLICA_SETS, set, &format!("{}-", name(set)));
        context.create_owned_pods(set, pod, desired - pods.len(), COMPONENT);
    } else if pods.len() > desired {
        let mut ranked = pods.to_vec();
        sort_for_deletion(&mut ranked);
        for pod in &ranked[..pods.len() - desired] {
            context.delete_owned_pod(set, pod, COMPONENT);
        }
    }
}

/// Sorts pods into the order in which a scale-down deletes them.
pub fn sort_for_deletion(pods: &mut [Object]) {
    let mut pods_per_node: HashMap<String, usize> = HashMap::new();
    for pod in pods.iter() {
        *pods_per_node.entry(node_of(pod).to_owned()).or_default() += 1;
    }

    pods.sort_by_cached_key(|pod| {
        let phase_rank = match phase(pod) {
            "Pending" | "" => 0,
            "Unknown" => 1,
            _ => 2,
        };

        let cost: i64 =
            annotation(pod, "controller.kubernetes.io/pod-deletion-cost").parse().unwrap_or_default();
        let colocated = pods_per_node.get(node_of(pod)).copied().unwrap_or_default();
        let ready_since =
            condition(pod, "Ready").map_or("", |ready| text(ready, "/lastTransitionTime")).to_owned();
        let created = text(pod, "/metadata/creationTimestamp").to_owned();
        let highest_first = std::cmp::Reverse((colocated, ready_since, pods::restart_count(pod), created));
        (!node_of(pod).is_empty(), phase_rank, is_ready(pod), cost, highest_first)
    });
}

fn write_status(context: &mut Context, key: &Key, set: &Object) {
    let pods: Vec<Object> = context.index.pods_of(uid(set)).filter(|pod| is_active(pod)).cloned().collect();
    let ready = pods.iter().filter(|pod| is_ready(pod)).count();
    let available = count_available(context, key, set, &pods);
    context.modify(&REPLICA_SETS, key, |set| {
        let observed = generation(set);
        let mut status = json!({
            "replicas": pods.len(), "fullyLabeledReplicas": pods.len(), "observedGeneration": observed,
        });
        for (field, count) in [("readyReplicas", ready), ("availableReplicas", available)] {
            if count > 0 {
                status[field] = count.into();
            }
        }
        set["status"] = status;
    });
}

/// Counts the pods that have been Ready for `minReadySeconds`, and requeues the owner for when the next one
/// qualifies.
pub fn count_available(context: &mut Context, key: &Key, owner: &Value, pods: &[Object]) -> usize {
    let min_ready = owner["spec"]["minReadySeconds"].as_u64().unwrap_or_default();
    let ready = pods.iter().filter(|pod| is_ready(pod));
    if min_ready == 0 || context.is_settling() {
        return ready.count();
    }
    let min_ready = context.delay(std::time::Duration::from_secs(min_ready));
    let since =
        |pod: &Object| condition(pod, "Ready").map_or("", |c| text(c, "/lastTransitionTime")).to_owned();
    let ages: Vec<std::time::Duration> = ready.map(|pod| context.age(&since(pod))).collect();
    if let Some(age) = ages.iter().filter(|age| **age < min_ready).max() {
        context.enqueue_at(key.clone(), tokio::time::Instant::now() + min_ready.saturating_sub(*age));
    }
    ages.iter().filter(|age| **age >= min_ready).count()
}

/// Returns whether `owner` is the controller of `object`.
pub fn is_owned_by(object: &Value, owner: &Value) -> bool {
    controller_uid(object) == uid(owner)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pod(name: &str, node: &str, ready: bool, since: &str, cost: &str) -> Object {
        Object::new(json!({
            "metadata": { "name": name, "creationTimestamp": "2026-01-01T00:00:00Z",
                          "annotations": { "controller.kubernetes.io/pod-deletion-cost": cost } },
            "spec": { "nodeName": node },
            "status": { "phase": "Running", "conditions": [
                { "type": "Ready", "status": if ready { "True" } else { "False" }, "lastTransitionTime": since } ] },
        }))
    }

    #[test]
    fn deletes_unready_low_cost_colocated_and_newer_pods_first() {
        let old = "2026-01-01T00:00:00Z";
        let mut pods = vec![
            pod("old", "a", true, old, "0"),
            pod("young", "b", true, "2026-02-01T00:00:00Z", "0"),
            pod("crowded", "c", true, old, "0"),
            pod("crowded-too", "c", true, old, "0"),
            pod("cheap", "d", true, old, "-5"),
            pod("unready", "e", false, old, "0"),
            pod("unbound", "", false, old, "0"),
        ];
        sort_for_deletion(&mut pods);
        let names: Vec<&str> = pods.iter().map(|pod| name(pod)).collect();
        assert_eq!(names, ["unbound", "unready", "cheap", "crowded", "crowded-too", "young", "old"]);
    }
}
