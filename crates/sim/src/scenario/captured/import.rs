//! Adds the objects of a captured cluster to a store.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Value, json};

use super::{Capture, derive_uid, node, object_uid, omitted, pod, set_owner_uids};
use crate::scenario::build::ensure_namespace;
use crate::scenario::system;
use crate::store::kinds::build_crd;
use crate::store::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, DAEMON_SETS, NAMESPACES, NODES, PODS, STATEFUL_SETS,
};
use crate::world::context::Context;
use crate::world::controllers::{daemonset, statefulset};
use crate::world::operated::OPERATED;
use crate::world::read::{Key, int, is_deleting, name, text};
use crate::{JsonExt, Machine, Resource};

/// The label that identifies the revision of a StatefulSet's or DaemonSet's pod.
const REVISION_LABEL: &str = "controller-revision-hash";

/// Creates all captured objects except the static pods, which the simulated kubelets create.
pub fn create_objects(context: &Context, capture: &Capture) {
    system::create_base_objects(context);
    for namespace in capture.objects.iter().map(|object| text(object, "/metadata/namespace")) {
        if !namespace.is_empty() {
            ensure_namespace(context, namespace);
        }
    }
    for object in &capture.objects {
        create_object(context, object.clone());
    }
    omitted::create_stand_ins(context, capture);

    let operated = create_operator_owners(context, capture);
    let newest = newest_revisions(capture);
    let mut pods_per_node: HashMap<&str, usize> = HashMap::new();
    for pods in &capture.pods {
        ensure_namespace(context, text(&pods.metadata, "/namespace"));
        let mut metadata = pods.metadata.clone();
        if operated.contains(&first_owner(&metadata)) {
            metadata["annotations"][OPERATED] = "true".into();
        }
        relabel_current_revision(context, &mut metadata, &newest);
        set_owner_uids(&mut metadata, text(&pods.metadata, "/namespace"));

        let spec = resolve_pod_spec(context, &metadata, &capture.specs[pods.spec]);
        // A running kubelet creates its static pods itself.
        let is_static = pod::is_kubeadm_static(pods);
        let is_on = |node: &String| context.machines.get(node).is_some_and(Machine::is_on);
        for captured in pods.each.iter().filter(|captured| !(is_static && is_on(&captured.1))) {
            let count = pods_per_node.entry(&captured.1).or_default();
            *count += 1;
            let object = pod::build_pod(context, &metadata, &spec, captured, *count, capture);
            context.create(&PODS, object);
        }
    }

    for namespace in capture.of_kind("Namespace").filter(|namespace| is_deleting(namespace)) {
        // Mark the namespace last, because nothing can be created in it afterwards.
        context.modify(&NAMESPACES, &Key::of(namespace), |object| {
            object["metadata"]["deletionTimestamp"] = namespace["metadata"]["deletionTimestamp"].clone();
            object["status"]["phase"] = "Terminating".into();
        });
    }
}

fn create_object(context: &Context, mut object: Value) {
    let kind = text(&object, "/kind").to_owned();
    let Some(resource) = context.store.kinds().find_kind(text(&object, "/apiVersion"), &kind) else { return };
    object["metadata"]["uid"] = object_uid(&object).into();
    if *resource == NAMESPACES {
        object["metadata"].remove_field("deletionTimestamp");
    }

    let namespace = text(&object, "/metadata/namespace").to_owned();
    set_owner_uids(&mut object["metadata"], &namespace);
    if *resource == NODES {
        let index = context.node_indexes.get(name(&object)).copied().unwrap_or_default();
        let Some(machine) = context.machines.get(name(&object)) else { return };
        object = node::adapt_node(object, machine, index);
    }
    context.create(resource, object);
}

/// Returns the spec for a group of pods. DaemonSet pods get the tolerations that their controller adds.
fn resolve_pod_spec(context: &Context, metadata: &Value, stored_spec: &Value) -> Value {
    let (kind, namespace, name) = first_owner(metadata);
    let mut spec = stored_spec.clone();
    if kind == "DaemonSet"
        && let Some(set) = context.get(&DAEMON_SETS, &Key::new(&namespace, &name))
    {
        spec["tolerations"] = daemonset::pod_spec(&set)["tolerations"].take();
    }
    spec
}

/// An owner's kind, namespace and name.
type Owner = (String, String, String);

fn first_owner(metadata: &Value) -> Owner {
    let field = |pointer: &str| text(metadata, pointer).to_owned();
    (field("/ownerReferences/0/kind"), field("/namespace"), field("/ownerReferences/0/name"))
}

