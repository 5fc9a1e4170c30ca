//! Runs a scenario's timed events and the actions injected at runtime.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

use super::context::{Context, is_serving};
use super::pods::BEHAVIOUR;
use super::read::{Key, name};
use super::{node_status, static_pods};
use crate::api::faults::{Rule, ServiceFault};
use crate::scenario::Event;
use crate::scenario::event::is_match;
use crate::store::resources::{DAEMON_SETS, DEPLOYMENTS, NODES, PODS, STATEFUL_SETS};
use crate::{Action, JsonExt, NodeSpec, Object, Scenario, Span};

/// An entry in the script's schedule.
#[derive(Clone, Debug)]
#[expect(clippy::large_enum_variant, reason = "a script has few entries")]
enum Task {
    Action(Action),
    ApiUp,
    /// Ends a stall of the disruption controller.
    ResumeDisruptionController,
    /// Makes a node's kubelet report NotReady.
    FailKubelet {
        node: String,
        every: Span,
        remaining: Option<u32>,
    },
    /// Restarts a node's kubelet and its containers.
    RestartKubelet(String),
}

/// The pending tasks of a scenario, ordered by due time.
pub struct Script {
    events: Vec<Event>,
    tasks: BTreeMap<(Instant, usize), Task>,
    /// Orders the tasks that are due at the same instant.
    sequence: usize,
}

impl Script {
    /// Creates a script from the scenario's events. Their times are relative to the first call of `run_due`.
    pub fn new(scenario: &Scenario) -> Self {
        Self { events: scenario.events.clone(), tasks: BTreeMap::new(), sequence: 0 }
    }

    /// Returns when the next task is due.
    pub fn next_due(&self) -> Option<Instant> {
        self.tasks.first_key_value().map(|((due, _), _)| *due)
    }

    /// Schedules any new events, then runs every task that is due.
    pub fn run_due(&mut self, context: &mut Context) {
        for event in std::mem::take(&mut self.events) {
            self.schedule(context, event.at.0, Task::Action(event.action));
        }
        for (node, unsteady) in std::mem::take(&mut context.unsteady) {
            let task = Task::FailKubelet { node, every: unsteady.every, remaining: unsteady.times };
            self.schedule(context, unsteady.every.0 / 2, task);
        }

        while let Some(entry) = self.tasks.first_entry().filter(|entry| entry.key().0 <= Instant::now()) {
            match entry.remove() {
                Task::Action(action) => self.apply(&action, context),
                Task::ApiUp => context.is_api_down = false,
                Task::FailKubelet { node, every, remaining } => {
                    self.fail_kubelet(node, every, remaining, context);
                }
                Task::RestartKubelet(node) => {
                    context.restarting.insert(node);
                }
                Task::ResumeDisruptionController => {
                    context.is_disruption_stalled = false;
                    context.resume();
                }
            }
        }
    }

    fn schedule(&mut self, context: &Context, after: Duration, task: Task) {
        self.sequence += 1;
        self.tasks.insert((context.deadline_after(after), self.sequence), task);
    }

    /// Makes a node NotReady, then schedules its recovery and its next failure.
    fn fail_kubelet(&mut self, node: String, every: Span, remaining: Option<u32>, context: &mut Context) {
        if remaining == Some(0) || !context.machines.get(&node).is_some_and(is_serving) {
            return;
        }
        node_status::report_runtime_down(context, &node);
        self.schedule(context, every.0 / 2, Task::RestartKubelet(node.clone()));
        let remaining = remaining.map(|remaining| remaining - 1);
        self.schedule(context, every.0, Task::FailKubelet { node, every, remaining });
    }

    /// Applies `action` now, and schedules its end if it has a duration.
    pub fn apply(&mut self, action: &Action, context: &mut Context) {
        match action {
            Action::ApiDown { length } => {
                context.is_api_down = true;
                if let Some(length) = length {
                    self.schedule(context, length.0, Task::ApiUp);
                }
            }
            Action::StallDisruptionController { length } => {
                context.is_disruption_stalled = true;
                if let Some(length) = length {
                    self.schedule(context, length.0, Task::ResumeDisruptionController);
                }
            }
            Action::StallLeader { component } => {
                context.stalled_leaders.insert(component.clone());
            }
            Action::DisruptionLag { lag } => context.timings.disruption_lag = *lag,
            Action::Flap { node, times, every } => {
                for cycle in 0..*times {
                    let start = every.0 * cycle;
                    let off = Action::MachineOff { node: node.clone() };
                    let on = Action::MachineOn { node: node.clone() };
                    self.schedule(context, start, Task::Action(off));
                    self.schedule(context, start + every.0 / 2, Task::Action(on));
                }
            }
            Action::MachineOff { node } | Action::MachineOn { node } | Action::Reboot { node } => {
                if let Some(machine) = context.machines.get(node) {
                    match action {
                        Action::MachineOff { .. } => machine.power_off(),
                        Action::MachineOn { .. } => machine.power_on(),
                        _ => machine.reboot(),
                    }
                }
            }
            Action::ApiFault { matching, effect, times, length } => context.faults.add(Rule {
                matching: matching.clone(),
                effect: effect.clone(),
                times: *times,
                duration: length.map(|length| context.delay(length)),
            }),
            Action::Webhook(webhook) => context.faults.add_webhook(webhook.clone()),
            Action::ClearFaults => context.faults.clear(),
            Action::Unsteady { node, every, times } => {
                self.fail_kubelet(node.clone(), *every, *times, context);
            }
            Action::Service { namespace, name, latency, failing, code, length } => {
                let duration = length.map(|length| context.delay(length));
                let fault = ServiceFault {
                    latency: latency.map(|latency| context.delay(latency)).unwrap_or_default(),
                    failure_percent: *failing,
                    code: code.unwrap_or(500),
                };
                context.faults.set_service_fault(namespace, name, fault, duration);
            }
            other => apply_to_objects(other, context),
        }
    }
}

