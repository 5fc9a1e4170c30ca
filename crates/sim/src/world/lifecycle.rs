//! Simulated node lifecycle controller.
//!
//! Marks a node Unknown when its heartbeats stop for the grace period, keeps taints in sync with conditions and
//! cordons, and deletes pods that do not tolerate those taints or whose node no longer exists.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::context::Context;
use super::nodes::LEASE_NAMESPACE;
use super::read::{Key, condition, int, is_active, is_ready, items, name, node_of, set_condition, text, uid};
use super::select::toleration_covers;
use super::{Change, Controller};
use crate::store::resources::{LEASES, NODES, PODS};
use crate::store::{ChangeKind, Object, clock};

const COMPONENT: &str = "node-controller";
/// How long pods outlive their deleted node (the pod garbage collector's `quarantineTime`).
const QUARANTINE: Duration = Duration::from_secs(40);
/// The node conditions that become Unknown when the kubelet stops reporting.
const REPORTED: [&str; 4] = ["MemoryPressure", "DiskPressure", "PIDPressure", "Ready"];

/// The node lifecycle controller. A work queue key identifies a pod if it has a namespace, and a node otherwise.
#[derive(Default)]
pub struct Lifecycle {
    /// When each node's Lease was last renewed.
    heard: HashMap<String, Instant>,
    /// When the toleration of each pod on a tainted node expires, by pod UID.
    evict_at: HashMap<String, Instant>,
    /// When the quarantine of each pod on a deleted node ends, by pod UID.
    orphaned: HashMap<String, Instant>,
}

