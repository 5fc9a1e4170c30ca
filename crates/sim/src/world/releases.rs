//! Simulated operators that, like Longhorn, protect a pod with a PDB until it is safe to evict. They delete
//! the PDB while the pod's node is cordoned and recreate it once the node is schedulable.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::context::Context;
use super::nodes::affects_scheduling;
use super::read::{Key, annotation, is_active, node_of};
use super::select::{labels, matches};
use super::{Change, Controller};
use crate::ChangeKind;
use crate::scenario::Release;
use crate::store::resources::{NODES, POD_DISRUPTION_BUDGETS, PODS, VOLUME_ATTACHMENTS};

/// The annotation on a PDB that its operator deletes on cordon. Its value names the `Release` condition.
pub const RELEASE: &str = "sim.pitstop.dev/release";

/// The controller for these operators. Its work queue keys identify PDBs.
#[derive(Default)]
pub struct Releases {
    /// The manifest of each managed PDB, kept even while the PDB is deleted.
    budgets: BTreeMap<Key, Value>,
}

impl Controller for Releases {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == POD_DISRUPTION_BUDGETS && !annotation(&change.object, RELEASE).is_empty() {
            let key = Key::of(&change.object);
            if change.kind != ChangeKind::Deleted {
                let metadata = &change.object["metadata"];
                let manifest = json!({
                    "metadata": { "name": key.name, "namespace": key.namespace, "annotations": metadata["annotations"] },
                    "spec": change.object["spec"],
                });
                self.budgets.insert(key.clone(), manifest);
            }
            context.enqueue(key);
        }

        let is_relevant = [&PODS, &VOLUME_ATTACHMENTS].contains(&change.resource)
            || (*change.resource == NODES && affects_scheduling(change));
        if is_relevant {
            for key in self.budgets.keys() {
                context.enqueue(key.clone());
            }
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(budget) = self.budgets.get(key).filter(|_| !context.is_settling()) else { return };
        let selector = &budget["spec"]["selector"];
        let pods = context.index.pods_in(&key.namespace).filter(|pod| is_active(pod));
        let nodes: Vec<String> =
            pods.filter(|pod| matches(selector, labels(pod))).map(|pod| node_of(pod).to_owned()).collect();

        let waits_for_volumes = annotation(budget, RELEASE) == Release::Detached.as_str();
        let is_releasable = |node: &String| {
            let cached = context.index.node_cache.nodes().get(node);
            let is_cordoned = cached.is_none_or(|node| node["spec"]["unschedulable"] == true);
            let has_volumes = context.index.attached_to(node).is_some_and(|volumes| !volumes.is_empty());
            is_cordoned && !(waits_for_volumes && has_volumes)
        };

        let is_released = nodes.iter().all(is_releasable);
        let existing = context.get(&POD_DISRUPTION_BUDGETS, key);
        if is_released && existing.is_some() {
            context.store.remove(&POD_DISRUPTION_BUDGETS, &key.namespace, &key.name);
        } else if !is_released && existing.is_none() {
            context.create(&POD_DISRUPTION_BUDGETS, budget.clone());
        }
    }
}
