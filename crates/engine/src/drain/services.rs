//! Warns about Services that lose their last ready endpoint in a drain, which would go unnoticed without a probe.

use crate::StepContext;
use futures::{StreamExt, TryStreamExt};
use pitstop_backend::{Cluster, Error};
use pitstop_domain::{Failure, NodeName};
use std::collections::{BTreeMap, BTreeSet};

const MAX_CONCURRENT_REQUESTS: usize = 8;

/// The nodes that host each Service's ready endpoints, keyed by `namespace/name`.
type ReadyEndpoints = BTreeMap<String, Vec<NodeName>>;

/// Fetches the ready endpoints in every namespace that has pods to evict from `nodes`.
pub(super) async fn fetch_affected_endpoints(
    cluster: &Cluster,
    nodes: &[NodeName],
) -> Result<ReadyEndpoints, Error> {
    let mut namespaces = BTreeSet::new();
    for node in nodes {
        let pods = cluster.list_pods_on_node(node).await?;
        let leaving = pods.into_iter().filter(|pod| pod.needs_eviction());
        namespaces.extend(leaving.map(|pod| pod.key.namespace.to_string()));
    }
    fetch_endpoints(cluster, namespaces).await
}

async fn fetch_endpoints(cluster: &Cluster, namespaces: BTreeSet<String>) -> Result<ReadyEndpoints, Error> {
    let fetch = |namespace: String| async move {
        let ready = cluster.list_ready_endpoints(&namespace).await?;
        Ok::<_, Error>(ready.into_iter().map(move |(name, nodes)| (format!("{namespace}/{name}"), nodes)))
    };
    let requests = futures::stream::iter(namespaces).map(fetch).buffer_unordered(MAX_CONCURRENT_REQUESTS);
    let found: Vec<_> = requests.try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// Saves the ready endpoint count of each Service that has an endpoint on `nodes`. Counts from an earlier attempt are
/// kept.
pub(super) fn save_endpoint_counts(
    ctx: &StepContext,
    nodes: &[NodeName],
    ready: &ReadyEndpoints,
) -> Result<(), Failure> {
    ctx.save(|checkpoint| {
        for (name, hosts) in ready.iter().filter(|(_, hosts)| hosts.iter().any(|node| nodes.contains(node))) {
            checkpoint.endpoints.entry(name.clone()).or_insert(hosts.len());
        }
    })
}

/// Warns about every Service that had a ready endpoint before and has none now.
pub(super) async fn warn_about_lost_endpoints(ctx: &StepContext, before: Result<ReadyEndpoints, Error>) {
    let cluster = ctx.cluster();
    let compared = async {
        let before = before?;
        let namespaces = before.keys().filter_map(|name| Some(name.split_once('/')?.0.to_owned())).collect();
        let after = fetch_endpoints(cluster, namespaces).await?;
        Ok::<_, Error>(unavailable_services(&before, &after))
    };
    match compared.await {
        Ok(lost) if lost.is_empty() => {}
        Ok(lost) if lost.len() == 1 => ctx.warn(format!("Service {} has no ready endpoints", lost[0])).await,
        Ok(lost) => ctx.warn(format!("Services {} have no ready endpoints", lost.join(", "))).await,
        Err(error) => ctx.set_status(format!("could not verify Service endpoints: {error}")),
    }
}

fn unavailable_services(before: &ReadyEndpoints, after: &ReadyEndpoints) -> Vec<String> {
    let is_lost = |(service, ready): &(&String, &Vec<NodeName>)| {
        !ready.is_empty() && after.get(*service).is_none_or(Vec::is_empty)
    };
    before.iter().filter(is_lost).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports_only_services_that_had_endpoints() {
        let endpoints = |all: &[(&str, usize)]| -> ReadyEndpoints {
            all.iter().map(|(name, ready)| (format!("shop/{name}"), vec!["w".into(); *ready])).collect()
        };
        let before = endpoints(&[("web", 2), ("api", 1), ("idle", 0), ("gone", 1)]);
        assert_eq!(
            unavailable_services(&before, &endpoints(&[("web", 1), ("api", 0), ("idle", 0)])),
            ["shop/api", "shop/gone"]
        );
    }
}
