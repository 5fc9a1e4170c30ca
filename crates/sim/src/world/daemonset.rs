//! Simulated DaemonSet controller. Runs one pod on each eligible node, including cordoned nodes.

use std::collections::{BTreeMap, HashSet};

use serde_json::{Value, json};

use super::context::Context;
use super::nodes::affects_scheduling;
use super::read::{
    Key, generation, is_deleting, is_ready, is_terminal, items, name, name_hash, node_of,
    resolve_int_or_percent, text, uid,
};
use super::replicaset::enqueue_self_or_owner;
use super::select::{find_untolerated_taint, matches_node};
use super::{Change, Controller, pods};
use crate::Object;
use crate::store::resources::{DAEMON_SETS, NODES, PODS};

const COMPONENT: &str = "daemonset-controller";
const REVISION_LABEL: &str = "controller-revision-hash";

/// The DaemonSet controller. Its work queue keys identify DaemonSets.
pub struct DaemonSets;

impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        "daemonset"
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == NODES {
            if affects_scheduling(change) {
                for set in context.store.list(&DAEMON_SETS, None) {
                    context.enqueue(Key::of(&set));
                }
            }
        } else {
            enqueue_self_or_owner(change, context, &DAEMON_SETS);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(set) = context.get(&DAEMON_SETS, key) else { return };
        let nodes = context.store.list(&NODES, None);
        let mut by_node: BTreeMap<String, Vec<Object>> = BTreeMap::new();
        for pod in context.index.pods_of(uid(&set)) {
            by_node.entry(target_node(pod)).or_default().push(pod.clone());
        }
        let spec = pod_spec(&set);
        let eligible_nodes: Vec<&Object> = nodes
            .iter()
            .filter(|node| matches_node(&spec, node) && find_untolerated_taint(&spec, node).is_none())
            .collect();
        let eligible_names: HashSet<&str> = eligible_nodes.iter().map(|node| name(node)).collect();
        if !is_deleting(&set) {
            create_missing_pods(context, &set, &eligible_nodes, &by_node);
            delete_misscheduled_pods(context, &set, &eligible_names, &by_node);
            roll_out(context, &set, &eligible_nodes, &by_node);
        }
        let misscheduled = by_node.keys().filter(|node| !eligible_names.contains(node.as_str())).count();
        write_status(context, key, &set, &eligible_nodes, &by_node, misscheduled);
    }
}

/// Returns the pod template's spec with the default DaemonSet tolerations added.
pub fn pod_spec(set: &Value) -> Value {
    let mut spec = set["spec"]["template"]["spec"].clone();
    let mut tolerations = items(&spec, "/tolerations").to_vec();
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
        tolerations.push(
            json!({ "key": format!("node.kubernetes.io/{key}"), "operator": "Exists", "effect": effect }),
        );
    }
    spec["tolerations"] = tolerations.into();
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
fn create_missing_pods(
    context: &mut Context,
    set: &Object,
    eligible_nodes: &[&Object],
    by_node: &BTreeMap<String, Vec<Object>>,
) {
    let is_missing_pods = eligible_nodes.iter().any(|node| !by_node.contains_key(name(node)));
    let template = is_missing_pods.then(|| build_pod(context, set));
    for node in eligible_nodes {
        let existing = by_node.get(name(node)).map_or(&[][..], Vec::as_slice);
        for failed in existing.iter().filter(|pod| is_terminal(pod) && !is_deleting(pod)) {
            let message = format!(
                "Found failed daemon pod {} on node {}, will try to kill it",
                Key::of(failed),
                name(node)
            );
            context.record_warning(set, "FailedDaemonPod", &message, COMPONENT);
            context.delete(&PODS, &Key::of(failed), uid(failed));
        }
        if let Some(template) = template.as_ref().filter(|_| existing.is_empty()) {
            create_pod_on_node(context, set, template.clone(), name(node));
        }
    }
}

fn delete_misscheduled_pods(
    context: &mut Context,
    set: &Object,
    eligible_names: &HashSet<&str>,
    by_node: &BTreeMap<String, Vec<Object>>,
) {
    for (_, pods) in by_node.iter().filter(|(node, _)| !eligible_names.contains(node.as_str())) {
        for pod in pods.iter().filter(|pod| !is_deleting(pod)) {
            context.delete(&PODS, &Key::of(pod), uid(pod));
            context.record_normal(set, "SuccessfulDelete", &format!("Deleted pod: {}", name(pod)), COMPONENT);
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
    if let Some(pod) = context.create_pod(pod) {
        context.record_normal(set, "SuccessfulCreate", &format!("Created pod: {}", name(&pod)), COMPONENT);
    }
}

/// Deletes outdated pods within the `maxUnavailable` limit. Does nothing under the `OnDelete` strategy.
fn roll_out(
    context: &mut Context,
    set: &Object,
    eligible_nodes: &[&Object],
    by_node: &BTreeMap<String, Vec<Object>>,
) {
    if text(set, "/spec/updateStrategy/type") == "OnDelete" {
        return;
    }
    let max_unavailable = &set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"];
    let total = i64::try_from(eligible_nodes.len()).unwrap_or(i64::MAX);
    let max_unavailable = if max_unavailable.is_null() {
        1
    } else {
        resolve_int_or_percent(max_unavailable, total, true).unwrap_or(1).max(1)
    };
    let revision = revision_hash(set);
    let pods: Vec<&Object> =
        eligible_nodes.iter().filter_map(|node| by_node.get(name(node))?.first()).collect();
    let unavailable = pods.iter().filter(|pod| is_deleting(pod) || !is_ready(pod)).count()
        + eligible_nodes.len()
        - pods.len();
    let mut remaining = max_unavailable - i64::try_from(unavailable).unwrap_or(i64::MAX);
    for pod in pods {
        let is_outdated = pod["metadata"]["labels"][REVISION_LABEL] != revision.as_str() && !is_deleting(pod);
        if is_outdated && (remaining > 0 || !is_ready(pod)) {
            remaining -= i64::from(is_ready(pod));
            context.delete(&PODS, &Key::of(pod), uid(pod));
            context.record_normal(set, "SuccessfulDelete", &format!("Deleted pod: {}", name(pod)), COMPONENT);
        }
    }
}

fn write_status(
    context: &Context,
    key: &Key,
    set: &Object,
    eligible_nodes: &[&Object],
    by_node: &BTreeMap<String, Vec<Object>>,
    misscheduled: usize,
) {
    let revision = revision_hash(set);
    let (mut current, mut ready, mut updated) = (0, 0, 0);
    for pod in eligible_nodes.iter().filter_map(|node| by_node.get(name(node))?.first()) {
        current += 1;
        ready += i64::from(is_ready(pod));
        updated += i64::from(pod["metadata"]["labels"][REVISION_LABEL] == revision.as_str());
    }
    let observed = generation(set);
    let desired = i64::try_from(eligible_nodes.len()).unwrap_or(i64::MAX);
    context.modify(&DAEMON_SETS, key, |set| {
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
