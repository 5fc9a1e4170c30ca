//! Checks the pod network and cluster DNS, without which pods on a node cannot communicate.

use super::{GateInput, RuleResult, not_applicable, pass_if_empty, pods};
use pitstop_domain::cluster::actor::DaemonRow;
use pitstop_domain::{NodeRow, Offender, OffenderKind, PodRow, Pods, Shared, cmd};

/// Prefixes of the names or `k8s-app` labels of known CNI DaemonSets.
const CNI_PREFIXES: [&str; 16] = [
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
const NON_CNI_PREFIXES: [&str; 2] = ["kube-proxy", "node-local-dns"];

/// Returns whether the DaemonSet's name or app label matches a known CNI.
fn is_known_cni(daemon: &DaemonRow) -> bool {
    let is_known = |name: &str| CNI_PREFIXES.iter().any(|known_cni| name.starts_with(known_cni));
    is_known(&daemon.name) || is_known(&daemon.app)
}

/// Returns whether the DaemonSet resembles a CNI agent by its host networking, priority class and name.
fn is_likely_cni(daemon: &DaemonRow) -> bool {
    daemon.host_network
        && daemon.priority_class == "system-node-critical"
        && !NON_CNI_PREFIXES.iter().any(|other| daemon.name.starts_with(other))
        && (daemon.name.contains("cni") || daemon.name.contains("net"))
}

fn cni_daemonsets(daemons: &[DaemonRow]) -> Vec<&DaemonRow> {
    let is_cni = if daemons.iter().any(is_known_cni) { is_known_cni } else { is_likely_cni };
    daemons.iter().filter(|daemon| is_cni(daemon)).collect()
}

/// Checks that the CNI pods exist and are Ready on the target node, or on all nodes if there is no target.
/// A pod is expected only where its DaemonSet should run.
pub(super) fn check_network(input: &GateInput) -> RuleResult {
    let daemons = input.daemons.as_ref().map_err(Clone::clone)?;
    let pods = input.pods()?;
    let nodes = input.nodes()?;
    let networks = cni_daemonsets(daemons);
    if networks.is_empty() {
        return not_applicable("no known CNI DaemonSet found; the CNI is built in or unrecognized");
    }

    let mut offenders = Vec::new();
    for row in nodes.values().filter(|row| must_have_network(input, row)) {
        for daemon in &networks {
            offenders.extend(cni_offender(input, daemon, row, pods));
        }
    }

    let names: Vec<String> = networks.iter().map(|one| format!("{}/{}", one.namespace, one.name)).collect();
    pass_if_empty(offenders, names.join(", "))
}

fn must_have_network(input: &GateInput, row: &NodeRow) -> bool {
    if !row.has_machine() {
        return false;
    }
    if let Some(target) = &input.node {
        return *target == row.name;
    }
    // A node that was already down, or that the same roll is working on, may lack its CNI pod.
    let was_down = input.baseline().is_some_and(|baseline| baseline.nodes.contains(&row.name));
    !was_down && !input.is_concurrent(&row.name)
}

fn cni_offender(input: &GateInput, daemon: &DaemonRow, row: &NodeRow, pods: &Pods) -> Option<Offender> {
    let is_current = |pod: &&Shared<PodRow>| daemon.owns(pod) && pod.deleting.is_none();
    let Some(pod) = pods.on_node(&row.name).iter().find(is_current) else {
        return daemon.placement.includes(row).then(|| {
            Offender::new("DaemonSet", &daemon.name, format!("has no pod on {}", row.name))
                .in_namespace(&daemon.namespace)
                .on_node(Some(&row.name))
                .hint(cmd!("kubectl -n {} describe daemonset {}", daemon.namespace, daemon.name))
        });
    };
    (!pod.has_ready_condition && !pods::is_starting(input, pod)).then(|| pods::unhealthy_pod_offender(pod))
}

/// Checks that cluster DNS has a ready endpoint, and that any node-local DNS cache on the target node is
/// Ready.
pub(super) fn check_dns(input: &GateInput) -> RuleResult {
    let endpoints = input.dns.as_ref().map_err(Clone::clone)?;
    let Some((ready, total)) = endpoints else {
        return not_applicable("no Service is labeled as cluster DNS");
    };

    let mut offenders = Vec::new();
    if *ready == 0 {
        let problem = format!("(cluster DNS) has 0 of {total} endpoints ready");
        let pods = cmd!("kubectl -n kube-system get deployment,pods -l k8s-app=kube-dns");
        let hint = if *total == 0 {
            format!("no running pod backs the Service; check its replicas and its selector: {pods}")
        } else {
            format!(
                "see why its pods are not Ready: {pods}; {}",
                cmd!("kubectl -n kube-system logs -l k8s-app=kube-dns")
            )
        };
        offenders.push(Offender::new("Service", "kube-dns", problem).hint(hint));
    }

    if let Some(node) = &input.node {
        let is_cache = |pod: &&Shared<PodRow>| pod.is_daemon() && pod.key.name.starts_with("node-local-dns");
        for pod in
            input.cluster.pods().on_node(node).iter().filter(is_cache).filter(|pod| !pod.has_ready_condition)
        {
            let offender = Offender::new(OffenderKind::Pod, &pod.key.name, "is not Ready");
            offenders.push(offender.in_namespace(&pod.key.namespace).on_node(Some(node)));
        }
    }
    pass_if_empty(offenders, format!("{ready} of {total} endpoints ready"))
}
