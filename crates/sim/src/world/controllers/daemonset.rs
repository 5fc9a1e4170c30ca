//! Simulated DaemonSet controller. Runs one pod on each eligible node, including cordoned nodes.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::replicaset::enqueue_self_or_owner;
use crate::store::ChangeKind;
use crate::store::resources::{DAEMON_SETS, NODES, PODS};
use crate::world::context::Context;
use crate::world::nodes::affects_scheduling;
use crate::world::read::{
    Key, generation, is_deleting, is_ready, is_terminal, name, name_hash, node_of, resolve_int_or_percent,
    text, uid,
};
use crate::world::select::{find_untolerated_taint, matches_node};
use crate::world::{Change, Controller, pods};
use crate::{JsonExt, Object};

const COMPONENT: &str = "daemonset-controller";
const REVISION_LABEL: &str = "controller-revision-hash";

type PodsByNode = BTreeMap<String, Vec<Object>>;

/// The DaemonSet controller. Its work queue keys identify DaemonSets.
pub struct DaemonSets;

impl Controller for DaemonSets {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == NODES {
            if affects_scheduling(change) {
                let sets = context.store.list(&DAEMON_SETS, None);
                for set in sets.iter().filter(|set| changes_eligibility(change, set)) {
                    context.enqueue(Key::of(set));
                }
            }
        } else {
            enqueue_self_or_owner(change, context, &DAEMON_SETS);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(set) = context.get(&DAEMON_SETS, key) else { return };
        let nodes = context.store.list(&NODES, None);
        let spec = pod_spec(&set);
        let mut misscheduled = PodsByNode::new();
        for pod in context.index.pods_of(uid(&set)) {
            misscheduled.entry(target_node(pod)).or_default().push(pod.clone());
        }

        // Moving each eligible node's pods out leaves only the misscheduled ones.
        let names = nodes.iter().filter(|node| is_eligible(&spec, node)).map(|node| name(node));
        let mut eligible: PodsByNode =
            names.map(|node| (node.to_owned(), misscheduled.remove(node).unwrap_or_default())).collect();

        // The real controller leaves the pods of a deleted Node to the garbage collector, and its status counts
        // that Node until they are gone.
        let is_orphaned = |node: &String, pods: &mut Vec<Object>| {
            pods.iter().all(|pod| !node_of(pod).is_empty()) && nodes.iter().all(|it| name(it) != node)
        };
        let orphaned: PodsByNode = misscheduled.extract_if(.., is_orphaned).collect();
        if !is_deleting(&set) {
            create_missing_pods(context, &set, &eligible);
            for pod in misscheduled.values().flatten().filter(|pod| !is_deleting(pod)) {
                context.delete_owned_pod(&set, pod, COMPONENT);
            }
            roll_out(context, &set, &eligible);
        }
        eligible.extend(orphaned);
        write_status(context, &set, &eligible, misscheduled.len());
    }
}

/// Returns whether a pod with `spec` should run on `node`.
fn is_eligible(spec: &Value, node: &Value) -> bool {
    matches_node(spec, node) && find_untolerated_taint(spec, node).is_none()
}

/// Returns whether a change to a node may alter the nodes on which `set` runs. A cordon, for example, does
/// not.
fn changes_eligibility(change: &Change, set: &Value) -> bool {
    let Some(previous) = change.previous.as_ref().filter(|_| change.kind == ChangeKind::Modified) else {
        return true;
    };
    let spec = pod_spec(set);
    is_eligible(&spec, previous) != is_eligible(&spec, &change.object)
}

/// Returns the pod template's spec with the default DaemonSet tolerations added.
pub fn pod_spec(set: &Value) -> Value {
    let mut spec = set["spec"]["template"]["spec"].clone();
    for (key, effect) in [
        ("not-ready", "NoExecute"),
        ("unreachable", "NoExecute"),
        ("disk-pressure", "NoSchedule"),
        ("memory-pressure", "NoSchedule"),
        ("pid-pressure", "NoSchedule"),
        ("unschedulable", "NoSchedule"),
        ("not-ready", "NoSchedule"),
        ("unreachable", "NoSchedule"),
    ] {
        let key = format!("node.kubernetes.io/{key}");
        spec["tolerations"].push_item(json!({ "key": key, "operator": "Exists", "effect": effect }));
    }
    spec
}

