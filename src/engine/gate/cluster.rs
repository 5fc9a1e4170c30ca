//! Checks the API servers, the control plane's leader leases and the user's RBAC permissions.

use super::scene::absent;
use super::{GateInput, Judged, judged, needless};
use crate::domain::actor::Leader;
use crate::domain::gate::Offender;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use crate::domain::text::count;
use crate::domain::time::brief;

/// Checks that every API server reports ready on its own endpoint.
///
/// A server that is unreachable from here is listed, and passes only if its kubelet reports the pod Ready. The kubelet
/// probes the same `/readyz` every second (kubeadm's readiness probe for the static pod). A managed control plane lists
/// servers that only its provider can reach, so there the one responding address is sufficient.
pub(super) fn api(scene: &GateInput) -> Judged {
    let endpoints = scene.endpoints.as_ref().map_err(Clone::clone)?;
    let (mut ready, mut offenders, mut silent) = (Vec::new(), Vec::new(), Vec::new());
    for (address, answer) in endpoints.iter().filter(|(address, _)| !is_of_lost(scene, address)) {
        match answer {
            Ok(took) => ready.push(format!("{address} in {}", brief(*took))),
            Err(report) if matches!(report.kind, FailureKind::Unreachable | FailureKind::Timeout) => {
                silent.push(address.clone());
            }
            Err(report) => offenders.push(
                Offender::new("APIServer", address, format!("is not ready: {}", report.line()))
                    .on(host_of(scene, address).map(|row| &row.name)),
            ),
        }
    }
    if ready.is_empty() && offenders.is_empty() {
        return Err(absent("no API server answers /readyz"));
    }
    let listed = scene.listed.as_ref().map(Vec::as_slice).unwrap_or_default();
    let is_unasked = |address: &&String| !endpoints.iter().any(|(known, _)| known == *address);
    let unasked = listed.iter().filter(is_unasked).filter(|address| !is_of_lost(scene, address));
    silent.extend(unasked.cloned());
    let mut evidence = format!("ready: {}", ready.join(", "));
    let is_managed = scene.control_planes().is_some_and(|rows| rows.is_empty());
    if is_managed && !silent.is_empty() {
        evidence
            .push_str(&format!("; managed by others, and not to be asked one by one: {}", silent.join(", ")));
        silent.clear();
    }
    // If only one server is listed and the only probed address is ready, they are the same server.
    if let ([_], [only]) = (listed, endpoints.as_slice())
        && only.1.is_ok()
    {
        silent.clear();
    }
    let (vouched, silent): (Vec<String>, Vec<String>) =
        silent.into_iter().partition(|address| is_vouched_for(scene, address));
    if !vouched.is_empty() {
        evidence.push_str(&format!(
            "; not reachable from here, ready by their kubelets' probes: {}",
            vouched.join(", ")
        ));
    }
    if offenders.is_empty() && !silent.is_empty() {
        let why = format!("no answer from {}, and no kubelet vouches for it; {evidence}", silent.join(", "));
        return Err(absent(&why));
    }
    judged(offenders, evidence)
}

/// Returns whether `address` belongs to the node that is being replaced.
pub(super) fn is_of_lost(scene: &GateInput, address: &str) -> bool {
    let lost = scene.lost().map(|row| &row.name);
    lost.is_some() && host_of(scene, address).map(|row| &row.name) == lost
}

fn host_of<'a>(scene: &'a GateInput, address: &str) -> Option<&'a NodeRow> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    scene.cluster.nodes.values().find(|row| row.address.as_deref() == Some(host))
}

fn is_vouched_for(scene: &GateInput, address: &str) -> bool {
    let Some(row) = host_of(scene, address) else { return false };
    scene.no_beats().is_none()
        && super::nodes::complaint(row, scene).is_none()
        && scene.cluster.pods().on(&row.name).iter().any(|pod| {
            let is_server = pod.key.name.starts_with("kube-apiserver")
                || pod.labels.get("component").is_some_and(|component| component == "kube-apiserver");
            (pod.mirror || pod.key.namespace == "kube-system") && is_server && pod.ready
        })
}

