//! Describes the impact of a reboot without a drain (`--no-drain`).

use crate::backend::clock::now;
use crate::domain::base::text::pluralize;
use crate::domain::{Failure, PodRow, Request};
use crate::engine::Backends;
use std::collections::BTreeSet;

/// Counts the pods that stop with the nodes and lists those without a Ready replica elsewhere. Returns no
/// lines if the nodes are drained.
pub(crate) async fn describe_impact(backends: &Backends, request: &Request) -> Result<Vec<String>, Failure> {
    if !request.drain.skip {
        return Ok(Vec::new());
    }

    let pods = backends.cluster.list_pods().await?;
    let is_on_target = |pod: &&PodRow| pod.node.as_ref().is_some_and(|node| request.nodes.contains(node));
    let owner = |pod: &PodRow| pod.owner.as_ref().map(|owner| owner.uid.clone());
    let covered_owners: BTreeSet<_> =
        pods.all().filter(|pod| !is_on_target(pod) && pod.is_spare(now())).filter_map(owner).collect();
    let affected: Vec<_> = pods.all().filter(is_on_target).filter(|pod| pod.needs_eviction()).collect();
    let uncovered =
        affected.iter().filter(|pod| owner(pod).is_none_or(|owner| !covered_owners.contains(&owner)));
    let uncovered: Vec<String> = uncovered.map(|pod| format!("  {}", pod.key)).collect();

    let mut lines =
        vec![format!("{} will be down until the node recovers", pluralize(affected.len(), "pod"))];
    if !uncovered.is_empty() {
        lines.push("no Ready replica on another node:".to_owned());
        lines.extend(uncovered);
    }
    Ok(lines)
}
