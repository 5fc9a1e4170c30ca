//! Reports the replicated applications that a roll has left on one node.

use crate::context::RunContext;
use futures::FutureExt as _;
use futures::future::join_all;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::cluster::feed::{Delta, Observation};
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::health::crowding::{MAX_NAMED, describe_crowded, find_crowded};
use pitstop_domain::{ClusterState, PodRow};
use std::collections::BTreeSet;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_secs(20);

/// Returns the line for a completed roll. Its result does not depend on it, so a failed read is only logged.
pub(super) async fn report(shared: &RunContext) -> Option<String> {
    let plan = &shared.plan;
    if plan.roll.is_none() || plan.parent.is_some() || shared.leaves_nodes_cordoned() {
        return None;
    }
    let replicated = shared.checkpoint().recovery.apps.into_iter().filter(|before| before.ready > 1);
    let moved: BTreeSet<Application> = replicated.map(|before| before.app).collect();
    if moved.is_empty() {
        return None;
    }

    let line = tokio::time::timeout(TIMEOUT, read(&shared.backends.cluster, &moved).boxed()).await.ok()?;
    line.inspect_err(|error| tracing::warn!("could not read how the applications are spread: {error}"))
        .ok()?
}

async fn read(cluster: &Cluster, moved: &BTreeSet<Application>) -> Result<Option<String>, Error> {
    let mut state = ClusterState::from_nodes(cluster.list_node_objects().await?);
    state.set_pods(cluster.list_pods().await?);
    if state.pods().all().any(|pod| !pod.claims.is_empty()) {
        state.observe(Observation::Volumes(Delta::Reset(cluster.list_volumes().await?)));
    }

    let (crowded, pods): (Vec<Application>, Vec<&PodRow>) =
        find_crowded(&state, moved, pitstop_backend::clock::now()).into_iter().unzip();
    let reads: Vec<_> =
        pods.iter().take(MAX_NAMED).map(|pod| survives_restart(cluster, pod).boxed()).collect();
    let survives = join_all(reads).await;
    let restartable = crowded.iter().zip(survives).filter(|(_, survives)| *survives);
    Ok(describe_crowded(&crowded, &restartable.map(|(app, _)| app.clone()).collect()))
}

/// An unreadable workload does not count as safe to restart.
async fn survives_restart(cluster: &Cluster, pod: &PodRow) -> bool {
    let Some(owner) = &pod.owner else { return false };
    let workload = cluster.fetch_workload(&pod.key.namespace, owner).await;
    workload.is_ok_and(|workload| workload.survives_restart())
}
