//! Checks the pods that the cluster depends on: the control plane's static pods and system-critical pods.

use super::{GateInput, Judged, ReadingPurpose, judged, needless};
use crate::domain::apps::Application;
use crate::domain::baseline::Baseline;
use crate::domain::cluster::Pods;
use crate::domain::gate::Offender;
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use crate::domain::text::count;
use std::collections::{BTreeMap, BTreeSet};

/// Returns the manifest hash of each static pod. The same manifests must run after a reboot.
pub fn manifests(pods: &Pods) -> BTreeMap<String, String> {
    let hashes = pods.all().filter(|pod| pod.mirror);
    hashes.filter_map(|pod| Some((pod.key.to_string(), pod.manifest.clone()?))).collect()
}

/// Returns whether the pod has a reserved priority class (`system-cluster-critical` or `system-node-critical`).
pub(super) fn is_critical(pod: &PodRow) -> bool {
    pod.priority_class.starts_with("system-")
}

/// Returns whether the pod is scheduled and should be running, but is not Ready.
pub(super) fn is_off(pod: &PodRow) -> bool {
    pod.node.is_some() && !pod.ready && !pod.is_finished() && pod.deleting.is_none()
}

/// Returns whether the pod should be running but has not been scheduled.
pub(super) fn is_unplaced(pod: &PodRow) -> bool {
    pod.node.is_none() && pod.deleting.is_none() && !pod.is_finished()
}

/// Returns the pod's workload in the format stored in journals, such as `shop/Deployment frontend`.
pub(super) fn whose(pod: &PodRow) -> String {
    let namespace = &pod.key.namespace;
    match &pod.owner {
        // A mirror pod is owned by its node, so its own name is more specific.
        Some(owner) if !pod.mirror => format!("{namespace}/{} {}", owner.kind, owner.name),
        _ => format!("{namespace}/{}", pod.key.name),
    }
}

/// Returns the pod's workload for display, such as `Deployment shop/frontend`.
pub(super) fn application(pod: &PodRow) -> String {
    Application::of(pod).map_or_else(|| pod.key.to_string(), |app| app.to_string())
}

/// Returns a suffix with the pod's waiting reason and restart count, such as `(CrashLoopBackOff, 7 restarts)`. Empty if
/// it has neither.
pub(super) fn why(pod: &PodRow) -> String {
    let waiting = pod.waiting.clone().into_iter();
    let restarts = (pod.restarts > 0).then(|| count(pod.restarts as usize, "restart"));
    let words: Vec<String> = waiting.chain(restarts).collect();
    if words.is_empty() { String::new() } else { format!(" ({})", words.join(", ")) }
}

fn offender(pod: &PodRow, what: String) -> Offender {
    let owner = match &pod.node {
        Some(node) if pod.mirror => format!("static on {node}"),
        _ => application(pod),
    };
    Offender::new("Pod", &pod.key.name, what)
        .within(&pod.key.namespace)
        .of(owner)
        .since(pod.ready_changed.or(pod.created))
        .on(pod.node.as_ref())
        .hint(hint(pod))
}

fn hint(pod: &PodRow) -> String {
    let (namespace, name) = (&pod.key.namespace, &pod.key.name);
    let look = crate::cmd!("kubectl -n {} logs {} --previous", namespace, name);
    if pod.mirror || pod.owner.is_none() {
        return look;
    }
    format!("{look}; to have it made again: {}", crate::cmd!("kubectl -n {} delete pod {}", namespace, name))
}

/// Returns a static pod's name without its node suffix.
fn component<'a>(pod: &'a PodRow, row: &NodeRow) -> &'a str {
    let name = pod.key.name.as_str();
    name.strip_suffix(row.name.as_str()).map_or(name, |name| name.trim_end_matches('-'))
}

const EVERYWHERE: [&str; 3] = ["kube-apiserver", "kube-controller-manager", "kube-scheduler"];

