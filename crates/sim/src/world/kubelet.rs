//! Simulated kubelets, one per machine. They drive the pod lifecycle and report node status.

use std::collections::HashMap;
use std::time::Duration;

use serde_json::Value;
use tokio::time::Instant;

use super::context::{Context, is_serving};
use super::read::{
    Key, int, is_deleting, is_mirror, is_ready, is_terminal, items, node_of, phase, text, uid,
};
use super::{Change, Controller, node_status, nodes, pods};
use crate::store::resources::{NODES, PODS};
use crate::{ChangeKind, JsonExt, Machine, Object};

const COMPONENT: &str = "kubelet";
/// How long a crash-looping container runs before it exits.
const CRASH_AFTER: Duration = Duration::from_secs(2);
/// The maximum back-off between restarts of a crash-looping container.
const MAX_BACK_OFF: Duration = Duration::from_mins(5);
const PROBE_INTERVAL: Duration = Duration::from_secs(2);

/// The kubelets of all machines. A work queue key identifies a pod if it has a namespace, and a node
/// otherwise.
#[derive(Default)]
pub struct Kubelets {
    /// When each starting kubelet comes up, by node name.
    starting: HashMap<String, Instant>,
    /// Runtime state by pod UID.
    pods: HashMap<String, PodState>,
}

/// Per-pod state that the kubelet keeps in memory and that no API object records.
#[derive(Default)]
struct PodState {
    start_at: Option<Instant>,
    ready_at: Option<Instant>,
    end_at: Option<Instant>,
    crash_at: Option<Instant>,
    stop_at: Option<Instant>,
    /// Whether a reboot killed the containers and they have yet to be restarted.
    is_interrupted: bool,
    awaits_volume: bool,
}

impl Controller for Kubelets {
    fn on_start(&mut self, context: &mut Context) {
        for node in context.kubelets.clone() {
            context.enqueue(Key::cluster(&node));
        }
    }

    fn observe(&mut self, change: &Change, context: &mut Context) {
        if *change.resource == NODES {
            if context.kubelets.contains(text(&change.object, "/metadata/name")) {
                node_status::record_cordon_event(context, change);
            }
        } else if *change.resource == PODS {
            if change.kind == ChangeKind::Deleted {
                self.pods.remove(uid(&change.object));
            } else if !node_of(&change.object).is_empty() && !is_steady(&change.object) {
                context.enqueue(Key::of(&change.object));
            }
        }
    }

    fn on_power_change(&mut self, machine: &Machine, context: &mut Context) {
        let name = machine.name().to_owned();
        context.kubelets.remove(&name);
        self.starting.remove(&name);
        if is_serving(machine) {
            let due = context.deadline_after(context.timings.kubelet_start);
            self.starting.insert(name.clone(), due);
            context.enqueue_at(Key::cluster(&name), due);
        }
    }

    fn sync(&mut self, key: &Key, context: &mut Context) {
        if key.namespace.is_empty() {
            self.sync_node(&key.name, context);
        } else if let Some(pod) =
            context.index.pod(key).filter(|pod| context.kubelets.contains(node_of(pod))).cloned()
        {
            self.sync_pod(key, &pod, context);
        }
    }
}

/// Returns whether the pod is Ready and expected to keep running. Most pods are, and need no sync.
fn is_steady(pod: &Value) -> bool {
    let keeps_running = pods::annotated_duration(pod, "runs").is_none() && !pods::is_crash_looping(pod);
    keeps_running && phase(pod) == "Running" && is_ready(pod) && !is_deleting(pod)
}

