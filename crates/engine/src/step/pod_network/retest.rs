//! Tests again the paths that worked before a node's maintenance, and judges whether the node has lost one.

use super::prober::{Probe, Prober};
use pitstop_backend::clock::now;
use pitstop_domain::base::text::{join, prefixed};
use pitstop_domain::cluster::pod_network::{Direction, NetworkBaseline, PodPath};
use pitstop_domain::{Gate, GateId, NodeName, Offender, Verdict};
use std::collections::BTreeMap;

/// What a test shows about one direction.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Finding {
    Works,
    Lost(Box<Offender>),
    /// A NetworkPolicy and an older fault look alike.
    FailedBefore,
    NoBaseline,
    NoPod,
    /// The workload is not reached between other nodes either, as with a new NetworkPolicy.
    FailsElsewhere,
    /// The pods could not be listed, or no host could open a connection.
    Unknown,
}

pub(super) struct Retest(Vec<(Direction, Finding)>);

impl Retest {
    pub(super) async fn run(
        prober: &mut Prober<'_>,
        node: &NodeName,
        baseline: &NetworkBaseline,
        has_dns: bool,
    ) -> Self {
        let Some(mut probes) = resolve(prober, &baseline.working, has_dns).await else {
            return Self(Direction::ALL.map(|direction| (direction, Finding::Unknown)).into());
        };
        prober.run(&mut probes).await;

        let mut findings = Vec::new();
        for direction in Direction::ALL {
            let own: Vec<Probe> =
                probes.iter().filter(|it| it.path.direction(node) == direction).cloned().collect();
            let finding = if !baseline.paths(node, direction).is_empty() {
                judge(prober, node, own).await
            } else if baseline.failing.contains(&direction) {
                Finding::FailedBefore
            } else if direction == Direction::Inbound && baseline.was_empty {
                Finding::NoPod
            } else {
                Finding::NoBaseline
            };
            findings.push((direction, finding));
        }
        Self(findings)
    }

    pub(super) fn works(&self, direction: Direction) -> bool {
        self.0.contains(&(direction, Finding::Works))
    }

    /// Returns whether a direction that `earlier` found lost could not be tested this time.
    pub(super) fn has_missed_loss_of(&self, earlier: &Self) -> bool {
        let mut lost = earlier.0.iter().filter(|(_, finding)| matches!(finding, Finding::Lost(_)));
        lost.any(|(direction, _)| self.0.contains(&(*direction, Finding::Unknown)))
    }

    pub(super) fn gate(&self) -> Gate {
        let mut offenders = Vec::new();
        let mut reached = Vec::new();
        let mut untested: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (direction, finding) in &self.0 {
            let list = match finding {
                // A Service needs the path to its pods, so that path is the cause.
                Finding::Lost(_) if *direction == Direction::Dns && !offenders.is_empty() => continue,
                Finding::Lost(offender) => {
                    offenders.push(Offender::clone(offender));
                    continue;
                }
                Finding::Works => &mut reached,
                Finding::FailedBefore => {
                    untested.entry("already unreachable before: a policy or a fault").or_default()
                }
                Finding::NoBaseline => untested.entry("no test before the maintenance").or_default(),
                Finding::NoPod => untested.entry("no pod or other node to test with").or_default(),
                Finding::FailsElsewhere => untested.entry("it also fails between other nodes").or_default(),
                Finding::Unknown => untested.entry("the test could not run").or_default(),
            };
            list.push(direction.destination());
        }
        if !offenders.is_empty() {
            return GateId::PodNetwork.failed(offenders, now());
        }

        let mut parts = Vec::from_iter(
            (!reached.is_empty()).then(|| format!("works from hosts to {}", reached.join(", "))),
        );
        let gaps = untested.iter().map(|(why, what)| format!("to {} ({why})", what.join(", ")));
        parts.extend((!untested.is_empty()).then(|| format!("was not tested {}", join(gaps, " or "))));
        let verdict = if reached.is_empty() { Verdict::NotApplicable } else { Verdict::Passed };
        GateId::PodNetwork.gate(verdict, parts.join(", but "), now())
    }
}

