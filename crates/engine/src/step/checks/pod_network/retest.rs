//! Tests again the paths that worked before a node's maintenance, and reports what has become of them.

use super::prober::Prober;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{join, prefixed};
use pitstop_domain::cluster::pod_network::{
    Direction, NetworkBaseline, PodAddress, PodPath, Probe, Reach, WorkingPath,
};
use pitstop_domain::health::network_loss::{PathsNow, SecondTest};
use pitstop_domain::{Gate, GateId, NodeName, NodeRow, Offender, Verdict};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// How many pods of each other node show whether the pod network works at all.
const MAX_WITNESSES: usize = 3;

/// What a test shows about one direction.
enum Finding {
    Works,
    Lost(Box<Probe>),
    /// It was tested before, and now the API or the host does not allow that.
    Unknown,
    /// A NetworkPolicy and an older fault look alike.
    FailedBefore,
    /// The workload is not reached between other nodes either, as with a new NetworkPolicy.
    FailsElsewhere,
    /// There was no path to test, or its other end has moved.
    NotTested,
}

impl Finding {
    /// Of the findings for one direction, the one with the higher rank counts.
    fn rank(&self) -> u8 {
        match self {
            Self::NotTested | Self::FailedBefore => 0,
            Self::Works => 1,
            Self::FailsElsewhere => 2,
            Self::Unknown => 3,
            Self::Lost(_) => 4,
        }
    }
}

pub(super) struct Retest {
    node: NodeName,
    findings: Vec<(Direction, Finding)>,
}

impl Retest {
    pub(super) async fn run(
        prober: &mut Prober<'_>,
        node: &NodeName,
        baseline: &NetworkBaseline,
        has_dns: bool,
    ) -> Self {
        let mut test = resolve(prober, &baseline.working, has_dns).await;
        prober.run(&mut test.probes).await;
        if baseline.may_have_used_own_dns(node) {
            discount_moved_dns(prober, node, &mut test).await;
        }

        let is_control_plane = prober.nodes.get(node).is_some_and(NodeRow::is_control_plane);
        let mut findings = Vec::new();
        for direction in Direction::ALL {
            if direction == Direction::ApiServer && !is_control_plane {
                continue;
            }
            let has_failed = baseline.failing.contains(&direction);
            let paths = baseline.paths(node, direction);
            if direction == Direction::HostPorts && paths.is_empty() {
                continue;
            }
            let mut finding =
                if paths.is_empty() && has_failed { Finding::FailedBefore } else { Finding::NotTested };

            // One path proves a direction of the pod network, but not another IP family or another port of the host.
            let mut groups: BTreeMap<_, Vec<WorkingPath>> = BTreeMap::new();
            for working in paths {
                let owner = working.path.is_host_port.then(|| working.path.workload.clone());
                groups.entry((working.path.is_second_family, owner)).or_default().push(working);
            }
            for group in groups.into_values() {
                let of_group = judge(prober, node, &test, &group).await;
                if of_group.rank() > finding.rank() {
                    finding = of_group;
                }
            }
            findings.push((direction, finding));
        }
        Self { node: node.clone(), findings }
    }

    pub(super) fn works(&self, wanted: Direction) -> bool {
        self.findings
            .iter()
            .any(|(direction, finding)| *direction == wanted && matches!(finding, Finding::Works))
    }

    /// Returns whether a lost connection was refused, as it also is while a program starts.
    pub(super) fn has_refusal(&self) -> bool {
        let is_refused =
            |finding: &Finding| matches!(finding, Finding::Lost(it) if it.reach == Some(Reach::Refused));
        self.findings.iter().any(|(_, finding)| is_refused(finding))
    }

