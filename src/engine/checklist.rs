//! Counts the expected cluster components, either from data already fetched or by querying the API server.

use super::gate::GateInput;
use super::settings::Backends;
use super::system_pods;
use crate::domain::checklist::{self, ExpectedComponent, compare, worse};
use crate::domain::cluster::ClusterState;
use crate::domain::pod::PodRow;
use crate::domain::report::Report;
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for missing components to recover.
const PATIENCE: Duration = Duration::from_secs(20);

/// Counts the components in the data fetched for the checks.
pub fn of(scene: &GateInput) -> Result<Vec<ExpectedComponent>, Report> {
    let (pods, nodes): (Vec<&PodRow>, _) = (scene.pods()?.all().collect(), scene.nodes()?);
    let daemons = scene.daemons.as_ref().map_err(Clone::clone)?;
    Ok(checklist::count(&scene.settings.components, nodes, &pods, daemons))
}

/// Fetches nodes, system pods and DaemonSets, and counts the components.
pub async fn count(backends: &Backends) -> Result<Vec<ExpectedComponent>, Report> {
    let cluster = &backends.cluster;
    let (nodes, pods, daemons) =
        futures::join!(cluster.node_objects(), system_pods::read(backends), cluster.daemons());
    let nodes = nodes?.into_iter().collect();
    let pods = pods?;
    let pods: Vec<&PodRow> = pods.all().collect();
    Ok(checklist::count(&backends.settings.components, &nodes, &pods, &daemons?.0))
}

/// Counts the components in a cached cluster state, fetching only the DaemonSets.
pub async fn count_in(backends: &Backends, cluster: &ClusterState) -> Result<Vec<ExpectedComponent>, Report> {
    let daemons = backends.cluster.daemons().await?.0;
    let pods: Vec<_> = cluster.pods().rows().values().collect();
    Ok(checklist::count(&backends.settings.components, &cluster.nodes, &pods, &daemons))
}

/// Recounts the components and compares them with `before`, polling for up to `RECOVERY_TIMEOUT` while any is worse
/// off.
pub async fn count_after(
    backends: &Backends,
    before: &[ExpectedComponent],
) -> Result<Vec<ExpectedComponent>, Report> {
    let begun = Instant::now();
    loop {
        let is_over = begun.elapsed() >= PATIENCE;
        match count(backends).await.map(|now| compare(before, now)) {
            Ok(now) if is_over || worse(&now).is_empty() => return Ok(now),
            Err(report) if is_over || !report.kind.is_passing() => return Err(report),
            _ => {}
        }
        tokio::time::sleep(backends.settings.timing.poll).await;
    }
}
