//! Runs the controllers to a steady state with the clock stopped. This turns a scenario into a cluster that
//! appears to have been running, or partly powered off, for a long time.
//!
//! Each new pod is bound and started before it is stored, which takes one write instead of the four in a live
//! cluster.

use std::collections::BTreeSet;

use serde_json::Value;

use super::context::Context;
use super::controllers::attachments;
use super::read::node_of;
use super::script::Script;
use super::{Engine, kubelet, pods, scheduler};
use crate::store::resources::PODS;
use crate::{JsonExt, Machine, Pace, Scenario, Store};

/// The number of pods created between progress reports.
const PROGRESS_INTERVAL: usize = 500;

/// Runs the controllers until no work remains. Periodically calls `on_progress` with the number of pods
/// created.
pub fn settle(store: &Store, machines: &[Machine], scenario: &Scenario, on_progress: &dyn Fn(usize)) {
    let powered_off: BTreeSet<&str> =
        machines.iter().filter(|machine| !machine.is_on()).map(Machine::name).collect();
    let initial = scenario.node_specs().into_iter().filter(|spec| !spec.is_spare());
    let all_nodes: BTreeSet<String> = initial.map(|spec| spec.name).collect();
    let powered_on: BTreeSet<String> =
        all_nodes.iter().filter(|name| !powered_off.contains(name.as_str())).cloned().collect();
    // A captured cluster already contains the pods left on its lost machines.
    let mut stages = if scenario.captured.is_some() { vec![powered_on.clone()] } else { vec![all_nodes] };
    if powered_on != stages[0] {
        stages.push(powered_on);
    }

    for kubelets in stages {
        let mut context = Context::new(store.clone(), machines, scenario, Pace::default()).settling();
        context.kubelets = kubelets;
        Engine::new(context, Script::new(scenario)).settle(on_progress);
    }
}

/// A batch of identical pods for one owner, created one at a time.
pub struct PodBatch {
    pod: Value,
    count: usize,
    /// The status of a running pod from this batch. The others reuse it with their own addresses.
    status: Option<Value>,
}

impl PodBatch {
    pub fn new(pod: Value, count: usize) -> Self {
        Self { pod, count, status: None }
    }

    /// Returns the next pod, already bound and running. Pods that are unschedulable or crash-loop are left
    /// for the controllers to handle.
    fn next_pod(&mut self, context: &mut Context) -> Value {
        self.count -= 1;
        let mut pod = if self.count == 0 { self.pod.take() } else { self.pod.clone() };
        context.backdate(&PODS, &mut pod);

        if node_of(&pod).is_empty() {
            let Ok(node) = context.index.node_cache.select_node(&pod, context) else { return pod };
            let since = pod["metadata"]["creationTimestamp"].text().to_owned();
            scheduler::apply_binding(&mut pod, &node, &since);
            attachments::provision_local_volumes(context, &pod, &node);
        }

        if context.kubelets.contains(node_of(&pod)) && !pods::is_crash_looping(&pod) {
            if let Some(status) = &self.status {
                pod["status"] = status.clone();
                kubelet::reassign_addresses(context, &mut pod);
            } else {
                kubelet::run_containers(context, &mut pod);
                if self.count > 0 {
                    self.status = Some(pod["status"].clone());
                }
            }
        }
        pod
    }
}

impl Engine {
    fn settle(mut self, on_progress: &dyn Fn(usize)) {
        let mut created = 0;
        let mut deferred = BTreeSet::new();
        loop {
            self.catch_up();
            if let Some(mut batch) = self.context.pending_pods.pop_front() {
                let pod = batch.next_pod(&mut self.context);
                if batch.count > 0 {
                    self.context.pending_pods.push_front(batch);
                }
                self.context.create(&PODS, pod);
                created += 1;
                if created % PROGRESS_INTERVAL == 0 {
                    on_progress(created);
                }
            } else if let Some(item) = self.context.work.pop() {
                if self.controllers[item.0].only_aggregates(&item.1, &self.context) {
                    deferred.insert(item);
                } else {
                    self.process_item(item);
                }
            } else if let Some(item) = deferred.pop_first() {
                self.process_item(item);
            } else {
                return;
            }
        }
    }
}
