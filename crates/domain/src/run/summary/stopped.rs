//! The entries about the pods that no drain moves, and that stop with their node.

use super::names::until_nodes_are_back;
use super::{Entry, RunSummary, Topic};
use crate::base::ids::NodeName;
use crate::base::text::{abbreviate, pluralize};
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::service::ServiceRow;
use crate::cluster::state::Pods;
use crate::forecast::importance::app_path;
use crate::forecast::last_pod::is_replica_of;
use std::collections::BTreeSet;

const MAX_NAMED: usize = 3;

/// The pods on some nodes that go down one at a time.
pub struct StoppedPods<'a> {
    pub pods: &'a Pods,
    pub nodes: &'a [NodeName],
    pub now: Stamp,
}

impl<'a> StoppedPods<'a> {
    fn residents(&self) -> impl Iterator<Item = &'a PodRow> {
        let pods = self.pods;
        self.nodes.iter().flat_map(move |node| pods.on_node(node)).map(|pod| &**pod)
    }

    fn has_spare_elsewhere(&self, pod: &PodRow) -> bool {
        let mut others = self.pods.of_workload(pod).filter(|other| is_replica_of(other, pod));
        others.any(|other| other.node != pod.node && other.is_spare(self.now))
    }

    /// Returns the Ready pods whose DaemonSet has no spare on another node.
    pub fn last_daemons(&self) -> Vec<&'a PodRow> {
        let daemons = self.residents().filter(|pod| pod.is_daemon() && pod.is_spare(self.now));
        daemons.filter(|pod| !self.has_spare_elsewhere(pod)).collect()
    }
}

impl RunSummary {
    /// Adds the outage of each DaemonSet that is an application. `services` are those of their namespaces.
    pub fn add_stopped_daemons(&mut self, stopped: &StoppedPods<'_>, services: &[ServiceRow]) {
        let mut pods = stopped.last_daemons();
        pods.retain(|pod| pod.is_exposed_daemon(services));
        let apps: BTreeSet<String> = pods.iter().map(|pod| app_path(pod)).collect();
        if apps.is_empty() {
            return;
        }

        let verb = if apps.len() == 1 { "is" } else { "are" };
        let until = until_nodes_are_back(pods.into_iter());
        let text = format!("{} (DaemonSet) {verb} down {until}", abbreviate(apps, MAX_NAMED));
        self.add(Entry::new(Topic::StoppedDaemon, vec![text]));
    }

    /// Adds what a reboot with `--no-drain` does to the pods that a drain would have moved.
    pub fn add_undrained(&mut self, stopped: &StoppedPods<'_>) {
        let pods: Vec<&PodRow> = stopped.residents().filter(|pod| pod.needs_eviction()).collect();
        let text = format!("{} will be down until the node recovers", pluralize(pods.len(), "pod"));
        self.add(Entry::new(Topic::Impact, vec![text]));

        let alone = pods.into_iter().filter(|pod| !stopped.has_spare_elsewhere(pod));
        let names: Vec<String> = alone.map(|pod| pod.key.to_string()).collect();
        if !names.is_empty() {
            let text = format!("no Ready replica on another node: {}", abbreviate(&names, 2 * MAX_NAMED));
            self.add(Entry::new(Topic::Downtime, vec![text]).with_details(names));
        }
    }
}
