//! Checks the target node, the other control-plane nodes and the workers.

use super::baseline::ONCE;
use super::scene::absent;
use super::{GateInput, Judged, judged, needless, nospace};
use crate::backend::kube::NotReadyCount;
use crate::domain::gate::Offender;
use crate::domain::ids::NodeName;
use crate::domain::node::{NodeRow, Readiness};
use crate::domain::report::Report;
use crate::domain::text::count;
use crate::domain::time::brief;
use std::time::Duration;

/// A node counts as stable again once it has been Ready for this long.
///
/// Each etcd version change on a control-plane node makes its API server unavailable for up to a minute. The kubelets
/// connected to it then report late, once per such node run.
const CALM: Duration = Duration::from_mins(2);

/// Returns the node's problem, or `None` if it is Ready, has a network and has a recent heartbeat.
///
/// Ages are measured against the API server's clock, which also dates the heartbeats that it recorded. Clock skew on
/// this machine or on one node therefore cannot make other nodes appear stale. A heartbeat from the future proves
/// nothing.
pub(super) fn complaint(row: &NodeRow, scene: &GateInput) -> Option<Offender> {
    let name = &row.name;
    // If the machine is up, the kubelet's log explains the problem.
    let look =
        format!("on {name}: sudo systemctl restart kubelet; sudo journalctl -u kubelet -n 50 says why");
    let about = |what: String| Offender::new("Node", name.as_str(), what).hint(&look);
    match row.readiness {
        Readiness::Ready => {}
        Readiness::NotReady => return Some(about("is not Ready".to_owned()).since(row.ready_since)),
        Readiness::Unknown => {
            let hint = format!(
                "switch its machine on, or off for good and then: {}; {look}",
                crate::cmd!("pitstop replace {}", name)
            );
            let what = "does not report (Ready is Unknown)".to_owned();
            return Some(about(what).since(row.ready_since).hint(hint));
        }
    }
    if row.pressure.iter().any(|kind| kind == "Network") {
        return Some(about("has no network (NetworkUnavailable)".to_owned()));
    }
    if scene.no_beats().is_some() {
        return None;
    }
    let Some(beat) = row.heartbeat else { return Some(about("never sent a heartbeat".to_owned())) };
    let fresh = scene.settings.timing.fresh;
    let (age, ahead) = (scene.clock.since(beat), beat.since(scene.clock));
    if ahead > fresh {
        let what = format!("has a clock that is {} ahead: its heartbeats cannot be dated", brief(ahead));
        return Some(about(what).hint("correct its clock (NTP)"));
    }
    if age > fresh
        && let Some(alarm) = nospace::alarm(scene)
    {
        // The kubelet cannot renew its lease while etcd rejects writes, so restarting it would not help.
        let lease = Offender::new("Lease", name.as_str(), format!("was not renewed for {}", brief(age)));
        return Some(Offender { hint: alarm.hint, ..lease.within("kube-node-lease") });
    }
    (age > fresh)
        .then(|| about(format!("is Ready, but its last heartbeat is {} old", brief(age))).since(Some(beat)))
}

/// Returns the rule's result, which is unknown if the node leases are unreadable and there are no offenders anyway.
fn with_beats(scene: &GateInput, offenders: Vec<Offender>, evidence: String) -> Judged {
    match scene.no_beats() {
        Some(report) if offenders.is_empty() => {
            Err(Report::new(report.kind, format!("node leases cannot be read: {}", report.line())))
        }
        _ => judged(offenders, evidence),
    }
}

/// Checks that the target node is healthy and has stayed Ready.
pub(super) fn target(scene: &GateInput) -> Judged {
    scene.nodes()?;
    let row = scene.target().ok_or_else(|| absent("there is no such node"))?;
    let mut offenders: Vec<Offender> =
        nospace::alarm(scene).into_iter().chain(complaint(row, scene)).collect();
    offenders.extend(changed(row, scene));
    if let (super::ReadingPurpose::Settle { checkpoint, .. }, true) = (&scene.purpose, offenders.is_empty()) {
        let is_another = checkpoint.returned.is_some() && row.ready_since > checkpoint.returned;
        let what = "stopped being Ready after its return";
        offenders.extend(
            is_another.then(|| Offender::new("Node", row.name.as_str(), what).since(row.ready_since)),
        );
    }
    let state = if row.cordoned { "Ready, cordoned" } else { "Ready" };
    with_beats(scene, offenders, format!("{} is {state}, boot {}", row.name, row.boot_id))
}

/// Detects a node that is Ready in both readings but was not in between.
fn changed(row: &NodeRow, scene: &GateInput) -> Option<Offender> {
    let words = scene.steady()?.differs(row)?;
    Some(Offender::new("Node", row.name.as_str(), words).since(row.ready_since))
}

/// Returns the problem of a node other than the target. Ignores nodes that the roll is working on and workers that were
/// already unhealthy.
fn blamed(row: &NodeRow, scene: &GateInput) -> Option<Offender> {
    let is_known = scene
        .baseline()
        .is_some_and(|baseline| baseline.nodes.contains(&row.name) || baseline.unsteady.contains(&row.name));
    if is_known && !row.is_control_plane() || scene.is_beside(&row.name) {
        return None;
    }
    complaint(row, scene).or_else(|| changed(row, scene))
}

