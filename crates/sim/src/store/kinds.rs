//! The registry of a cluster's resource kinds, both built in and added by CustomResourceDefinitions.

use parking_lot::Mutex;
use serde_json::Value;

use super::meta;
use super::resources::{ALL, CUSTOM_RESOURCE_DEFINITIONS, Resource};
use crate::JsonExt;

/// The resource kinds that a cluster serves.
#[derive(Clone, Debug, Default)]
pub struct Kinds {
    custom: Vec<&'static Resource>,
}

impl Kinds {
    /// Returns all kinds in discovery order, built-in ones first.
    pub fn all(&self) -> impl Iterator<Item = &'static Resource> + '_ {
        ALL.iter().chain(&self.custom).copied()
    }

    /// Finds a kind by the group, version and plural name in a URL.
    pub fn find(&self, group: &str, version: &str, plural: &str) -> Option<&'static Resource> {
        self.all().find(|r| r.group == group && r.version == version && r.plural == plural)
    }

    /// Finds a kind by the `apiVersion` and `kind` of an object or reference.
    pub fn find_kind(&self, api_version: &str, kind: &str) -> Option<&'static Resource> {
        self.all().find(|r| r.kind == kind && r.api_version() == api_version)
    }

    /// Registers the kind that a CRD defines, replacing any previous definition.
    pub(super) fn register(&mut self, definition: &Value) {
        self.unregister(definition);
        self.custom.extend(intern_resource(definition));
    }

    /// Unregisters and returns the kind that a CRD defines.
    pub(super) fn unregister(&mut self, definition: &Value) -> Option<&'static Resource> {
        let index = self.custom.iter().position(|r| r.qualified_name() == meta::name(definition))?;
        Some(self.custom.remove(index))
    }
}

/// Returns the resource for a CRD's storage version. Resources are leaked to get a static lifetime, and
/// interned so that each leaks only once.
fn intern_resource(definition: &Value) -> Option<&'static Resource> {
    static INTERNED: Mutex<Vec<&'static Resource>> = Mutex::new(Vec::new());

    let (spec, names) = (&definition["spec"], &definition["spec"]["names"]);
    let version = spec["versions"].as_array()?.iter().find(|version| version["storage"] == true)?;
    let text = |value: &Value| value.text().to_owned();
    let list = |value: &Value| value.items().iter().map(text).collect::<Vec<String>>();
    let group = text(&spec["group"]);
    let plural = text(&names["plural"]);
    let kind = text(&names["kind"]);
    let version_name = text(&version["name"]);

    let has = |subresource: &str| !version["subresources"][subresource].is_null();
    let status = has("status");
    let scale = has("scale");
    let namespaced = spec["scope"] == "Namespaced";

    let mut interned = INTERNED.lock();
    let is_same = |r: &&&'static Resource| {
        (r.group, r.version, r.plural, r.kind) == (&*group, &*version_name, &*plural, &*kind)
            && (r.status, r.scale, r.namespaced) == (status, scale, namespaced)
    };
    if let Some(existing) = interned.iter().find(is_same) {
        return Some(existing);
    }

    let leak = |text: String| &*Box::leak(text.into_boxed_str());
    let leak_all = |all: Vec<String>| &*Box::leak(all.into_iter().map(leak).collect::<Box<[&str]>>());
    let resource = Resource {
        singular: leak(names["singular"].as_str().map_or_else(|| kind.to_lowercase(), str::to_owned)),
        short_names: leak_all(list(&names["shortNames"])),
        categories: leak_all(list(&names["categories"])),
        group: leak(group),
        version: leak(version_name),
        plural: leak(plural),
        kind: leak(kind),
        namespaced,
        status,
        scale,
        generation: true,
    };

    let resource: &'static Resource = Box::leak(Box::new(resource));
    interned.push(resource);
    Some(resource)
}

/// Builds a CRD for `type_name`, given as `GROUP/VERSION KIND`. Returns `None` if that is malformed.
pub fn build_crd(type_name: &str, plural: Option<&str>, namespaced: bool, scale: bool) -> Option<Value> {
    let (api_version, kind) = type_name.split_once(' ')?;
    let (group, version) = api_version.split_once('/')?;
    let singular = kind.to_lowercase();
    let plural = plural.map_or_else(|| format!("{singular}s"), str::to_owned);

    let mut subresources = serde_json::json!({ "status": {} });
    if scale {
        subresources["scale"] = serde_json::json!({ "specReplicasPath": ".spec.replicas", "statusReplicasPath": ".status.replicas" });
    }

    Some(serde_json::json!({
        "metadata": { "name": format!("{plural}.{group}") },
        "spec": {
            "group": group, "scope": if namespaced { "Namespaced" } else { "Cluster" },
            "names": { "plural": plural, "singular": singular, "kind": kind, "listKind": format!("{kind}List") },
            "versions": [{
                "name": version, "served": true, "storage": true, "subresources": subresources,
                "schema": { "openAPIV3Schema": { "type": "object", "x-kubernetes-preserve-unknown-fields": true } },
            }],
        },
        "status": established_status(&plural, kind),
    }))
}

/// Returns the status of an established CRD.
pub fn established_status(plural: &str, kind: &str) -> Value {
    let condition =
        |kind: &str, reason: &str| serde_json::json!({ "type": kind, "status": "True", "reason": reason });
    serde_json::json!({
        "acceptedNames": { "plural": plural, "kind": kind },
        "conditions": [condition("NamesAccepted", "NoConflicts"), condition("Established", "InitialNamesAccepted")],
    })
}

/// Returns `true` if the resource is CustomResourceDefinition.
pub(super) fn is_crd(resource: &Resource) -> bool {
    *resource == CUSTOM_RESOURCE_DEFINITIONS
}
