//! Simulated scheduler. Binds pods to feasible nodes and reports failures with kube-scheduler's messages.

use std::collections::BTreeSet;

use serde_json::{Value, json};

use super::context::Context;
use super::controllers::attachments;
use super::node_cache::Reasons;
use super::nodes::affects_scheduling;
use super::read::{Key, is_deleting, is_terminal, node_of, set_condition};
use super::{Change, Controller};
use crate::store::resources::{CSI_NODES, NODES, PODS, VOLUME_ATTACHMENTS};
use crate::{ChangeKind, JsonExt, Object};

const COMPONENT: &str = "default-scheduler";

/// The scheduler. Its work queue keys identify pods.
#[derive(Default)]
pub struct Scheduler {
    /// Pods to retry when a node, pod or volume change may have made them schedulable.
    unschedulable: BTreeSet<Key>,
}

impl Controller for Scheduler {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == NODES {
            if affects_scheduling(change) {
                self.requeue_unschedulable(context);
            }
        } else if *change.resource == PODS {
            self.observe_pod(change, context);
        } else if [&VOLUME_ATTACHMENTS, &CSI_NODES].contains(&change.resource) {
            self.requeue_unschedulable(context);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(pod) = context.index.pod(key).filter(|pod| is_unbound(pod)).cloned() else {
            self.unschedulable.remove(key);
            return;
        };

        match context.index.node_cache.select_node(&pod, context) {
            Ok(node) => {
                self.unschedulable.remove(key);
                bind(context, key, &pod, &node);
                self.requeue_dependents(context);
                attachments::provision_local_volumes(context, &pod, &node);
            }
            Err(reasons) => {
                self.unschedulable.insert(key.clone());
                let message = unschedulable_message(context.index.node_cache.nodes().len(), &reasons);
                mark_unschedulable(context, key, &pod, &message);
            }
        }
    }
}

impl Scheduler {
    fn observe_pod(&mut self, change: &Change, context: &mut Context) {
        let pod = &change.object;
        if change.kind == ChangeKind::Deleted || is_terminal(pod) {
            self.unschedulable.remove(&Key::of(pod));
            if !node_of(pod).is_empty() {
                self.requeue_unschedulable(context); // The pod freed capacity on its node.
            }
        } else if is_unbound(pod) && change.kind == ChangeKind::Added {
            context.enqueue(Key::of(pod));
        }
    }

    /// Retries the pods that may have been waiting for another one to be placed.
    fn requeue_dependents(&self, context: &mut Context) {
        let rules = [super::fit::AFFINITY_TERMS, "/spec/topologySpreadConstraints"];
        for key in &self.unschedulable {
            if context.index.pod(key).is_some_and(|pod| rules.iter().any(|rule| pod.pointer(rule).is_some()))
            {
                context.enqueue(key.clone());
            }
        }
    }

    fn requeue_unschedulable(&self, context: &mut Context) {
        for key in &self.unschedulable {
            context.enqueue(key.clone());
        }
    }
}

fn is_unbound(pod: &Value) -> bool {
    node_of(pod).is_empty() && !is_deleting(pod) && !is_terminal(pod)
}

/// Formats a scheduling failure, such as `0/6 nodes are available: 3 node(s) were unschedulable, ...`.
fn unschedulable_message(total: usize, reasons: &Reasons) -> String {
    if total == 0 {
        return "no nodes available to schedule pods".to_owned();
    }

    let mut parts: Vec<String> = reasons.iter().map(|(reason, count)| format!("{count} {reason}")).collect();
    parts.sort();

    // Count the nodes where preemption could help but finds no victims. On all others it cannot help.
    let full: usize = [
        "Too many pods",
        "Insufficient cpu",
        "Insufficient memory",
        "node(s) exceed max volume count",
        "node(s) didn't match pod anti-affinity rules",
    ]
    .iter()
    .filter_map(|reason| reasons.get(*reason))
    .sum();

    let mut preemption = Vec::new();
    if full > 0 {
        preemption.push(format!("{full} No preemption victims found for incoming pod"));
    }
    if total > full {
        preemption.push(format!("{} Preemption is not helpful for scheduling", total - full));
    }

    format!(
        "0/{total} nodes are available: {}. preemption: 0/{total} nodes are available: {}.",
        parts.join(", "),
        preemption.join(", ")
    )
}

fn bind(context: &mut Context, key: &Key, pod: &Object, node: &str) {
    let now = context.stamp(&key.name);
    context.modify(&PODS, key, |pod| {
        if node_of(pod).is_empty() {
            apply_binding(pod, node, &now);
        }
    });
    context.record_normal(pod, "Scheduled", &format!("Successfully assigned {key} to {node}"), COMPONENT);
}

/// Applies a binding to `pod` by setting its node name and its `PodScheduled` condition.
pub fn apply_binding(pod: &mut Value, node: &str, now: &str) {
    pod["spec"]["nodeName"] = node.into();
    set_condition(pod, json!({ "type": "PodScheduled", "status": "True" }), now);
    for state in pod["status"]["conditions"].items_mut() {
        if let Some(fields) = state.as_object_mut().filter(|fields| fields["type"] == "PodScheduled") {
            fields.remove("reason");
            fields.remove("message");
        }
    }
}

fn mark_unschedulable(context: &mut Context, key: &Key, pod: &Object, message: &str) {
    let now = context.stamp(&key.name);
    let state =
        json!({ "type": "PodScheduled", "status": "False", "reason": "Unschedulable", "message": message });
    let updated = context.modify(&PODS, key, |pod| set_condition(pod, state, &now));
    let old_version = &pod["metadata"]["resourceVersion"];
    if updated.is_some_and(|updated| updated["metadata"]["resourceVersion"] != *old_version) {
        context.record_warning(pod, "FailedScheduling", message, COMPONENT);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unschedulable_message_matches_kube_scheduler() {
        let reasons = Reasons::from([
            ("node(s) were unschedulable".to_owned(), 3),
            ("node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }".to_owned(), 3),
        ]);
        assert_eq!(
            unschedulable_message(6, &reasons),
            "0/6 nodes are available: 3 node(s) had untolerated taint {node-role.kubernetes.io/control-plane: }, \
             3 node(s) were unschedulable. preemption: 0/6 nodes are available: 6 Preemption is not helpful for \
             scheduling."
        );
    }
}