/// Finds today's address for each path that still has a Ready pod and two working nodes.
async fn resolve(prober: &Prober<'_>, paths: &[PodPath], has_dns: bool) -> Option<Vec<Probe>> {
    let mut paths = paths.to_vec();
    paths.retain(|path| {
        prober.is_steady(&path.from) && path.to.as_ref().map_or(has_dns, |to| prober.is_steady(to))
    });
    let nodes = paths.iter().filter_map(|path| path.to.clone()).collect();
    let pods = prober.pods_on(nodes).await?;

    let mut probes = Vec::new();
    for path in paths {
        let address = match &path.to {
            Some(to) if path.is_kubelet => prober.kubelet_address(to),
            Some(to) => {
                pods.iter().find(|it| it.node == *to && it.workload == path.workload).map(|it| it.address)
            }
            None => prober.ctx.cluster().fetch_dns_address().await.ok()?,
        };
        probes.extend(address.map(|address| Probe::new(path, address)));
    }
    Some(probes)
}

/// One connection proves a direction. A failure counts unless it also occurs without the node.
async fn judge(prober: &mut Prober<'_>, node: &NodeName, mut probes: Vec<Probe>) -> Finding {
    if probes.is_empty() {
        return Finding::NoPod;
    }
    if probes.iter().any(|probe| probe.is_reached == Some(true)) {
        return Finding::Works;
    }
    probes.retain(|probe| probe.is_reached == Some(false));
    if probes.is_empty() {
        return Finding::Unknown;
    }

    let mut controls = controls_for(prober, node, &probes).await;
    prober.run(&mut controls).await;
    let fails_elsewhere = |probe: &Probe| {
        let same_workload = controls.iter().filter(|control| control.path.workload == probe.path.workload);
        same_workload.filter_map(|control| control.is_reached).max() == Some(false)
    };
    let Some(Probe { path, address, .. }) = probes.iter().find(|probe| !fails_elsewhere(probe)) else {
        return Finding::FailsElsewhere;
    };

    let what = format!(
        "can no longer connect to {}{} ({address})",
        path.workload,
        prefixed(" on ", path.to.as_ref())
    );
    let hint = if path.direction(node) == Direction::Dns {
        format!(
            "this is a Service address, so read the log of kube-proxy or its replacement on {node}; to find \
             the pod, run {}",
            pitstop_domain::cmd!("kubectl get pods -A --field-selector spec.nodeName={}", node)
        )
    } else if path.is_kubelet {
        format!(
            "logs, exec and metrics need this port; check the firewall of {node}: iptables-save; nft list ruleset"
        )
    } else {
        format!(
            "read the log of the network agent on {node}, and compare with another node: ip route; \
             sysctl net.ipv4.ip_forward; iptables-save; nft list ruleset"
        )
    };
    Finding::Lost(Box::new(
        Offender::new("PodNetwork", path.from.as_str(), what).hint(hint).on_node(Some(node)),
    ))
}

/// Returns the same connections with another node in the place of `node`.
async fn controls_for(prober: &Prober<'_>, node: &NodeName, failed: &[Probe]) -> Vec<Probe> {
    let elsewhere = prober.pods_on(prober.neighbors(node)).await.unwrap_or_default();
    let mut controls = Vec::new();
    for Probe { path, address, .. } in failed {
        if path.from == *node {
            let peers = prober.peers(node).into_iter();
            controls.extend(peers.map(|from| Probe::new(PodPath { from, ..path.clone() }, *address)));
        } else {
            let siblings = elsewhere.iter().filter(|pod| pod.workload == path.workload);
            controls.extend(siblings.map(|pod| Probe::of_pod(&path.from, pod)));
        }
    }

    // A host reaches its own pods without the network, and despite any policy.
    controls.retain(|control| control.path.to.as_ref() != Some(&control.path.from));
    controls
}
