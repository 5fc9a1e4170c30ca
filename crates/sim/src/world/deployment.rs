//! Simulated Deployment controller. Keeps one ReplicaSet per pod template and supports the `Recreate` and
//! `RollingUpdate` strategies.

use serde_json::{Map, Value, json};

use super::context::{Context, owner_reference};
use super::read::{
    Key, annotation, generation, int, is_deleting, letters, name, replicas, set_condition, text, uid,
};
use super::replicaset::{is_owned_by, is_status_only, mark_owner_of};
use super::rollout::{self, Set};
use super::{Change, Controller};
use crate::store::Object;
use crate::store::resources::{DEPLOYMENTS, REPLICA_SETS};

const COMPONENT: &str = "deployment-controller";
const REVISION: &str = "deployment.kubernetes.io/revision";
/// The label that distinguishes the ReplicaSets of a Deployment.
const HASH: &str = "pod-template-hash";

/// The Deployment controller. Its work queue keys identify Deployments.
pub struct Deployments;

impl Controller for Deployments {
    fn name(&self) -> &'static str {
        "deployment"
    }

    fn only_counts(&self, key: &Key, context: &Context) -> bool {
        let deployment = context.get(&DEPLOYMENTS, key);
        deployment.is_some_and(|deployment| context.index.owned_by(uid(&deployment)).next().is_some())
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == DEPLOYMENTS {
            if !is_status_only(change) {
                context.mark(Key::of(&change.object));
            }
        } else if *change.resource == REPLICA_SETS {
            mark_owner_of(&change.object, context, DEPLOYMENTS.kind);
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
        let place = sets.iter().position(|set| is_same_template(set, &deployment));
        let paused = deployment["spec"]["paused"] == true;
        let new = match place {
            Some(place) => Some(sets.remove(place)),
            None if paused => None,
            None => create_set(context, &deployment, &sets),
        };
        if !paused && let Some(new) = &new {
            keep_revision(context, &deployment, new, &sets);
            replace(context, &deployment, new, &sets);
            clean_up(context, &deployment, &sets);
            if place.is_none() && context.is_settling() {
                return; // the next look when its ReplicaSet has pods
            }
        }
        write_status(context, key, &deployment, new.as_ref(), &sets);
    }
}

/// Returns whether the ReplicaSet has the Deployment's current pod template, like upstream's `EqualIgnoreHash`.
fn is_same_template(set: &Value, deployment: &Value) -> bool {
    let (ours, wanted) = (&set["spec"]["template"], &deployment["spec"]["template"]);
    let (metadata, other) = (&ours["metadata"], &wanted["metadata"]);
    ours["spec"] == wanted["spec"]
        && fields(&metadata["labels"], HASH).eq(fields(&other["labels"], HASH))
        && fields(metadata, "labels").eq(fields(other, "labels"))
}

/// Iterates over the non-empty fields of a JSON object, skipping `excluded`.
fn fields<'a>(map: &'a Value, but: &'static str) -> impl Iterator<Item = (&'a String, &'a Value)> {
    let is_empty = |value: &Value| value.is_null() || value.as_object().is_some_and(Map::is_empty);
    map.as_object().into_iter().flatten().filter(move |(key, value)| *key != but && !is_empty(value))
}

/// Returns a copy of `template` without empty metadata fields.
fn strip(template: &Value) -> Value {
    let mut template = template.clone();
    if let Some(metadata) = template["metadata"].as_object_mut() {
        metadata.retain(|_, value| !value.is_null() && value.as_object().is_none_or(|map| !map.is_empty()));
    }
    template
}

fn create_set(context: &mut Context, deployment: &Object, others: &[Object]) -> Option<Object> {
    let template = strip(&deployment["spec"]["template"]);
    let hash = letters(&template.to_string(), 10);
    let mut template = template;
    template["metadata"]["labels"][HASH] = hash.clone().into();
    let mut selector = deployment["spec"]["selector"].clone();
    selector["matchLabels"][HASH] = hash.clone().into();
    let revision = others.iter().map(|set| revision(set)).max().unwrap_or_default() + 1;
    let set = json!({
        "metadata": {
            "name": format!("{}-{hash}", name(deployment)), "namespace": deployment["metadata"]["namespace"],
            "labels": template["metadata"]["labels"], "annotations": { REVISION: revision.to_string() },
            "ownerReferences": owner_reference(&DEPLOYMENTS, deployment),
        },
        "spec": {
            "replicas": 0, "selector": selector, "template": template,
            "minReadySeconds": deployment["spec"]["minReadySeconds"].as_i64().unwrap_or_default(),
        },
        "status": { "replicas": 0 },
    });
    context.create(&REPLICA_SETS, set)
}

fn revision(set: &Value) -> i64 {
    annotation(set, REVISION).parse().unwrap_or_default()
}

/// Gives the new ReplicaSet the highest revision and copies that revision to the Deployment.
fn keep_revision(context: &Context, deployment: &Object, new: &Object, old: &[Object]) {
    let highest = old.iter().map(|set| revision(set)).max().unwrap_or_default();
    let number = if revision(new) > highest { revision(new) } else { highest + 1 };
    let put = |object: &mut Value| object["metadata"]["annotations"][REVISION] = number.to_string().into();
    if revision(new) != number {
        context.modify(&REPLICA_SETS, &Key::of(new), put);
    }
    if annotation(deployment, REVISION) != number.to_string() {
        context.modify(&DEPLOYMENTS, &Key::of(deployment), put);
    }
}

