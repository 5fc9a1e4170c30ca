//! Counts the expected cluster components, either from data already fetched or by querying the API server.

use super::gate::GateInput;
use crate::setup::settings::Backends;
use crate::setup::system_pods;
use pitstop_domain::health::checklist::{self, compare, regressions};
use pitstop_domain::{ClusterState, ExpectedComponent, Failure, PodRow};
use std::time::Duration;
use tokio::time::Instant;

/// How long to wait for missing components to recover.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(20);

/// Counts the components in the data fetched for the checks. A pod that is Ready only between two crashes
/// counts as unready, so that it is not expected back.
pub fn count_from_input(input: &GateInput) -> Result<Vec<ExpectedComponent>, Failure> {
    let (crashing, mut pods): (Vec<&PodRow>, Vec<&PodRow>) =
        input.pods()?.all().partition(|pod| !pod.mirror && pod.is_unstable(input.clock));
    let unready: Vec<PodRow> =
        crashing.into_iter().map(|pod| PodRow { has_ready_condition: false, ..pod.clone() }).collect();
    pods.extend(&unready);

    let nodes = input.nodes()?;
    let daemons = input.daemons.as_ref().map_err(Clone::clone)?;
    Ok(checklist::count_components(&input.settings.components, nodes, &pods, daemons))
}

/// Fetches nodes, system pods and DaemonSets, and counts the components.
pub async fn count(backends: &Backends) -> Result<Vec<ExpectedComponent>, Failure> {
    let cluster = &backends.cluster;
    let (nodes, pods, daemons) = futures::join!(
        cluster.list_node_objects(),
        system_pods::fetch(backends),
        cluster.list_daemonsets_and_locks()
    );
    let nodes = nodes?.into_iter().collect();
    let pods = pods?;
    let pods: Vec<&PodRow> = pods.all().collect();
    Ok(checklist::count_components(&backends.settings.components, &nodes, &pods, &daemons?.0))
}

/// Counts the components in a cached cluster state, fetching only the DaemonSets.
pub async fn count_from_state(
    backends: &Backends,
    cluster: &ClusterState,
) -> Result<Vec<ExpectedComponent>, Failure> {
    let daemons = backends.cluster.list_daemonsets_and_locks().await?.0;
    let pods: Vec<_> = cluster.pods().rows().values().collect();
    Ok(checklist::count_components(&backends.settings.components, &cluster.nodes, &pods, &daemons))
}

/// Recounts the components and compares them with `before`, polling for up to `RECOVERY_TIMEOUT` while any is
/// worse off.
pub async fn recount(
    backends: &Backends,
    before: &[ExpectedComponent],
) -> Result<Vec<ExpectedComponent>, Failure> {
    let started = Instant::now();
    loop {
        let timed_out = started.elapsed() >= RECOVERY_TIMEOUT;
        match count(backends).await.map(|current| compare(before, current)) {
            Ok(current) if timed_out || regressions(&current).is_empty() => return Ok(current),
            Err(failure) if timed_out || !failure.kind.is_transient() => return Err(failure),
            _ => {}
        }
        tokio::time::sleep(backends.settings.timing.poll).await;
    }
}
