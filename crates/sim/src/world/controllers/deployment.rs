//! Simulated Deployment controller. Keeps one ReplicaSet per pod template and supports the `Recreate` and
//! `RollingUpdate` strategies.

use serde_json::{Map, Value, json};

use super::replicaset::{enqueue_owner, is_owned_by, is_status_only};
use super::rollout::{self, ReplicaCounts};
use crate::store::resources::{DEPLOYMENTS, REPLICA_SETS};
use crate::world::context::{Context, owner_reference};
use crate::world::read::{
    Key, annotation, generation, int, is_deleting, name, name_hash, replicas, set_condition, text, uid,
};
use crate::world::{Change, Controller};
use crate::{JsonExt, Object};

const COMPONENT: &str = "deployment-controller";
const REVISION_ANNOTATION: &str = "deployment.kubernetes.io/revision";
/// The label that distinguishes the ReplicaSets of a Deployment.
const HASH_LABEL: &str = "pod-template-hash";

/// The Deployment controller. Its work queue keys identify Deployments.
pub struct Deployments;

impl Controller for Deployments {
    fn only_aggregates(&self, key: &Key, context: &Context) -> bool {
        let deployment = context.get(&DEPLOYMENTS, key);
        deployment.is_some_and(|deployment| context.index.owned_by(uid(&deployment)).next().is_some())
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == DEPLOYMENTS {
            if !is_status_only(change) {
                context.enqueue(Key::of(&change.object));
            }
        } else if *change.resource == REPLICA_SETS {
            enqueue_owner(&change.object, context, DEPLOYMENTS.kind);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(deployment) = context.get(&DEPLOYMENTS, key) else { return };
        if is_deleting(&deployment) {
            return;
        }

        let owned =
            context.index.owned_by(uid(&deployment)).filter(|(plural, _)| *plural == REPLICA_SETS.plural);
        let mut sets: Vec<Object> = owned.filter_map(|(_, key)| context.get(&REPLICA_SETS, key)).collect();
        sets.retain(|set| is_owned_by(set, &deployment));

        let position = sets.iter().position(|set| is_same_template(set, &deployment));
        let paused = deployment["spec"]["paused"] == true;
        let new = match position {
            Some(position) => Some(sets.remove(position)),
            None if paused => None,
            None => create_replica_set(context, &deployment, &sets),
        };

        if !paused && let Some(new) = &new {
            sync_revision(context, &deployment, new, &sets);
            advance_rollout(context, &deployment, new, &sets);
            prune_old_replica_sets(context, &deployment, &sets);
            if position.is_none() && context.is_settling() {
                return; // The status is written once the ReplicaSet has pods.
            }
        }
        write_status(context, key, &deployment, new.as_ref(), &sets);
    }
}

/// Returns whether the ReplicaSet has the Deployment's current pod template, like upstream's
/// `EqualIgnoreHash`.
fn is_same_template(set: &Value, deployment: &Value) -> bool {
    let actual = &set["spec"]["template"];
    let desired = &deployment["spec"]["template"];
    let (metadata, other) = (&actual["metadata"], &desired["metadata"]);
    actual["spec"] == desired["spec"]
        && fields_except(&metadata["labels"], HASH_LABEL).eq(fields_except(&other["labels"], HASH_LABEL))
        && fields_except(metadata, "labels").eq(fields_except(other, "labels"))
}

/// Iterates over the non-empty fields of a JSON object, skipping `excluded`.
fn fields_except<'a>(
    map: &'a Value,
    excluded: &'static str,
) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let is_empty = |value: &Value| value.is_null() || value.as_object().is_some_and(Map::is_empty);
    map.fields().filter(move |(key, value)| *key != excluded && !is_empty(value))
}

/// Returns a copy of `template` without empty metadata fields.
fn strip_empty_metadata(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(metadata) = template["metadata"].as_object_mut() {
        metadata.retain(|_, value| !value.is_null() && value.as_object().is_none_or(|map| !map.is_empty()));
    }
    template
}

