//! The volumes that a remedy's pods leave behind, by the same rule as in a drain.

use super::BudgetFacts;
use crate::base::ids::NodeName;
use crate::cluster::kept_answers::KeptAnswers;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::forecast::drain::{Departure, ForecastInput, LeftBehind, has_own_directory};
use crate::forecast::options::DrainOptions;
use crate::forecast::placement::SchedulingModel;
use crate::health::acceptance::{Acceptances, DataLoss};
use crate::health::gate::GateId;
use std::collections::BTreeMap;

impl BudgetFacts {
    /// Returns what each of `pods` leaves behind if it is removed.
    pub(super) fn left_behind(&self, pods: &[&PodRow]) -> Vec<LeftBehind> {
        // Only a host directory needs the scheduling model, which is costly on a large cluster.
        let has_host_volumes = |cluster: &ClusterState| {
            pods.iter().any(|pod| !pod.host_volumes(cluster.volumes.values()).is_empty())
        };
        let is_elsewhere = |other: &PodRow| pods.iter().all(|pod| pod.node != other.node);
        let stays_for = |pod: &PodRow, other: &PodRow| has_own_directory(other, pod) && is_elsewhere(other);
        let Some(cluster) = self.cluster.as_ref().ok().filter(|cluster| has_host_volumes(cluster)) else {
            let has_staying_replica = |pod: &PodRow| self.pods.iter().any(|other| stays_for(pod, &other.row));
            let sizes = &self.inspection().volume_sizes;
            return pods
                .iter()
                .map(|pod| LeftBehind::from_pod(pod, has_staying_replica(pod), sizes))
                .collect();
        };

        let input = ForecastInput::from_state(cluster, self.now);
        let space = SchedulingModel::new(cluster, None);
        let may_grow = cluster.find_autoscaler().is_some();
        let mut left = Vec::new();
        for &pod in pods {
            let departure = Departure {
                gets_new_node: may_grow && space.could_use_new_node(pod),
                has_staying_replica: cluster.pods().of_workload(pod).any(|other| stays_for(pod, other)),
            };
            left.push(LeftBehind::find(&input, &space, pod, departure));
        }
        left
    }

    /// Returns the losses that the removal of `pods` causes, each with the annotation that accepts it.
    pub fn find_losses(&self, pods: &[&PodRow]) -> Vec<DataLoss> {
        let left = self.left_behind(pods);
        let annotated = Acceptances::new(&BTreeMap::new(), &DrainOptions::default(), self.kept_answers());
        left.iter()
            .flat_map(LeftBehind::findings)
            .map(|finding| DataLoss::new(&finding, &annotated))
            .collect()
    }

    /// Returns the host data that the pods of a dead node leave if they are released. Their `emptyDir` volumes
    /// are lost either way, because Kubernetes evicts such pods itself.
    pub(super) fn find_losses_on_dead_node(&self, node: &NodeName) -> Vec<DataLoss> {
        let residents = self.cluster.iter().flat_map(|cluster| cluster.pods().on_node(node));
        let known = residents.chain(self.pods.iter().map(|pod| &pod.row));
        let mut pods: Vec<PodRow> =
            known.filter(|pod| pod.node.as_ref() == Some(node)).map(|pod| PodRow::clone(pod)).collect();
        // A member of a StatefulSet is replaced only once it is released, however long it has been terminating.
        for pod in pods.iter_mut().filter(|pod| pod.owner_kind() == "StatefulSet") {
            pod.deleting = None;
        }

        let mut losses = self.find_losses(&pods.iter().collect::<Vec<_>>());
        losses.retain(|loss| loss.finding.general() == GateId::HostData);
        losses
    }

    pub fn kept_answers(&self) -> &KeptAnswers {
        &self.inspection().kept_answers
    }
}
