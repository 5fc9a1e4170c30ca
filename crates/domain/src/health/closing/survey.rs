//! Single readings of what a watched update does not follow: DaemonSets, Services and the status of owners.
//!
//! One is taken before the update and one at its end. Nothing is known about the time between them.

use crate::base::ids::Text;
use crate::base::time::Stamp;
use crate::cluster::actor::DaemonRow;
use crate::cluster::node::NodeRow;
use crate::cluster::node::load_balancer::BalancedService;
use crate::cluster::owner_status::OwnerStatus;
use crate::cluster::pod::PodRow;
use crate::cluster::service::ServiceRow;
use crate::cluster::state::{ClusterState, Pods};
use crate::cluster::workload::apps::Application;
use crate::cluster::workload::daemon_set::DaemonPlacement;
use crate::health::record::ServiceKey;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A watch that works has delivered a change within this time.
const MAX_WATCH_LAG: Duration = Duration::from_secs(10);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SurveyRequest {
    pub at: Stamp,
    /// Only the closing survey reads the owners.
    pub is_closing: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceEndpoints {
    pub service: ServiceKey,
    pub is_empty: bool,
    /// The name of a pod behind a ready endpoint.
    pub pod: Option<Text>,
}

/// The answer to a [`SurveyRequest`]. A part that could not be read is `None`.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Survey {
    pub request: SurveyRequest,
    pub daemon_sets: Option<Vec<DaemonRow>>,
    pub services: Option<Vec<ServiceEndpoints>>,
    /// Only the opening survey reads them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub load_balancers: Option<Vec<BalancedService>>,
    /// The Services that can make a DaemonSet an application. Only the opening survey reads them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub external_services: Option<Vec<ServiceRow>>,
    pub faulty_owners: Vec<OwnerStatus>,
    pub has_all_owners: bool,
    /// Why a closing survey could not confirm that the watched nodes and pods are current.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub doubt: Option<String>,
}

/// Returns whether `watched`, the state at the time `at`, lacks a change that the lists from then show.
pub fn is_outdated(watched: &ClusterState, nodes: &[NodeRow], pods: &Pods, at: Stamp) -> bool {
    let is_overdue = |change: Option<Stamp>| change.is_none_or(|change| at.since(change) > MAX_WATCH_LAG);
    let is_node_missed = |row: &NodeRow| {
        let is_known = watched.nodes.get(&row.name).is_some_and(|known| known.is_ready() == row.is_ready());
        !is_known && is_overdue(row.ready_since.or(row.created))
    };
    let is_pod_missed = |pod: &PodRow| match watched.pods().rows().get(&pod.key) {
        // Each crash of a loop renews the time in the pod's condition.
        Some(known) if pod.restarts > known.restarts + 1 => true,
        Some(known) => known.has_ready_condition != pod.has_ready_condition && is_overdue(pod.ready_changed),
        None => is_overdue(pod.created),
    };

    let is_node_deleted = watched.nodes.len() > nodes.len();
    is_node_deleted
        || nodes.iter().any(is_node_missed)
        || pods.all().any(|pod| pod.is_active() && is_pod_missed(pod))
}

impl Survey {
    /// Returns where the DaemonSet `app` is meant to run, if it exists and was read.
    pub fn placement_of(&self, app: &Application) -> Option<&DaemonPlacement> {
        let is_app = |row: &&DaemonRow| app.namespace == row.namespace && app.name == row.name;
        Some(&self.daemon_sets.iter().flatten().find(is_app)?.placement)
    }

    /// Returns the Services that have a ready endpoint, each with a workload behind it.
    pub fn serving(&self, cluster: &ClusterState) -> BTreeMap<ServiceKey, Application> {
        let pods: BTreeMap<_, _> =
            cluster.pods().all().map(|pod| ((&pod.key.namespace, &pod.key.name), pod)).collect();
        let with_app = |endpoints: &ServiceEndpoints| {
            let pod = pods.get(&(&endpoints.service.namespace, endpoints.pod.as_ref()?))?;
            Some((endpoints.service.clone(), Application::from_pod(pod)?))
        };
        self.services.iter().flatten().filter_map(with_app).collect()
    }

    /// Returns those of the Services in `serving` that are empty now. One whose workload was scaled to zero or
    /// deleted has lost nothing.
    pub fn emptied(
        &self,
        serving: &BTreeMap<ServiceKey, Application>,
        cluster: &ClusterState,
    ) -> Vec<&ServiceKey> {
        let empty = self.services.iter().flatten().filter(|it| it.is_empty);
        let mut emptied: Vec<_> =
            empty.filter_map(|it| Some((&it.service, serving.get(&it.service)?))).collect();

        let namespaces: BTreeSet<&Text> = emptied.iter().map(|(service, _)| &service.namespace).collect();
        let pods = namespaces.into_iter().flat_map(|namespace| cluster.pods().in_namespace(namespace));
        let running: BTreeSet<Application> =
            pods.filter(|pod| pod.is_active()).filter_map(|pod| Application::from_pod(pod)).collect();
        emptied.retain(|(_, app)| running.contains(app));
        emptied.into_iter().map(|(service, _)| service).collect()
    }
}