fn create_replica_set(context: &mut Context, deployment: &Object, others: &[Object]) -> Option<Object> {
    let mut template = strip_empty_metadata(&deployment["spec"]["template"]);
    let hash = name_hash(&template.to_string(), 10);
    template["metadata"]["labels"][HASH_LABEL] = hash.clone().into();
    let mut selector = deployment["spec"]["selector"].clone();
    selector["matchLabels"][HASH_LABEL] = hash.clone().into();

    let revision = others.iter().map(|set| revision(set)).max().unwrap_or_default() + 1;
    let set = json!({
        "metadata": {
            "name": format!("{}-{hash}", name(deployment)), "namespace": deployment["metadata"]["namespace"],
            "labels": template["metadata"]["labels"], "annotations": { REVISION_ANNOTATION: revision.to_string() },
            "ownerReferences": owner_reference(&DEPLOYMENTS, deployment),
        },
        "spec": {
            "replicas": 0, "selector": selector, "template": template,
            "minReadySeconds": deployment["spec"]["minReadySeconds"].int(),
        },
        "status": { "replicas": 0 },
    });
    context.create(&REPLICA_SETS, set)
}

fn revision(set: &Value) -> i64 {
    annotation(set, REVISION_ANNOTATION).parse().unwrap_or_default()
}

/// Gives the new ReplicaSet the highest revision and the Deployment's `minReadySeconds`, and copies that revision
/// to the Deployment.
fn sync_revision(context: &Context, deployment: &Object, new: &Object, old: &[Object]) {
    let highest = old.iter().map(|set| revision(set)).max().unwrap_or_default();
    let number = if revision(new) > highest { revision(new) } else { highest + 1 };
    let set_revision = |object: &mut Value| {
        object["metadata"]["annotations"][REVISION_ANNOTATION] = number.to_string().into();
    };
    if revision(new) != number {
        context.modify(&REPLICA_SETS, &Key::of(new), set_revision);
    }
    if annotation(deployment, REVISION_ANNOTATION) != number.to_string() {
        context.modify(&DEPLOYMENTS, &Key::of(deployment), set_revision);
    }

    let min_ready = deployment["spec"]["minReadySeconds"].int();
    if new["spec"]["minReadySeconds"].int() != min_ready {
        context.modify(&REPLICA_SETS, &Key::of(new), |set| set["spec"]["minReadySeconds"] = min_ready.into());
    }
}

/// Advances the rollout from the `old` ReplicaSets to `new` by one step.
fn advance_rollout(context: &mut Context, deployment: &Object, new: &Object, old: &[Object]) {
    let desired = replicas(deployment);
    let strategy = &deployment["spec"]["strategy"];
    if text(strategy, "/type") == "Recreate" {
        for set in old {
            scale(context, deployment, set, 0);
        }
        let is_scaled_down = |set: &Object| int(set, "/status/replicas").unwrap_or_default() == 0;
        let has_old_pods = old.iter().any(|set| context.index.pods_of(uid(set)).next().is_some());
        if old.iter().all(is_scaled_down) && !has_old_pods {
            scale(context, deployment, new, desired);
        }
        return;
    }

    let limits = rollout::resolve_limits(strategy, desired);
    let old_sets: Vec<ReplicaCounts> = old.iter().map(replica_counts).collect();
    let total = replicas(new) + old_sets.iter().map(|set| set.desired).sum::<i64>();
    let grown = rollout::scale_up_target(desired, limits, &replica_counts(new), total);
    if grown != replicas(new) {
        scale(context, deployment, new, grown);
        return; // The rollout continues once this change is observed.
    }

    let targets = rollout::scale_down_targets(desired, limits, &replica_counts(new), &old_sets);
    for (set, target) in old.iter().zip(targets) {
        scale(context, deployment, set, target);
    }
}

