//! Checks the pods that the cluster depends on: the control plane's static pods and system-critical pods.

use super::{CheckPurpose, GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::cluster::node::platform::Platform;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::health::gate::STARTUP_GRACE;
use pitstop_domain::{Baseline, GateId, NodeRow, Offender, OffenderKind, PodRow, Pods, cmd};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the manifest hash of each static pod. The same manifests must run after a reboot.
pub fn manifest_hashes(pods: &Pods) -> BTreeMap<String, String> {
    let hashes = pods.all().filter(|pod| pod.mirror);
    hashes.filter_map(|pod| Some((pod.key.to_string(), pod.manifest.clone()?))).collect()
}

/// Returns whether the pod has a reserved priority class (`system-cluster-critical` or
/// `system-node-critical`).
pub(super) fn is_critical(pod: &PodRow) -> bool {
    pod.priority_class.starts_with("system-")
}

/// Returns whether the pod is scheduled and should be running, but is not Ready.
pub(super) fn is_unready(pod: &PodRow) -> bool {
    pod.node.is_some()
        && !pod.has_ready_condition
        && !pod.is_finished()
        && pod.deleting.is_none()
        && !pod.is_pitstop()
}

/// Returns whether the pod should be running but has not been scheduled.
pub(super) fn is_unscheduled(pod: &PodRow) -> bool {
    pod.node.is_none() && pod.deleting.is_none() && !pod.is_finished() && !pod.is_runner()
}

/// Returns whether a single check overlooks an unready pod, because it is new and nothing has gone wrong yet.
pub(super) fn is_starting(input: &GateInput, pod: &PodRow) -> bool {
    input.is_single_reading
        && pod.restarts == 0
        && !super::apps::is_stuck(pod, input.clock)
        && pod.created.is_some_and(|created| input.clock.since(created) < STARTUP_GRACE)
}

/// Returns the pod's workload in the format stored in journals, such as `shop/Deployment frontend`.
pub(super) fn workload_key(pod: &PodRow) -> String {
    let namespace = &pod.key.namespace;
    match &pod.owner {
        // A mirror pod is owned by its node, so its own name is more specific.
        Some(owner) if !pod.mirror => format!("{namespace}/{} {}", owner.kind, owner.name),
        _ => format!("{namespace}/{}", pod.key.name),
    }
}

/// Returns the pod's workload for display, such as `Deployment shop/frontend`.
pub(super) fn workload_label(pod: &PodRow) -> String {
    Application::from_pod(pod).map_or_else(|| pod.key.to_string(), |app| app.to_string())
}

/// Returns a suffix with the pod's waiting reason and restart count, such as
/// `(CrashLoopBackOff, 7 restarts)`. Empty if it has neither.
pub(super) fn status_suffix(pod: &PodRow) -> String {
    let waiting = pod.waiting.clone().into_iter();
    let restarts = (pod.restarts > 0).then(|| pluralize(pod.restarts as usize, "restart"));
    let parts: Vec<String> = waiting.chain(restarts).collect();
    if parts.is_empty() { String::new() } else { format!(" ({})", parts.join(", ")) }
}

fn pod_offender(pod: &PodRow, problem: String) -> Offender {
    let owner = match &pod.node {
        Some(node) if pod.mirror => format!("static pod on {node}"),
        _ => workload_label(pod),
    };
    Offender::new(OffenderKind::Pod, &pod.key.name, problem)
        .in_namespace(&pod.key.namespace)
        .with_owner(owner)
        .since(pod.ready_changed.or(pod.created))
        .on_node(pod.node.as_ref())
        .hint(pod_hint(pod))
}

fn pod_hint(pod: &PodRow) -> String {
    let namespace = &pod.key.namespace;
    let name = &pod.key.name;
    // There is no earlier log, and the Events show what it waits for.
    if pod.restarts == 0 {
        return cmd!("kubectl -n {} describe pod {}", namespace, name);
    }

    let logs_command = cmd!("kubectl -n {} logs {} --previous", namespace, name);
    if pod.mirror || pod.owner.is_none() {
        return logs_command;
    }
    let command = cmd!("kubectl -n {} delete pod {}", namespace, name);
    format!("{logs_command}; to recreate the pod, run {command}")
}

/// Returns a static pod's name without its node suffix.
fn component_name<'a>(pod: &'a PodRow, row: &NodeRow) -> &'a str {
    let name = pod.key.name.as_str();
    name.strip_suffix(row.name.as_str()).map_or(name, |name| name.trim_end_matches('-'))
}