    pub(super) fn gate(&self) -> Gate {
        let mut offenders = Vec::new();
        let mut reached = Vec::new();
        let mut unknown = Vec::new();
        let mut untested = Vec::new();
        for (direction, finding) in &self.findings {
            let destination = direction.destination();
            match finding {
                // A Service needs the path to its pods, so an earlier loss is the likely cause.
                Finding::Lost(probe) if probe.path.to.is_none() && !offenders.is_empty() => {}
                Finding::Lost(probe) => offenders.push(offender(&self.node, probe)),
                Finding::Works => reached.push(destination),
                Finding::Unknown => unknown.push(destination),
                Finding::FailedBefore => untested.push(format!("{destination} (already unreachable)")),
                Finding::FailsElsewhere => untested.push(format!("{destination} (fails on other nodes too)")),
                Finding::NotTested => untested.push(destination.to_owned()),
            }
        }

        if !offenders.is_empty() {
            return GateId::PodNetwork.failed(offenders, now());
        }
        if !unknown.is_empty() {
            let evidence = format!(
                "the network of {} can no longer be tested to {}; restore the access to the API and the hosts, \
                 or add --accept {}=\"REASON\"",
                self.node,
                unknown.join(", "),
                GateId::PodNetwork
            );
            return GateId::PodNetwork.gate(Verdict::Unknown, evidence, now());
        }

        let untested = join(untested, ", ");
        if reached.is_empty() {
            return GateId::PodNetwork.gate(
                Verdict::NotApplicable,
                format!("was not tested to {untested}"),
                now(),
            );
        }
        let gaps = prefixed("; not tested to ", Some(untested).filter(|list| !list.is_empty()));
        GateId::PodNetwork.gate(
            Verdict::Passed,
            format!("works from hosts to {}{gaps}", reached.join(", ")),
            now(),
        )
    }
}

/// Finds today's address for each path that still has a Ready pod and two working nodes.
async fn resolve(prober: &Prober<'_>, paths: &[WorkingPath], has_dns: bool) -> SecondTest {
    let has_both_ends = |path: &PodPath| {
        prober.is_steady(&path.from)
            && path.to.as_ref().map_or(has_dns || path.is_api, |to| prober.is_steady(to))
    };
    let (paths, moved): (Vec<PodPath>, Vec<PodPath>) =
        paths.iter().map(|it| it.path.clone()).partition(has_both_ends);
    let nodes =
        paths.iter().filter(|path| !path.leads_to_host()).filter_map(|path| path.to.clone()).collect();
    let pods = prober.pods_on(nodes).await;

    let mut test = SecondTest { probes: Vec::new(), moved };
    for path in paths {
        let address = match (&path.to, &pods) {
            (Some(to), _) if path.is_kubelet => prober.kubelet_address(to),
            (Some(to), _) if path.is_api => match prober.api_server_address(to).await {
                Ok(Some(address)) => Some(address),
                Ok(None) | Err(_) => continue,
            },
            (Some(to), Ok(pods)) => {
                let pod = pods.iter().find(|pod| pod.node == *to && path.leads_to_workload_of(pod));
                pod.and_then(|pod| path.select(&pod.addresses))
            }
            // A path without a probe is unknown.
            (Some(_), Err(_)) => continue,
            (None, _) => match service_address(prober, &path).await {
                Ok(address) => address,
                Err(_) => continue,
            },
        };

        match address {
            Some(address) => test.probes.push(Probe::new(path, address)),
            None => test.moved.push(path),
        }
    }
    test
}

async fn service_address(prober: &Prober<'_>, path: &PodPath) -> Result<Option<SocketAddr>, Error> {
    let cluster = prober.ctx.cluster();
    let service =
        if path.is_api { cluster.fetch_api_service().await? } else { cluster.fetch_dns_service().await? };
    Ok(service.and_then(|service| path.select(&service.addresses)))
}

/// If the node's own DNS pod has left, a connection takes another path than before, so its failure shows nothing.
async fn discount_moved_dns(prober: &Prober<'_>, node: &NodeName, test: &mut SecondTest) {
    let has_failed = |probe: &&Probe| {
        probe.path.direction(node) == Direction::Dns && probe.reach.is_some_and(|it| it != Reach::Accepted)
    };
    let failed: Vec<PodPath> =
        test.probes.iter().filter(has_failed).map(|probe| probe.path.clone()).collect();
    if failed.is_empty() {
        return;
    }

    let cluster = prober.ctx.cluster();
    if let Ok(Some(service)) = cluster.fetch_dns_service().await
        && matches!(cluster.has_endpoint_on(&service, node).await, Ok(false))
    {
        test.moved.extend(failed);
    }
}

