//! Compares the system components with their state before the update.

use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::health::checklist::{ComponentSpec, ExpectedComponent, count_components};
use crate::health::closing::{Fault, FaultKind, Link};
use crate::health::record::{HealthRecord, Reading, Readings, WorkloadHealth, trend};
use crate::observe::watched_update::WatchedUpdate;
use std::collections::BTreeMap;

pub(super) struct Components<'a> {
    pub specs: &'a [ComponentSpec],
    pub update: &'a WatchedUpdate,
    pub cluster: &'a ClusterState,
}

impl Components<'_> {
    /// Records how many pods each component has, whether or not they are Ready.
    pub fn record(&self) -> HealthRecord {
        let workloads = Readings::complete(self.count(|_| true).iter().map(as_workload));
        HealthRecord { workloads, ..HealthRecord::default() }
    }

    /// Returns the incomplete components. One counts against the update if it is worse than `before` through
    /// missing pods, and through those for which `is_responsible` holds.
    pub fn find_faults(&self, before: &HealthRecord, is_responsible: impl Fn(&PodRow) -> bool) -> Vec<Fault> {
        let mut incomplete = self.count(|_| false);
        incomplete.retain(|component| !component.is_complete());
        if incomplete.is_empty() {
            return Vec::new();
        }

        let after: BTreeMap<_, _> = self.count(|pod| !is_responsible(pod)).iter().map(as_workload).collect();
        let to_fault = |component: &ExpectedComponent| {
            let (app, _) = as_workload(component);
            let now = after.get(&app).map_or(Reading::Absent, |health| Reading::Known(*health));
            let is_caused = trend(before.workloads.get(&app), &now).is_worse_or_unknown();
            let link = if is_caused { Link::Update } else { Link::Unrelated };
            let text = format!(
                "{} has {}/{} pods Ready",
                component.name, component.now.ready, component.now.expected
            );
            Fault::new(FaultKind::Component, link, text)
        };
        incomplete.iter().map(to_fault).collect()
    }

    /// Counts an excused pod as Ready. With a selector, pods that are missing only on other nodes do not count.
    fn count(&self, is_excused: impl Fn(&PodRow) -> bool) -> Vec<ExpectedComponent> {
        let Self { specs, update, cluster } = *self;
        let is_system_pod = |pod: &&PodRow| {
            pod.priority_class.starts_with("system-")
                || pod.key.namespace == "kube-system"
                || specs.iter().any(|spec| pod.key.namespace == spec.namespace)
        };
        let (excused, mut pods): (Vec<&PodRow>, Vec<&PodRow>) = cluster
            .pods()
            .all()
            .filter(is_system_pod)
            .partition(|pod| !pod.has_ready_condition && is_excused(pod));
        let excused: Vec<PodRow> =
            excused.into_iter().map(|pod| PodRow { has_ready_condition: true, ..pod.clone() }).collect();
        pods.extend(&excused);

        let mut components = count_components(specs, &cluster.nodes, &pods, &[]);
        if update.selector.is_none() {
            return components;
        }

        let mut nodes = cluster.nodes.clone();
        nodes.retain(|row| update.selects(row) || row.is_control_plane());
        pods.retain(|pod| pod.node.as_ref().is_none_or(|node| nodes.contains_key(node)));
        let selected = count_components(specs, &nodes, &pods, &[]);
        for component in &mut components {
            if selected.iter().all(|part| part.name != component.name || part.is_complete()) {
                component.now.ready = component.now.ready.max(component.now.expected);
            }
        }
        components
    }
}

/// A component has to grow with the nodes that expect it, as a DaemonSet does.
fn as_workload(component: &ExpectedComponent) -> (Application, WorkloadHealth) {
    let app =
        Application { namespace: "".into(), kind: "component".into(), name: component.name.as_str().into() };
    let health = WorkloadHealth::with_ready(component.now.ready);
    (app, WorkloadHealth { desired: Some(component.now.expected), is_per_node: true, ..health })
}
