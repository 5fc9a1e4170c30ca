//! Attaches a claim's volume to a node while any of its pods uses it, and detaches it a short time after the
//! last one is gone.

use std::collections::{BTreeSet, HashMap};

use serde_json::{Value, json};
use tokio::time::Instant;

use crate::store::resources::{PERSISTENT_VOLUME_CLAIMS, PERSISTENT_VOLUMES, PODS, VOLUME_ATTACHMENTS};
use crate::world::context::Context;
use crate::world::fit::claimed_volumes;
use crate::world::read::{Key, annotation, fingerprint, is_terminal, items, node_of, text};
use crate::world::{Change, Controller};

/// The CSI driver of simulated volumes.
pub const DRIVER: &str = "csi.sim.pitstop.dev";

/// The attach/detach controller. Its work keys are node names.
#[derive(Default)]
pub struct Attachments {
    unused_since: HashMap<String, Instant>,
}

impl Controller for Attachments {
    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == PODS && has_claims(&change.object) && !node_of(&change.object).is_empty() {
            context.enqueue(Key::cluster(node_of(&change.object)));
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        let desired = volumes_in_use(context, &key.name);
        let present = context.index.attached_to(&key.name).cloned().unwrap_or_default();
        for volume in desired.difference(&present) {
            attach(context, &key.name, volume);
        }

        for volume in present.difference(&desired) {
            let attachment = attachment_name(&key.name, volume);
            let since = self.unused_since.entry(attachment.clone());
            let detach_at = *since.or_insert_with(|| context.deadline_after(context.timings.detach));
            if context.is_due(key, detach_at) {
                self.unused_since.remove(&attachment);
                context.store.remove(&VOLUME_ATTACHMENTS, "", &attachment);
            }
        }

        for volume in &desired {
            self.unused_since.remove(&attachment_name(&key.name, volume));
        }
    }
}

fn has_claims(pod: &Value) -> bool {
    items(pod, "/spec/volumes").iter().any(|volume| volume["persistentVolumeClaim"].is_object())
}

/// Returns the volumes that a node's non-terminal pods use.
fn volumes_in_use(context: &Context, node: &str) -> BTreeSet<String> {
    let running = context.index.pods_on(node).filter(|pod| !is_terminal(pod));
    running
        .filter(|pod| blocked_claim(context, pod).is_none())
        .flat_map(|pod| claimed_volumes(pod, context))
        .collect()
}

/// Returns a `ReadWriteOnce` volume of a pending pod that a pod on another node is using, and the name of
/// that pod.
pub fn blocked_claim(context: &Context, pod: &Value) -> Option<(String, String)> {
    fn claims(pod: &Value) -> impl Iterator<Item = &str> {
        items(pod, "/spec/volumes")
            .iter()
            .filter_map(|volume| volume["persistentVolumeClaim"]["claimName"].as_str())
    }

    let namespace = text(pod, "/metadata/namespace");
    claims(pod).filter(|_| pod["status"]["phase"] != "Running").find_map(|name| {
        let claim = context.get(&PERSISTENT_VOLUME_CLAIMS, &Key::new(namespace, name))?;
        let [mode] = items(&claim, "/spec/accessModes") else { return None };
        if mode != "ReadWriteOnce" && mode != "ReadWriteOncePod" {
            return None;
        }

        let volume = context.get(&PERSISTENT_VOLUMES, &Key::cluster(text(&claim, "/spec/volumeName")));
        if volume.is_some_and(|volume| volume["spec"]["hostPath"].is_object()) {
            return None;
        }

        let mut others = context
            .index
            .pods_in(namespace)
            .filter(|other| other["status"]["phase"] == "Running" && node_of(other) != node_of(pod));
        let holder = others.find(|other| claims(other).any(|own| own == name))?;
        Some((text(&claim, "/spec/volumeName").to_owned(), text(holder, "/metadata/name").to_owned()))
    })
}

fn attachment_name(node: &str, volume: &str) -> String {
    let id = format!("{DRIVER}/{volume}/{node}");
    let parts: Vec<String> = (0..8).map(|n| format!("{:08x}", fingerprint(&format!("{n}{id}")))).collect();
    format!("csi-{}", parts.concat())
}

fn attach(context: &Context, node: &str, volume: &str) {
    let attachment = json!({
        "metadata": { "name": attachment_name(node, volume) },
        "spec": { "attacher": DRIVER, "nodeName": node, "source": { "persistentVolumeName": volume } },
        "status": { "attached": true },
    });
    context.create(&VOLUME_ATTACHMENTS, attachment);
}

/// The annotation on pods whose volumes are local to the node where they first start.
pub const LOCAL_VOLUME_ANNOTATION: &str = "sim.pitstop.dev/local";

/// Creates local PersistentVolumes on `node` for the claims of a pod that is annotated to use them.
pub fn provision_local_volumes(context: &Context, pod: &Value, node: &str) {
    if annotation(pod, LOCAL_VOLUME_ANNOTATION) != "true" {
        return;
    }

    for volume in items(pod, "/spec/volumes") {
        let name = text(volume, "/persistentVolumeClaim/claimName");
        let key = Key::new(text(pod, "/metadata/namespace"), name);
        let Some(claim) = context.get(&PERSISTENT_VOLUME_CLAIMS, &key) else { continue };

        // An existing volume stays on its original node.
        context.create(&PERSISTENT_VOLUMES, json!({
            "metadata": { "name": claim["spec"]["volumeName"] },
            "spec": {
                "accessModes": ["ReadWriteOnce"], "persistentVolumeReclaimPolicy": "Delete",
                "storageClassName": claim["spec"]["storageClassName"], "capacity": claim["status"]["capacity"],
                "claimRef": { "apiVersion": "v1", "kind": "PersistentVolumeClaim", "namespace": key.namespace,
                              "name": key.name, "uid": claim["metadata"]["uid"] },
                "local": { "path": format!("/var/lib/volumes/{name}") },
                "nodeAffinity": { "required": { "nodeSelectorTerms": [{ "matchExpressions": [
                    { "key": "kubernetes.io/hostname", "operator": "In", "values": [node] } ] }] } },
            },
            "status": { "phase": "Bound" },
        }));
    }
}

/// Builds a PersistentVolumeClaim that is already bound.
pub fn bound_claim(namespace: &str, name: &str, spec: &Value) -> Value {
    let volume = format!("pvc-{:08x}-{:08x}", fingerprint(namespace), fingerprint(name));
    let mut spec = if spec.is_object() { spec.clone() } else { json!({}) };
    spec["volumeName"] = volume.into();
    if spec["storageClassName"].is_null() {
        spec["storageClassName"] = "standard".into();
    }
    let size = spec["resources"]["requests"]["storage"].clone();
    json!({
        "metadata": { "name": name, "namespace": namespace }, "spec": spec,
        "status": { "phase": "Bound", "capacity": { "storage": size }, "accessModes": ["ReadWriteOnce"] },
    })
}
