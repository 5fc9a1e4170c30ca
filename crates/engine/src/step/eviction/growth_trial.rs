//! Keeps the last replicas of a drain that was allowed only because the cluster can grow.
//!
//! That assumption can be wrong, as when only a GPU pool has headroom. So the pods that their applications can
//! spare leave first. Whenever the drain has come to rest, a new forecast decides about the last replicas.

use super::new_nodes::{NewNodes, no_node_hold};
use super::node_drain::NodeDrain;
use super::pod_drain::Hold;
use crate::check::forecast::{Depth, DrainForecast, forecast_inspecting};
use crate::context::StepContext;
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_backend::Error;
use pitstop_domain::cluster::apps::Application;
use pitstop_domain::forecast::drain::is_protected;
use pitstop_domain::{ClusterState, DrainOptions, GateId, PodKey, PodRow, Replacement, Stamp, Text};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long after an eviction its replacement is known to be scheduled or unschedulable.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// What a forecast has found, for as long as the drain stays at rest.
pub(super) struct Outlook {
    replacements: BTreeMap<PodKey, Replacement>,
    has_grown: bool,
}

/// A time in which no pod leaves, and no node is awaited.
struct Rest {
    since: Instant,
    removed: usize,
    outlook: Option<Outlook>,
}

pub(super) struct GrowthTrial {
    /// A node that was created later proves that the cluster grows.
    newest_node: Stamp,
    rest: Option<Rest>,
    /// When the forecast in flight was requested.
    requested: Option<Instant>,
    released: BTreeSet<PodKey>,
}

impl GrowthTrial {
    pub(super) fn new(newest_node: Stamp) -> Self {
        Self { newest_node, rest: None, requested: None, released: BTreeSet::new() }
    }

    /// Returns the holds of the last replicas among `candidates`. `pods_in` returns a namespace's pods, if they
    /// are known.
    pub(super) fn holds<'p>(
        &mut self,
        candidates: &[&PodRow],
        drains: &[NodeDrain],
        cluster: &ClusterState,
        new_nodes: &NewNodes,
        pods_in: impl Fn(&Text) -> Option<Vec<&'p PodRow>>,
    ) -> Vec<(PodKey, Hold)> {
        let evicted: BTreeSet<&PodKey> = drains.iter().flat_map(NodeDrain::evicted_pods).collect();
        let has_ready_sibling = |pod: &PodRow, app: &Application| {
            pods_in(&pod.key.namespace).into_iter().flatten().any(|other| {
                let serves = other.ready && other.is_active() && !evicted.contains(&other.key);
                serves && other.key != pod.key && Application::from_pod(other).as_ref() == Some(app)
            })
        };

        let mut last = Vec::new();
        for pod in candidates.iter().filter(|pod| pod.ready && !self.released.contains(&pod.key)) {
            if pod.is_placeholder() || is_protected(cluster, pod) {
                continue;
            }
            let app = Application::from_pod(pod);
            last.extend(app.filter(|app| !has_ready_sibling(pod, app)).map(|app| (pod.key.clone(), app)));
        }

        let is_leaving = drains.iter().flat_map(NodeDrain::targets).any(|(key, _)| evicted.contains(key));
        let removed = drains.iter().map(NodeDrain::removed_count).sum();
        if last.is_empty() || is_leaving || new_nodes.has_open_wait() {
            self.rest = None;
        } else if self.rest.as_ref().is_none_or(|rest| rest.removed != removed) {
            self.rest = Some(Rest { since: Instant::now(), removed, outlook: None });
        }

        let mut holds = Vec::new();
        for (pod, app) in last {
            match self.judge(&pod, &app, new_nodes) {
                Some(hold) => holds.push((pod, hold)),
                None => drop(self.released.insert(pod)),
            }
        }
        holds
    }

    fn judge(&self, pod: &PodKey, app: &Application, new_nodes: &NewNodes) -> Option<Hold> {
        let Some(outlook) = self.rest.as_ref().and_then(|rest| rest.outlook.as_ref()) else {
            return Some(Hold::waiting(format!(
                "keeping the last replica of {app} until there is room for it"
            )));
        };

        let stake = format!("the last replica of {app} needs a new node");
        match (outlook.replacements.get(pod)?, new_nodes.first_denial()) {
            (
                Replacement::NewNode
                | Replacement::Nowhere { tied_to: None, .. }
                | Replacement::Unclear { .. },
                Some(denial),
            ) => Some(no_node_hold(&stake, denial, Some(GateId::LastReplica))),
            (Replacement::NewNode, None) if outlook.has_grown => None,
            (Replacement::NewNode, None) => Some(Hold::blocked_with_hint(
                format!("{stake}, and no other pod has shown that the autoscaler adds one"),
                Some(GateId::LastReplica),
                "add a node, start a successor first with --surge".to_owned(),
            )),
            (Replacement::Nowhere { tied_to: None, why, .. }, None) => Some(Hold::blocked(
                format!("{stake}, and none is expected: {why}"),
                Some(GateId::LastReplica),
            )),
            _ => None,
        }
    }

    /// Returns the forecast to run, if one is due. Its result belongs in [`Self::store`].
    pub(super) fn begin_forecast(
        &mut self,
        ctx: &StepContext,
        drains: &[NodeDrain],
        now: Instant,
    ) -> Option<BoxFuture<'static, Result<Outlook, Error>>> {
        let rest = self.rest.as_ref().filter(|rest| rest.outlook.is_none())?;
        if self.requested.is_some() || now.saturating_duration_since(rest.since) < SETTLING_TIME {
            return None;
        }
        self.requested = Some(now);

        let cluster = ctx.cluster().clone();
        let waves = [drains.iter().map(|drain| drain.node.clone()).collect()];
        let options = DrainOptions { surge: false, ..ctx.shared.plan.drain.clone() };
        let newest_node = self.newest_node;
        let forecast = async move {
            let forecast = forecast_inspecting(&cluster, &waves, Depth::default(), &options).await?;
            Ok(Outlook::of(&forecast, newest_node))
        };
        Some(forecast.boxed())
    }

    /// `outlook` is `None` if the forecast must be repeated.
    pub(super) fn store(&mut self, outlook: Option<Outlook>, now: Instant) {
        let requested = self.requested.take();
        let Some(rest) = self.rest.as_mut().filter(|rest| Some(rest.since) <= requested) else { return };
        rest.since = now;
        rest.outlook = outlook;
    }
}

