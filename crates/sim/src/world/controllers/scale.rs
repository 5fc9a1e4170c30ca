//! Finds the desired replica count of the controllers that own a set of pods, in the same order as the
//! disruption controller.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use crate::Object;
use crate::store::resources::{DEPLOYMENTS, REPLICA_SETS, Resource};
use crate::world::context::Context;
use crate::world::read::{Key, controller_of, name, namespace, replicas, text, uid};

/// Looks up the owners of pods.
pub trait OwnerLookup {
    /// Returns the resource registered for `api_version` and `kind`.
    fn find_resource(&self, api_version: &str, kind: &str) -> Option<&'static Resource>;
    /// Returns the owner object stored under `key`.
    fn find_owner(&self, resource: &'static Resource, key: &Key) -> Option<Object>;
}

impl OwnerLookup for Context {
    fn find_resource(&self, api_version: &str, kind: &str) -> Option<&'static Resource> {
        self.store.kinds().find_kind(api_version, kind)
    }

    fn find_owner(&self, resource: &'static Resource, key: &Key) -> Option<Object> {
        self.get(resource, key)
    }
}

/// Returns the sum of `spec.replicas` over the pods' distinct controllers, and the names of the pods that
/// have no controller. Fails if a controller is missing or has no scale subresource.
pub fn expected_scale(lookup: &impl OwnerLookup, pods: &[Object]) -> Result<(i64, Vec<String>), String> {
    let mut unmanaged = Vec::new();
    let mut scale_by_uid: BTreeMap<String, i64> = BTreeMap::new();
    let mut visited = BTreeSet::new();
    for pod in pods {
        let Some(owner) = controller_of(pod) else {
            unmanaged.push(name(pod).to_owned());
            continue;
        };
        if !visited.insert(text(owner, "/uid").to_owned()) {
            continue;
        }
        let (uid, scale) = find_scale(lookup, owner, namespace(pod))?
            .ok_or_else(|| format!("found no controllers for pod {:?}", name(pod)))?;
        scale_by_uid.insert(uid, scale);
    }
    Ok((scale_by_uid.values().sum(), unmanaged))
}

/// Returns the UID and replica count of `owner`, or of its Deployment if it is a managed ReplicaSet. Returns
/// `None` if the owner no longer exists.
fn find_scale(
    lookup: &impl OwnerLookup,
    owner: &Value,
    namespace: &str,
) -> Result<Option<(String, i64)>, String> {
    let version = text(owner, "/apiVersion");
    let kind = text(owner, "/kind");
    let Some(resource) = lookup.find_resource(version, kind) else {
        let group = version.split_once('/').map_or("", |(group, _)| group);
        let version = version.rsplit('/').next().unwrap_or_default();
        return Err(format!("no matches for kind {kind:?} in group {group:?} and version {version:?}"));
    };

    let owner_namespace = if resource.namespaced { namespace } else { "" };
    let found = lookup
        .find_owner(resource, &Key::new(owner_namespace, text(owner, "/name")))
        .filter(|object| uid(object) == text(owner, "/uid"));
    if !resource.scale {
        return Err(format!("{} does not implement the scale subresource", resource.qualified_name()));
    }
    let Some(found) = found else { return Ok(None) };

    if *resource == REPLICA_SETS
        && let Some(parent) = controller_of(&found).filter(|parent| text(parent, "/kind") == DEPLOYMENTS.kind)
    {
        let deployment = lookup
            .find_owner(&DEPLOYMENTS, &Key::new(namespace, text(parent, "/name")))
            .filter(|deployment| uid(deployment) == text(parent, "/uid"));
        if let Some(deployment) = deployment {
            return Ok(Some((uid(&deployment).to_owned(), replicas(&deployment))));
        }
    }
    Ok(Some((uid(&found).to_owned(), replicas(&found))))
}
