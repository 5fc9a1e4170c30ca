//! Checks the API servers, the control plane's leader leases and the user's RBAC permissions.

use super::input::{Endpoint, PermissionCheck, unavailable};
use super::repair::excuse_own;
use super::{GateInput, RuleResult, not_applicable, pass_if_empty};
use pitstop_domain::base::text::{join, pluralize};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::actor::Leader;
use pitstop_domain::{FailureKind, GateId, NodeRow, Offender, OffenderKind};

/// Checks that every API server reports ready on its own endpoint.
///
/// A server that is unreachable from here is listed, and passes only if its kubelet reports the pod Ready.
/// The kubelet probes the same `/readyz` every second (kubeadm's readiness probe for the static pod). A
/// managed control plane lists servers that only its provider can reach, so there the one responding address
/// is sufficient.
pub(super) fn check_api_servers(input: &GateInput) -> RuleResult {
    let endpoints = input.endpoints.as_ref().map_err(Clone::clone)?;
    let listed = input.service_addresses.as_deref().unwrap_or_default();
    let ApiServers { ready, mut offenders, mut unreachable } = ApiServers::classify(input, endpoints, listed);
    offenders.extend(dead_endpoint_offender(input));
    excuse_own(input, &GateId::Api, &mut offenders);
    excuse_own(input, &GateId::Api, &mut unreachable);
    let unreachable: Vec<String> = unreachable.into_iter().map(|server| server.name).collect();
    if ready.is_empty() && offenders.is_empty() {
        return Err(unavailable("no API server responds to /readyz"));
    }
    let mut evidence = format!("ready: {}", ready.join(", "));
    if unreachable.is_empty() {
        return pass_if_empty(offenders, evidence);
    }

    let is_managed = input.control_planes().is_some_and(|rows| rows.is_empty());
    if is_managed {
        evidence.push_str(&format!(
            "; externally managed, cannot be probed individually: {}",
            unreachable.join(", ")
        ));
        return pass_if_empty(offenders, evidence);
    }
    // If only one server is listed and the only probed address is ready, they are the same server.
    if listed.len() == 1 && matches!(endpoints.as_slice(), [(_, Ok(_))]) {
        return pass_if_empty(offenders, evidence);
    }

    let (ready_per_kubelet, unknown): (Vec<String>, Vec<String>) =
        unreachable.into_iter().partition(|address| is_ready_per_kubelet(input, address));
    if !ready_per_kubelet.is_empty() {
        evidence.push_str(&format!(
            "; unreachable from here but Ready according to kubelet probes: {}",
            ready_per_kubelet.join(", ")
        ));
    }
    if offenders.is_empty() && !unknown.is_empty() {
        let subject = match unknown.as_slice() {
            [address] => format!("API server {address} is"),
            addresses => format!("API servers {} are", addresses.join(", ")),
        };
        bail!(Local, "{subject} unreachable and not reported Ready by a kubelet; {evidence}");
    }
    pass_if_empty(offenders, evidence)
}

impl GateInput {
    /// Warns if the run takes down the only server behind the endpoint. A virtual IP looks the same, and moves.
    pub(crate) fn endpoint_warning(&self) -> Option<String> {
        let (endpoint, nodes) = self.api_backends.as_ref()?;
        let node = nodes.first().filter(|node| nodes.len() == 1 && self.run_nodes.contains(*node))?;
        if node_by_address(self, endpoint).is_some() {
            return Some(format!(
                "the API endpoint {endpoint} is {node} itself, so it goes down with that node"
            ));
        }
        Some(format!(
            "only {node} responds through the API endpoint {endpoint}; unless that fails over, it goes down \
             with the node (check the load balancer's backends)"
        ))
    }
}

/// Reports the kubeconfig's server if only the failover keeps pitstop connected.
fn dead_endpoint_offender(input: &GateInput) -> Option<Offender> {
    let (address, failure) = input.dead_endpoint.as_ref()?;
    let host = address.rsplit_once(':').map_or(address.as_str(), |(host, _)| host);
    let node = input.cluster.node_of_host(host).map(|row| &row.name);
    let hint = match node {
        Some(node) => format!("repair the API server on {node}, or use another server in the kubeconfig"),
        None => format!("the API servers are up, so check the load balancer or virtual IP at {address}"),
    };
    let problem = format!(
        "does not respond, so pitstop uses the API servers directly: {}",
        failure.causes.last().unwrap_or(&failure.message)
    );
    Some(Offender::new(OffenderKind::ApiEndpoint, address, problem).hint(hint).on_node(node))
}

