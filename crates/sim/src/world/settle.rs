//! Runs the controllers to a steady state with the clock stopped. This turns a scenario into a cluster that appears to
//! have been running, or partly powered off, for a long time.
//!
//! Each new pod is bound and started before it is stored, which takes one write instead of the four in a live cluster.

use std::collections::BTreeSet;

use serde_json::Value;

use super::context::Context;
use super::read::node_of;
use super::script::Script;
use super::{Engine, attachments, kubelet, pods, scheduler};
use crate::machine::Machine;
use crate::pace::Pace;
use crate::scenario::Scenario;
use crate::store::Store;
use crate::store::resources::PODS;

/// The number of pods created between progress reports.
const TOLD_EVERY: usize = 500;

/// Runs the controllers until no work remains. Periodically calls `on_progress` with the number of pods created.
pub fn settle(store: &Store, machines: &[Machine], scenario: &Scenario, tell: &dyn Fn(usize)) {
    let is_off: BTreeSet<&str> =
        machines.iter().filter(|machine| !machine.is_on()).map(Machine::name).collect();
    let lasting = scenario.node_specs().into_iter().filter(|spec| !spec.is_spare());
    let all: BTreeSet<String> = lasting.map(|spec| spec.name).collect();
    let on: BTreeSet<String> = all.iter().filter(|name| !is_off.contains(name.as_str())).cloned().collect();
    // A captured cluster already contains the pods left on its lost machines.
    let mut stages = if scenario.captured.is_some() { vec![on.clone()] } else { vec![all] };
    if on != stages[0] {
        stages.push(on);
    }
    for kubelets in stages {
        let mut context = Context::new(store.clone(), machines, scenario, Pace::default()).settling();
        context.kubelets = kubelets;
        Engine::new(context, Script::new(scenario)).settle(tell);
    }
}

/// A batch of identical pods for one owner, created one at a time.
pub struct Newborn {
    pod: Value,
    count: usize,
    /// The status of a running pod from this batch. The others reuse it with their own addresses.
    status: Option<Value>,
}

impl Newborn {
    pub fn new(pod: Value, count: usize) -> Self {
        Self { pod, count, status: None }
    }

    /// Returns the next pod, already bound and running. Pods that are unschedulable or crash-loop are left for the
    /// controllers to handle.
    fn next(&mut self, context: &mut Context) -> Value {
        self.count -= 1;
        let mut pod = if self.count == 0 { self.pod.take() } else { self.pod.clone() };
        context.date(&PODS, &mut pod);
        if node_of(&pod).is_empty() {
            let Ok(node) = context.index.landscape.choose(&pod, context) else { return pod };
            let since = pod["metadata"]["creationTimestamp"].as_str().unwrap_or_default().to_owned();
            scheduler::assign(&mut pod, &node, &since);
            attachments::provision(context, &pod, &node);
        }
        if context.kubelets.contains(node_of(&pod)) && !pods::crashes(&pod) {
            if let Some(status) = &self.status {
                pod["status"] = status.clone();
                kubelet::address(context, &mut pod);
            } else {
                kubelet::run(context, &mut pod);
                if self.count > 0 {
                    self.status = Some(pod["status"].clone());
                }
            }
        }
        pod
    }
}

impl Engine {
    fn settle(mut self, tell: &dyn Fn(usize)) {
        let mut made = 0;
        let mut put_off = BTreeSet::new();
        loop {
            self.catch_up();
            if let Some(mut newborn) = self.context.newborn.pop_front() {
                let pod = newborn.next(&mut self.context);
                if newborn.count > 0 {
                    self.context.newborn.push_front(newborn);
                }
                self.context.create(&PODS, pod);
                made += 1;
                if made % TOLD_EVERY == 0 {
                    tell(made);
                }
            } else if let Some(item) = self.context.work.pop() {
                if self.controllers[item.0].only_counts(&item.1, &self.context) {
                    put_off.insert(item);
                } else {
                    self.look(item);
                }
            } else if let Some(item) = put_off.pop_first() {
                self.look(item);
            } else {
                return;
            }
        }
    }
}