/// Returns the owners that no simulated controller manages, because they belong to an operator or were not
/// captured. Creates a stand-in for each, with the replica count that PDBs need.
fn create_operator_owners(context: &Context, capture: &Capture) -> BTreeSet<Owner> {
    let mut owners: BTreeMap<Owner, (&str, usize)> = BTreeMap::new();
    for pods in &capture.pods {
        let (kind, namespace, name) = first_owner(&pods.metadata);
        let version = text(&pods.metadata, "/ownerReferences/0/apiVersion");
        let has_controller = matches!(kind.as_str(), "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job");
        let exists = || {
            let resource = context.store.kinds().find_kind(version, &kind);
            resource.is_some_and(|resource| context.get(resource, &Key::new(&namespace, &name)).is_some())
        };
        if !kind.is_empty() && kind != "Node" && !(has_controller && exists()) {
            owners.entry((kind, namespace, name)).or_insert((version, 0)).1 += pods.each.len();
        }
    }

    let needs_stand_in = |resource: &&Resource| {
        resource.is_custom()
            || matches!(resource.kind, "ReplicaSet" | "StatefulSet" | "Job" | "ReplicationController")
    };

    for ((kind, namespace, name), (version, count)) in &owners {
        if context.store.kinds().find_kind(version, kind).is_none()
            && let Some(crd) = build_crd(&format!("{version} {kind}"), None, true, true)
        {
            context.create(&CUSTOM_RESOURCE_DEFINITIONS, crd);
        }
        if let Some(resource) = context.store.kinds().find_kind(version, kind).filter(needs_stand_in) {
            let object = json!({
                "metadata": { "name": name, "namespace": namespace, "uid": derive_uid(kind, namespace, name), "annotations": { OPERATED: "true" } },
                "spec": { "replicas": count }, "status": { "replicas": count },
            });
            context.create(resource, object);
        }
    }
    owners.into_keys().collect()
}

/// Relabels pods of the newest revision with the simulated controller's revision hash. Pods of older
/// revisions stay outdated.
fn relabel_current_revision(context: &Context, metadata: &mut Value, newest: &BTreeMap<Owner, String>) {
    let owner = first_owner(metadata);
    let key = Key::new(&owner.1, &owner.2);
    let revision = match owner.0.as_str() {
        "StatefulSet" => context.get(&STATEFUL_SETS, &key).map(|set| statefulset::revision_name(&set)),
        "DaemonSet" => context.get(&DAEMON_SETS, &key).map(|set| daemonset::revision_hash(&set)),
        _ => None,
    };
    if let Some(revision) = revision
        && newest.get(&owner).is_some_and(|newest| metadata["labels"][REVISION_LABEL] == newest.as_str())
    {
        metadata["labels"][REVISION_LABEL] = revision.into();
    }
}

/// Returns the target revision of each set: the one in its status, or else the most common one among its
/// pods.
fn newest_revisions(capture: &Capture) -> BTreeMap<Owner, String> {
    let mut counts: BTreeMap<Owner, BTreeMap<&str, usize>> = BTreeMap::new();
    for pods in &capture.pods {
        if let Some(revision) = pods.metadata["labels"][REVISION_LABEL].as_str() {
            *counts.entry(first_owner(&pods.metadata)).or_default().entry(revision).or_default() +=
                pods.each.len();
        }
    }

    let mut newest: BTreeMap<Owner, String> = BTreeMap::new();
    for (owner, counts) in counts {
        if let Some((revision, _)) = counts.into_iter().max_by_key(|(_, count)| *count) {
            newest.insert(owner, revision.to_owned());
        }
    }

    for set in capture.of_kind("StatefulSet") {
        let key = Key::of(set);
        let update_revision = text(set, "/status/updateRevision");
        if !update_revision.is_empty() {
            newest.insert(("StatefulSet".to_owned(), key.namespace, key.name), update_revision.to_owned());
        }
    }
    newest
}

/// Copies the captured restart counts to the control plane's static pods. Call it after the kubelets have
/// created them.
pub fn restore_restart_counts(context: &Context, capture: &Capture) {
    for pods in capture.pods.iter().filter(|pods| pod::is_kubeadm_static(pods)) {
        for captured in &pods.each {
            let Some(overrides) = &captured.3 else { continue };
            let captured_status = &overrides.status["containerStatuses"][0];
            let Some(count) = int(captured_status, "/restartCount") else { continue };
            context.modify(&PODS, &Key::new("kube-system", &captured.0), |pod| {
                for status in pod["status"]["containerStatuses"].items_mut() {
                    status["restartCount"] = count.into();
                    status["lastState"] = captured_status["lastState"].clone();
                }
            });
        }
    }
}
