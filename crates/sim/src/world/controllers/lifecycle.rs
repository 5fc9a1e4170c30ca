//! Simulated node lifecycle controller.
//!
//! Marks a node Unknown when its heartbeats stop for the grace period, keeps taints in sync with conditions
//! and cordons, and deletes pods that do not tolerate those taints or whose node no longer exists.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::store::clock;
use crate::store::resources::{LEASES, NODES, PODS};
use crate::world::context::Context;
use crate::world::nodes::LEASE_NAMESPACE;
use crate::world::read::{
    Key, condition, int, is_active, is_ready, items, name, node_of, set_condition, text, uid,
};
use crate::world::select::toleration_covers;
use crate::world::{Change, Controller};
use crate::{ChangeKind, JsonExt, Object};

const COMPONENT: &str = "node-controller";
/// How long pods outlive their deleted node (the pod garbage collector's `quarantineTime`).
const QUARANTINE: Duration = Duration::from_secs(40);
/// The node conditions that become Unknown when the kubelet stops reporting.
const KUBELET_CONDITIONS: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"];

/// The node lifecycle controller. A work queue key identifies a pod if it has a namespace, and a node
/// otherwise.
#[derive(Default)]
pub struct Lifecycle {
    /// When each node's Lease was last renewed.
    last_heartbeat: HashMap<String, Instant>,
    /// When the toleration of each pod on a tainted node expires, by pod UID.
    evict_at: HashMap<String, Instant>,
    /// When the quarantine of each pod on a deleted node ends, by pod UID.
    orphaned: HashMap<String, Instant>,
}

impl Controller for Lifecycle {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        let object = &change.object;
        if *change.resource == LEASES {
            if text(object, "/metadata/namespace") == LEASE_NAMESPACE && change.kind != ChangeKind::Deleted {
                let is_first_heartbeat =
                    self.last_heartbeat.insert(name(object).to_owned(), Instant::now()).is_none();
                if !is_first_heartbeat && context.is_settling() {
                    context.enqueue(Key::cluster(name(object)));
                }
            }
        } else if *change.resource == NODES {
            context.enqueue(Key::cluster(name(object)));
        } else if *change.resource == PODS && !node_of(object).is_empty() {
            if change.kind == ChangeKind::Deleted {
                self.evict_at.remove(uid(object));
                self.orphaned.remove(uid(object));
            } else if !self.is_steady(object, context) {
                context.enqueue(Key::of(object));
            }
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        if key.namespace.is_empty() {
            self.sync_node(key, context);
        } else if let Some(pod) = context.index.pod(key).cloned() {
            self.sync_pod(key, &pod, context);
        }
    }

    /// Restarts the grace period of every node after a control-plane outage.
    fn on_resume(&mut self, context: &mut Context) {
        let now = Instant::now();
        for (node, last_heartbeat) in &mut self.last_heartbeat {
            *last_heartbeat = now;
            context.enqueue(Key::cluster(node));
        }
    }
}

impl Lifecycle {
    /// Returns whether the pod's node has no `NoExecute` taint and no deletion is scheduled for the pod. Most
    /// pods qualify, and need no sync.
    fn is_steady(&self, pod: &Object, context: &Context) -> bool {
        let node = context.index.node_cache.nodes().get(node_of(pod));
        let is_untainted =
            |node: &Object| items(node, "/spec/taints").iter().all(|taint| taint["effect"] != "NoExecute");
        node.is_some_and(is_untainted)
            && !self.evict_at.contains_key(uid(pod))
            && !self.orphaned.contains_key(uid(pod))
    }

    fn sync_node(&mut self, key: &Key, context: &mut Context) {
        let Some(node) = context.get(&NODES, key) else {
            self.last_heartbeat.remove(&key.name);
            enqueue_pods(context, &key.name);
            return;
        };

        let is_known = condition(&node, "Ready").is_none_or(|ready| ready["status"] != "Unknown");
        if self.is_heartbeat_expired(key, context) && is_known {
            mark_unreachable(context, key, &node);
        }

        let Some(node) = context.get(&NODES, key) else { return };
        let desired = desired_taints(context, &node);
        if desired != items(&node, "/spec/taints") {
            context.modify(&NODES, key, |node| set_taints(node, desired));
            enqueue_pods(context, &key.name);
        } else if is_out_of_service(&node) {
            enqueue_pods(context, &key.name);
        }
    }

    /// Returns whether the node has had no heartbeat for the grace period. If not, requeues it for when the
    /// period ends.
    fn is_heartbeat_expired(&mut self, key: &Key, context: &mut Context) -> bool {
        if context.is_settling() {
            return !context.kubelets.contains(&key.name);
        }
        let last_heartbeat = *self.last_heartbeat.entry(key.name.clone()).or_insert_with(Instant::now);
        let until = last_heartbeat + context.delay(context.timings.node_grace);
        context.is_due(key, until)
    }

    fn sync_pod(&mut self, key: &Key, pod: &Object, context: &mut Context) {
        let Some(node) = context.get(&NODES, &Key::cluster(node_of(pod))) else {
            let timer = self.orphaned.entry(uid(pod).to_owned());
            if context.is_due(key, *timer.or_insert_with(|| context.deadline_after(QUARANTINE))) {
                context.delete_now(pod);
            }
            return;
        };
        self.orphaned.remove(uid(pod));

        // Like the pod garbage collector, do not wait for the kubelet of a node that was declared out of
        // service.
        if is_out_of_service(&node) && !is_active(pod) {
            context.delete_now(pod);
            return;
        }

        let tolerated_for = if is_active(pod) { toleration_time(pod, &node) } else { None };
        let Some(tolerated_for) = tolerated_for else {
            self.evict_at.remove(uid(pod));
            return;
        };

        let timer = self.evict_at.entry(uid(pod).to_owned());
        if context.is_due(key, *timer.or_insert_with(|| context.deadline_after(tolerated_for))) {
            let message = format!("Marking for deletion Pod {key}");
            context.record_normal(pod, "TaintManagerEviction", &message, "taint-eviction-controller");
            context.delete(&PODS, pod);
        }
    }
}