/// The API servers, grouped by the result of their probe.
#[derive(Default)]
struct ApiServers {
    /// The address and latency of each ready server.
    ready: Vec<String>,
    /// The servers that responded with an error.
    offenders: Vec<Offender>,
    /// The servers that did not respond or were not probed.
    unreachable: Vec<Offender>,
}

impl ApiServers {
    fn classify(input: &GateInput, probed: &[Endpoint], listed: &[String]) -> Self {
        let mut servers = Self::default();
        for (address, result) in probed {
            if is_on_lost_node(input, address) {
                continue;
            }

            match result {
                Ok(latency) => servers.ready.push(format!("{address} in {}", format_duration(*latency))),
                Err(failure) if matches!(failure.kind, FailureKind::Unreachable | FailureKind::Timeout) => {
                    servers.unreachable.push(server_offender(input, address, "is unreachable"));
                }
                // Anyone may read /readyz, but not before the server has loaded the roles.
                Err(failure) if failure.kind == FailureKind::Forbidden => {
                    let offender = server_offender(input, address, "is starting, or denies /readyz");
                    servers.offenders.push(offender.hint("if that lasts, allow this user to get /readyz"));
                }
                Err(failure) => {
                    let problem = format!("is not ready: {}", failure.to_line());
                    servers.offenders.push(server_offender(input, address, &problem));
                }
            }
        }

        for address in listed {
            let was_probed = probed.iter().any(|(other, _)| other == address);
            if !was_probed {
                servers.unreachable.push(server_offender(input, address, "is unreachable"));
            }
        }
        servers
    }
}

/// Returns whether `address` belongs to the node that is being replaced.
pub(super) fn is_on_lost_node(input: &GateInput, address: &str) -> bool {
    let lost = input.lost_node().map(|row| &row.name);
    lost.is_some() && node_by_address(input, address).map(|row| &row.name) == lost
}

fn server_offender(input: &GateInput, address: &str, problem: &str) -> Offender {
    Offender::new(OffenderKind::ApiServer, address, problem)
        .on_node(node_by_address(input, address).map(|row| &row.name))
}

pub(super) fn node_by_address<'a>(input: &'a GateInput, address: &str) -> Option<&'a NodeRow> {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host).trim_matches(['[', ']']);
    input.cluster.nodes.values().find(|row| row.address.as_deref() == Some(host))
}

fn is_ready_per_kubelet(input: &GateInput, address: &str) -> bool {
    let Some(row) = node_by_address(input, address) else { return false };
    input.heartbeat_failure().is_none()
        && super::nodes::health_offender(row, input).is_none()
        && input.cluster.pods().on_node(&row.name).iter().any(|pod| {
            let is_server = pod.key.name.starts_with("kube-apiserver")
                || pod.labels.get("component").is_some_and(|component| component == "kube-apiserver");
            (pod.mirror || pod.key.namespace == "kube-system") && is_server && pod.has_ready_condition
        })
}

/// Checks that the `kubernetes` Service has exactly one address per control-plane node. A missing server
/// receives no traffic, and a stale address drops it.
pub(super) fn check_endpoints(input: &GateInput) -> RuleResult {
    let Some(mut control_planes) = input.control_planes() else {
        return Err(unavailable("node list is unavailable"));
    };
    if control_planes.is_empty() {
        return not_applicable("the control plane is externally managed");
    }
    let mut listed = input.service_addresses.clone()?;
    listed.retain(|address| !is_on_lost_node(input, address));
    if let Some(lost) = input.lost_node() {
        control_planes.retain(|row| row.name != lost.name);
    }
    if listed.len() == control_planes.len() {
        return pass_if_empty(Vec::new(), listed.join(", "));
    }

    let mut offenders = endpoint_mismatches(input, &control_planes, &listed);
    if let Some(excused) = excuse_own(input, &GateId::ApiEndpoints, &mut offenders) {
        return pass_if_empty(offenders, format!("{}; {excused}", listed.join(", ")));
    }
    if offenders.is_empty() {
        let address_count = pluralize(listed.len(), "address");
        let problem =
            format!("has {address_count} for {}", pluralize(control_planes.len(), "control-plane node"));
        offenders.push(Offender::new("Service", "kubernetes", problem).in_namespace("default"));
    }
    pass_if_empty(offenders, String::new())
}

