//! Settings for how hosts are reached.

use crate::backend::host::Via;
use crate::backend::kube::HostPodOptions;
use crate::engine::setup::hosts::HostAccess;
use serde::{Deserialize, Deserializer, de};

/// How hosts are reached (`[cluster.X.hosts]`).
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct HostsConfig {
    pub access: Via,
    /// The image of host pods and of the console's shell.
    #[serde(deserialize_with = "pinned_image")]
    pub image: String,
    /// The namespace of host pods. Defaults to that of the maintenance lock.
    #[serde(deserialize_with = "namespace_name")]
    pub namespace: Option<String>,
}

impl Default for HostsConfig {
    fn default() -> Self {
        Self { access: Via::default(), image: HostPodOptions::default().image, namespace: None }
    }
}

impl HostsConfig {
    /// Returns the engine's settings.
    pub fn host_access(&self, maintenance_namespace: &str) -> HostAccess {
        let namespace = self.namespace.as_deref().unwrap_or(maintenance_namespace).to_owned();
        HostAccess {
            via: self.access,
            is_forced: false,
            pod: HostPodOptions { image: self.image.clone(), namespace },
        }
    }
}

/// Returns whether an image reference has a digest, or a tag other than `latest`.
fn is_pinned(image: &str) -> bool {
    let version = image.rsplit('/').next().and_then(|name| name.rsplit_once(':'));
    !image.contains(char::is_whitespace)
        && version.is_some_and(|(_, version)| !matches!(version, "" | "latest"))
}

fn pinned_image<'de, D: Deserializer<'de>>(deserializer: D) -> Result<String, D::Error> {
    let image = String::deserialize(deserializer)?;
    if is_pinned(&image) {
        return Ok(image);
    }
    Err(de::Error::custom(
        "this image runs as root on the nodes, so specify a version tag or a digest, such as busybox:1.37.0",
    ))
}

fn namespace_name<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<String>, D::Error> {
    let name = String::deserialize(deserializer)?;
    let is_valid = !name.is_empty() && name.chars().all(|ch| matches!(ch, 'a'..='z' | '0'..='9' | '-'));
    if is_valid {
        Ok(Some(name))
    } else {
        Err(de::Error::custom(format!("{name:?} is not a valid namespace name")))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn images_need_a_tag_or_a_digest() {
        for image in [&HostsConfig::default().image, "registry:5000/busybox:1.37", "busybox@sha256:ab12"] {
            assert!(is_pinned(image), "{image}");
        }
        for image in ["", "busybox", "busybox:", "busybox:latest", "registry:5000/busybox", "busy box:1"] {
            assert!(!is_pinned(image), "{image}");
        }
    }
}