const REQUIRED_COMPONENTS: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Checks that every static pod of every control-plane node exists, is Ready, runs the same manifest as
/// before, and has not restarted between two readings.
pub(super) fn check_static_pods(input: &GateInput) -> RuleResult {
    let pods = input.pods()?;
    let control_planes: Vec<&NodeRow> =
        input.nodes()?.values().filter(|row| row.is_control_plane()).collect();
    if control_planes.is_empty() {
        return not_applicable("the control plane is externally managed");
    }
    let total: usize = control_planes.iter().map(|row| static_pods(pods, row).len()).sum();
    if total == 0 {
        return not_applicable("control-plane nodes run no static pods");
    }

    let expected = expected_components(pods, &control_planes);
    let mut offenders = Vec::new();
    for row in &control_planes {
        for name in expected.difference(&components(pods, row)) {
            offenders.push(missing_component_offender(input, row, name));
        }
        for pod in static_pods(pods, row) {
            offenders.extend(static_pod_offender(input, pod));
        }
    }

    let excused = super::repair::excuse_own(input, &GateId::StaticPods, &mut offenders);
    let mut evidence = excused.unwrap_or_else(|| format!("{} Ready", pluralize(total, "static pod")));
    let mut rehashed = Vec::new();
    for pod in pods.all() {
        if changed_hash(input, pod).is_some() && !is_hash_comparable(input, pod) {
            rehashed.push(pod.key.name.as_str());
        }
    }
    if !rehashed.is_empty() {
        evidence.push_str(&format!("; hash changed by the kubelet upgrade: {}", rehashed.join(", ")));
    }
    pass_if_empty(offenders, evidence)
}

fn static_pods<'a>(pods: &'a Pods, row: &NodeRow) -> Vec<&'a PodRow> {
    pods.on_node(&row.name).iter().map(|pod| &**pod).filter(|pod| pod.mirror).collect()
}

fn components<'a>(pods: &'a Pods, row: &NodeRow) -> BTreeSet<&'a str> {
    static_pods(pods, row).into_iter().map(|pod| component_name(pod, row)).collect()
}

/// Returns what every control-plane node should run: a required component that any of them runs, and any
/// other component that most of them run.
fn expected_components<'a>(pods: &'a Pods, control_planes: &[&NodeRow]) -> BTreeSet<&'a str> {
    let mut node_counts: BTreeMap<&str, usize> = BTreeMap::new();
    for row in control_planes {
        for name in components(pods, row) {
            *node_counts.entry(name).or_default() += 1;
        }
    }
    node_counts.retain(|name, count| REQUIRED_COMPONENTS.contains(name) || *count * 2 > control_planes.len());
    node_counts.into_keys().collect()
}

fn missing_component_offender(input: &GateInput, row: &NodeRow, name: &str) -> Offender {
    let hint = if row.platform() == Some(Platform::Talos) {
        let address = row.address.as_deref().unwrap_or(row.name.as_str());
        cmd!("talosctl get staticpods --nodes {}", address)
    } else {
        input.settings.service.hosts.adapt_hint(&cmd!("ssh {} ls /etc/kubernetes/manifests", row.name))
    };
    Offender::new(OffenderKind::StaticPod, name, format!("is missing on {}", row.name))
        .with_owner(row.name.as_str())
        .on_node(Some(&row.name))
        .hint(hint)
}

fn static_pod_offender(input: &GateInput, pod: &PodRow) -> Option<Offender> {
    if !pod.has_ready_condition {
        return Some(pod_offender(pod, format!("is not Ready{}", status_suffix(pod))));
    }
    if let Some((before, current)) = changed_hash(input, pod)
        && is_hash_comparable(input, pod)
    {
        let problem = format!("has a changed manifest (hash was {before}, now {current})");
        return Some(pod_offender(pod, problem).hint("compare /etc/kubernetes/manifests with the backup"));
    }
    stale(input, pod).or_else(|| restart_offender(input, pod))
}

/// Reports a pod whose Ready status dates from before the reboot of its node.
pub(super) fn stale(input: &GateInput, pod: &PodRow) -> Option<Offender> {
    let before = input.checkpoint()?.boot.containers_before.as_ref()?;
    let node = input.target()?;
    let is_stale = node.boot_id != before.boot_id && pod.has_ready_condition && before.is_unchanged(pod);
    is_stale.then(|| {
        pod_offender(pod, "has not been reported as started since the reboot".to_owned())
            .hint(format!("check the kubelet on {}", node.name))
    })
}

/// Returns the old and new manifest hash if the pod's hash differs from the checkpoint's.
fn changed_hash<'a>(input: &'a GateInput, pod: &'a PodRow) -> Option<(&'a str, &'a str)> {
    let before = input.checkpoint()?.manifests.get(&pod.key.to_string())?;
    let current = pod.manifest.as_ref().filter(|current| *current != before)?;
    Some((before, current))
}

