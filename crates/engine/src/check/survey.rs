//! Reads the surveys before and after a watched update.

use super::owners;
use futures::FutureExt;
use pitstop_backend::Cluster;
use pitstop_domain::ClusterState;
use pitstop_domain::cluster::owner_status::OwnerContent;
use pitstop_domain::health::closing::{Survey, SurveyRequest};
use pitstop_domain::health::owners::{OwnedSystem, OwnerSurvey};

/// Reads each part once. The update's result states which parts have failed.
pub async fn read(cluster: &Cluster, state: &ClusterState, request: SurveyRequest) -> Survey {
    let owners = async {
        if request.is_closing {
            owners::of_cluster(cluster, state).boxed().await
        } else {
            OwnerSurvey::default()
        }
    };
    let (daemon_sets, services, owners) = futures::join!(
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
        faulty_owners: owners.faulty().map(|system| system.status().clone()).collect(),
        has_all_owners: owners.gap.is_none() && !owners.systems.iter().any(is_unreadable),
    }
}