/// Checks that every static pod of every control-plane node exists, is Ready, runs the same manifest as before, and has
/// not restarted between two readings.
pub(super) fn static_pods(scene: &GateInput) -> Judged {
    let (pods, nodes) = (scene.pods()?, scene.nodes()?);
    let masters: Vec<&NodeRow> = nodes.values().filter(|row| row.is_control_plane()).collect();
    if masters.is_empty() {
        return needless("the control plane is managed by others");
    }
    let mirrors = |row: &NodeRow| pods.on(&row.name).iter().map(|pod| &**pod).filter(|pod| pod.mirror);
    let total: usize = masters.iter().map(|row| mirrors(row).count()).sum();
    if total == 0 {
        return needless("the control planes run no static pods");
    }
    // The number of control-plane nodes that run each component.
    let mut spread: BTreeMap<&str, usize> = BTreeMap::new();
    for row in &masters {
        let own: BTreeSet<&str> = mirrors(row).map(|pod| component(pod, row)).collect();
        for name in own {
            *spread.entry(name).or_default() += 1;
        }
    }
    let mut offenders = Vec::new();
    for row in &masters {
        let own: BTreeSet<&str> = mirrors(row).map(|pod| component(pod, row)).collect();
        let is_due = |(name, on): &(&&str, &usize)| EVERYWHERE.contains(*name) || **on * 2 > masters.len();
        for (name, _) in spread.iter().filter(is_due).filter(|(name, _)| !own.contains(*name)) {
            let what = format!("is missing on {}", row.name);
            let hint = crate::cmd!("ssh {} ls /etc/kubernetes/manifests", row.name);
            offenders.push(
                Offender::new("StaticPod", *name, what).of(row.name.as_str()).on(Some(&row.name)).hint(hint),
            );
        }
        offenders.extend(mirrors(row).filter_map(|pod| unsettled(scene, pod)));
    }
    let mut evidence = format!("{} Ready", count(total, "static pod"));
    let is_remade = |pod: &&PodRow| remade(scene, pod).is_some() && !is_comparable(scene, pod);
    let remade: Vec<&str> = pods.all().filter(is_remade).map(|pod| pod.key.name.as_str()).collect();
    if !remade.is_empty() {
        evidence.push_str(&format!(
            "; with another hash than before, as a new kubelet makes it: {}",
            remade.join(", ")
        ));
    }
    judged(offenders, evidence)
}

fn unsettled(scene: &GateInput, pod: &PodRow) -> Option<Offender> {
    if !pod.ready {
        return Some(offender(pod, format!("is not Ready{}", why(pod))));
    }
    if let Some((before, now)) = remade(scene, pod).filter(|_| is_comparable(scene, pod)) {
        let what = format!("runs another manifest than before (its hash was {before}, now it is {now})");
        return Some(offender(pod, what).hint("compare /etc/kubernetes/manifests with the backup"));
    }
    stale(scene, pod).or_else(|| restarted(scene, pod))
}

/// Reports a pod whose Ready status dates from before the reboot of its node.
fn stale(scene: &GateInput, pod: &PodRow) -> Option<Offender> {
    let (before, node) = (scene.checkpoint()?.containers_before.as_ref()?, scene.target()?);
    let is_stale = node.boot_id != before.boot_id && pod.ready && before.is_unchanged(pod);
    is_stale.then(|| {
        offender(pod, "has not been reported as started since the reboot".to_owned())
            .hint(format!("check the kubelet on {}", node.name))
    })
}

/// Returns the old and new manifest hash if the pod's hash differs from the checkpoint's.
fn remade<'a>(scene: &'a GateInput, pod: &'a PodRow) -> Option<(&'a str, &'a str)> {
    let before = scene.checkpoint()?.manifests.get(&pod.key.to_string())?;
    let now = pod.manifest.as_ref().filter(|now| *now != before)?;
    Some((before, now))
}