impl Outlook {
    fn of(forecast: &DrainForecast, newest_node: Stamp) -> Self {
        let mut nodes = forecast.cluster.nodes.values();
        Self {
            replacements: forecast.pods().map(|pod| (pod.pod.clone(), pod.replacement.clone())).collect(),
            has_grown: nodes.any(|node| node.is_ready() && node.created > Some(newest_node)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::cluster::inspection::Inspection;
    use pitstop_domain::cluster::node::{self, NodeRow, Readiness};
    use pitstop_domain::cluster::pod::{sample, sample_of};

    #[tokio::test(start_paused = true)]
    async fn replica_is_the_last_unless_another_of_its_workload_serves() {
        let pod = sample("shop", "a");
        let cases = [
            (sample("shop", "b"), false),
            (PodRow { ready: false, ..sample("shop", "b") }, true),
            (PodRow { deleting: Some(Stamp(0)), ..sample("shop", "b") }, true),
            (sample_of("shop", "other", "b"), true),
        ];
        for (other, is_held) in cases {
            let pods_in = |_: &Text| Some(vec![&pod, &other]);
            let mut trial = GrowthTrial::new(Stamp(0));
            let holds = trial.holds(&[&pod], &[], &ClusterState::default(), &NewNodes::new(true), pods_in);
            assert_eq!(!holds.is_empty(), is_held, "{other:?}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn last_replica_that_needs_a_node_leaves_only_after_the_cluster_has_grown() {
        let pod = sample("shop", "a");
        let app = Application::from_pod(&pod).unwrap();
        for has_grown in [false, true] {
            let outlook =
                Outlook { replacements: [(pod.key.clone(), Replacement::NewNode)].into(), has_grown };
            let rest = Some(Rest { since: Instant::now(), removed: 0, outlook: Some(outlook) });
            let trial = GrowthTrial { rest, ..GrowthTrial::new(Stamp(0)) };
            assert_eq!(trial.judge(&pod.key, &app, &NewNodes::new(true)).is_none(), has_grown);
        }
    }

    #[test]
    fn only_a_newer_node_that_is_ready_proves_growth() {
        for (created, readiness, expected) in
            [(6, Readiness::Ready, true), (5, Readiness::Ready, false), (6, Readiness::NotReady, false)]
        {
            let row = NodeRow { created: Some(Stamp(created)), readiness, ..node::sample() };
            let forecast = DrainForecast {
                nodes: Vec::new(),
                gaps: Vec::new(),
                warnings: Vec::new(),
                stuck_attachments: BTreeSet::new(),
                relies_on_growth: true,
                cluster: Box::new(ClusterState::from_nodes([row])),
                inspection: Inspection::default(),
                balanced: Vec::new(),
            };
            assert_eq!(Outlook::of(&forecast, Stamp(5)).has_grown, expected, "{created} {readiness:?}");
        }
    }
}