/// Returns the node that `pod` is bound to or, if it is unscheduled, the node named in its node affinity.
fn target_node(pod: &Value) -> String {
    if !node_of(pod).is_empty() {
        return node_of(pod).to_owned();
    }
    let terms =
        "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
    text(pod, &format!("{terms}/0/matchFields/0/values/0")).to_owned()
}

/// Returns the hash that identifies the current pod template.
pub fn revision_hash(set: &Value) -> String {
    name_hash(&set["spec"]["template"].to_string(), 10)
}

/// Creates a pod on each eligible node that has none, and deletes pods that have terminated.
fn create_missing_pods(context: &mut Context, set: &Object, eligible: &PodsByNode) {
    let template = eligible.values().any(Vec::is_empty).then(|| build_pod(context, set));
    for (node, existing) in eligible {
        for failed in existing.iter().filter(|pod| is_terminal(pod) && !is_deleting(pod)) {
            let message =
                format!("Found failed daemon pod {} on node {node}, will try to kill it", Key::of(failed));
            context.record_warning(set, "FailedDaemonPod", &message, COMPONENT);
            context.delete(&PODS, failed);
        }
        if let Some(template) = template.as_ref().filter(|_| existing.is_empty()) {
            create_pod_on_node(context, set, template.clone(), node);
        }
    }
}

/// Builds a pod from the DaemonSet's template, without a target node.
fn build_pod(context: &Context, set: &Object) -> Value {
    let mut pod = pods::from_template(context, &DAEMON_SETS, set, &format!("{}-", name(set)));
    pod["metadata"]["labels"][REVISION_LABEL] = revision_hash(set).into();
    pod["spec"]["tolerations"] = pod_spec(set)["tolerations"].take();
    pod
}

fn create_pod_on_node(context: &mut Context, set: &Object, mut pod: Value, node: &str) {
    pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!({
        "nodeSelectorTerms": [{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] }],
    });
    context.create_owned_pods(set, pod, 1, COMPONENT);
}

/// Deletes outdated pods within the `maxUnavailable` limit. Does nothing under the `OnDelete` strategy.
fn roll_out(context: &mut Context, set: &Object, eligible: &PodsByNode) {
    if text(set, "/spec/updateStrategy/type") == "OnDelete" {
        return;
    }

    let max_unavailable = &set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"];
    let total = i64::try_from(eligible.len()).unwrap_or(i64::MAX);
    let max_unavailable = resolve_int_or_percent(max_unavailable, total, true).unwrap_or(1).max(1);
    let revision = revision_hash(set);

    let pods = eligible.values().filter_map(|pods| pods.first());
    let available: i64 = pods.clone().map(|pod| i64::from(!is_deleting(pod) && is_ready(pod))).sum();
    let mut remaining = max_unavailable - (total - available);
    for pod in pods {
        let is_outdated = pod["metadata"]["labels"][REVISION_LABEL] != revision.as_str() && !is_deleting(pod);
        if is_outdated && (remaining > 0 || !is_ready(pod)) {
            remaining -= i64::from(is_ready(pod));
            context.delete_owned_pod(set, pod, COMPONENT);
        }
    }
}

fn write_status(context: &Context, set: &Object, eligible: &PodsByNode, misscheduled: usize) {
    let revision = revision_hash(set);
    let mut current = 0;
    let mut ready = 0;
    let mut updated = 0;
    for pod in eligible.values().filter_map(|pods| pods.first()) {
        current += 1;
        ready += i64::from(is_ready(pod));
        updated += i64::from(pod["metadata"]["labels"][REVISION_LABEL] == revision.as_str());
    }

    let observed = generation(set);
    let desired = i64::try_from(eligible.len()).unwrap_or(i64::MAX);
    context.modify(&DAEMON_SETS, &Key::of(set), |set| {
        set["status"] = json!({
            "observedGeneration": observed, "desiredNumberScheduled": desired, "currentNumberScheduled": current,
            "numberMisscheduled": misscheduled, "numberReady": ready, "updatedNumberScheduled": updated,
        });
        if ready > 0 {
            set["status"]["numberAvailable"] = ready.into();
        }
        if desired > ready {
            set["status"]["numberUnavailable"] = (desired - ready).into();
        }
    });
}