/// Returns the control-plane nodes without a listed address, followed by the listed addresses without a node.
fn endpoint_mismatches(input: &GateInput, control_planes: &[&NodeRow], listed: &[String]) -> Vec<Offender> {
    let mut serving = Vec::new();
    let mut stale = Vec::new();
    for address in listed {
        match node_by_address(input, address) {
            Some(row) => serving.push(&row.name),
            None => stale.push(address),
        }
    }

    let mut offenders = Vec::new();
    for row in control_planes {
        if !serving.contains(&&row.name) {
            let problem = "is not an endpoint of the kubernetes Service";
            offenders.push(
                Offender::new(OffenderKind::ApiServer, row.name.as_str(), problem).on_node(Some(&row.name)),
            );
        }
    }

    for address in stale {
        let problem = "is an endpoint of the kubernetes Service but matches no node";
        let hint = "a removed API server may have left a stale endpoint lease in etcd";
        offenders.push(Offender::new(OffenderKind::ApiServer, address, problem).hint(hint));
    }
    offenders
}

/// Checks that the controller manager and the scheduler have leaders that renew their leases.
///
/// A leader renews every 2s and gives up after 10s (`leader-elect-retry-period`,
/// `leader-elect-renew-deadline`). A lease that is older than its own duration (15s) has no active holder.
pub(super) fn check_leaders(input: &GateInput) -> RuleResult {
    let control_planes = input.control_planes().ok_or_else(|| unavailable("node list is unavailable"))?;
    if control_planes.is_empty() {
        return not_applicable("the control plane is externally managed");
    }

    let leaders = input.leaders.as_ref().map_err(Clone::clone)?;
    if leaders.is_empty() && control_planes.len() == 1 {
        return not_applicable("single control-plane node without leader election");
    }

    let has_no_lease = |name: &&str| !leaders.iter().any(|leader| leader.component == *name);
    let missing =
        join(["kube-controller-manager", "kube-scheduler"].into_iter().filter(has_no_lease), " or ");
    let mut offenders = leaders.iter().filter_map(|leader| stale_lease_offender(input, leader)).collect();
    let describe = |leader: &Leader| format!("{} on {}", leader.component, holder_node(&leader.holder));
    let mut summaries: Vec<String> = leaders.iter().map(describe).collect();
    summaries.extend(excuse_own(input, &GateId::Leaders, &mut offenders));

    // A lease that never existed is not a lost leader. The distribution elects leaders differently or not at
    // all.
    if !missing.is_empty() {
        summaries
            .push(format!("no lease for {missing} in any namespace; health is based on pod status only"));
    }
    pass_if_empty(offenders, summaries.join(", "))
}

/// Returns the node name in a holder identity, such as `cp-1` for `cp-1_1c7f…`.
fn holder_node(holder: &str) -> &str {
    holder.split_once('_').map_or(holder, |(node, _)| node)
}

fn stale_lease_offender(input: &GateInput, leader: &Leader) -> Option<Offender> {
    let age = leader.renewed.map(|renewed| input.clock.since(renewed));
    let problem = match age {
        None => "was never renewed; there is no leader".to_owned(),
        Some(age) if age > leader.lasts => {
            format!(
                "was not renewed for {} (lease duration {}); there is no leader",
                format_duration(age),
                format_duration(leader.lasts)
            )
        }
        Some(_) => return None,
    };

    let hint = format!("read the log of {} on each control-plane node", leader.component);
    let offender = Offender::new(OffenderKind::Lease, &leader.component, problem)
        .in_namespace(&leader.namespace)
        .hint(hint);
    let node = input.cluster.node_of_host(holder_node(&leader.holder));
    let offender = offender.since(leader.renewed).on_node(node.map(|row| &row.name));
    Some(if leader.holder.is_empty() { offender } else { offender.with_owner(holder_node(&leader.holder)) })
}

/// Checks that the user has every required RBAC permission.
pub(super) fn check_permissions(input: &GateInput) -> RuleResult {
    if input.permissions.is_empty() {
        return Err(unavailable("not checked"));
    }

    let mut offenders = Vec::new();
    for PermissionCheck { permission, result } in &input.permissions {
        if let Some(reason) = result.clone()? {
            let hint = "bind the roles from the bundled rbac.yaml (pitstop-viewer and pitstop-oncall; pitstop-operator for replace)";
            // The offender is named after the permission, so keep only the namespace and the authorizer's
            // reason.
            let details = match reason.split_once(permission.as_str()) {
                Some((_, rest)) => rest.trim_start_matches(|ch| ch != ' ' && ch != ':').to_owned(),
                None => format!(": {reason}"),
            };
            offenders.push(Offender::new("Right", permission, format!("is not allowed{details}")).hint(hint));
        }
    }
    pass_if_empty(offenders, pluralize(input.permissions.len(), "RBAC permission") + " granted")
}
