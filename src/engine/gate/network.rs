//! Network and name service: without them a node takes pods that cannot speak.

use super::{GateInput, Judged, judged, needless, pods};
use crate::domain::actor::DaemonRow;
use crate::domain::cluster::Pods;
use crate::domain::gate::Offender;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use crate::domain::shared::Shared;

/// Names of DaemonSets, or of their pods' `k8s-app`, that make a node's pod network, or beginnings of them.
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
/// DaemonSets that look like a network's and are none.
const OTHERS: [&str; 2] = ["kube-proxy", "node-local-dns"];

/// Whether a DaemonSet makes the pod network: a known name, else one of the node's own network and priority.
fn is_network(daemon: &DaemonRow) -> bool {
    let is_known = |name: &str| NETWORKS.iter().any(|known| name.starts_with(known));
    is_known(&daemon.name) || is_known(&daemon.app)
}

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

/// Of the node that a run is about, or of all nodes: the pods of the network's DaemonSets are there and Ready.
pub(super) fn network(scene: &GateInput) -> Judged {
    let (daemons, pods, nodes) =
        (scene.daemons.as_ref().map_err(Clone::clone)?, scene.pods()?, scene.nodes()?);
    let networks = networks(daemons);
    if networks.is_empty() {
        return needless("no DaemonSet of a known pod network: it is built in, or another one");
    }
    // a node that was away before, or is in its own turn, has none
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
        // one that belongs here has a pod here, or pods on every other node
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