/// Before the target is changed, reports control-plane and etcd nodes that another run of the same roll is working on.
/// They may still be Ready but reboot a moment later.
fn in_turn(scene: &GateInput) -> impl Iterator<Item = Offender> {
    let is_before = matches!(scene.purpose, super::ReadingPurpose::Before { .. });
    let is_master = |node: &&NodeName| scene.cluster.hosts_control_plane_or_etcd(node);
    scene.excused.iter().filter(move |_| is_before).filter(is_master).map(|node| {
        Offender::new("Node", node.as_str(), "is in its turn of the same roll").hint("its turn ends first")
    })
}

/// Checks that all other control-plane nodes are healthy and not under maintenance by the same roll.
pub(super) fn control_planes(scene: &GateInput) -> Judged {
    let nodes = scene.nodes()?;
    let others: Vec<&NodeRow> = nodes
        .values()
        .filter(|row| row.is_control_plane() && scene.node.as_ref() != Some(&row.name))
        .collect();
    let in_turn: Vec<Offender> = in_turn(scene).collect();
    if others.is_empty() && in_turn.is_empty() {
        return needless("there is no other control-plane node");
    }
    let offenders: Vec<Offender> =
        others.iter().filter_map(|row| blamed(row, scene)).chain(in_turn).collect();
    let mut evidence = format!("{} Ready", count(others.len(), "node"));
    for row in others.iter().filter(|row| row.cordoned) {
        evidence.push_str(&format!(", {} is cordoned", row.name));
    }
    with_beats(scene, offenders, evidence)
}

/// Checks that all other workers are healthy, except those that were already unhealthy.
pub(super) fn workers(scene: &GateInput) -> Judged {
    let nodes = scene.nodes()?;
    let is_other = |row: &&NodeRow| !row.is_control_plane() && scene.node.as_ref() != Some(&row.name);
    let workers: Vec<&NodeRow> = nodes.values().filter(is_other).collect();
    if workers.is_empty() {
        return needless("there is no other worker");
    }
    let offenders: Vec<Offender> = workers.iter().filter_map(|row| blamed(row, scene)).collect();
    let ready = workers.iter().filter(|row| row.is_ready()).count();
    with_beats(scene, offenders, format!("{ready} of {} Ready", count(workers.len(), "worker")))
}

/// Checks that no other node is flapping or under memory, disk or PID pressure.
pub(super) fn steady(scene: &GateInput) -> Judged {
    let nodes = scene.nodes()?;
    let flaps = match &scene.flaps {
        Some(Ok(flaps)) => flaps,
        Some(Err(report)) => return Err(report.clone()),
        None => return Err(absent("events were not asked for")),
    };
    let span = brief(super::world::FLAP_SPAN);
    let mut offenders = Vec::new();
    let is_other = |row: &&NodeRow| !scene.is_beside(&row.name) && scene.node.as_ref() != Some(&row.name);
    for row in nodes.values().filter(is_other) {
        offenders.extend(flaps.get(&row.name).and_then(|stops| restless(scene, row, stops, &span)));
        for kind in row.pressure.iter().filter(|kind| *kind != "Network") {
            let name = &row.name;
            let hint = match kind.as_str() {
                "Disk" => format!("on {name}: sudo crictl rmi --prune removes the images that nobody uses"),
                "Memory" => {
                    format!(
                        "{}; move the largest away from {name}",
                        crate::cmd!("kubectl top pods -A --sort-by=memory")
                    )
                }
                _ => {
                    format!("on {name}: ps -e --sort=-nlwp -o nlwp,cmd | head shows who has started so many")
                }
            };
            let what = format!("is short of {}", kind.to_lowercase());
            offenders.push(Offender::new("Node", name.as_str(), what).hint(hint));
        }
    }
    judged(offenders, format!("{} steady for {span}", count(nodes.values().filter(is_other).count(), "node")))
}

/// Detects a flapping node by its recent NotReady transitions, or by those since the baseline if there is one.
fn restless(scene: &GateInput, row: &NodeRow, stops: &NotReadyCount, span: &str) -> Option<Offender> {
    let what = match scene.baseline() {
        None if stops.recent > ONCE => {
            format!("is unstable: it was not Ready {} times within {span}", stops.recent)
        }
        Some(baseline) if !baseline.unsteady.contains(&row.name) => {
            let times = baseline.stops_since(&row.name, stops.total);
            if times <= ONCE || scene.clock.since(stops.last) >= CALM {
                return None;
            }
            format!("is unstable: it was not Ready {times} times since the beginning")
        }
        _ => return None,
    };
    let hint = format!("on {}: sudo journalctl -u kubelet --since -1h says what stops it", row.name);
    Some(Offender::new("Node", row.name.as_str(), what).since(Some(stops.last)).hint(hint))
}