impl Kubelets {
    fn sync_node(&mut self, name: &str, context: &mut Context) {
        if let Some(due) = self.starting.get(name).copied() {
            if !context.is_due(&Key::cluster(name), due) {
                return;
            }
            if context.machines.get(name).is_some_and(|machine| machine.breakage().get().is_some()) {
                return context.enqueue_after(Key::cluster(name), Duration::from_secs(5));
            }

            self.starting.remove(name);
            context.kubelets.insert(name.to_owned());

            let report_delay = node_status::start_kubelet(context, name);
            self.handle_lost_containers(name, context);
            if let Some(report_delay) = report_delay {
                context.enqueue_after(Key::cluster(name), report_delay);
                return;
            }
        }

        if context.kubelets.contains(name) {
            node_status::send_heartbeat(context, name);
            probe_etcd(context, name);
            context.enqueue_periodic(Key::cluster(name), context.timings.lease_renew);
        }
    }

    /// Handles the loss of all containers after a boot. Running pods restart, or fail if their restart policy
    /// is `Never`, and terminating pods stop immediately.
    fn handle_lost_containers(&mut self, node: &str, context: &mut Context) {
        let now = context.stamp("");
        let pods: Vec<Object> =
            context.index.pods_on(node).filter(|pod| !is_terminal(pod)).cloned().collect();
        for pod in pods {
            let state = self.pods.entry(uid(&pod).to_owned()).or_default();
            *state = PodState::default();
            if is_deleting(&pod) {
                state.stop_at = Some(Instant::now());
            } else if phase(&pod) == "Running" {
                if text(&pod, "/spec/restartPolicy") == "Never" {
                    context.modify(&PODS, &Key::of(&pod), |pod| pods::set_terminated(pod, false, &now));
                } else {
                    state.is_interrupted = true;
                    context.modify(&PODS, &Key::of(&pod), |pod| pods::set_interrupted(pod, &now));
                    let message = "Pod sandbox changed, it will be killed and re-created.";
                    context.record_normal(&pod, "SandboxChanged", message, COMPONENT);
                }
            }
            context.enqueue(Key::of(&pod));
        }
    }

    fn sync_pod(&mut self, key: &Key, pod: &Object, context: &mut Context) {
        let state = self.pods.entry(uid(pod).to_owned()).or_default();
        if is_deleting(pod) {
            stop_pod(context, key, pod, state);
        } else if is_terminal(pod) {
        } else if phase(pod) == "Running" && !state.is_interrupted {
            if pods::is_crash_looping(pod) {
                advance_crash_loop(context, key, pod, state);
            } else if is_ready(pod) {
                complete_pod(context, key, pod, state);
            } else {
                make_ready(context, key, pod, state);
            }
        } else {
            start_pod(context, key, pod, state);
        }
    }
}

/// Returns whether the timer in `slot` has expired, and clears it if so. Otherwise requeues the pod for when
/// it expires. An unset timer starts with the duration `after`.
fn is_due(context: &mut Context, key: &Key, slot: &mut Option<Instant>, after: Duration) -> bool {
    let due = *slot.get_or_insert_with(|| context.deadline_after(after));
    slot.take_if(|_| context.is_due(key, due)).is_some()
}

/// Returns the duration of a lifecycle stage, based on the pod's annotation or else `default`.
fn stage_duration(context: &Context, pod: &Value, stage: &str, default: Duration) -> Duration {
    context.jittered(pod, stage, pods::annotated_duration(pod, stage).unwrap_or(default))
}

