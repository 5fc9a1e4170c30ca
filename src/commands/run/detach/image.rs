//! Checks that an image which cannot be pulled is on every node that a runner may be scheduled on.
//!
//! The first pod proves only that its own node has the image. A successor that cannot start leaves a node
//! cordoned.

use super::template::Template;
use crate::backend::Cluster;
use crate::backend::kube::{NodeImage, pod_row};
use crate::domain::base::text::abbreviate;
use crate::domain::forecast::placement::SchedulingModel;
use crate::domain::{ClusterState, Failure, FailureKind, NodeName};
use serde_json::json;
use std::collections::BTreeSet;

/// By default, a kubelet reports only its 50 largest images.
const MAX_REPORTED: usize = 50;
const MAX_LISTED: usize = 5;

/// Removes the registry and project that a container runtime adds to a short name.
fn short_name(image: &str) -> &str {
    let image = image.strip_prefix("docker.io/").unwrap_or(image);
    image.strip_prefix("library/").unwrap_or(image)
}

/// Returns whether a kubelet's `name` for an image satisfies `wanted`. A digest takes precedence over a tag.
fn is_same(name: &str, wanted: &str) -> bool {
    match wanted.rsplit_once('@') {
        Some((_, digest)) => name.ends_with(digest),
        None => short_name(name) == short_name(wanted),
    }
}

/// Returns the nodes whose labels and taints admit the runner.
fn eligible_nodes(template: &Template, state: &ClusterState) -> BTreeSet<NodeName> {
    let metadata = json!({"name": template.key.name, "namespace": template.key.namespace, "uid": "runner"});
    let Some(pod) = pod_row(&json!({"metadata": metadata, "spec": template.pod_spec()})) else {
        return state.nodes.values().map(|row| row.name.clone()).collect();
    };
    let mut model = SchedulingModel::for_pods(state, [&pod]);
    let (feasible, _) = model.feasible_nodes(&pod);
    feasible.into_iter().filter_map(|index| model.node(index)).map(|row| row.name.clone()).collect()
}

/// Fails if a node lacks an image that it cannot pull. Returns a warning if that is possible but not certain.
pub(super) async fn check(
    cluster: &Cluster,
    template: &Template,
    state: &ClusterState,
) -> Result<Option<String>, Failure> {
    let image = template.image();
    let policy = &template.container()["imagePullPolicy"];
    if policy == "Always" {
        return Ok(None);
    }

    let nodes = match cluster.list_node_images().await {
        Ok(nodes) => nodes,
        Err(error) => {
            return Ok(Some(format!("could not verify that every node has image {image}: {error}")));
        }
    };

    let is_match = |entry: &&NodeImage| entry.names.iter().any(|name| is_same(name, &image));
    let copies: Vec<&NodeImage> =
        nodes.iter().filter_map(|(_, images)| images.iter().find(is_match)).collect();

    // An image that was pulled also has a digest in its repository.
    let repository = short_name(image.rsplit_once(':').map_or(image.as_str(), |(repository, _)| repository));
    let is_pulled = |name: &String| {
        image.contains('@') || short_name(name).split_once('@').is_some_and(|(name, _)| name == repository)
    };
    let is_imported = !copies.is_empty() && !copies.iter().flat_map(|entry| &entry.names).any(is_pulled);
    if policy != "Never" && !is_imported {
        return Ok(None);
    }

    let eligible = eligible_nodes(template, state);
    let lacking = nodes
        .iter()
        .filter(|(node, images)| eligible.contains(node) && !images.iter().any(|entry| is_match(&entry)));
    let (absent, unknown): (Vec<_>, Vec<_>) =
        lacking.partition(|(_, images)| (1..MAX_REPORTED).contains(&images.len()));

    let has_registry = repository.contains('/') && !repository.starts_with("localhost/");
    if !absent.is_empty() && (policy == "Never" || !has_registry) {
        let names = abbreviate(absent.iter().map(|(node, _)| node), MAX_LISTED);
        return Err(Failure::new(FailureKind::Denied, format!("image {image} is not on {names}"))
            .with_cause("it cannot be pulled, and the run may have to continue on any of these nodes")
            .with_hint(
                "import it there with ctr -n k8s.io images import FILE.tar and wait a minute, or push it to a \
                 registry and set the chart's image.repository",
            ));
    }

    let names = abbreviate(absent.iter().chain(&unknown).map(|(node, _)| node), MAX_LISTED);
    Ok((!names.is_empty()).then(|| {
        format!(
            "image {image} is not reported on {names}; the run stalls if it moves there and cannot pull it"
        )
    }))
}
