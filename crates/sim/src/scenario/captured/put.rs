//! Adds the objects of a captured cluster to a store.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use serde_json::{Value, json};

use super::{Capture, name_owners, node, pod, uid, uid_of};
use crate::machine::Machine;
use crate::scenario::build::put_namespace;
use crate::scenario::system;
use crate::store::kinds::definition;
use crate::store::resources::{
    CUSTOM_RESOURCE_DEFINITIONS, DAEMON_SETS, NAMESPACES, NODES, PODS, STATEFUL_SETS,
};
use crate::world::context::Context;
use crate::world::operated::OPERATED;
use crate::world::read::{Key, int, is_deleting, items, name, text};
use crate::world::{daemonset, statefulset};

/// The label that identifies the revision of a StatefulSet's or DaemonSet's pod.
const REVISION: &str = "controller-revision-hash";

/// Creates all captured objects except the static pods, which the simulated kubelets create.
pub fn put(context: &Context, capture: &Capture) {
    system::put_bare(context);
    for namespace in capture.objects.iter().map(|object| text(object, "/metadata/namespace")) {
        if !namespace.is_empty() {
            put_namespace(context, namespace);
        }
    }
    for object in &capture.objects {
        put_object(context, object.clone());
    }
    let operated = put_operators(context, capture);
    let newest = newest(capture);
    let mut on_nodes: HashMap<&str, usize> = HashMap::new();
    for pods in &capture.pods {
        put_namespace(context, text(&pods.metadata, "/namespace"));
        let mut metadata = pods.metadata.clone();
        if operated.contains(&owner(&metadata)) {
            metadata["annotations"][OPERATED] = "true".into();
        }
        renew_revision(context, &mut metadata, &newest);
        name_owners(&mut metadata, text(&pods.metadata, "/namespace"));
        let spec = spec(context, &metadata, &capture.specs[pods.spec]);
        // A running kubelet creates its static pods itself.
        let is_brought = pod::is_of_kubeadm(pods);
        for one in pods
            .each
            .iter()
            .filter(|one| !(is_brought && context.machines.get(&one.1).is_some_and(Machine::is_on)))
        {
            let count = on_nodes.entry(&one.1).or_default();
            *count += 1;
            let object = pod::object(context, &metadata, &spec, one, *count, capture);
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

fn put_object(context: &Context, mut object: Value) {
    let kind = text(&object, "/kind").to_owned();
    let Some(resource) = context.store.kinds().find_kind(text(&object, "/apiVersion"), &kind) else { return };
    object["metadata"]["uid"] = uid_of(&object).into();
    if *resource == NAMESPACES
        && let Some(metadata) = object["metadata"].as_object_mut()
    {
        metadata.remove("deletionTimestamp");
    }
    let namespace = text(&object, "/metadata/namespace").to_owned();
    name_owners(&mut object["metadata"], &namespace);
    if *resource == NODES {
        let place = context.places.get(name(&object)).copied().unwrap_or_default();
        let Some(machine) = context.machines.get(name(&object)) else { return };
        object = node::object(object, machine, place);
    }
    context.create(resource, object);
}

/// Returns the spec for a group of pods. DaemonSet pods get the tolerations that their controller adds.
fn spec(context: &Context, metadata: &Value, written: &Value) -> Value {
    let (kind, namespace, name) = owner(metadata);
    let mut spec = written.clone();
    if kind == "DaemonSet"
        && let Some(set) = context.get(&DAEMON_SETS, &Key::new(&namespace, &name))
    {
        spec["tolerations"] = daemonset::spec(&set)["tolerations"].take();
    }
    spec
}

/// An owner's kind, namespace and name.
type Owner = (String, String, String);

fn owner(metadata: &Value) -> Owner {
    let of = |pointer: &str| text(metadata, pointer).to_owned();
    (of("/ownerReferences/0/kind"), of("/namespace"), of("/ownerReferences/0/name"))
}

/// Returns the owners that no simulated controller manages, because they belong to an operator or were not captured.
/// Creates a custom object for each operator's owner, with the replica count that PDBs need.
fn put_operators(context: &Context, capture: &Capture) -> BTreeSet<Owner> {
    let mut found: BTreeMap<Owner, (&str, usize)> = BTreeMap::new();
    for pods in &capture.pods {
        let (kind, namespace, name) = owner(&pods.metadata);
        let version = text(&pods.metadata, "/ownerReferences/0/apiVersion");
        let acts = matches!(kind.as_str(), "ReplicaSet" | "StatefulSet" | "DaemonSet" | "Job");
        let is_there = || {
            let resource = context.store.kinds().find_kind(version, &kind);
            resource.is_some_and(|resource| context.get(resource, &Key::new(&namespace, &name)).is_some())
        };
        if !kind.is_empty() && kind != "Node" && !(acts && is_there()) {
            found.entry((kind, namespace, name)).or_insert((version, 0)).1 += pods.each.len();
        }
    }
    for ((kind, namespace, name), (version, count)) in &found {
        if context.store.kinds().find_kind(version, kind).is_none()
            && let Some(defined) = definition(&format!("{version} {kind}"), None, true, true)
        {
            context.create(&CUSTOM_RESOURCE_DEFINITIONS, defined);
        }
        if let Some(resource) = context.store.kinds().find_kind(version, kind).filter(|kind| kind.is_custom())
        {
            let object = json!({
                "metadata": { "name": name, "namespace": namespace, "uid": uid(kind, namespace, name) },
                "spec": { "replicas": count }, "status": { "replicas": count },
            });
            context.create(resource, object);
        }
    }
    found.into_keys().collect()
}

/// Relabels pods of the newest revision with the simulated controller's revision hash. Pods of older revisions stay
/// outdated.
fn renew_revision(context: &Context, metadata: &mut Value, newest: &BTreeMap<Owner, String>) {
    let owner = owner(metadata);
    let key = Key::new(&owner.1, &owner.2);
    let revision = match owner.0.as_str() {
        "StatefulSet" => context.get(&STATEFUL_SETS, &key).map(|set| statefulset::revision(&set)),
        "DaemonSet" => context.get(&DAEMON_SETS, &key).map(|set| daemonset::revision(&set)),
        _ => None,
    };
    if let Some(revision) = revision
        && newest.get(&owner).is_some_and(|newest| metadata["labels"][REVISION] == newest.as_str())
    {
        metadata["labels"][REVISION] = revision.into();
    }
}

/// Returns the target revision of each set: the one in its status, or else the most common one among its pods.
fn newest(capture: &Capture) -> BTreeMap<Owner, String> {
    let mut counts: BTreeMap<Owner, BTreeMap<&str, usize>> = BTreeMap::new();
    for pods in &capture.pods {
        if let Some(revision) = pods.metadata["labels"][REVISION].as_str() {
            *counts.entry(owner(&pods.metadata)).or_default().entry(revision).or_default() += pods.each.len();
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
        let named = text(set, "/status/updateRevision");
        if !named.is_empty() {
            newest.insert(("StatefulSet".to_owned(), key.namespace, key.name), named.to_owned());
        }
    }
    newest
}

/// Copies the captured restart counts to the control plane's static pods. Call it after the kubelets have created them.
pub fn finish(context: &Context, capture: &Capture) {
    for pods in capture.pods.iter().filter(|pods| pod::is_of_kubeadm(pods)) {
        for one in &pods.each {
            let Some(unusual) = &one.3 else { continue };
            let before = &items(&unusual.status, "/containerStatuses").first().cloned().unwrap_or_default();
            let Some(count) = int(before, "/restartCount") else { continue };
            context.modify(&PODS, &Key::new("kube-system", &one.0), |pod| {
                for status in pod["status"]["containerStatuses"].as_array_mut().into_iter().flatten() {
                    status["restartCount"] = count.into();
                    status["lastState"] = before["lastState"].clone();
                }
            });
        }
    }
}