fn start_pod(context: &mut Context, key: &Key, pod: &Object, state: &mut PodState) {
    if let Some((volume, holder)) = super::controllers::attachments::blocked_claim(context, pod) {
        let message =
            format!("Multi-Attach error for volume {volume:?} Volume is already used by pod(s) {holder}");
        if !std::mem::replace(&mut state.awaits_volume, true) {
            context.record_warning(pod, "FailedAttachVolume", &message, "attachdetach-controller");
        }
        return context.enqueue_periodic(key.clone(), PROBE_INTERVAL);
    }

    let after = stage_duration(context, pod, "start", context.timings.pod_start.0);
    if !is_due(context, key, &mut state.start_at, after) {
        return;
    }
    if pods::is_unpullable(pod) {
        context.modify(&PODS, key, pods::set_pull_failed);
        return;
    }
    if pods::is_unmountable(pod) {
        if !std::mem::replace(&mut state.awaits_volume, true) {
            let message = "MountVolume.SetUp failed for volume \"data\" : mount failed: exit status 32";
            context.record_warning(pod, "FailedMount", message, COMPONENT);
        }
        return;
    }

    state.is_interrupted = false;
    context.modify(&PODS, key, |pod| run_containers(context, pod));
    for container in items(pod, "/spec/containers") {
        let name = text(container, "/name");
        let image = text(container, "/image");
        let pulled = format!("Container image {image:?} already present on machine");
        context.record_normal(pod, "Pulled", &pulled, COMPONENT);
        context.record_normal(pod, "Created", &format!("Created container: {name}"), COMPONENT);
        context.record_normal(pod, "Started", &format!("Started container {name}"), COMPONENT);
    }
}

/// Marks the pod's containers as running. While the cluster is settling they also become Ready, unless the
/// pod crash-loops.
pub fn run_containers(context: &Context, pod: &mut Value) {
    let (host, address) = addresses(context, pod);
    let now = transition_time(context, pod);
    pods::set_running(pod, &host, &address, &now);
    if context.is_settling() && !pods::is_crash_looping(pod) {
        pods::set_ready(pod, true, &now);
    }
}

/// Replaces the pod's host IP and pod IP with addresses from its node.
pub fn reassign_addresses(context: &Context, pod: &mut Value) {
    pod["status"]["podIP"] = Value::Null;
    let (host, address) = addresses(context, pod);
    pods::set_addresses(pod, &host, &address);
}

/// Returns the host IP and the pod IP for `pod`.
fn addresses(context: &Context, pod: &Value) -> (String, String) {
    let node = node_of(pod);
    let host = context.machines.get(node).map_or("", |machine| machine.address()).to_owned();
    let is_host_network = pod["spec"]["hostNetwork"] == true;
    let address = if is_host_network { host.clone() } else { allocate_pod_ip(context, node, pod) };
    (host, address)
}

/// Returns the timestamp for a status change. While the cluster is settling, this is the pod's creation time.
fn transition_time(context: &Context, pod: &Value) -> String {
    if context.is_settling() {
        text(pod, "/metadata/creationTimestamp").to_owned()
    } else {
        context.stamp("")
    }
}

/// Returns the pod's current IP, or else an unused one from the node's pod network.
fn allocate_pod_ip(context: &Context, node: &str, pod: &Value) -> String {
    let current = text(pod, "/status/podIP");
    if !current.is_empty() {
        return current.to_owned();
    }
    let prefix = nodes::pod_prefix(node_status::node_index(context, node));
    context.index.free_ip_octet(node).map(|octet| format!("{prefix}.{octet}")).unwrap_or_default()
}

/// Returns whether `pod` is the static pod of an etcd member that is stopped or hung.
fn has_failed_member(context: &Context, pod: &Value) -> bool {
    let Some(etcd) =
        context.etcd.as_ref().filter(|_| is_mirror(pod) && pod["metadata"]["labels"]["component"] == "etcd")
    else {
        return false;
    };
    let node = node_of(pod);
    etcd.nodes().iter().any(|member| member == node) && (!etcd.is_up(node) || etcd.is_hung(node))
}

/// Runs the readiness probe of the node's etcd pod.
fn probe_etcd(context: &mut Context, node: &str) {
    let key = Key::new("kube-system", &format!("etcd-{node}"));
    if context.index.pod(&key).is_some_and(|pod| is_ready(pod) && has_failed_member(context, pod)) {
        let now = context.stamp("");
        context.modify(&PODS, &key, |pod| pods::set_ready(pod, false, &now));
    }
}

