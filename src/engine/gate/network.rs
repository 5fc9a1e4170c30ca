//! Checks the pod network and cluster DNS, without which pods on a node cannot communicate.

use super::{GateInput, Judged, judged, needless, pods};
use crate::domain::actor::DaemonRow;
use crate::domain::cluster::Pods;
use crate::domain::gate::Offender;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use crate::domain::shared::Shared;

/// Prefixes of the names or `k8s-app` labels of known CNI DaemonSets.
const NETWORKS: [&str; 16] = [
    "kube-flannel",
    "calico-node",
    "cilium",
    "canal",
    "weave-net",
    "kube-router",
    "antrea-agent",
    "kindnet",
    "aws-node",
    "azure-cni",
    "azure-npm",
    "ovnkube-node",
    "rke2-canal",
    "rke2-cilium",
    "rke2-calico",
    "multus",
];
/// DaemonSets that resemble a CNI agent but are not one.
const OTHERS: [&str; 2] = ["kube-proxy", "node-local-dns"];

/// Returns whether the DaemonSet's name or app label matches a known CNI.
fn is_network(daemon: &DaemonRow) -> bool {
    let is_known = |name: &str| NETWORKS.iter().any(|known| name.starts_with(known));
    is_known(&daemon.name) || is_known(&daemon.app)
}

/// Returns whether the DaemonSet resembles a CNI agent by its host networking, priority class and name.
fn is_likely_network(daemon: &DaemonRow) -> bool {
    daemon.host_network
        && daemon.priority_class == "system-node-critical"
        && !OTHERS.iter().any(|other| daemon.name.starts_with(other))
        && (daemon.name.contains("cni") || daemon.name.contains("net"))
}

fn networks(daemons: &[DaemonRow]) -> Vec<&DaemonRow> {
    let known: Vec<&DaemonRow> = daemons.iter().filter(|daemon| is_network(daemon)).collect();
    if known.is_empty() { daemons.iter().filter(|daemon| is_likely_network(daemon)).collect() } else { known }
}

/// Checks that the CNI pods exist and are Ready on the target node, or on all nodes if there is no target.
pub(super) fn network(scene: &GateInput) -> Judged {
    let (daemons, pods, nodes) =
        (scene.daemons.as_ref().map_err(Clone::clone)?, scene.pods()?, scene.nodes()?);
    let networks = networks(daemons);
    if networks.is_empty() {
        return needless("no DaemonSet of a known pod network: it is built in, or another one");
    }
    // A node that was already down, or that the same roll is working on, may lack its CNI pod.
    let is_excused = |row: &NodeRow| {
        scene.baseline().is_some_and(|baseline| baseline.nodes.contains(&row.name))
            || scene.is_beside(&row.name)
    };
    let asked = nodes.values().filter(|row| match &scene.node {
        Some(node) => *node == row.name,
        None => !is_excused(row),
    });
    let mut offenders = Vec::new();
    for row in asked {
        // A DaemonSet is expected here if it has a pod here or on every other node.
        offenders.extend(networks.iter().filter_map(|daemon| lacking(daemon, row, pods, nodes.len())));
    }
    let list: Vec<String> = networks.iter().map(|one| format!("{}/{}", one.namespace, one.name)).collect();
    judged(offenders, list.join(", "))
}

fn lacking(daemon: &DaemonRow, row: &NodeRow, pods: &Pods, nodes: usize) -> Option<Offender> {
    let is_of = |pod: &&Shared<PodRow>| {
        pod.is_daemon()
            && pod.key.namespace == daemon.namespace
            && pod.owner.as_ref().is_some_and(|owner| owner.name == daemon.name)
    };
    let Some(pod) = pods.on(&row.name).iter().filter(is_of).find(|pod| pod.deleting.is_none()) else {
        let all = pods.within(&daemon.namespace.as_str().into()).filter(is_of);
        let elsewhere: std::collections::BTreeSet<&NodeName> =
            all.filter_map(|pod| pod.node.as_ref()).collect();
        let what = format!("has no pod on {}, and has one on every other node", row.name);
        return (elsewhere.len() + 1 >= nodes && nodes > 1).then(|| {
            Offender::new("DaemonSet", &daemon.name, what).within(&daemon.namespace).on(Some(&row.name))
        });
    };
    (!pod.ready).then(|| pods::unwell(pod))
}

/// Checks that cluster DNS has a ready endpoint, and that any node-local DNS cache on the target node is Ready.
pub(super) fn dns(scene: &GateInput) -> Judged {
    let found = scene.dns.as_ref().map_err(Clone::clone)?;
    let Some((ready, all)) = found else {
        return needless("no Service is labelled as the cluster's name service");
    };
    let mut offenders = Vec::new();
    if *ready == 0 {
        offenders.push(
            Offender::new(
                "Service",
                "kube-dns",
                format!("(the cluster's name service) has no ready address of {all}"),
            )
            .hint(format!("{} says why", crate::cmd!("kubectl -n kube-system rollout restart deployment coredns; kubectl -n kube-system logs -l k8s-app=kube-dns"))),
        );
    }
    if let Some(node) = &scene.node {
        let is_cache = |pod: &&Shared<PodRow>| pod.is_daemon() && pod.key.name.starts_with("node-local-dns");
        offenders.extend(scene.cluster.pods().on(node).iter().filter(is_cache).filter(|pod| !pod.ready).map(
            |pod| {
                Offender::new("Pod", &pod.key.name, "is not Ready").within(&pod.key.namespace).on(Some(node))
            },
        ));
    }
    judged(offenders, format!("{ready} of {all} addresses are ready"))
}