/// Returns whether a changed hash implies a changed manifest.
///
/// Each kubelet minor version computes different hashes and publishes them up to 90s after it starts, so hashes on
/// other nodes can change at any time. A replacement machine has its own manifests.
fn is_comparable(scene: &GateInput, pod: &PodRow) -> bool {
    let target = scene.target().filter(|row| pod.node.as_ref() == Some(&row.name));
    target.zip(scene.checkpoint()).is_some_and(|(row, checkpoint)| {
        let kubelet = checkpoint.node.as_ref().map_or(&row.version, |before| &before.version);
        *kubelet == row.version && !checkpoint.is_new(row)
    })
}

/// Checks that every system-critical pod is Ready and has not restarted between two readings, ignoring pre-existing
/// failures.
///
/// As in kops, pods are selected by priority class rather than by namespace. Unscheduled pods count unless a node is
/// deliberately being kept unschedulable.
pub(super) fn critical(scene: &GateInput) -> Judged {
    // A node that has just returned may not be schedulable yet.
    let with_unplaced = !matches!(scene.purpose, ReadingPurpose::Return { .. });
    let pods = scene.pods()?;
    let none = Baseline::default();
    let baseline = scene.baseline().unwrap_or(&none);
    let critical: Vec<&PodRow> = pods
        .all()
        .filter(|pod| is_critical(pod) && !pod.is_finished())
        // Pods on a node under maintenance go down and come back with it.
        .filter(|pod| !pod.node.as_ref().is_some_and(|node| scene.is_beside(node)))
        .collect();
    let unplaced = critical.iter().filter(|pod| is_unplaced(pod)).count();
    let off: Vec<&PodRow> = critical
        .iter()
        .copied()
        // The control plane's static pods have their own check.
        .filter(|pod| !(scene.node.is_none() && pod.mirror))
        .filter(|pod| is_off(pod) || (with_unplaced && is_unplaced(pod)))
        .collect();
    let blamed = super::baseline::blamed(baseline, &off, pods);
    let mut offenders: Vec<Offender> = blamed.iter().map(|pod| unwell(pod)).collect();
    offenders.extend(
        critical.iter().filter(|pod| !pod.mirror && pod.ready).filter_map(|pod| restarted(scene, pod)),
    );
    let on_node = scene.node.iter().flat_map(|node| pods.on(node)).filter(|pod| !pod.mirror);
    offenders.extend(on_node.filter_map(|pod| stale(scene, pod)));
    let mut evidence = count(critical.len(), "critical pod");
    if !with_unplaced && unplaced > 0 {
        evidence.push_str(&format!(", {unplaced} not placed on any node"));
    }
    let is_unclassed = |pod: &&PodRow| pod.key.namespace == "kube-system" && !is_critical(pod) && is_off(pod);
    let unclassed: Vec<String> =
        pods.all().filter(is_unclassed).map(|pod| format!("{}{}", pod.key.name, why(pod))).collect();
    if !unclassed.is_empty() {
        evidence.push_str(&format!(
            "; not Ready either, without a class of the system: {}",
            unclassed.join(", ")
        ));
    }
    let words = baseline.words();
    if !words.is_empty() {
        evidence.push_str(&format!("; ignored, as they were so before: {}", words.join(", ")));
    }
    judged(offenders, evidence)
}

/// Builds the offender for a pod that is unscheduled or not Ready.
pub(super) fn unwell(pod: &PodRow) -> Offender {
    if is_unplaced(pod) {
        return offender(pod, format!("is not placed on any node{}", why(pod))).hint(crate::cmd!(
            "kubectl -n {} describe pod {}",
            pod.key.namespace,
            pod.key.name
        ));
    }
    offender(pod, format!("is not Ready{}", why(pod)))
}

/// Detects a pod that is Ready in both readings but restarted in between.
fn restarted(scene: &GateInput, pod: &PodRow) -> Option<Offender> {
    let then = scene.steady()?.restarts.get(&pod.key.to_string())?;
    (pod.restarts > *then).then(|| {
        offender(pod, format!("restarted between two readings ({then}, then {} times)", pod.restarts))
    })
}