fn make_ready(context: &mut Context, key: &Key, pod: &Object, state: &mut PodState) {
    if has_failed_member(context, pod) {
        return context.enqueue_periodic(key.clone(), PROBE_INTERVAL);
    }
    let after = stage_duration(context, pod, "ready", context.timings.pod_ready.0);
    if is_due(context, key, &mut state.ready_at, after) {
        let now = transition_time(context, pod);
        context.modify(&PODS, key, |pod| pods::set_ready(pod, true, &now));
    }
}

/// Marks the pod as Succeeded once the duration in its `runs` annotation has elapsed.
fn complete_pod(context: &mut Context, key: &Key, pod: &Object, state: &mut PodState) {
    let Some(duration) = pods::annotated_duration(pod, "runs") else { return };
    if is_due(context, key, &mut state.end_at, duration) {
        let now = transition_time(context, pod);
        context.modify(&PODS, key, |pod| pods::set_terminated(pod, true, &now));
    }
}

/// Advances a crash loop, in which the container runs for `CRASH_AFTER` and then waits out its back-off.
fn advance_crash_loop(context: &mut Context, key: &Key, pod: &Object, state: &mut PodState) {
    let count = pods::restart_count(pod);
    let back_off = back_off(count);
    let now = transition_time(context, pod);
    let is_waiting = !pod["status"]["containerStatuses"][0]["state"]["waiting"].is_null();
    if is_waiting {
        if !context.is_settling() && is_due(context, key, &mut state.crash_at, back_off) {
            let host = text(pod, "/status/hostIP");
            let address = text(pod, "/status/podIP");
            context.modify(&PODS, key, |pod| {
                for status in pod["status"]["containerStatuses"].items_mut() {
                    status["restartCount"] = (count + 1).into();
                }
                pods::set_running(pod, host, address, &now);
            });
        }
    } else if is_due(context, key, &mut state.crash_at, CRASH_AFTER) {
        context.modify(&PODS, key, |pod| pods::set_crashed(pod, count, back_off, &now));
        let container = text(pod, "/spec/containers/0/name");
        let message =
            format!("Back-off restarting failed container {container} in pod {}", pods::kubelet_name(pod));
        context.record_warning(pod, "BackOff", &message, COMPONENT);
    }
}

/// Returns the restart back-off, which starts at 10s and doubles with each restart up to `MAX_BACK_OFF`.
fn back_off(restarts: i64) -> Duration {
    let doublings = u32::try_from(restarts.clamp(0, 5)).unwrap_or_default();
    (Duration::from_secs(10) * 2_u32.pow(doublings)).min(MAX_BACK_OFF)
}

/// Removes a terminating pod once its containers have stopped or its grace period has expired, whichever
/// comes first.
fn stop_pod(context: &mut Context, key: &Key, pod: &Object, state: &mut PodState) {
    let grace = int(pod, "/metadata/deletionGracePeriodSeconds").unwrap_or_default();
    let grace = Duration::from_secs(u64::try_from(grace).unwrap_or_default());
    let stop_duration = stage_duration(context, pod, "stop", context.timings.pod_stop.0);
    let is_running = !is_mirror(pod) && phase(pod) == "Running";
    let until = context.deadline_after(if is_running { stop_duration.min(grace) } else { Duration::ZERO });
    let due = state.stop_at.map_or(until, |due| due.min(until));

    if state.stop_at.is_none() && is_running {
        for container in items(pod, "/spec/containers") {
            let message = format!("Stopping container {}", text(container, "/name"));
            context.record_normal(pod, "Killing", &message, COMPONENT);
        }
    }

    state.stop_at = Some(due);
    if !context.is_due(key, due) {
        return;
    }

    if !super::read::finalizers(pod).is_empty() && !is_terminal(pod) {
        let now = context.stamp("");
        context.modify(&PODS, key, |pod| pods::set_terminated(pod, true, &now));
    }
    context.delete_now(pod);
}
