//! Simulated operators that migrate or restart a pod in response to an eviction request (see `api::webhook`).

use std::collections::HashMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::context::Context;
use super::pods::{self, MOVE, MOVE_DURATION};
use super::read::{Key, annotation, controller_uid, is_active, is_ready, name, text, uid};
use super::{Change, Controller};
use crate::api::writes::webhook::MoveStrategy;
use crate::store::resources::PODS;
use crate::{ChangeKind, JsonExt, Object};

/// The annotation on a replacement pod that names the pod it replaces.
const SUCCESSOR_OF: &str = "sim.pitstop.dev/successor-of";
/// How long a move takes if the pod does not specify a duration.
const DEFAULT_DURATION: Duration = Duration::from_secs(10);
/// How often an operator checks whether it can restart a pod.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The controller for these operators. Its work queue keys identify pods to move.
#[derive(Default)]
pub struct Moves {
    /// When each move completes, by pod UID.
    due: HashMap<String, Instant>,
}

impl Controller for Moves {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource != PODS {
            return;
        }
        let pod = &change.object;
        if change.kind == ChangeKind::Deleted {
            self.due.remove(uid(pod));
        } else if !annotation(pod, MOVE).is_empty() {
            context.enqueue(Key::of(pod));
        }
        let predecessor = annotation(pod, SUCCESSOR_OF);
        if !predecessor.is_empty() {
            context.enqueue(Key::new(text(pod, "/metadata/namespace"), predecessor));
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(pod) = context.index.pod(key).filter(|pod| is_active(pod)).cloned() else { return };
        match annotation(&pod, MOVE) {
            strategy if strategy == MoveStrategy::Migrate.as_str() => self.migrate(key, &pod, context),
            strategy if strategy == MoveStrategy::Restart.as_str() => self.restart(key, &pod, context),
            _ => {}
        }
    }
}

impl Moves {
    /// Returns whether the move's duration has elapsed, and requeues the pod if not. The first call starts
    /// the timer.
    fn has_elapsed(&mut self, key: &Key, pod: &Object, context: &mut Context) -> bool {
        let duration = pods::annotated_duration(pod, "takes").unwrap_or(DEFAULT_DURATION);
        let due = *self.due.entry(uid(pod).to_owned()).or_insert_with(|| context.deadline_after(duration));
        context.is_due(key, due)
    }

    /// Creates a replacement on another node, and completes and deletes `pod` once the replacement has taken
    /// over.
    fn migrate(&mut self, key: &Key, pod: &Object, context: &mut Context) {
        let is_successor = |other: &&Object| annotation(other, SUCCESSOR_OF) == key.name;
        let successor = context.index.pods_in(&key.namespace).find(is_successor).cloned();
        match successor {
            None => {
                context.create_pod(build_successor(pod));
            }
            Some(successor) if is_ready(&successor) && self.has_elapsed(key, pod, context) => {
                let now = context.stamp(&key.name);
                context.modify(&PODS, &Key::of(&successor), |pod| {
                    pod["metadata"]["annotations"].remove_field(SUCCESSOR_OF);
                });
                context.modify(&PODS, key, |pod| pods::set_terminated(pod, true, &now));
                context.delete(&PODS, pod);
            }
            Some(_) => {}
        }
    }

    /// Deletes `pod` once all other pods of its owner are Ready.
    fn restart(&mut self, key: &Key, pod: &Object, context: &mut Context) {
        if !self.has_elapsed(key, pod, context) {
            return;
        }
        let others = context.index.pods_of(controller_uid(pod)).filter(|other| uid(other) != uid(pod));
        if others.into_iter().all(|other| is_ready(other) && is_active(other)) {
            context.delete(&PODS, pod);
        } else {
            context.enqueue_after(key.clone(), POLL_INTERVAL);
        }
    }
}

/// Builds a replacement for `pod`. Like KubeVirt, it uses anti-affinity to the old pod's labels to avoid that
/// pod's node.
fn build_successor(pod: &Value) -> Value {
    let base = name(pod).rsplit_once('-').map_or(name(pod), |(base, _)| base);
    let mut metadata = json!({
        "generateName": format!("{base}-"), "namespace": pod["metadata"]["namespace"],
        "labels": pod["metadata"]["labels"], "annotations": pod["metadata"]["annotations"],
    });
    if !pod["metadata"]["ownerReferences"].is_null() {
        metadata["ownerReferences"] = pod["metadata"]["ownerReferences"].clone();
    }

    if let Some(annotations) = metadata["annotations"].as_object_mut() {
        annotations.remove(MOVE);
        annotations.remove(MOVE_DURATION);
        annotations.insert(SUCCESSOR_OF.to_owned(), name(pod).into());
    }

    let mut spec = pod["spec"].clone();
    spec.remove_field("nodeName");
    spec["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!([{
        "labelSelector": { "matchLabels": pod["metadata"]["labels"] }, "topologyKey": "kubernetes.io/hostname",
    }]);
    json!({ "metadata": metadata, "spec": spec, "status": { "phase": "Pending", "qosClass": "BestEffort" } })
}