/// Advances the rollout from the `old` ReplicaSets to `new` by one step.
fn replace(context: &mut Context, deployment: &Object, new: &Object, old: &[Object]) {
    let wanted = replicas(deployment);
    let strategy = &deployment["spec"]["strategy"];
    if text(strategy, "/type") == "Recreate" {
        for set in old {
            scale(context, deployment, set, 0);
        }
        let is_gone = |set: &Object| int(set, "/status/replicas").unwrap_or_default() == 0;
        let lingers = old.iter().any(|set| context.index.pods_of(uid(set)).next().is_some());
        if old.iter().all(is_gone) && !lingers {
            scale(context, deployment, new, wanted);
        }
        return;
    }
    let room = rollout::room(strategy, wanted);
    let old_sets: Vec<Set> = old.iter().map(as_set).collect();
    let total = replicas(new) + old_sets.iter().map(|set| set.wanted).sum::<i64>();
    let grown = rollout::grow(wanted, room, &as_set(new), total);
    if grown != replicas(new) {
        scale(context, deployment, new, grown);
        return; // the next step when this one is seen
    }
    for (set, target) in old.iter().zip(rollout::shrink(wanted, room, &as_set(new), &old_sets)) {
        scale(context, deployment, set, target);
    }
}

fn as_set(set: &Object) -> Set {
    Set { wanted: replicas(set), available: int(set, "/status/availableReplicas").unwrap_or_default() }
}

fn scale(context: &mut Context, deployment: &Object, set: &Object, to: i64) {
    let from = replicas(set);
    if from == to {
        return;
    }
    let wanted = replicas(deployment);
    context.modify(&REPLICA_SETS, &Key::of(set), |set| {
        set["spec"]["replicas"] = to.into();
        set["metadata"]["annotations"]["deployment.kubernetes.io/desired-replicas"] =
            wanted.to_string().into();
    });
    let way = if to > from { "up" } else { "down" };
    let message = format!("Scaled {way} replica set {} from {from} to {to}", name(set));
    context.tell(deployment, "ScalingReplicaSet", &message, COMPONENT);
}

/// Deletes the oldest empty ReplicaSets beyond `revisionHistoryLimit`.
fn clean_up(context: &Context, deployment: &Object, old: &[Object]) {
    let kept = int(deployment, "/spec/revisionHistoryLimit").unwrap_or(10);
    let mut empty: Vec<&Object> =
        old.iter().filter(|set| replicas(set) == 0 && int(set, "/status/replicas") == Some(0)).collect();
    empty.sort_by_key(|set| revision(set));
    let excess = empty.len().saturating_sub(usize::try_from(kept).unwrap_or_default());
    for set in &empty[..excess] {
        context.delete(&REPLICA_SETS, &Key::of(set), uid(set));
    }
}

fn write_status(context: &mut Context, key: &Key, deployment: &Object, new: Option<&Object>, old: &[Object]) {
    let wanted = replicas(deployment);
    let room = rollout::room(&deployment["spec"]["strategy"], wanted);
    let of = |set: &Object, field: &str| int(set, &format!("/status/{field}")).unwrap_or_default();
    let sum = |field: &str| new.into_iter().chain(old).map(|set| of(set, field)).sum::<i64>();
    let (total, ready, available) = (sum("replicas"), sum("readyReplicas"), sum("availableReplicas"));
    let updated = new.map_or(0, |set| of(set, "replicas"));
    let observed = generation(deployment);
    let now = context.stamp(&key.name);
    let is_available = available >= wanted - room.unavailable;
    let is_complete = updated == wanted && total == wanted && available == wanted;
    let set_name = new.map_or("", |set| name(set)).to_owned();
    context.modify(&DEPLOYMENTS, key, |deployment| {
        let conditions = deployment["status"]["conditions"].take();
        let mut status = json!({ "observedGeneration": observed });
        for (field, count) in [
            ("replicas", total),
            ("updatedReplicas", updated),
            ("readyReplicas", ready),
            ("availableReplicas", available),
            ("unavailableReplicas", (wanted.max(total) - available).max(0)),
        ] {
            if count > 0 {
                status[field] = count.into();
            }
        }
        status["conditions"] = if conditions.is_null() { json!([]) } else { conditions };
        deployment["status"] = status;
        set_condition(deployment, availability(is_available), &now);
        set_condition(deployment, progress(is_complete, &set_name), &now);
    });
}

fn availability(is_available: bool) -> Value {
    if is_available {
        json!({ "type": "Available", "status": "True", "reason": "MinimumReplicasAvailable",
                "message": "Deployment has minimum availability." })
    } else {
        json!({ "type": "Available", "status": "False", "reason": "MinimumReplicasUnavailable",
                "message": "Deployment does not have minimum availability." })
    }
}

fn progress(is_complete: bool, set: &str) -> Value {
    let (reason, message) = if is_complete {
        ("NewReplicaSetAvailable", format!("ReplicaSet {set:?} has successfully progressed."))
    } else {
        ("ReplicaSetUpdated", format!("ReplicaSet {set:?} is progressing."))
    };
    json!({ "type": "Progressing", "status": "True", "reason": reason, "message": message })
}
