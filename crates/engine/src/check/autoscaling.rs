//! Reads what is needed to tell whether a node is coming for an unschedulable pod.

use pitstop_backend::{Cluster, Error};
use pitstop_domain::cluster::autoscaler::Prospects;
use pitstop_domain::{ClusterState, PodRow, TableKind};
use std::time::Duration;

/// The least time between two readings during a wait. Each lists the nodes and searches the Events.
pub(crate) const READ_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) fn is_unschedulable(pod: &PodRow) -> bool {
    pod.unschedulable_reason().is_some() && pod.deleting.is_none()
}

/// Adds the autoscalers' decisions to `state`, if any of its pods is unschedulable.
pub(crate) async fn add_decisions(cluster: &Cluster, state: &mut ClusterState) -> Result<(), Error> {
    let unbound = state.pods().unbound();
    if !unbound.iter().any(|pod| is_unschedulable(pod)) {
        return Ok(());
    }
    let has_claims = unbound.iter().any(|pod| is_unschedulable(pod) && !pod.claims.is_empty());
    Box::pin(read_into(cluster, state, has_claims)).await
}

/// Adds the autoscalers' limits to `state`, and their decisions if any of its pods is unschedulable.
pub(crate) async fn add_limits_and_decisions(
    cluster: &Cluster,
    state: &mut ClusterState,
) -> Result<(), Error> {
    add_decisions(cluster, state).await?;
    if state.autoscaling.is_none() {
        state.autoscaling = Some(Box::pin(cluster.read_autoscaling(false)).await?.into());
    }
    Ok(())
}

/// Reads the prospects for a caller that has only pods. `has_claims` is whether an unschedulable one has any.
pub(crate) async fn read_prospects(cluster: &Cluster, has_claims: bool) -> Result<Prospects, Error> {
    let nodes = match cluster.list_node_objects().await {
        Err(error) if error.kind.is_transient() => return Err(error),
        nodes => nodes.unwrap_or_default(),
    };
    let mut state = ClusterState::from_nodes(nodes);
    Box::pin(read_into(cluster, &mut state, has_claims)).await?;
    Ok(Prospects::new(&state))
}

async fn read_into(cluster: &Cluster, state: &mut ClusterState, has_claims: bool) -> Result<(), Error> {
    if has_claims && state.volumes.is_empty() {
        match cluster.list_volumes().await {
            Ok(rows) => {
                state.volumes = rows.into_iter().collect();
                state.mark_listed(TableKind::Volumes);
            }
            Err(error) if error.kind.is_transient() => return Err(error),
            // The autoscaler itself refuses a pod with a local volume.
            Err(_) => {}
        }
    }
    state.autoscaling = Some(cluster.read_autoscaling(true).await?.into());
    Ok(())
}