fn enqueue_pods(context: &mut Context, node: &str) {
    let keys: Vec<Key> = context.index.pods_on(node).map(|pod| Key::of(pod)).collect();
    for key in keys {
        context.enqueue(key);
    }
}

/// Sets the node's conditions to Unknown and marks its pods as not Ready.
fn mark_unreachable(context: &mut Context, key: &Key, node: &Object) {
    let now = context.stamp(&key.name);
    context.modify(&NODES, key, |node| {
        for kind in KUBELET_CONDITIONS {
            let state = json!({
                "type": kind, "status": "Unknown", "reason": "NodeStatusUnknown",
                "message": "Kubelet stopped posting node status.",
            });
            set_condition(node, state, &now);
        }
    });

    if context.is_settling() {
        let last = clock::format_micros(context.stamp_at(&key.name));
        context.modify(&LEASES, &Key::new(LEASE_NAMESPACE, &key.name), |lease| {
            lease["spec"]["renewTime"] = last.into();
        });
    }

    let message = format!("Node {} status is now: NodeNotReady", key.name);
    context.record_normal(node, "NodeNotReady", &message, COMPONENT);

    let pods: Vec<Object> = context.index.pods_on(&key.name).filter(|pod| is_ready(pod)).cloned().collect();
    for pod in pods {
        context.modify(&PODS, &Key::of(&pod), |pod| {
            set_condition(pod, json!({ "type": "Ready", "status": "False" }), &now);
        });
        context.record_warning(&pod, "NodeNotReady", "Node is not ready", COMPONENT);
    }
}

/// Returns the taints that `node` should have. Those managed by this controller follow the cordon and the
/// Ready condition, and all others are kept.
fn desired_taints(context: &Context, node: &Value) -> Vec<Value> {
    let current = items(node, "/spec/taints");
    let ready = condition(node, "Ready").map_or("Unknown", |ready| text(ready, "/status"));
    let not_ready = ready == "False";
    let unreachable = ready == "Unknown";
    let managed = [
        ("node.kubernetes.io/unschedulable", "NoSchedule", node["spec"]["unschedulable"] == true),
        ("node.kubernetes.io/not-ready", "NoSchedule", not_ready),
        ("node.kubernetes.io/not-ready", "NoExecute", not_ready),
        ("node.kubernetes.io/unreachable", "NoSchedule", unreachable),
        ("node.kubernetes.io/unreachable", "NoExecute", unreachable),
    ];

    let is_managed = |taint: &Value| {
        managed.iter().any(|(key, effect, _)| taint["key"] == *key && taint["effect"] == *effect)
    };
    let mut desired: Vec<Value> = current.iter().filter(|taint| !is_managed(taint)).cloned().collect();
    for (key, effect, _) in managed.into_iter().filter(|(.., applies)| *applies) {
        let existing = current.iter().find(|taint| taint["key"] == key && taint["effect"] == effect);
        let new_taint = || json!({ "key": key, "effect": effect, "timeAdded": context.stamp(name(node)) });
        desired.push(existing.cloned().unwrap_or_else(new_taint));
    }
    desired
}

fn is_out_of_service(node: &Value) -> bool {
    let is_declared = |taint: &Value| taint["key"] == "node.kubernetes.io/out-of-service";
    condition(node, "Ready").is_none_or(|ready| ready["status"] != "True")
        && items(node, "/spec/taints").iter().any(is_declared)
}

fn set_taints(node: &mut Value, taints: Vec<Value>) {
    if taints.is_empty() {
        node["spec"].remove_field("taints");
    } else if let Some(spec) = node["spec"].as_object_mut() {
        spec.insert("taints".to_owned(), taints.into());
    }
}

/// Returns how long `pod` tolerates the `NoExecute` taints of `node`: `None` if indefinitely, and zero if any
/// of them is not tolerated.
fn toleration_time(pod: &Value, node: &Value) -> Option<Duration> {
    let tolerations = items(pod, "/spec/tolerations");
    let mut shortest = None::<Duration>;
    for taint in items(node, "/spec/taints").iter().filter(|taint| taint["effect"] == "NoExecute") {
        let matching: Vec<&Value> = tolerations.iter().filter(|t| toleration_covers(t, taint)).collect();
        if matching.is_empty() {
            return Some(Duration::ZERO);
        }
        let seconds = matching.iter().filter_map(|t| int(t, "/tolerationSeconds")).min();
        let Some(seconds) = seconds else { continue };
        let duration = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        shortest = Some(shortest.map_or(duration, |shortest| shortest.min(duration)));
    }
    shortest
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn toleration_time_follows_no_execute_tolerations() {
        let node = json!({ "spec": { "taints": [
            { "key": "node.kubernetes.io/unreachable", "effect": "NoExecute" },
            { "key": "other", "effect": "NoSchedule" } ] } });
        let pod = |tolerations: Value| json!({ "spec": { "tolerations": tolerations } });
        assert_eq!(toleration_time(&pod(json!([])), &node), Some(Duration::ZERO));
        assert_eq!(toleration_time(&pod(json!([{ "operator": "Exists" }])), &node), None);
        let own = json!([{ "key": "node.kubernetes.io/unreachable", "operator": "Exists", "tolerationSeconds": 300 }]);
        assert_eq!(toleration_time(&pod(own), &node), Some(Duration::from_mins(5)));
    }
}