impl Controller for Lifecycle {
    fn name(&self) -> &'static str {
        "node-lifecycle"
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        let object = &change.object;
        if *change.resource == LEASES {
            if text(object, "/metadata/namespace") == LEASE_NAMESPACE && change.kind != ChangeKind::Deleted {
                let is_news = self.heard.insert(name(object).to_owned(), Instant::now()).is_none();
                let is_unknown = !is_news && context.is_settling();
                if is_unknown {
                    context.mark(Key::cluster(name(object)));
                }
            }
        } else if *change.resource == NODES {
            context.mark(Key::cluster(name(object)));
        } else if *change.resource == PODS && !node_of(object).is_empty() {
            if change.kind == ChangeKind::Deleted {
                self.evict_at.remove(uid(object));
                self.orphaned.remove(uid(object));
            } else if !self.is_at_rest(object, context) {
                context.mark(Key::of(object));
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
    fn resume(&mut self, context: &mut Context) {
        let now = Instant::now();
        for (node, heard) in &mut self.heard {
            *heard = now;
            context.mark(Key::cluster(node));
        }
    }
}

impl Lifecycle {
    /// Returns whether the pod's node has no `NoExecute` taint and no deletion is scheduled for the pod. Most pods
    /// qualify, and need no sync.
    fn is_at_rest(&self, pod: &Object, context: &Context) -> bool {
        let node = context.index.landscape.nodes().get(node_of(pod));
        let is_calm =
            |node: &Object| items(node, "/spec/taints").iter().all(|taint| taint["effect"] != "NoExecute");
        node.is_some_and(is_calm)
            && !self.evict_at.contains_key(uid(pod))
            && !self.orphaned.contains_key(uid(pod))
    }

    fn sync_node(&mut self, key: &Key, context: &mut Context) {
        let Some(node) = context.get(&NODES, key) else {
            self.heard.remove(&key.name);
            mark_pods(context, &key.name);
            return;
        };
        let is_known = condition(&node, "Ready").is_none_or(|ready| ready["status"] != "Unknown");
        if self.is_silent(key, context) && is_known {
            lose(context, key, &node);
        }
        let Some(node) = context.get(&NODES, key) else { return };
        let wanted = taints(context, &node);
        if wanted != items(&node, "/spec/taints") {
            context.modify(&NODES, key, |node| set_taints(node, wanted));
            mark_pods(context, &key.name);
        } else if is_out_of_service(&node) {
            mark_pods(context, &key.name);
        }
    }

    /// Returns whether the node has had no heartbeat for the grace period. If not, requeues it for when the period
    /// ends.
    fn is_silent(&mut self, key: &Key, context: &mut Context) -> bool {
        if context.is_settling() {
            return !context.kubelets.contains(&key.name);
        }
        let heard = *self.heard.entry(key.name.clone()).or_insert_with(Instant::now);
        let until = heard + context.delay(context.timings.node_grace);
        if until > Instant::now() {
            context.mark_at(key.clone(), until);
        }
        until <= Instant::now()
    }

    fn sync_pod(&mut self, key: &Key, pod: &Object, context: &mut Context) {
        let Some(node) = context.get(&NODES, &Key::cluster(node_of(pod))) else {
            let at = *self.orphaned.entry(uid(pod).to_owned()).or_insert_with(|| context.moment(QUARANTINE));
            if at <= Instant::now() {
                context.delete_now(key, uid(pod));
            } else {
                context.mark_at(key.clone(), at);
            }
            return;
        };
        self.orphaned.remove(uid(pod));
        // Like the pod garbage collector, do not wait for the kubelet of a node that was declared out of service.
        if is_out_of_service(&node) && !is_active(pod) {
            context.delete_now(key, uid(pod));
            return;
        }
        let patience = if is_active(pod) { patience(pod, &node) } else { None };
        let Some(patience) = patience else {
            self.evict_at.remove(uid(pod));
            return;
        };
        let at = *self.evict_at.entry(uid(pod).to_owned()).or_insert_with(|| context.moment(patience));
        if at > Instant::now() {
            context.mark_at(key.clone(), at);
            return;
        }
        let message = format!("Marking for deletion Pod {key}");
        context.tell(pod, "TaintManagerEviction", &message, "taint-eviction-controller");
        context.delete(&PODS, key, uid(pod));
    }
}

fn mark_pods(context: &mut Context, node: &str) {
    let keys: Vec<Key> = context.index.pods_on(node).map(|pod| Key::of(pod)).collect();
    for key in keys {
        context.mark(key);
    }
}

/// Sets the node's conditions to Unknown and marks its pods as not Ready.
fn lose(context: &mut Context, key: &Key, node: &Object) {
    let now = context.stamp(&key.name);
    context.modify(&NODES, key, |node| {
        for kind in REPORTED {
            let state = json!({
                "type": kind, "status": "Unknown", "reason": "NodeStatusUnknown",
                "message": "Kubelet stopped posting node status.",
            });
            set_condition(node, state, &now);
        }
    });
    if context.is_settling() {
        let last = clock::micros(context.stamp_at(&key.name));
        context.modify(&LEASES, &Key::new(LEASE_NAMESPACE, &key.name), |lease| {
            lease["spec"]["renewTime"] = last.into();
        });
    }
    let message = format!("Node {} status is now: NodeNotReady", key.name);
    context.tell(node, "NodeNotReady", &message, COMPONENT);
    let pods: Vec<Object> = context.index.pods_on(&key.name).filter(|pod| is_ready(pod)).cloned().collect();
    for pod in pods {
        context.modify(&PODS, &Key::of(&pod), |pod| {
            set_condition(pod, json!({ "type": "Ready", "status": "False" }), &now);
        });
        context.warn(&pod, "NodeNotReady", "Node is not ready", COMPONENT);
    }
}

/// Returns the taints that `node` should have. Those managed by this controller follow the cordon and the Ready
/// condition, and all others are kept.
fn taints(context: &Context, node: &Value) -> Vec<Value> {
    let present = items(node, "/spec/taints");
    let ready = condition(node, "Ready").map_or("Unknown", |ready| text(ready, "/status"));
    let (not_ready, unreachable) = (ready == "False", ready == "Unknown");
    let own = [
        ("node.kubernetes.io/unschedulable", "NoSchedule", node["spec"]["unschedulable"] == true),
        ("node.kubernetes.io/not-ready", "NoSchedule", not_ready),
        ("node.kubernetes.io/not-ready", "NoExecute", not_ready),
        ("node.kubernetes.io/unreachable", "NoSchedule", unreachable),
        ("node.kubernetes.io/unreachable", "NoExecute", unreachable),
    ];
    let is_own =
        |taint: &Value| own.iter().any(|(key, effect, _)| taint["key"] == *key && taint["effect"] == *effect);
    let mut wanted: Vec<Value> = present.iter().filter(|taint| !is_own(taint)).cloned().collect();
    for (key, effect, applies) in own {
        if !applies {
            continue;
        }
        let here = present.iter().find(|taint| taint["key"] == key && taint["effect"] == effect);
        let fresh = || json!({ "key": key, "effect": effect, "timeAdded": context.stamp(name(node)) });
        wanted.push(here.cloned().unwrap_or_else(fresh));
    }
    wanted
}

fn is_out_of_service(node: &Value) -> bool {
    let is_declared = |taint: &Value| taint["key"] == "node.kubernetes.io/out-of-service";
    condition(node, "Ready").is_none_or(|ready| ready["status"] != "True")
        && items(node, "/spec/taints").iter().any(is_declared)
}

fn set_taints(node: &mut Value, taints: Vec<Value>) {
    if let Some(spec) = node["spec"].as_object_mut() {
        if taints.is_empty() {
            spec.remove("taints");
        } else {
            spec.insert("taints".to_owned(), taints.into());
        }
    }
}

/// Returns how long `pod` tolerates the `NoExecute` taints of `node`: `None` if indefinitely, and zero if any of them
/// is not tolerated.
fn patience(pod: &Value, node: &Value) -> Option<Duration> {
    let tolerations = items(pod, "/spec/tolerations");
    let mut least = None::<Duration>;
    for taint in items(node, "/spec/taints").iter().filter(|taint| taint["effect"] == "NoExecute") {
        let covering: Vec<&Value> = tolerations.iter().filter(|t| toleration_covers(t, taint)).collect();
        if covering.is_empty() {
            return Some(Duration::ZERO);
        }
        let seconds = covering.iter().filter_map(|t| int(t, "/tolerationSeconds")).min();
        let Some(seconds) = seconds else { continue };
        let length = Duration::from_secs(u64::try_from(seconds).unwrap_or_default());
        least = Some(least.map_or(length, |least| least.min(length)));
    }
    least
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patience_is_the_shortest_toleration() {
        let node = json!({ "spec": { "taints": [
            { "key": "node.kubernetes.io/unreachable", "effect": "NoExecute" },
            { "key": "other", "effect": "NoSchedule" } ] } });
        let pod = |tolerations: Value| json!({ "spec": { "tolerations": tolerations } });
        assert_eq!(patience(&pod(json!([])), &node), Some(Duration::ZERO));
        assert_eq!(patience(&pod(json!([{ "operator": "Exists" }])), &node), None);
        let own = json!([{ "key": "node.kubernetes.io/unreachable", "operator": "Exists", "tolerationSeconds": 300 }]);
        assert_eq!(patience(&pod(own), &node), Some(Duration::from_mins(5)));
    }
}
