//! Custom resources in a scenario, such as Longhorn nodes or a scalable broker pool.

use std::collections::BTreeMap;

use serde::Deserialize;
use serde_json::{Value, json};

use super::build::{custom_object_uid, ensure_namespace};
use crate::store::kinds::build_crd;
use crate::store::resources::CUSTOM_RESOURCE_DEFINITIONS;
use crate::world::context::Context;

/// A custom resource. Its CustomResourceDefinition is installed if it is missing.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct CustomObject {
    /// The API version and kind, as `GROUP/VERSION KIND`.
    pub kind: String,
    /// The resource name in URLs. Defaults to the lowercase kind followed by `s`.
    pub plural: Option<String>,
    /// The object's namespace. If absent, the kind is cluster-scoped.
    pub namespace: Option<String>,
    pub name: String,
    /// Whether the kind has a scale subresource, backed by `spec.replicas` and `status.replicas`.
    pub scale: bool,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The desired state for the object's operator.
    pub spec: Value,
    pub status: Value,
}

impl CustomObject {
    /// Returns an error message if the name is empty or the kind is malformed.
    pub fn validate(&self) -> Result<(), String> {
        if self.name.is_empty() || build_crd(&self.kind, None, true, false).is_none() {
            return Err(format!(
                "object {:?} requires a name and a kind in the form GROUP/VERSION KIND",
                self.name
            ));
        }
        Ok(())
    }
}

/// Creates a custom object, along with its definition and namespace if they are missing.
pub fn create_object(context: &Context, object: &CustomObject) {
    let plural = object.plural.as_deref();
    let Some(crd) = build_crd(&object.kind, plural, object.namespace.is_some(), object.scale) else {
        return;
    };

    // Another object of this kind may already have installed the definition.
    context.create(&CUSTOM_RESOURCE_DEFINITIONS, crd);
    let (api_version, kind) = object.kind.split_once(' ').unwrap_or_default();
    let Some(resource) = context.store.kinds().find_kind(api_version, kind) else { return };

    let mut manifest = json!({
        "metadata": { "name": object.name, "uid": custom_object_uid(&object.name), "labels": object.labels,
                      "annotations": object.annotations },
        "spec": object.spec, "status": object.status,
    });
    if let Some(namespace) = &object.namespace {
        ensure_namespace(context, namespace);
        manifest["metadata"]["namespace"] = namespace.clone().into();
    }
    context.create(resource, manifest);
}
