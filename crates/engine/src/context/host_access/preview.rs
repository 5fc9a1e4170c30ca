//! What `check`, `plan` and the confirmation dialog can determine about host pods without creating one.

use super::uses_etcd;
use crate::setup::settings::Backends;
use pitstop_backend::Etcd;
use pitstop_backend::clock::now;
use pitstop_domain::{
    ClusterState, EtcdView, Failure, Gate, GateId, Kind, MemberRow, NodeName, NodeRow, Offender,
    OffenderKind, Plan, RollAction, Verdict,
};

/// The evidence of a check that only a run can evaluate.
const DEFERRED: &str = "not checked until a run starts a host pod";

fn has_shell(node: &NodeName, cluster: &ClusterState) -> bool {
    cluster.nodes.get(node).and_then(NodeRow::platform).is_none()
}

/// Returns whether a run with this plan creates host pods.
fn needs_pods(backends: &Backends, plan: &Plan, cluster: &ClusterState) -> bool {
    let rules = plan.kind.rules();
    let services_hosts = rules.reboots
        && plan.roll_action() != Some(&RollAction::DrainOnly)
        && plan.nodes.iter().any(|node| has_shell(node, cluster));
    let reads_hosts = backends.etcd.as_ref().is_some_and(Etcd::uses_host_credentials) && uses_etcd(plan);
    backends.host_pods().is_some() && (services_hosts || reads_hosts || plan.is_query())
}

/// Fails if the API server would refuse a host pod on `node`, or the user could not use it.
pub(crate) async fn dry_run(backends: &Backends, node: &NodeName) -> Result<(), Failure> {
    Ok(backends.cluster.dry_run_host_pod(&backends.settings.service.hosts.pod, node).await?)
}

/// Checks that the plan's host pods would be admitted. Returns a warning that describes them, if it has any.
pub(crate) async fn admit(
    backends: &Backends,
    plan: &Plan,
    cluster: &ClusterState,
) -> Result<Option<String>, Failure> {
    if !needs_pods(backends, plan, cluster) {
        return Ok(None);
    }

    let node = match plan
        .nodes
        .iter()
        .find(|node| has_shell(node, cluster))
        .filter(|_| plan.kind != Kind::Replace)
    {
        Some(node) => Some(node.clone()),
        None => {
            let rows = backends.cluster.list_node_objects().await.map_err(|error| {
                error.hint(
                    "a host pod needs the API server; use --via ssh, or set etcd.ca, etcd.cert and etcd.key",
                )
            })?;
            let is_member = |row: &NodeRow| row.hosts_control_plane_or_etcd() && row.platform().is_none();
            rows.into_iter().find(is_member).map(|row| row.name)
        }
    };
    let Some(node) = node else { return Ok(None) };
    dry_run(backends, &node).await?;

    // The policy already denies the other kinds of runs.
    if backends.cluster.is_read_only() && !plan.kind.rules().changes_cluster {
        return Err(super::read_only_failure(&node));
    }

    let pod = &backends.settings.service.hosts.pod;
    Ok(Some(format!(
        "creates temporary privileged pods in namespace {} ({}); they cannot inspect a node whose kubelet is down, or \
         take a snapshot after etcd loses quorum",
        pod.namespace, pod.image
    )))
}

/// Evaluates the `host-access` check for `pitstop check`, as far as a dry run on one of `rows` can.
pub async fn check_host_access(backends: &Backends, rows: &[NodeRow]) -> Gate {
    let gate = |verdict, evidence: &str| GateId::HostAccess.gate(verdict, evidence, now());
    let Some(row) = rows.first() else { return gate(Verdict::NotApplicable, "no Linux node is Ready") };
    match dry_run(backends, &row.name).await {
        Ok(()) => gate(Verdict::NotApplicable, &format!("host pods are allowed; the hosts are {DEFERRED}")),
        Err(failure) if failure.kind.is_transient() => gate(Verdict::Unknown, &failure.to_line()),
        Err(mut failure) => {
            let hint = failure.hint.take();
            let namespace = &backends.settings.service.hosts.pod.namespace;
            let what = format!("does not allow host pods ({})", failure.causes.join("; "));
            GateId::HostAccess
                .failed(vec![Offender { hint, ..Offender::new("Namespace", namespace, what) }], now())
        }
    }
}

/// Marks the checks that lack only a host pod as left to the run, and returns their names. Never use this in
/// a run.
///
/// `etcd` is the view from the members' health ports, if they could be read. A member that reports a problem
/// there still fails the check.
pub async fn defer_checks(backends: &Backends, etcd: Option<&EtcdView>, gates: &mut [Gate]) -> Vec<GateId> {
    if backends.host_pods().is_none() {
        return Vec::new();
    }

    let lacks_etcd = match &backends.etcd {
        Some(client) => client.lacks_credentials().await,
        None => false,
    };

    let is_unhealthy = |member: &&MemberRow| member.is_responsive() && !member.health.is_healthy();
    let offender = |member: &MemberRow| {
        Offender::new(OffenderKind::EtcdMember, member.label(), "reports that it is unhealthy")
    };
    let unhealthy: Vec<Offender> =
        etcd.into_iter().flat_map(EtcdView::all_members).filter(is_unhealthy).map(offender).collect();

    let mut deferred = Vec::new();
    for gate in gates.iter_mut().filter(|gate| !gate.verdict.allows_progress()) {
        let is_unknown = gate.verdict == Verdict::Unknown;
        let needs_pod = match gate.name {
            GateId::EtcdHealthy if lacks_etcd && is_unknown && !unhealthy.is_empty() => {
                *gate = GateId::EtcdHealthy.failed(unhealthy.clone(), gate.at);
                false
            }
            GateId::HostIdentity | GateId::HostReady => is_unknown,
            GateId::UpgradeHosts => true,
            // An alarm is known without the certificates.
            GateId::EtcdHealthy => lacks_etcd && is_unknown,
            GateId::EtcdQuorum | GateId::EtcdRead | GateId::EtcdUpgrade => lacks_etcd,
            _ => false,
        };

        if needs_pod {
            *gate = gate.name.gate(Verdict::NotApplicable, DEFERRED, gate.at);
            deferred.push(gate.name.clone());
        }
    }

    if deferred.contains(&GateId::HostReady) {
        deferred.push(GateId::NextBoot);
    }
    deferred
}