/// Checks that the `kubernetes` Service has exactly one address per control-plane node. A missing server receives no
/// traffic, and a stale address drops it.
pub(super) fn endpoints(scene: &GateInput) -> Judged {
    let masters = scene.control_planes().ok_or_else(|| absent("the nodes are unknown"))?;
    if masters.is_empty() {
        return needless("the control plane is managed by others");
    }
    let listed = scene.listed.as_ref().map_err(Clone::clone)?;
    let listed: Vec<&String> = listed.iter().filter(|address| !is_of_lost(scene, address)).collect();
    let lost = scene.lost().map(|row| &row.name);
    let masters: Vec<&NodeRow> = masters.into_iter().filter(|row| Some(&row.name) != lost).collect();
    if listed.len() == masters.len() {
        let words: Vec<&str> = listed.iter().map(|address| address.as_str()).collect();
        return judged(Vec::new(), words.join(", "));
    }
    let hosts: Vec<&NodeRow> = listed.iter().filter_map(|address| host_of(scene, address)).collect();
    let missing = masters.iter().filter(|row| !hosts.iter().any(|host| host.name == row.name));
    let stale = listed.iter().filter(|address| host_of(scene, address).is_none());
    let mut offenders: Vec<Offender> = missing
        .map(|row| {
            Offender::new(
                "APIServer",
                row.name.as_str(),
                "is not among the addresses of the Service kubernetes",
            )
            .on(Some(&row.name))
        })
        .collect();
    offenders.extend(stale.map(|address| {
        Offender::new("APIServer", address.as_str(), "is an address of the Service kubernetes and of no node")
            .hint("a server that was removed: its endpoint lease in etcd may be stale")
    }));
    if offenders.is_empty() {
        let what =
            format!("has {} for {}", count(listed.len(), "address"), count(masters.len(), "control plane"));
        offenders.push(Offender::new("Service", "kubernetes", what).within("default"));
    }
    judged(offenders, String::new())
}

/// Checks that the controller manager and the scheduler have leaders that renew their leases.
///
/// A leader renews every 2s and gives up after 10s (`leader-elect-retry-period`, `leader-elect-renew-deadline`). A
/// lease that is older than its own duration (15s) has no active holder.
pub(super) fn leaders(scene: &GateInput) -> Judged {
    let masters = scene.control_planes().ok_or_else(|| absent("the nodes are unknown"))?;
    if masters.is_empty() {
        return needless("the control plane is managed by others");
    }
    let leaders = scene.leaders.as_ref().map_err(Clone::clone)?;
    if leaders.is_empty() && masters.len() == 1 {
        return needless("one control plane, and no leader is elected");
    }
    let missing: Vec<&str> = ["kube-controller-manager", "kube-scheduler"]
        .into_iter()
        .filter(|name| !leaders.iter().any(|leader| leader.component == *name))
        .collect();
    let offenders: Vec<Offender> = leaders.iter().filter_map(|leader| stale(scene, leader)).collect();
    let mut led: Vec<String> =
        leaders.iter().map(|leader| format!("{} by {}", leader.component, short(&leader.holder))).collect();
    // A lease that never existed is not a lost leader. The distribution elects leaders differently or not at all.
    if !missing.is_empty() {
        led.push(format!(
            "no namespace has a lease of {}: whether it works is told by its pods alone",
            missing.join(" or ")
        ));
    }
    judged(offenders, led.join(", "))
}

/// Returns the node name in a holder identity, such as `cp-1` for `cp-1_1c7f…`.
fn short(holder: &str) -> &str {
    holder.split_once('_').map_or(holder, |(node, _)| node)
}

fn stale(scene: &GateInput, leader: &Leader) -> Option<Offender> {
    let age = leader.renewed.map(|renewed| scene.clock.since(renewed));
    let what = match age {
        None => "was never renewed: nobody leads".to_owned(),
        Some(age) if age > leader.lasts => {
            format!("was not renewed for {} (it lasts {}): nobody leads", brief(age), brief(leader.lasts))
        }
        Some(_) => return None,
    };
    let hint = crate::cmd!("kubectl get pods -A -o wide | grep {}", leader.component);
    let offender = Offender::new("Lease", &leader.component, what).within(&leader.namespace).hint(hint);
    let offender = offender.since(leader.renewed);
    Some(if leader.holder.is_empty() { offender } else { offender.of(short(&leader.holder)) })
}

/// Checks that the user has every required RBAC permission.
pub(super) fn rights(scene: &GateInput) -> Judged {
    let mut offenders = Vec::new();
    for right in &scene.rights {
        match &right.answer {
            Ok(None) => {}
            Ok(Some(why)) => {
                let hint = "bind the role pitstop-operator of the shipped rbac.yaml";
                offenders.push(Offender::new("Right", &right.what, format!("is missing: {why}")).hint(hint));
            }
            Err(report) => return Err(report.clone()),
        }
    }
    if scene.rights.is_empty() {
        return Err(absent("was not asked"));
    }
    let evidence = count(scene.rights.len(), "right") + " asked for and given";
    judged(offenders, evidence)
}
