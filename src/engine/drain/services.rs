//! Warns about Services that lose their last ready endpoint in a drain, which would go unnoticed without a probe.

use crate::backend::error::Error;
use crate::backend::kube::Cluster;
use crate::domain::ids::NodeName;
use crate::domain::report::Report;
use crate::engine::job::Job;
use futures::{StreamExt, TryStreamExt};
use std::collections::{BTreeMap, BTreeSet};

const TOGETHER: usize = 8;

/// The nodes that host each Service's ready endpoints, keyed by `namespace/name`.
type Ready = BTreeMap<String, Vec<NodeName>>;

/// Fetches the ready endpoints in every namespace that has pods to evict from `nodes`.
pub(super) async fn look(cluster: &Cluster, nodes: &[NodeName]) -> Result<Ready, Error> {
    let mut namespaces = BTreeSet::new();
    for node in nodes {
        let pods = cluster.pods_on(node).await?;
        let leaving = pods.into_iter().filter(|pod| pod.has_to_move());
        namespaces.extend(leaving.map(|pod| pod.key.namespace.to_string()));
    }
    again(cluster, namespaces).await
}

async fn again(cluster: &Cluster, namespaces: BTreeSet<String>) -> Result<Ready, Error> {
    let ask = |namespace: String| async move {
        let ready = cluster.ready_endpoints(&namespace).await?;
        Ok::<_, Error>(ready.into_iter().map(move |(name, nodes)| (format!("{namespace}/{name}"), nodes)))
    };
    let found: Vec<_> =
        futures::stream::iter(namespaces).map(ask).buffer_unordered(TOGETHER).try_collect().await?;
    Ok(found.into_iter().flatten().collect())
}

/// Saves the ready endpoint count of each Service that has an endpoint on `nodes`. Counts from an earlier attempt are
/// kept.
pub(super) fn remember(job: &Job, nodes: &[NodeName], ready: &Ready) -> Result<(), Report> {
    let is_here = |on: &&Vec<NodeName>| on.iter().any(|node| nodes.contains(node));
    let here = ready.iter().filter(|(_, on)| is_here(on)).map(|(name, on)| (name.clone(), on.len()));
    job.save(|checkpoint| {
        for (name, had) in here {
            checkpoint.endpoints.entry(name).or_insert(had);
        }
    })
}

/// Warns about every Service that had a ready endpoint before and has none now.
pub(super) async fn compare(job: &Job, before: Result<Ready, Error>) {
    let cluster = &job.backends().cluster;
    let compared = async {
        let before = before?;
        let namespaces = before.keys().filter_map(|name| Some(name.split_once('/')?.0.to_owned())).collect();
        let now = again(cluster, namespaces).await?;
        Ok::<_, Error>(lost(&before, &now))
    };
    match compared.await {
        Ok(lost) if lost.is_empty() => {}
        Ok(lost) => job.warn(format!("Service {} has no ready endpoint now", lost.join(", "))).await,
        Err(error) => job.say(format!("Services may have lost their endpoints (unknown: {error})")),
    }
}

fn lost(before: &Ready, now: &Ready) -> Vec<String> {
    let is_lost = |(service, ready): &(&String, &Vec<NodeName>)| {
        !ready.is_empty() && now.get(*service).is_none_or(Vec::is_empty)
    };
    before.iter().filter(is_lost).map(|(name, _)| name.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_had_an_endpoint_can_lose_it() {
        let of = |all: &[(&str, usize)]| -> Ready {
            all.iter().map(|(name, ready)| (format!("shop/{name}"), vec!["w".into(); *ready])).collect()
        };
        let before = of(&[("web", 2), ("api", 1), ("idle", 0), ("gone", 1)]);
        assert_eq!(lost(&before, &of(&[("web", 1), ("api", 0), ("idle", 0)])), ["shop/api", "shop/gone"]);
    }
}