fn replica_counts(set: &Object) -> ReplicaCounts {
    ReplicaCounts { desired: replicas(set), available: set["status"]["availableReplicas"].int() }
}

fn scale(context: &mut Context, deployment: &Object, set: &Object, to: i64) {
    let from = replicas(set);
    if from == to {
        return;
    }
    let desired = replicas(deployment);
    context.modify(&REPLICA_SETS, &Key::of(set), |set| {
        set["spec"]["replicas"] = to.into();
        set["metadata"]["annotations"]["deployment.kubernetes.io/desired-replicas"] =
            desired.to_string().into();
    });
    let direction = if to > from { "up" } else { "down" };
    let message = format!("Scaled {direction} replica set {} from {from} to {to}", name(set));
    context.record_normal(deployment, "ScalingReplicaSet", &message, COMPONENT);
}

/// Deletes the oldest empty ReplicaSets beyond `revisionHistoryLimit`.
fn prune_old_replica_sets(context: &Context, deployment: &Object, old: &[Object]) {
    let history_limit = int(deployment, "/spec/revisionHistoryLimit").unwrap_or(10);
    let mut empty: Vec<&Object> =
        old.iter().filter(|set| replicas(set) == 0 && int(set, "/status/replicas") == Some(0)).collect();
    empty.sort_by_key(|set| revision(set));
    let excess = empty.len().saturating_sub(usize::try_from(history_limit).unwrap_or_default());
    for set in &empty[..excess] {
        context.delete(&REPLICA_SETS, set);
    }
}

fn write_status(context: &mut Context, key: &Key, deployment: &Object, new: Option<&Object>, old: &[Object]) {
    let desired = replicas(deployment);
    let limits = rollout::resolve_limits(&deployment["spec"]["strategy"], desired);
    let sum = |field: &str| new.into_iter().chain(old).map(|set| set["status"][field].int()).sum::<i64>();
    let total = sum("replicas");
    let ready = sum("readyReplicas");
    let available = sum("availableReplicas");
    let updated = new.map_or(0, |set| set["status"]["replicas"].int());
    let observed = generation(deployment);
    let now = context.stamp(&key.name);
    let is_available = available >= desired - limits.unavailable;

    let is_complete = updated == desired && total == desired && available == desired;
    let set_name = new.map_or("", |set| name(set)).to_owned();
    context.modify(&DEPLOYMENTS, key, |deployment| {
        let conditions = deployment["status"]["conditions"].take();
        let mut status = json!({ "observedGeneration": observed });
        for (field, count) in [
            ("replicas", total),
            ("updatedReplicas", updated),
            ("readyReplicas", ready),
            ("availableReplicas", available),
            ("unavailableReplicas", (desired.max(total) - available).max(0)),
        ] {
            if count > 0 {
                status[field] = count.into();
            }
        }

        status["conditions"] = conditions;
        deployment["status"] = status;
        set_condition(deployment, available_condition(is_available), &now);
        set_condition(deployment, progressing_condition(is_complete, &set_name), &now);
    });
}

fn available_condition(is_available: bool) -> Value {
    if is_available {
        json!({ "type": "Available", "status": "True", "reason": "MinimumReplicasAvailable",
                "message": "Deployment has minimum availability." })
    } else {
        json!({ "type": "Available", "status": "False", "reason": "MinimumReplicasUnavailable",
                "message": "Deployment does not have minimum availability." })
    }
}

fn progressing_condition(is_complete: bool, set: &str) -> Value {
    let (reason, message) = if is_complete {
        ("NewReplicaSetAvailable", format!("ReplicaSet {set:?} has successfully progressed."))
    } else {
        ("ReplicaSetUpdated", format!("ReplicaSet {set:?} is progressing."))
    };
    json!({ "type": "Progressing", "status": "True", "reason": reason, "message": message })
}
