//! Simulated StatefulSet controller. Creates pods in ordinal order and reuses a name only after its previous
//! pod is gone.

use serde_json::{Value, json};

use super::replicaset::{count_available, enqueue_self_or_owner};
use crate::store::resources::{PERSISTENT_VOLUME_CLAIMS, PODS, STATEFUL_SETS};
use crate::world::context::Context;
use crate::world::operated::is_stand_in;
use crate::world::read::{
    Key, generation, int, is_deleting, is_ready, is_terminal, items, name, name_hash, replicas, text, uid,
};
use crate::world::{Change, Controller, pods};
use crate::{JsonExt, Object};

const COMPONENT: &str = "statefulset-controller";
const REVISION_LABEL: &str = "controller-revision-hash";

/// The StatefulSet controller. Its work queue keys identify StatefulSets.
pub struct StatefulSets;

impl Controller for StatefulSets {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        enqueue_self_or_owner(change, context, &STATEFUL_SETS);
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(set) = context.get(&STATEFUL_SETS, key).filter(|set| !is_stand_in(set)) else { return };
        let pods: Vec<Object> = context.index.pods_of(uid(&set)).cloned().collect();
        if !is_deleting(&set) {
            reconcile_pods(context, &set, &pods);
        }
        write_status(context, key, &set);
    }
}

/// Returns the revision name of the current pod template.
pub fn revision_name(set: &Value) -> String {
    format!("{}-{}", name(set), name_hash(&set["spec"]["template"].to_string(), 10))
}

fn ordinal(set: &Value, pod: &Value) -> Option<i64> {
    name(pod).strip_prefix(name(set))?.strip_prefix('-')?.parse().ok()
}

/// Takes the next step toward the desired pods. Acts on one pod at a time, in order, unless the pod
/// management policy is `Parallel`.
fn reconcile_pods(context: &mut Context, set: &Object, pods: &[Object]) {
    let start = int(set, "/spec/ordinals/start").unwrap_or_default();
    let end = start + replicas(set);
    let is_parallel = text(set, "/spec/podManagementPolicy") == "Parallel";
    let mut is_settled = true;
    for index in start..end {
        let existing = pods.iter().find(|pod| ordinal(set, pod) == Some(index));
        match existing {
            None => {
                create_pod(context, set, index);
                is_settled = false;
            }
            Some(pod) if is_terminal(pod) && !is_deleting(pod) => {
                let message = format!("StatefulSet {} is recreating failed Pod {}", Key::of(set), name(pod));
                context.record_warning(set, "RecreatingFailedPod", &message, COMPONENT);
                context.delete(&PODS, pod);
                is_settled = false;
            }
            Some(pod) if is_deleting(pod) || !is_ready(pod) => is_settled = false,
            Some(_) => {}
        }

        if !is_settled && !is_parallel {
            return;
        }
    }

    let mut condemned: Vec<&Object> =
        pods.iter().filter(|pod| ordinal(set, pod).is_none_or(|n| n < start || n >= end)).collect();
    condemned.sort_by_key(|pod| std::cmp::Reverse(ordinal(set, pod)));

    for pod in condemned {
        if !is_deleting(pod) {
            delete_pod(context, set, pod);
        }
        if !is_parallel {
            return;
        }
    }

    if is_settled || is_parallel {
        roll_out(context, set, pods, start, end);
    }
}

/// Deletes the next outdated pod, working from the highest ordinal down to the partition.
fn roll_out(context: &mut Context, set: &Object, pods: &[Object], start: i64, end: i64) {
    if text(set, "/spec/updateStrategy/type") == "OnDelete" {
        return;
    }

    let partition = int(set, "/spec/updateStrategy/rollingUpdate/partition").unwrap_or_default().max(start);
    let revision = revision_name(set);
    for index in (partition..end).rev() {
        let Some(pod) = pods.iter().find(|pod| ordinal(set, pod) == Some(index)) else { return };
        if pod["metadata"]["labels"][REVISION_LABEL] != revision.as_str() {
            if !is_deleting(pod) {
                delete_pod(context, set, pod);
            }
            return;
        }
        if is_deleting(pod) || !is_ready(pod) {
            return;
        }
    }
}

fn create_pod(context: &mut Context, set: &Object, index: i64) {
    let pod_name = format!("{}-{index}", name(set));
    let mut pod = pods::from_template(context, &STATEFUL_SETS, set, &pod_name);
    let labels = &mut pod["metadata"]["labels"];
    labels[REVISION_LABEL] = revision_name(set).into();
    labels["statefulset.kubernetes.io/pod-name"] = pod_name.clone().into();
    labels["apps.kubernetes.io/pod-index"] = index.to_string().into();
    pod["spec"]["hostname"] = pod_name.clone().into();
    pod["spec"]["subdomain"] = set["spec"]["serviceName"].clone();

    for template in items(set, "/spec/volumeClaimTemplates") {
        add_claim(context, set, &mut pod, template, &pod_name);
    }
    if context.create_pod(pod).is_some() {
        let message = format!("create Pod {pod_name} in StatefulSet {} successful", name(set));
        context.record_normal(set, "SuccessfulCreate", &message, COMPONENT);
    }
}

/// Adds the volume for a claim template to `pod`. The claim is created once and reused by later pods of the
/// same name.
fn add_claim(context: &Context, set: &Object, pod: &mut Value, template: &Value, pod_name: &str) {
    let volume = name(template);
    let claim_name = format!("{volume}-{pod_name}");
    let claim =
        super::attachments::bound_claim(text(set, "/metadata/namespace"), &claim_name, &template["spec"]);
    context.create(&PERSISTENT_VOLUME_CLAIMS, claim);
    let source = json!({ "name": volume, "persistentVolumeClaim": { "claimName": claim_name } });
    pod["spec"]["volumes"].push_item(source);
}

fn delete_pod(context: &mut Context, set: &Object, pod: &Object) {
    context.delete(&PODS, pod);
    let message = format!("delete Pod {} in StatefulSet {} successful", name(pod), name(set));
    context.record_normal(set, "SuccessfulDelete", &message, COMPONENT);
}

fn write_status(context: &mut Context, key: &Key, set: &Object) {
    let pods: Vec<Object> =
        context.index.pods_of(uid(set)).filter(|pod| !is_terminal(pod)).cloned().collect();
    let active: Vec<Object> = pods.iter().filter(|pod| !is_deleting(pod)).cloned().collect();
    let ready = active.iter().filter(|pod| is_ready(pod)).count();
    let available = count_available(context, key, set, &active);
    let revision = revision_name(set);
    let is_updated = |pod: &&Object| pod["metadata"]["labels"][REVISION_LABEL] == revision.as_str();
    let updated = active.iter().filter(is_updated).count();

    let observed = generation(set);
    let is_complete = updated == usize::try_from(replicas(set)).unwrap_or_default() && ready == updated;
    context.modify(&STATEFUL_SETS, key, |set| {
        let previous = text(set, "/status/currentRevision").to_owned();
        let current = if is_complete || previous.is_empty() { revision.clone() } else { previous };
        let on_current = if current == revision { updated } else { pods.len() - updated };
        set["status"] = json!({
            "observedGeneration": observed, "replicas": pods.len(), "readyReplicas": ready,
            "availableReplicas": available, "currentReplicas": on_current, "updatedReplicas": updated,
            "currentRevision": current, "updateRevision": revision, "collisionCount": 0,
        });
    });
}
