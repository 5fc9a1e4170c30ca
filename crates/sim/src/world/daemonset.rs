//! Simulated DaemonSet controller. Runs one pod on each eligible node, including cordoned nodes.

use std::collections::{BTreeMap, HashSet};

use serde_json::{Value, json};

use super::context::Context;
use super::nodes::is_news_for_pods;
use super::read::{
    Key, generation, is_deleting, is_ready, is_terminal, items, letters, name, node_of, scaled, text, uid,
};
use super::replicaset::mark_owner;
use super::select::{accepts_node, repelling_taint};
use super::{Change, Controller, pods};
use crate::store::Object;
use crate::store::resources::{DAEMON_SETS, NODES, PODS};

const COMPONENT: &str = "daemonset-controller";
const REVISION: &str = "controller-revision-hash";

/// The DaemonSet controller. Its work queue keys identify DaemonSets.
pub struct DaemonSets;

impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        "daemonset"
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == NODES {
            if is_news_for_pods(change) {
                for set in context.store.list(&DAEMON_SETS, None) {
                    context.mark(Key::of(&set));
                }
            }
        } else {
            mark_owner(change, context, &DAEMON_SETS);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(set) = context.get(&DAEMON_SETS, key) else { return };
        let nodes = context.store.list(&NODES, None);
        let mut by_node: BTreeMap<String, Vec<Object>> = BTreeMap::new();
        for pod in context.index.pods_of(uid(&set)) {
            by_node.entry(target(pod)).or_default().push(pod.clone());
        }
        let spec = spec(&set);
        let accepting: Vec<&Object> = nodes
            .iter()
            .filter(|node| accepts_node(&spec, node) && repelling_taint(&spec, node).is_none())
            .collect();
        let accepted: HashSet<&str> = accepting.iter().map(|node| name(node)).collect();
        if !is_deleting(&set) {
            place(context, &set, &accepting, &by_node);
            remove_misplaced(context, &set, &accepted, &by_node);
            update(context, &set, &accepting, &by_node);
        }
        let misplaced = by_node.keys().filter(|node| !accepted.contains(node.as_str())).count();
        write_status(context, key, &set, &accepting, &by_node, misplaced);
    }
}

