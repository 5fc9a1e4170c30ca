//! Which pods a run watches, and which of their outages it records.

use crate::context::RunContext;
use pitstop_domain::observe::impact::{AppOutage, AppQuery, Impact};
use pitstop_domain::{Remedy, Text};
use std::collections::BTreeSet;
use std::time::Duration;

/// Above this many pods in the cluster, only the namespaces of the nodes' pods are watched.
const MAX_WATCHED_PODS: usize = 5_000;
const COUNT_INTERVAL: Duration = Duration::from_secs(1);

/// `None` stands for all namespaces.
type Namespaces = BTreeSet<Option<Text>>;

pub(super) enum ImpactScope {
    /// Everything that happens to the applications of the run's nodes.
    OwnNodes,
    /// The outages that other failures cause during a roll. Each node run follows only its own node's
    /// applications, while it lasts, and the report joins the records.
    OtherFailures { seen: Box<Impact> },
}

impl ImpactScope {
    pub(super) fn for_roll(shared: &RunContext) -> Self {
        let mut seen = Box::<Impact>::default();
        seen.apps.unrelated = shared.with_impact(|impact| impact.apps.unrelated.clone());
        Self::OtherFailures { seen }
    }

    pub(super) async fn namespaces(&self, shared: &RunContext) -> Result<Namespaces, pitstop_backend::Error> {
        match self {
            Self::OwnNodes => node_namespaces(shared).await,
            Self::OtherFailures { .. } => Ok(roll_namespaces(shared).await),
        }
    }

    /// Applies an observation, and keeps what is in scope in the run's record.
    pub(super) fn record<T>(&mut self, shared: &RunContext, observe: impl FnOnce(&mut Impact) -> T) -> T {
        match self {
            Self::OwnNodes => shared.with_impact(observe),
            Self::OtherFailures { seen } => {
                let result = observe(seen);
                shared.with_impact(|impact| impact.apps.unrelated = other_outages(seen).cloned().collect());
                result
            }
        }
    }

    pub(super) fn needs(&self, query: &AppQuery) -> bool {
        match self {
            Self::OwnNodes => true,
            Self::OtherFailures { seen } => other_outages(seen).any(|it| !it.is_over && it.app == query.app),
        }
    }
}

/// Omits what the node runs record: the effects of their evictions, and what was broken before.
fn other_outages(seen: &Impact) -> impl Iterator<Item = &AppOutage> {
    seen.apps.unrelated.iter().filter(|outage| outage.is_down() && !outage.is_earlier)
}

fn can_watch_all(shared: &RunContext) -> bool {
    shared.backends.cluster.last_pod_count().is_some_and(|count| count <= MAX_WATCHED_PODS)
}

async fn roll_namespaces(shared: &RunContext) -> Namespaces {
    // A process that resumes a roll has not listed the pods yet. The next node's checks will, and a second
    // list would be costly on a large cluster.
    while shared.backends.cluster.last_pod_count().is_none() {
        shared.with_impact(|impact| impact.has_gap = true);
        tokio::time::sleep(COUNT_INTERVAL).await;
    }

    if can_watch_all(shared) { [None].into() } else { Namespaces::new() }
}

async fn node_namespaces(shared: &RunContext) -> Result<Namespaces, pitstop_backend::Error> {
    if let Some(resolution) = shared.plan.resolve.as_ref().filter(|it| it.remedy != Remedy::DisableEviction) {
        return Ok([Some(resolution.budget.namespace.clone())].into());
    }
    if can_watch_all(shared) {
        return Ok([None].into());
    }

    let mut namespaces: Namespaces = shared.with_impact(|impact| {
        let outages = impact.apps.caused().chain(&impact.apps.unrelated);
        outages.map(|outage| Some(outage.app.namespace.clone())).collect()
    });

    for node in &shared.plan.nodes {
        let pods = shared.backends.cluster.list_pods_on_node(node).await?;
        namespaces
            .extend(pods.into_iter().filter(|pod| pod.needs_eviction()).map(|pod| Some(pod.key.namespace)));
    }
    Ok(namespaces)
}