async fn judge(
    prober: &mut Prober<'_>,
    node: &NodeName,
    test: &SecondTest,
    paths: &[WorkingPath],
) -> Finding {
    let failed = match test.judge(paths) {
        PathsNow::Work => return Finding::Works,
        PathsNow::Unknown => return Finding::Unknown,
        PathsNow::Moved => return Finding::NotTested,
        PathsNow::Fail(failed) => failed,
    };

    let mut controls = controls_for(prober, node, &failed).await;
    prober.run(&mut controls).await;
    match failed.into_iter().find(|loss| !test.excuses(loss, &controls)) {
        Some(loss) => Finding::Lost(Box::new(loss)),
        None => Finding::FailsElsewhere,
    }
}

/// Returns the same connections with another node in the place of `node`, and some to other workloads.
///
/// The roll's earlier nodes do not take that place, because a failure that it has caused there is no excuse.
async fn controls_for(prober: &Prober<'_>, node: &NodeName, failed: &[Probe]) -> Vec<Probe> {
    let updated = prober.ctx.shared.roll.as_ref().map(|roll| roll.serviced_nodes()).unwrap_or_default();
    let has_updated_server =
        updated.iter().filter_map(|name| prober.nodes.get(name)).any(NodeRow::is_control_plane);
    let elsewhere = prober.pods_on(prober.neighbors_except(node, &updated)).await.unwrap_or_default();

    let mut controls = Vec::new();
    for Probe { path, address, .. } in failed {
        // From any host, the Service of the API servers can lead to one that the roll has updated.
        if path.is_api && has_updated_server {
            continue;
        }
        if path.from == *node {
            let peers = prober.peers_except(node, &updated).into_iter();
            controls.extend(peers.map(|from| Probe::new(PodPath { from, ..path.clone() }, *address)));
        } else {
            let siblings = elsewhere.iter().filter(|pod| path.leads_to_workload_of(pod));
            controls.extend(siblings.flat_map(|pod| Probe::to_pod(&path.from, pod)));
        }
    }

    // A witness must not be taken for one of the connections above.
    let is_other =
        |pod: &&PodAddress| !pod.is_host_port && failed.iter().all(|loss| loss.path.workload != pod.workload);
    for pods in elsewhere.chunk_by(|first, second| first.node == second.node) {
        let witnesses = pods.iter().filter(is_other).take(MAX_WITNESSES);
        controls.extend(witnesses.flat_map(|pod| Probe::to_pod(node, pod)));
    }

    controls.retain(|control| control.path.to.as_ref() != Some(&control.path.from));
    controls
}

fn offender(node: &NodeName, Probe { path, address, reach }: &Probe) -> Offender {
    let refusal = if *reach == Some(Reach::Refused) { ", refused" } else { "" };
    let place = prefixed(" on ", path.to.as_ref());
    let what = format!("can no longer connect to {}{place} ({address}{refusal})", path.workload);

    let hint = match path.direction(node) {
        Direction::Dns | Direction::Services => format!(
            "this is a Service address, so read the log of kube-proxy or its replacement on {node}; to find \
             the pod, run {}",
            pitstop_domain::cmd!("kubectl get pods -A --field-selector spec.nodeName={}", node)
        ),
        Direction::Kubelet => format!(
            "logs, exec and metrics need this port; check the firewall of {node}: iptables-save; nft list ruleset"
        ),
        Direction::ApiServer => format!(
            "the load balancer and the pods need this port; check the firewall of {node}: iptables-save; nft list ruleset"
        ),
        Direction::HostPorts => format!("check the firewall of {node}: iptables-save; nft list ruleset"),
        Direction::Inbound | Direction::Outbound => format!(
            "read the log of the network agent on {node}, and compare with another node: ip route; \
             sysctl net.ipv4.ip_forward; iptables-save; nft list ruleset"
        ),
    };
    let is_of_service = matches!(path.direction(node), Direction::Dns | Direction::Services);
    let offender = Offender::new("PodNetwork", path.from.as_str(), what).hint(hint).on_node(Some(node));
    Offender { agent: is_of_service.then(|| "kube-proxy".to_owned()), ..offender }
}
