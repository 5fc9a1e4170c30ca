//! Reads the surveys before and after a watched update.

use super::owners;
use futures::FutureExt;
use pitstop_backend::Cluster;
use pitstop_domain::ClusterState;
use pitstop_domain::cluster::owner_status::OwnerContent;
use pitstop_domain::health::closing::{Survey, SurveyRequest, is_outdated};
use pitstop_domain::health::owners::{OwnedSystem, OwnerSurvey};
use std::time::Duration;

/// What the result only quotes must not keep it back.
const QUOTED_TIMEOUT: Duration = Duration::from_secs(30);

/// Reads each part once. The update's result states which parts have failed.
pub async fn read(cluster: &Cluster, state: &ClusterState, request: SurveyRequest) -> Survey {
    if !request.is_closing {
        return read_parts(cluster, state, request).await;
    }

    let parts = tokio::time::timeout(QUOTED_TIMEOUT, read_parts(cluster, state, request).boxed());
    let (parts, doubt) = futures::join!(parts, find_doubt(cluster, state, request).boxed());
    Survey { request, doubt, ..parts.unwrap_or_default() }
}

/// A watch can hang unnoticed, so this compares `state` with fresh lists.
async fn find_doubt(cluster: &Cluster, state: &ClusterState, request: SurveyRequest) -> Option<String> {
    match futures::try_join!(cluster.list_nodes(), cluster.list_pods()) {
        Ok((nodes, pods)) => is_outdated(state, &nodes, &pods, request.at)
            .then(|| "the watch of the nodes and pods lags behind".to_owned()),
        Err(error) => Some(error.to_failure().to_line()),
    }
}

async fn read_parts(cluster: &Cluster, state: &ClusterState, request: SurveyRequest) -> Survey {
    let owners = async {
        if request.is_closing {
            owners::of_cluster(cluster, state).boxed().await
        } else {
            OwnerSurvey::default()
        }
    };
    let load_balancers =
        async { if request.is_closing { None } else { cluster.list_load_balancers().boxed().await.ok() } };
    let external_services =
        async { if request.is_closing { None } else { cluster.list_external_services().boxed().await.ok() } };
    let (load_balancers, external_services, daemon_sets, services, owners) = futures::join!(
        load_balancers,
        external_services,
        cluster.list_daemonsets_and_locks().boxed(),
        cluster.list_service_endpoints().boxed(),
        owners
    );

    let is_unreadable =
        |system: &OwnedSystem| matches!(system.report.content, OwnerContent::Unreadable { .. });
    Survey {
        request,
        daemon_sets: daemon_sets.ok().map(|(rows, _)| rows),
        services: services.ok(),
        load_balancers,
        external_services,
        faulty_owners: owners.faulty().map(|system| system.status().clone()).collect(),
        has_all_owners: owners.gap.is_none() && !owners.systems.iter().any(is_unreadable),
        doubt: None,
    }
}
