//! Finds a node that still has an image which cannot be pulled. Running the pod there is the way back.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, path};
use pitstop_domain::NodeName;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::detail::ContainerDetails;
use serde::Deserialize;
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// Besides the node that the application has left, only this many are read.
const MAX_NODES: &str = "100";
const PULL_FAILURES: [&str; 3] = ["ErrImagePull", "ImagePullBackOff", "ErrImageNeverPull"];

#[derive(Default, Deserialize)]
#[serde(default)]
struct NodeList {
    items: Vec<Node>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Node {
    metadata: Metadata,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    images: Vec<Image>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Image {
    #[serde(deserialize_with = "pitstop_rows::nullable")]
    names: Vec<String>,
}

impl Node {
    fn has(&self, image: &str) -> bool {
        self.status.images.iter().flat_map(|it| &it.names).any(|name| is_same_image(name, image))
    }
}

/// Compares the full name that a node lists with a pod's, which may omit Docker Hub and the tag.
fn is_same_image(listed: &str, wanted: &str) -> bool {
    let (repository, version) = match wanted.split_once('@') {
        // A digest overrides the tag.
        Some((tagged, digest)) => (split_tag(tagged).0, format!("@{digest}")),
        None => (split_tag(wanted).0, format!(":{}", split_tag(wanted).1)),
    };
    let registry = listed.strip_suffix(&version).and_then(|listed| listed.strip_suffix(repository));
    matches!(registry, Some("" | "docker.io/" | "docker.io/library/"))
}

fn split_tag(image: &str) -> (&str, &str) {
    // A colon before a slash belongs to the registry's port.
    match image.rsplit_once(':') {
        Some((repository, tag)) if !tag.contains('/') => (repository, tag),
        _ => (image, "latest"),
    }
}

impl Cluster {
    /// Names a node that lists the image which one of `containers` cannot pull.
    pub(super) async fn describe_image_copy(
        &self,
        containers: &[ContainerDetails],
        origin: Option<&NodeName>,
    ) -> Option<String> {
        let cannot_pull =
            |it: &&ContainerDetails| it.state.split(": ").any(|part| PULL_FAILURES.contains(&part));
        let image = &containers.iter().find(cannot_pull)?.image;

        let all = ApiRequest::get("list nodes", "", path(&["api", "v1", "nodes"]))
            .with_fixed_timeout(REQUEST_TIMEOUT);
        let of_origin =
            origin.map(|node| all.clone().query("fieldSelector", &format!("metadata.name={node}")));
        for request in of_origin.into_iter().chain([all.query("limit", MAX_NODES)]) {
            let nodes: NodeList = self.fetch(&request).await.ok()?;
            if let Some(node) = nodes.items.iter().find(|node| node.has(image)) {
                return Some(format!("{} still has the image", sanitize(&node.metadata.name)));
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_names_match_only_their_own_image() {
        for (listed, wanted, expected) in [
            ("docker.io/library/nginx:1.2", "nginx:1.2", true),
            ("docker.io/library/nginx:latest", "nginx", true),
            ("example.org:5000/db:latest", "example.org:5000/db", true),
            ("example.org/db@sha256:ab", "example.org/db:1@sha256:ab", true),
            ("docker.io/library/nginx:1.20", "nginx:1.2", false),
            ("example.org/nginx:1.2", "nginx:1.2", false),
        ] {
            assert_eq!(is_same_image(listed, wanted), expected, "{listed} {wanted}");
        }
    }
}