/// Applies an action that modifies API objects or a node's software.
fn apply_to_objects(action: &Action, context: &mut Context) {
    match action {
        Action::Cordon { node } => {
            context.modify(&NODES, &Key::cluster(node), |node| node["spec"]["unschedulable"] = true.into());
        }
        Action::Uncordon { node } => {
            context.modify(&NODES, &Key::cluster(node), |node| node["spec"].remove_field("unschedulable"));
        }
        Action::DeleteNode { node } => {
            if let Some(found) = context.get(&NODES, &Key::cluster(node)) {
                context.delete(&NODES, &found);
            }
        }
        Action::DeletePod { namespace, name } => {
            matching_pods(context, namespace, name).for_each(|pod| context.delete(&PODS, pod));
        }
        Action::Crash { namespace, name } => {
            let crash = format!("{BEHAVIOUR}crash");
            for key in matching_pods(context, namespace, name).map(|pod| Key::of(pod)) {
                context.modify(&PODS, &key, |pod| pod["metadata"]["annotations"][&crash] = "true".into());
            }
        }
        Action::Scale { namespace, name, replicas } => {
            for resource in [&DEPLOYMENTS, &STATEFUL_SETS] {
                context.modify(resource, &Key::new(namespace, name), |owner| {
                    owner["spec"]["replicas"] = (*replicas).into();
                });
            }
        }
        Action::Restart { namespace, name } => {
            let now = context.store.now();
            for resource in [&DEPLOYMENTS, &STATEFUL_SETS] {
                context.modify(resource, &Key::new(namespace, name), |owner| {
                    owner["spec"]["template"]["metadata"]["annotations"]["kubectl.kubernetes.io/restartedAt"] =
                        now.clone().into();
                });
            }
        }
        Action::Software { .. } => change_software(action, context),
        Action::ControlPlane { node, version } => upgrade_control_plane(node, version, context),
        _ => {}
    }
}

/// Upgrades a node's static pods. As with kubeadm, kube-proxy is upgraded along with the last control-plane
/// node.
fn upgrade_control_plane(node: &str, version: &str, context: &mut Context) {
    if let Some(spec) = context.specs.get_mut(node) {
        spec.control_plane_version = Some(version.to_owned());
    }
    static_pods::recreate_mirror_pods(context, node);
    let is_upgraded = |spec: &NodeSpec| spec.control_plane_version.as_deref() == Some(version);
    if context.specs.values().filter(|spec| spec.control_plane && !spec.is_spare()).all(is_upgraded) {
        let image = format!("registry.k8s.io/kube-proxy:{version}");
        context.modify(&DAEMON_SETS, &Key::new("kube-system", "kube-proxy"), |set| {
            set["spec"]["template"]["spec"]["containers"][0]["image"] = image.into();
        });
    }
}

/// Changes a node's kubelet version, kernel or OS. Takes effect at the next kubelet start, or immediately if
/// `restart` is set.
fn change_software(action: &Action, context: &mut Context) {
    let Action::Software { node, version, kernel, os, restart } = action else { return };
    if let Some(spec) = context.specs.get_mut(node) {
        for (slot, value) in [(&mut spec.version, version), (&mut spec.kernel, kernel), (&mut spec.os, os)] {
            if value.is_some() {
                slot.clone_from(value);
            }
        }
    }
    if *restart && context.kubelets.contains(node) {
        node_status::start_kubelet(context, node);
    }
}

fn matching_pods<'a>(context: &'a Context, namespace: &str, glob: &str) -> impl Iterator<Item = &'a Object> {
    context.index.pods_in(namespace).filter(move |pod| is_match(glob, name(pod)))
}