/// Returns the pod template's spec with the default DaemonSet tolerations added.
pub fn spec(set: &Value) -> Value {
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
fn target(pod: &Value) -> String {
    if !node_of(pod).is_empty() {
        return node_of(pod).to_owned();
    }
    let terms =
        "/spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms";
    text(pod, &format!("{terms}/0/matchFields/0/values/0")).to_owned()
}

/// Returns the hash that identifies the current pod template.
pub fn revision(set: &Value) -> String {
    letters(&set["spec"]["template"].to_string(), 10)
}

/// Creates a pod on each eligible node that has none, and deletes pods that have terminated.
fn place(
    context: &mut Context,
    set: &Object,
    accepting: &[&Object],
    by_node: &BTreeMap<String, Vec<Object>>,
) {
    let is_short = accepting.iter().any(|node| !by_node.contains_key(name(node)));
    let blank = is_short.then(|| blank(context, set));
    for node in accepting {
        let present = by_node.get(name(node)).map_or(&[][..], Vec::as_slice);
        for failed in present.iter().filter(|pod| is_terminal(pod) && !is_deleting(pod)) {
            let message = format!(
                "Found failed daemon pod {} on node {}, will try to kill it",
                Key::of(failed),
                name(node)
            );
            context.warn(set, "FailedDaemonPod", &message, COMPONENT);
            context.delete(&PODS, &Key::of(failed), uid(failed));
        }
        if let Some(blank) = blank.as_ref().filter(|_| present.is_empty()) {
            create(context, set, blank.clone(), name(node));
        }
    }
}

fn remove_misplaced(
    context: &mut Context,
    set: &Object,
    accepted: &HashSet<&str>,
    by_node: &BTreeMap<String, Vec<Object>>,
) {
    for (_, pods) in by_node.iter().filter(|(node, _)| !accepted.contains(node.as_str())) {
        for pod in pods.iter().filter(|pod| !is_deleting(pod)) {
            context.delete(&PODS, &Key::of(pod), uid(pod));
            context.tell(set, "SuccessfulDelete", &format!("Deleted pod: {}", name(pod)), COMPONENT);
        }
    }
}

/// Builds a pod from the DaemonSet's template, without a target node.
fn blank(context: &Context, set: &Object) -> Value {
    let mut pod = pods::from_template(context, &DAEMON_SETS, set, &format!("{}-", name(set)));
    pod["metadata"]["labels"][REVISION] = revision(set).into();
    pod["spec"]["tolerations"] = spec(set)["tolerations"].take();
    pod
}

fn create(context: &mut Context, set: &Object, mut pod: Value, node: &str) {
    pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!({
        "nodeSelectorTerms": [{ "matchFields": [{ "key": "metadata.name", "operator": "In", "values": [node] }] }],
    });
    if let Some(pod) = context.create_pod(pod) {
        context.tell(set, "SuccessfulCreate", &format!("Created pod: {}", name(&pod)), COMPONENT);
    }
}

/// Deletes outdated pods within the `maxUnavailable` limit. Does nothing under the `OnDelete` strategy.
fn update(
    context: &mut Context,
    set: &Object,
    accepting: &[&Object],
    by_node: &BTreeMap<String, Vec<Object>>,
) {
    if text(set, "/spec/updateStrategy/type") == "OnDelete" {
        return;
    }
    let most = &set["spec"]["updateStrategy"]["rollingUpdate"]["maxUnavailable"];
    let total = i64::try_from(accepting.len()).unwrap_or(i64::MAX);
    let most = if most.is_null() { 1 } else { scaled(most, total, true).unwrap_or(1).max(1) };
    let revision = revision(set);
    let pods: Vec<&Object> = accepting.iter().filter_map(|node| by_node.get(name(node))?.first()).collect();
    let away =
        pods.iter().filter(|pod| is_deleting(pod) || !is_ready(pod)).count() + accepting.len() - pods.len();
    let mut left = most - i64::try_from(away).unwrap_or(i64::MAX);
    for pod in pods {
        let is_old = pod["metadata"]["labels"][REVISION] != revision.as_str() && !is_deleting(pod);
        if is_old && (left > 0 || !is_ready(pod)) {
            left -= i64::from(is_ready(pod));
            context.delete(&PODS, &Key::of(pod), uid(pod));
            context.tell(set, "SuccessfulDelete", &format!("Deleted pod: {}", name(pod)), COMPONENT);
        }
    }
}

fn write_status(
    context: &Context,
    key: &Key,
    set: &Object,
    accepting: &[&Object],
    by_node: &BTreeMap<String, Vec<Object>>,
    misplaced: usize,
) {
    let revision = revision(set);
    let (mut current, mut ready, mut updated) = (0, 0, 0);
    for pod in accepting.iter().filter_map(|node| by_node.get(name(node))?.first()) {
        current += 1;
        ready += i64::from(is_ready(pod));
        updated += i64::from(pod["metadata"]["labels"][REVISION] == revision.as_str());
    }
    let observed = generation(set);
    let desired = i64::try_from(accepting.len()).unwrap_or(i64::MAX);
    context.modify(&DAEMON_SETS, key, |set| {
        set["status"] = json!({
            "observedGeneration": observed, "desiredNumberScheduled": desired, "currentNumberScheduled": current,
            "numberMisscheduled": misplaced, "numberReady": ready, "updatedNumberScheduled": updated,
        });
        if ready > 0 {
            set["status"]["numberAvailable"] = ready.into();
        }
        if desired > ready {
            set["status"]["numberUnavailable"] = (desired - ready).into();
        }
    });
}
