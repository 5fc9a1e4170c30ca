//! Reads the cluster once, and forecasts the drain of each node alone, as the console's node table does.

use super::forecast::fetch_optional;
use futures::FutureExt;
use futures::future::BoxFuture;
use pitstop_backend::clock::now;
use pitstop_backend::progress::{Meter, Progress};
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::selector::Selector;
use pitstop_domain::cluster::kept_answers::KeptAnswers;
use pitstop_domain::forecast::drain::{ForecastInput, Forecaster};
use pitstop_domain::health::drain_obstacles::{DrainObstacles, ObstacleKind};
use pitstop_domain::{ClusterState, Delta, DrainOptions, NodeRow, Observation, Stamp};

#[derive(Debug, Clone, PartialEq)]
pub struct NodeSurvey {
    /// The selected nodes by name, each with the obstacles to its drain.
    pub nodes: Vec<(NodeRow, DrainObstacles)>,
    /// One sentence for each piece of data that could not be read.
    pub gaps: Vec<String>,
}

/// Forecasts the nodes that match `selector`, or all. Their pods may move to any node of the cluster.
pub async fn survey(
    cluster: &Cluster,
    selector: Option<&Selector>,
    options: &DrainOptions,
) -> Result<NodeSurvey, Error> {
    let mut gaps = Vec::new();
    let state = read(cluster, &mut gaps).boxed().await?;
    let input = ForecastInput::from_state(&state, now());

    let mut selected = state.sorted_nodes();
    selected.retain(|row| selector.is_none_or(|selector| selector.matches(&row.labels)));
    let meter = Meter::default();
    let mut nodes = Vec::new();
    {
        let mut forecaster = Forecaster::new(&input);
        for row in &selected {
            meter.report(Progress::Forecasts { done: nodes.len(), total: selected.len() });
            nodes.push((NodeRow::clone(row), DrainObstacles::of(&mut forecaster, &row.name, options)));
        }
    }

    let annotations =
        read_kept_answers(cluster, &state, nodes.iter().map(|(_, obstacles)| obstacles)).await?;
    gaps.extend(annotations.notes.iter().cloned());
    if annotations.lists_any() {
        let input = with_kept_answers(&state, annotations, now());
        let mut forecaster = Forecaster::new(&input);
        for (row, obstacles) in nodes.iter_mut().filter(|(_, obstacles)| !obstacles.unaccepted.is_empty()) {
            *obstacles = DrainObstacles::of(&mut forecaster, &row.name, options);
        }
    }
    if nodes.iter().any(|(_, obstacles)| obstacles.has(ObstacleKind::Capacity)) {
        gaps.extend_from_slice(state.unread_limits());
    }
    Ok(NodeSurvey { nodes, gaps })
}

/// Reads the annotations that could accept findings among `obstacles`.
pub fn read_kept_answers<'a>(
    cluster: &'a Cluster,
    state: &'a ClusterState,
    obstacles: impl Iterator<Item = &'a DrainObstacles>,
) -> BoxFuture<'a, Result<KeptAnswers, Error>> {
    let rows: Vec<_> =
        obstacles.flat_map(|it| &it.unaccepted).filter_map(|pod| state.pods().rows().get(pod)).collect();
    async move { cluster.read_acceptances_cached(&rows).await }.boxed()
}

/// Returns the input of a forecast for the node table.
pub fn with_kept_answers(state: &ClusterState, annotations: KeptAnswers, now: Stamp) -> ForecastInput<'_> {
    let mut input = ForecastInput::from_state(state, now);
    input.inspection.kept_answers = annotations;
    input
}

/// Lists the tables that the console watches.
async fn read(cluster: &Cluster, gaps: &mut Vec<String>) -> Result<ClusterState, Error> {
    let (nodes, pods, budgets, autoscaling) = futures::join!(
        cluster.list_node_objects_cached(),
        cluster.list_pods().boxed(),
        cluster.list_budgets(),
        cluster.read_autoscaling(false).boxed()
    );
    let mut state = ClusterState::from_nodes(nodes?);
    state.set_pods(pods?);
    state.set_budgets(budgets?);
    state.autoscaling = Some(autoscaling?.into());

    let has_claims = state.pods().all().any(|pod| !pod.claims.is_empty());
    let note = "could not check volume node affinity";
    if let Some(rows) = fetch_optional(has_claims, cluster.list_volumes(), note, gaps).await? {
        state.observe(Observation::Volumes(Delta::Reset(rows)));
    }

    let are_attached = state.volumes.values().any(|volume| volume.driver.is_some());
    let note = "could not check node volume limits";
    if let Some(rows) = fetch_optional(are_attached, cluster.list_csi_nodes(), note, gaps).await? {
        state.observe(Observation::Slots(Delta::Reset(rows)));
    }

    let has_jobs = state.pods().all().any(|pod| pod.owner_kind() == "Job");
    let note = "could not check Job retry limits";
    if let Some(rows) = fetch_optional(has_jobs, cluster.list_jobs(), note, gaps).await? {
        state.observe(Observation::Jobs(Delta::Reset(rows)));
    }

    super::autoscaling::add_decisions(cluster, &mut state).boxed().await?;
    Ok(state)
}
