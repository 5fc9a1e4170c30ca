//! Warns about Services that lose their last ready endpoint in a drain, which would go unnoticed without a
//! probe.

use crate::context::StepContext;
use futures::{StreamExt, TryStreamExt};
use pitstop_backend::kube::ReadyEndpoint;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::PodRow;
use std::collections::{BTreeMap, BTreeSet};

const MAX_CONCURRENT_REQUESTS: usize = 32;

/// The ready endpoints of each Service, keyed by `namespace/name`.
type ReadyEndpoints = BTreeMap<String, Vec<ReadyEndpoint>>;

/// The ready endpoints of some namespaces.
#[derive(Default)]
pub(super) struct Endpoints {
    namespaces: BTreeSet<String>,
    ready: ReadyEndpoints,
}

/// Fetches the ready endpoints in the namespaces whose pods the forecast has seen on the run's nodes.
pub(super) async fn fetch_planned_endpoints(ctx: &StepContext) -> Result<Endpoints, Error> {
    let apps = ctx.checkpoint().recovery.apps;
    let namespaces: BTreeSet<String> = apps.iter().map(|before| before.app.namespace.to_string()).collect();
    Ok(Endpoints { ready: fetch_endpoints(ctx.cluster(), namespaces.clone()).await?, namespaces })
}

/// Returns the ready endpoints in every namespace that has one of `pods` to evict, except for those of the pods that
/// run to completion.
pub(super) async fn fetch_affected_endpoints(
    cluster: &Cluster,
    pods: &[PodRow],
    planned: Endpoints,
) -> Result<ReadyEndpoints, Error> {
    let leaving = || pods.iter().filter(|pod| pod.needs_eviction());
    let namespaces: BTreeSet<String> = leaving().map(|pod| pod.key.namespace.to_string()).collect();
    let mut ready = planned.ready;
    ready.retain(|service, _| namespaces.contains(namespace_of(service)));
    ready.extend(fetch_endpoints(cluster, &namespaces - &planned.namespaces).await?);
    remove_endpoints(&mut ready, leaving().filter(|pod| pod.runs_to_completion()));
    Ok(ready)
}

fn remove_endpoints<'p>(ready: &mut ReadyEndpoints, pods: impl Iterator<Item = &'p PodRow>) {
    let pods: BTreeSet<(&str, &str)> =
        pods.map(|pod| (pod.key.namespace.as_str(), pod.key.name.as_str())).collect();
    for (service, endpoints) in ready {
        let namespace = namespace_of(service);
        endpoints
            .retain(|endpoint| endpoint.pod.as_deref().is_none_or(|pod| !pods.contains(&(namespace, pod))));
    }
}

fn namespace_of(service: &str) -> &str {
    service.split('/').next().unwrap_or_default()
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
        Err(error) => ctx.note(format!("not checked for Services without endpoints: {error}")).await,
    }
}

fn unavailable_services(before: &ReadyEndpoints, after: &ReadyEndpoints) -> Vec<String> {
    let is_lost = |(service, ready): &(&String, &Vec<ReadyEndpoint>)| {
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
            all.iter()
                .map(|(name, ready)| (format!("shop/{name}"), vec![ReadyEndpoint::default(); *ready]))
                .collect()
        };
        let before = endpoints(&[("web", 2), ("api", 1), ("idle", 0), ("gone", 1)]);
        assert_eq!(
            unavailable_services(&before, &endpoints(&[("web", 1), ("api", 0), ("idle", 0)])),
            ["shop/api", "shop/gone"]
        );
    }
}