/// Returns whether a changed hash implies a changed manifest.
///
/// Each kubelet minor version computes different hashes and publishes them up to 90s after it starts, so
/// hashes on other nodes can change at any time. A replacement machine has its own manifests.
fn is_hash_comparable(input: &GateInput, pod: &PodRow) -> bool {
    let target = input.target().filter(|row| pod.node.as_ref() == Some(&row.name));
    target.zip(input.checkpoint()).is_some_and(|(row, checkpoint)| {
        let kubelet = checkpoint.node.as_ref().map_or(&row.version, |before| &before.version);
        *kubelet == row.version && !checkpoint.is_replacement(row)
    })
}

/// Checks that every system-critical pod is Ready and has not restarted between two readings, ignoring
/// pre-existing failures.
///
/// As in kops, pods are selected by priority class rather than by namespace. Unscheduled pods count unless a
/// node is deliberately being kept unschedulable.
pub(super) fn check_critical_pods(input: &GateInput) -> RuleResult {
    // A node that has just returned may not be schedulable yet.
    let include_unscheduled = !matches!(input.purpose, CheckPurpose::Return { .. });
    let pods = input.pods()?;
    let empty_baseline = Baseline::default();
    let baseline = input.baseline().unwrap_or(&empty_baseline);
    let critical = critical_pods(input, pods);

    let mut failing = Vec::new();
    let mut restarted = Vec::new();
    for &pod in &critical {
        // The control plane's static pods have their own check.
        if pod.mirror && input.node.is_none() {
            continue;
        }
        if is_unready(pod) || (include_unscheduled && is_unscheduled(pod)) {
            failing.push(pod);
        }
        if pod.has_ready_condition && !pod.mirror {
            restarted.extend(restart_offender(input, pod));
        }
    }

    let starting = failing.extract_if(.., |pod| is_starting(input, pod)).count();

    let mut offenders = Vec::new();
    for pod in super::baseline::new_failures(baseline, &failing, pods) {
        offenders.push(input.cluster.node_prospect(pod).explain(unhealthy_pod_offender(pod)));
    }
    offenders.extend(restarted);

    if let Some(node) = &input.node {
        for pod in pods.on_node(node) {
            if !pod.mirror && !pod.is_pitstop() {
                offenders.extend(stale(input, pod));
            }
        }
    }

    let mut evidence = pluralize(critical.len(), "critical pod");
    if starting > 0 {
        evidence.push_str(&format!(", {starting} still starting"));
    }
    let unscheduled = critical.iter().filter(|pod| is_unscheduled(pod)).count();
    if !include_unscheduled && unscheduled > 0 {
        evidence.push_str(&format!(", {unscheduled} unscheduled"));
    }
    let others = describe_other_unready_system_pods(pods);
    if !others.is_empty() {
        evidence.push_str(&format!("; also not Ready (no system priority class): {}", others.join(", ")));
    }
    let ignored = baseline.describe();
    if !ignored.is_empty() {
        evidence.push_str(&format!("; ignored as pre-existing failures: {}", ignored.join(", ")));
    }
    pass_if_empty(offenders, evidence)
}

/// Returns the critical pods that should be running now.
fn critical_pods<'a>(input: &GateInput, pods: &'a Pods) -> Vec<&'a PodRow> {
    let mut critical = Vec::new();
    for pod in pods.all() {
        // Pods on a node under maintenance go down and come back with it.
        let is_in_maintenance = pod.node.as_ref().is_some_and(|node| input.is_concurrent(node));
        if is_critical(pod) && !pod.is_finished() && !is_in_maintenance {
            critical.push(pod);
        }
    }
    critical
}

fn describe_other_unready_system_pods(pods: &Pods) -> Vec<String> {
    pods.all()
        .filter(|pod| pod.key.namespace == "kube-system" && !is_critical(pod) && is_unready(pod))
        .map(|pod| format!("{}{}", pod.key.name, status_suffix(pod)))
        .collect()
}

/// Builds the offender for a pod that is unscheduled or not Ready.
pub(super) fn unhealthy_pod_offender(pod: &PodRow) -> Offender {
    if is_unscheduled(pod) {
        return pod_offender(pod, format!("is not scheduled{}", status_suffix(pod)));
    }
    pod_offender(pod, format!("is not Ready{}", status_suffix(pod)))
}

/// Detects a pod that is Ready in both readings but restarted in between.
pub(super) fn restart_offender(input: &GateInput, pod: &PodRow) -> Option<Offender> {
    let previous = input.stability_snapshot()?.restarts.get(&pod.key.to_string())?;
    let problem =
        || format!("restarted between two samples (restart count {previous}, now {})", pod.restarts);
    (pod.restarts > *previous).then(|| pod_offender(pod, problem()))
}
