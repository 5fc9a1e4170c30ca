//! A node autoscaler. It requests machines for unschedulable pods, and removes empty workers.
//!
//! This module decides. `cluster_autoscaler` and `karpenter` publish the decisions as those programs do.

mod cluster_autoscaler;
mod karpenter;

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::Instant;

use super::Controller;
use super::context::Context;
use super::fit::insufficient_resource;
use super::nodes::build_node;
use super::read::{
    Key, annotation, condition, controller_of, controller_uid, is_active, is_mirror, is_ready, items, name,
    node_of, text,
};
use crate::scenario::{AutoscalerKind, AutoscalerSpec};
use crate::store::resources::{NODES, PODS};
use crate::{JsonExt, Object};

/// Names the requested machine that a pod will fit. Tests use it as the truth; no real autoscaler sets it.
pub const AWAITED_NODE: &str = "sim.pitstop.dev/awaited-node";
/// How long a machine may take to join.
const PROVISION_TIMEOUT: Duration = Duration::from_mins(15);
/// How long the pool is not tried after a failure.
const BACKOFF: Duration = Duration::from_mins(5);

/// A machine that was requested, and whose node is not Ready yet.
struct Launch {
    node: String,
    requested: Instant,
}

/// What a scan does about an unschedulable pod.
enum Decision {
    /// This machine is requested for it.
    Requested(String),
    /// It fits this machine, which an earlier scan has requested.
    Fits(String),
    AtMaximum,
    InBackoff,
    /// No new node would take it, for the scheduler's reason.
    Misfit(String),
}

/// The state of the pool.
struct Pool {
    spec: AutoscalerSpec,
    launches: Vec<Launch>,
    /// When the oldest uninterrupted scale-up began.
    growing_since: String,
    /// The last failure, and the end of its back-off.
    backoff: Option<(String, Instant)>,
}

impl Pool {
    fn workers(context: &Context) -> impl Iterator<Item = &Object> {
        let nodes = context.index.node_cache.nodes().values();
        nodes.filter(|node| context.specs.get(name(node)).is_some_and(|spec| !spec.control_plane))
    }

    fn is_launching(&self, node: &str) -> bool {
        self.launches.iter().any(|launch| launch.node == node)
    }

    /// Counts the machines that exist or were requested.
    fn target(&self, context: &Context) -> usize {
        Self::workers(context).filter(|node| !self.is_launching(name(node))).count() + self.launches.len()
    }
}

/// The node autoscaler. It has a single work key.
pub struct NodeAutoscaler {
    pool: Pool,
    empty_since: BTreeMap<String, Instant>,
    /// How many machines have been requested. A name is reused only after all others.
    launched: usize,
    events: cluster_autoscaler::PodEvents,
}

impl Controller for NodeAutoscaler {
    fn on_start(&mut self, context: &mut Context) {
        context.enqueue(Key::cluster("scan"));
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        self.advance_launches(context);
        self.scale_up(context);
        self.scale_down(context);
        match self.pool.spec.kind {
            AutoscalerKind::ClusterAutoscaler => cluster_autoscaler::publish(&self.pool, context),
            AutoscalerKind::Karpenter => karpenter::publish(&self.pool, context),
        }
        context.enqueue_periodic(key.clone(), self.pool.spec.scan);
    }
}

impl NodeAutoscaler {
    pub fn new(spec: AutoscalerSpec) -> Self {
        Self {
            pool: Pool { spec, launches: Vec::new(), growing_since: String::new(), backoff: None },
            empty_since: BTreeMap::new(),
            launched: 0,
            events: cluster_autoscaler::PodEvents::default(),
        }
    }

    /// Powers on the machines that are due, and ends the requests that have succeeded or failed.
    fn advance_launches(&mut self, context: &mut Context) {
        let pool = &mut self.pool;
        pool.backoff.take_if(|(_, until)| *until <= Instant::now());

        for launch in std::mem::take(&mut pool.launches) {
            if context.get(&NODES, &Key::cluster(&launch.node)).is_some_and(|node| is_ready(&node)) {
                continue;
            }

            let has_passed = |time: Duration| launch.requested.elapsed() >= context.delay(time);
            let failure = match &pool.spec.failure {
                Some(failure) if has_passed(failure.after.0) => Some(("ScaleUpFailed", &*failure.message)),
                _ if has_passed(PROVISION_TIMEOUT) => Some(("ScaleUpTimedOut", "no node has registered")),
                _ => None,
            };
            if let Some((reason, message)) = failure {
                if pool.spec.kind == AutoscalerKind::ClusterAutoscaler {
                    cluster_autoscaler::report_failure(context, reason, message);
                } else {
                    karpenter::report_failure(context, &launch.node, message);
                }
                pool.backoff = Some((message.to_owned(), context.deadline_after(BACKOFF)));
                continue;
            }

            if pool.spec.failure.is_none()
                && has_passed(pool.spec.delay.0)
                && let Some(machine) = context.machines.get(&launch.node)
            {
                machine.power_on();
            }
            pool.launches.push(launch);
        }
    }

