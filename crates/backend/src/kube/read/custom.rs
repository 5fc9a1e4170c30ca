//! Finds custom resources through API discovery.

use super::owners::object_path;
use crate::kube::Cluster;
use crate::kube::client::request::path;
use crate::{Error, Result};
use pitstop_domain::cluster::temporary_change::ObjectKey;
use serde::Deserialize;

/// The discovery document of an API group version.
#[derive(Default, Deserialize)]
#[serde(default)]
struct ResourceList {
    resources: Vec<ApiResource>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct ApiResource {
    name: String,
    kind: String,
    namespaced: bool,
}

/// Where the API serves a custom resource.
pub(super) struct CustomLocation {
    pub(in crate::kube) url: String,
    pub(super) has_scale: bool,
}

impl Cluster {
    /// Returns `None` if the kind is not served, or a name is not a valid path segment.
    pub(super) async fn locate_custom(
        &self,
        api_version: &str,
        kind: &str,
        namespace: &str,
        name: &str,
    ) -> Result<Option<CustomLocation>> {
        let Some((group, version)) = api_version.split_once('/') else { return Ok(None) };
        if [group, version, namespace, name].iter().any(|part| part.starts_with('.')) {
            return Ok(None);
        }

        let root = path(&["apis", group, version]);
        let ResourceList { resources } = self.get("discover API", api_version, root.clone()).await?;
        let is_kind = |resource: &&ApiResource| resource.kind == kind && !resource.name.contains('/');
        let Some(resource) = resources.iter().find(is_kind) else { return Ok(None) };
        let scope = if resource.namespaced { path(&["namespaces", namespace]) } else { String::new() };
        Ok(Some(CustomLocation {
            url: format!("{root}{scope}{}", path(&[&resource.name, name])),
            has_scale: resources
                .iter()
                .any(|other| other.name.strip_suffix("/scale") == Some(resource.name.as_str())),
        }))
    }

    /// Returns the path of a workload of any kind that has a `scale` subresource.
    pub(in crate::kube) async fn scalable_path(&self, key: &ObjectKey) -> Result<String> {
        if let Some(url) = object_path(key, &[]) {
            return Ok(url);
        }
        let found = self.locate_custom(&key.api_version, &key.kind, &key.namespace, &key.name).await?;
        let url = found.filter(|found| found.has_scale).map(|found| found.url);
        url.ok_or_else(|| Error::unexpected("scale", key, "it has no scale subresource"))
    }

    /// Returns the name of a workload's `scale` subresource in RBAC rules, such as `rollouts/scale`.
    pub async fn scale_resource(&self, key: &ObjectKey) -> Result<String> {
        let url = self.scalable_path(key).await?;
        Ok(format!("{}/scale", url.rsplit('/').nth(1).unwrap_or_default()))
    }
}
