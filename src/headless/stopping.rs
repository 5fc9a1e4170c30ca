//! Describes the impact of a reboot without a drain (`--no-drain`).

use crate::domain::guard::Request;
use crate::domain::pod::PodRow;
use crate::domain::report::Report;
use crate::domain::text::count;
use crate::engine::Backends;
use std::collections::BTreeSet;

/// Counts the pods that stop with the nodes and lists those without a Ready replica elsewhere. Returns no lines if the
/// nodes are drained.
pub(super) async fn lines(backends: &Backends, request: &Request) -> Result<Vec<String>, Report> {
    if !request.drain.skip {
        return Ok(Vec::new());
    }
    let pods = backends.cluster.pods().await?;
    let is_here = |pod: &&PodRow| pod.node.as_ref().is_some_and(|node| request.nodes.contains(node));
    let owner = |pod: &PodRow| pod.owner.as_ref().map(|owner| owner.uid.clone());
    let elsewhere: BTreeSet<_> =
        pods.all().filter(|pod| !is_here(pod) && pod.ready).filter_map(owner).collect();
    let here: Vec<_> = pods.all().filter(is_here).filter(|pod| pod.has_to_move()).collect();
    let alone = here.iter().filter(|pod| owner(pod).is_none_or(|owner| !elsewhere.contains(&owner)));
    let alone: Vec<String> = alone.map(|pod| format!("  {}", pod.key)).collect();
    let mut lines = vec![format!("{} stop with the node, until it is back", count(here.len(), "pod"))];
    if !alone.is_empty() {
        lines.push("without another Ready pod meanwhile:".to_owned());
        lines.extend(alone);
    }
    Ok(lines)
}
