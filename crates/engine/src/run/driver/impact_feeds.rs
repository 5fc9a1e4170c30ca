//! The watches through which a run observes the cluster, and the periods in which they fail.

use crate::context::RunContext;
use futures::StreamExt as _;
use futures::stream::{BoxStream, SelectAll};
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::kube::WatchStream;
use pitstop_domain::observe::impact::{NodeReadiness, RunScope, Source, Unobserved, WorkloadStatus};
use pitstop_domain::{Delta, FailureKind, PodRow, Remedy, Text};
use std::collections::BTreeSet;

/// Above this many pods in the cluster, only the namespaces of the nodes' pods are watched.
const MAX_WATCHED_PODS: usize = 5_000;

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Feed {
    /// The pods of a namespace, or of all.
    Pods(Option<Text>),
    Nodes,
    Statuses(&'static str),
}

pub(super) enum Observed {
    Pods(Option<Text>, Delta<PodRow>),
    Nodes(Delta<NodeReadiness>),
    Statuses(&'static str, Delta<WorkloadStatus>),
}

type FeedEvent = (Feed, Result<Observed, Error>);

pub(super) fn choose_source(shared: &RunContext) -> Source {
    let is_small = shared.backends.cluster.last_pod_count().is_some_and(|count| count <= MAX_WATCHED_PODS);
    if is_small { Source::Pods } else { Source::Statuses }
}

pub(super) struct Feeds {
    events: SelectAll<BoxStream<'static, FeedEvent>>,
    /// The watches of pods that have neither listed them nor failed.
    unlisted: BTreeSet<Feed>,
    failing: BTreeSet<Feed>,
    /// The period that lasts while any watch fails.
    gap: Option<Unobserved>,
}

impl Feeds {
    /// `exposed` are the namespaces of the DaemonSets that are applications, and that the run disrupts.
    pub(super) async fn open(shared: &RunContext, scope: &RunScope, exposed: BTreeSet<Text>) -> Self {
        let cluster = &shared.backends.cluster;
        let mut feeds =
            Self { events: SelectAll::new(), unlisted: BTreeSet::new(), failing: BTreeSet::new(), gap: None };

        let namespaces = match scope.source {
            Source::Pods => Ok([None].into()),
            Source::Statuses => own_namespaces(shared, scope, exposed).await,
        };
        // The statuses then cover the run's own applications too.
        shared.with_impact(|impact| impact.has_gap |= namespaces.is_err());
        for namespace in namespaces.unwrap_or_default() {
            let feed = Feed::Pods(namespace.clone());
            feeds.unlisted.insert(feed.clone());
            let pods = cluster.observe_pods(namespace.as_deref());
            feeds.add(feed, pods, move |delta| Observed::Pods(namespace.clone(), delta));
        }

        if scope.has_bystanders {
            feeds.add(Feed::Nodes, cluster.watch_node_readiness(), Observed::Nodes);
            for kind in scope.source.status_kinds().iter().copied() {
                let statuses = cluster.watch_workload_status(kind);
                feeds.add(Feed::Statuses(kind), statuses, move |delta| Observed::Statuses(kind, delta));
            }
        }
        feeds
    }

    fn add<R: Send + 'static>(
        &mut self,
        feed: Feed,
        stream: WatchStream<R>,
        wrap: impl Fn(Delta<R>) -> Observed + Send + 'static,
    ) {
        self.events.push(stream.map(move |event| (feed.clone(), event.map(&wrap))).boxed());
    }

    /// Returns the next change, or the watch that has failed. Watches reconnect, so they never end.
    pub(super) async fn next(&mut self) -> Result<Observed, Feed> {
        let Some((feed, event)) = self.events.next().await else { return std::future::pending().await };
        self.unlisted.remove(&feed);
        match event {
            Ok(observed) => {
                self.failing.remove(&feed);
                Ok(observed)
            }
            Err(error) => {
                // Polling replaces a watch that is forbidden.
                if !error.is_polling {
                    self.note_failure(feed.clone(), &error);
                }
                Err(feed)
            }
        }
    }

    fn note_failure(&mut self, feed: Feed, error: &Error) {
        self.failing.insert(feed);
        let gap = self.gap.get_or_insert(Unobserved::new(now(), now()));
        if error.kind == FailureKind::Forbidden {
            gap.why = Some(error.to_string());
        }
    }

    pub(super) fn are_pods_listed(&self) -> bool {
        self.unlisted.is_empty()
    }

    /// Returns the period without observations that lasts or has just ended.
    pub(super) fn current_gap(&mut self) -> Option<Unobserved> {
        let gap = if self.failing.is_empty() { self.gap.take() } else { self.gap.clone() };
        Some(Unobserved { until: now(), ..gap? })
    }
}

/// Returns the namespaces of the applications that the run disrupts.
async fn own_namespaces(
    shared: &RunContext,
    scope: &RunScope,
    exposed: BTreeSet<Text>,
) -> Result<BTreeSet<Option<Text>>, Error> {
    if let Some(resolution) = &shared.plan.resolve
        && resolution.remedy != Remedy::DisableEviction
    {
        return Ok([Some(resolution.budget.namespace.clone())].into());
    }

    let mut namespaces: BTreeSet<Option<Text>> = shared.with_impact(|impact| {
        let outages = impact.apps.caused().chain(&impact.apps.unrelated);
        outages.map(|outage| Some(outage.app.namespace.clone())).collect()
    });
    namespaces.extend(exposed.into_iter().map(Some));
    for node in &scope.nodes {
        let pods = shared.backends.cluster.list_pods_on_node(node).await?;
        namespaces
            .extend(pods.into_iter().filter(|pod| pod.needs_eviction()).map(|pod| Some(pod.key.namespace)));
    }
    Ok(namespaces)
}
