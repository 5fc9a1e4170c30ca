//! Repeats the forecast during a drain, so that the rulings on last pods rest on fresh state.

use crate::check::forecast::{Depth, DrainForecast, InProgress, forecast_inspecting};
use crate::context::StepContext;
use crate::step::drain::eviction::node_drain::NodeDrain;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Error;
use pitstop_domain::cluster::autoscaler::Prospects;
use pitstop_domain::run::pod_holds::{LatestForecast, SETTLING_TIME};
use pitstop_domain::{DrainOptions, Forecast, NodeName, PodKey, PodRow};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a forecast is valid, unless it has taken long.
const VALIDITY: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// What one forecast has found.
pub(super) struct FreshForecast {
    pods: BTreeMap<PodKey, Forecast>,
    /// Whether the replacements compete for capacity, so that their order matters.
    is_tight: bool,
    pub(super) needs_node: bool,
    /// Whether the autoscaler is getting a node for any pod of the cluster.
    is_node_coming: bool,
}

impl FreshForecast {
    fn of(forecast: DrainForecast) -> Self {
        let prospects = Prospects::new(&forecast.cluster);
        let is_node_coming =
            forecast.cluster.pods().unbound().iter().any(|pod| prospects.of(pod).is_awaited());
        let needs_node = forecast.needs_node();
        let is_tight =
            needs_node || forecast.pods().any(|pod| pod.may_lack_capacity() || !pod.preempts.is_empty());
        let pods = forecast.nodes.into_iter().flat_map(|node| node.pods);
        Self { pods: pods.map(|pod| (pod.pod.clone(), pod)).collect(), is_tight, needs_node, is_node_coming }
    }
}

/// The state of the drain when a forecast was requested.
struct Request {
    at: Instant,
    evicted: BTreeSet<PodKey>,
    /// Whether the replacements of all those pods existed by then.
    was_at_rest: bool,
    /// Whether the process has been suspended since.
    is_outdated: bool,
}

/// The latest forecast, and the evictions that it may not reflect.
#[derive(Default)]
pub(super) struct Forecasts {
    latest: Option<(FreshForecast, Request, Instant)>,
    in_flight: Option<Request>,
    retry_at: Option<Instant>,
    pub(super) error: Option<String>,
    /// The evicted pods, each with the last time at which its controller had yet to replace it.
    evicted: BTreeMap<PodKey, (PodRow, Instant)>,
}

impl Forecasts {
    pub(super) fn observe(&mut self, drains: &[NodeDrain], now: Instant) {
        let leaving = drains.iter().flat_map(NodeDrain::targets).filter(|(_, entry)| entry.wait().is_none());
        for (key, entry) in leaving {
            let (_, since) = self.evicted.entry(key.clone()).or_insert_with(|| (entry.row.clone(), now));
            // The other controllers wait until the pod is gone.
            let is_replaced_at_once =
                matches!(entry.row.owner_kind(), "ReplicaSet" | "ReplicationController");
            let is_stopping =
                entry.row.deleting.is_none_or(|deadline| pitstop_backend::clock::now() < deadline);
            if !entry.is_terminating() || (!is_replaced_at_once && is_stopping) {
                *since = now;
            }
        }
        for pod in drains.iter().flat_map(|drain| &drain.removed) {
            self.evicted.entry(pod.row.key.clone()).or_insert_with(|| (pod.row.clone(), now));
        }

        // Its eviction was refused.
        for (key, _) in drains.iter().flat_map(NodeDrain::targets).filter(|(_, entry)| entry.wait().is_some())
        {
            self.evicted.remove(key);
        }
    }

    /// Ends the validity of the forecasts so far, because the process was suspended.
    pub(super) fn expire(&mut self) {
        let latest = self.latest.as_mut().map(|(_, request, _)| request);
        for request in latest.into_iter().chain(&mut self.in_flight) {
            request.is_outdated = true;
        }
    }

    /// Returns the latest forecast, however old it is.
    pub(super) fn latest(&self, now: Instant) -> Option<LatestForecast<'_>> {
        let (forecast, request, valid_until) = self.latest.as_ref()?;
        let later_evictions: Vec<_> =
            self.evicted.keys().filter(|pod| !request.evicted.contains(*pod)).collect();
        Some(LatestForecast {
            pods: &forecast.pods,
            is_tight: forecast.is_tight,
            is_node_coming: forecast.is_node_coming,
            is_recent: now < *valid_until && !request.is_outdated,
            is_at_rest: request.was_at_rest && later_evictions.is_empty(),
            later_evictions,
        })
    }

    /// Returns the forecast to run, unless one is in flight. Its result belongs in [`Self::store`].
    pub(super) fn request(
        &mut self,
        ctx: &StepContext,
        drains: &[NodeDrain],
        now: Instant,
    ) -> Option<BoxFuture<'static, Result<FreshForecast, Error>>> {
        if self.in_flight.is_some() || self.retry_at.is_some_and(|at| now < at) {
            return None;
        }

        self.observe(drains, now);
        // A replacement that exists already is counted twice. That can only delay a ruling.
        let is_replaced = |row: &PodRow| row.owner.is_some() && !row.is_finished() && !row.is_placeholder();
        let recent = self.evicted.values().filter(|(row, at)| is_replaced(row) && now - *at < SETTLING_TIME);
        let just_evicted: Vec<PodRow> = recent.map(|(row, _)| row.clone()).collect();
        let evicted = self.evicted.keys().cloned().collect();
        let was_at_rest = just_evicted.is_empty();
        self.in_flight = Some(Request { at: now, evicted, was_at_rest, is_outdated: false });

        let cluster = ctx.cluster().clone();
        let nodes: Vec<NodeName> = drains.iter().map(|drain| drain.node.clone()).collect();
        let drain = InProgress { just_evicted, siblings: ctx.shared.siblings() };
        // The surges have their own holds.
        let options = DrainOptions { surge: false, ..ctx.shared.plan.drain.without_waits() };
        let shared = ctx.shared.clone();
        let forecast = async move {
            let depth = Depth { inspected: &nodes, drain: Some(&drain), ..Depth::default() };
            forecast_inspecting(&cluster, std::slice::from_ref(&nodes), depth, &options)
                .await
                .inspect(|forecast| drop(forecast.grant(&shared.accepted, &options)))
                .map(FreshForecast::of)
        };
        Some(forecast.boxed())
    }

    pub(super) fn store(&mut self, result: Result<FreshForecast, Error>, now: Instant) {
        let Some(request) = self.in_flight.take() else { return };
        match result {
            Ok(forecast) => {
                // On a large cluster, the forecasts must not keep the API server busy.
                let valid_until = now + VALIDITY.max((now - request.at) * 3);
                self.latest = Some((forecast, request, valid_until));
                self.error = None;
            }
            Err(error) => {
                self.retry_at = Some(now + RETRY_DELAY);
                self.error = Some(error.to_string());
            }
        }
    }
}