    fn scale_up(&mut self, context: &mut Context) {
        let earlier = self.pool.launches.len();
        let size_before = self.pool.target(context);
        let mut pending = context.store.list(&PODS, None);
        pending.retain(|pod| is_unschedulable(pod));

        let mut placed: BTreeMap<String, Vec<Object>> = BTreeMap::new();
        let mut decisions = Vec::new();
        for pod in pending {
            let decision = self.decide(&pod, earlier, &placed, context);
            let awaited = match &decision {
                Decision::Requested(node) | Decision::Fits(node) => node.as_str(),
                Decision::AtMaximum | Decision::InBackoff | Decision::Misfit(_) => "",
            };
            if annotation(&pod, AWAITED_NODE) != awaited {
                context.modify(&PODS, &Key::of(&pod), |pod| {
                    pod["metadata"]["annotations"][AWAITED_NODE] = awaited.into();
                });
            }
            placed.entry(awaited.to_owned()).or_default().push(pod.clone());
            decisions.push((pod, decision));
        }

        if earlier == 0 {
            self.pool.growing_since = context.stamp("");
        }
        for (pod, decision) in &decisions {
            if self.pool.spec.kind == AutoscalerKind::ClusterAutoscaler {
                self.events.report(&self.pool, size_before, pod, decision, context);
            } else {
                karpenter::report(pod, decision, context);
            }
        }
    }

    /// The first `earlier` launches are those of earlier scans. `placed` has the pods that each will take.
    fn decide(
        &mut self,
        pod: &Object,
        earlier: usize,
        placed: &BTreeMap<String, Vec<Object>>,
        context: &Context,
    ) -> Decision {
        for (index, Launch { node, .. }) in self.pool.launches.iter().enumerate() {
            if misfit(pod, node, placed.get(node).map_or(&[], Vec::as_slice), context).is_none() {
                let node = node.clone();
                return if index < earlier { Decision::Fits(node) } else { Decision::Requested(node) };
            }
        }

        if self.pool.target(context) >= usize::from(self.pool.spec.max) {
            return Decision::AtMaximum;
        }
        if self.pool.backoff.is_some() {
            return Decision::InBackoff;
        }

        let mut machines: Vec<&String> =
            context.specs.values().filter(|spec| spec.is_on_demand).map(|spec| &spec.name).collect();
        let first = self.launched % machines.len().max(1);
        machines.rotate_left(first);
        machines.retain(|node| {
            !self.pool.is_launching(node) && !context.index.node_cache.nodes().contains_key(*node)
        });

        // The machines differ in their zones.
        let Some(node) = machines.iter().find(|node| misfit(pod, node, &[], context).is_none()) else {
            let reason = machines.first().and_then(|node| misfit(pod, node, &[], context));
            return reason.map_or(Decision::AtMaximum, Decision::Misfit);
        };
        self.launched += 1;
        self.pool.launches.push(Launch { node: (*node).clone(), requested: Instant::now() });
        Decision::Requested((*node).clone())
    }

    /// Taints a worker that has been empty for long enough, and removes it in the next scan.
    fn scale_down(&mut self, context: &mut Context) {
        let Some(unneeded_time) = self.pool.spec.scale_down else { return };
        let (guard, taint) = match self.pool.spec.kind {
            AutoscalerKind::ClusterAutoscaler => (cluster_autoscaler::GUARD, cluster_autoscaler::TAINT),
            AutoscalerKind::Karpenter => (karpenter::GUARD, karpenter::TAINT),
        };
        let is_doomed = |node: &Value| items(node, "/spec/taints").iter().any(|it| it["key"] == taint);

        let workers: Vec<Object> = Pool::workers(context).cloned().collect();
        let mut staying = workers.iter().filter(|node| !is_doomed(node)).count();
        for node in &workers {
            let key = Key::cluster(name(node));
            if is_doomed(node) {
                context.machines.get(&key.name).inspect(|machine| machine.power_off());
                context.delete(&NODES, node);
                self.empty_since.remove(&key.name);
                continue;
            }

            let is_empty = context.index.pods_on(&key.name).all(|pod| !needs_node(pod));
            if !is_empty || annotation(node, guard) == "true" || self.pool.is_launching(&key.name) {
                self.empty_since.remove(&key.name);
                continue;
            }

            let since = *self.empty_since.entry(key.name.clone()).or_insert_with(Instant::now);
            if since.elapsed() >= context.delay(unneeded_time) && staying > usize::from(self.pool.spec.min) {
                staying -= 1;
                context.modify(&NODES, &key, |node| {
                    let mut taints = node["spec"]["taints"].items().to_vec();
                    taints.push(json!({ "key": taint, "effect": "NoSchedule" }));
                    node["spec"]["taints"] = taints.into();
                });
            }
        }
    }
}

/// Returns whether the pod is a reason to add a node or to keep one.
fn needs_node(pod: &Value) -> bool {
    is_active(pod) && !is_mirror(pod) && controller_of(pod).is_none_or(|owner| owner["kind"] != "DaemonSet")
}

fn is_unschedulable(pod: &Value) -> bool {
    let reason = condition(pod, "PodScheduled").map_or("", |scheduled| text(scheduled, "/reason"));
    node_of(pod).is_empty() && reason == "Unschedulable" && needs_node(pod)
}

/// Returns why `pod` would not run beside `others` on the machine `node`, once that has joined.
fn misfit(pod: &Object, node: &str, others: &[Object], context: &Context) -> Option<String> {
    let (spec, machine) = context.specs.get(node).zip(context.machines.get(node))?;
    let node = Object::new(build_node(spec, machine, &context.cluster, 0, ""));

    let avoids_siblings = pod.pointer("/spec/affinity/podAntiAffinity").is_some();
    if avoids_siblings && others.iter().any(|other| controller_uid(other) == controller_uid(pod)) {
        return Some("node(s) didn't match pod anti-affinity rules".to_owned());
    }
    let rejection = context.index.node_cache.rejection_by_new_node(pod, &node, context);
    rejection.or_else(|| insufficient_resource(pod, &node, || others.to_vec()))
}
