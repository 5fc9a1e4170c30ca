//! A stand-in for operators that are known only by their pods. Recreates each deleted pod under the same
//! name.

use serde_json::{Value, json};

use super::context::Context;
use super::read::{Key, annotation, is_terminal, node_of};
use super::{Change, Controller, pods};
use crate::store::resources::PODS;
use crate::{ChangeKind, JsonExt};

/// The annotation that marks a pod as managed by such an operator.
pub const OPERATED: &str = "sim.pitstop.dev/operated";

/// Returns whether a workload is only a stand-in for one that was not captured, which its controller must
/// ignore.
pub fn is_stand_in(owner: &Value) -> bool {
    annotation(owner, OPERATED) == "true"
}

/// The controller that recreates operator-managed pods. Its work queue keys identify pods.
#[derive(Default)]
pub struct Operated {
    /// The replacements for deleted pods that have yet to be created.
    replacements: std::collections::HashMap<Key, Value>,
}

impl Controller for Operated {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        let pod = &change.object;
        if *change.resource == PODS
            && change.kind == ChangeKind::Deleted
            && annotation(pod, OPERATED) == "true"
            && !node_of(pod).is_empty()
            && !is_terminal(pod)
        {
            self.replacements.insert(Key::of(pod), build_replacement(pod));
            context.enqueue(Key::of(pod));
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let Some(mut pod) = self.replacements.remove(key) else { return };
        if context.get(&PODS, key).is_none() {
            pods::apply_defaults(context, &mut pod["spec"]);
            context.create_pod(pod);
        }
    }
}

fn build_replacement(pod: &Value) -> Value {
    let metadata = &pod["metadata"];
    let mut spec = pod["spec"].clone();
    spec.remove_field("nodeName");
    json!({
        "metadata": {
            "name": metadata["name"], "namespace": metadata["namespace"], "labels": metadata["labels"],
            "annotations": metadata["annotations"], "ownerReferences": metadata["ownerReferences"],
        },
        "spec": spec, "status": { "phase": "Pending" },
    })
}
