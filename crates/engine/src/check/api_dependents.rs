//! Reads which API server the kubelets of other nodes use, before a control-plane node goes down.

use crate::setup::settings::Backends;
use futures::FutureExt;
use futures::future::join_all;
use pitstop_domain::base::text::abbreviate;
use pitstop_domain::health::api_dependents::{KubeletServer, describe, sample};
use pitstop_domain::{ClusterState, GateId, NodeRow, Plan};
use std::time::Duration;

/// An unreachable host must not delay a plan for long.
const HOST_TIMEOUT: Duration = Duration::from_secs(6);

#[derive(Debug, Default)]
pub(crate) struct ApiDependents {
    /// Describes the nodes that would lose their only API server.
    pub evidence: Option<String>,
    /// Which hosts could not be read.
    pub gap: Option<String>,
}

pub(crate) fn hint() -> String {
    format!(
        "point the kubelets' kubeconfigs at the load balancer, or add --accept {}=\"REASON\"",
        GateId::KubeletServer
    )
}

/// Uses only SSH, because this is not worth a host pod.
pub(crate) async fn find(backends: &Backends, plan: &Plan, cluster: &ClusterState) -> ApiDependents {
    let rows = plan.nodes.iter().filter_map(|node| cluster.nodes.get(node));
    let targets: Vec<&NodeRow> = rows.filter(|row| row.is_control_plane()).collect();
    // With one control-plane node, the outage is known, and the user must accept it.
    if targets.is_empty() || !super::owners::protects_members(plan) || cluster.control_planes().count() < 2 {
        return ApiDependents::default();
    }

    let mut others = sample(cluster);
    others.retain(|row| targets.iter().any(|target| target.name != row.name));
    let reads: Vec<_> = others.iter().map(|row| read(backends, row).boxed()).collect();

    let mut servers = Vec::new();
    let mut unread = Vec::new();
    for (row, server) in others.iter().zip(join_all(reads).await) {
        match server {
            Some(server) => servers.push((&row.name, server)),
            None => unread.push(&row.name),
        }
    }

    let has_unread = servers.len() + 1 < cluster.nodes.len();
    let found: Vec<_> = targets.iter().filter_map(|target| describe(target, &servers, has_unread)).collect();
    let gap = format!("not checked: which API server the kubelet uses on {}", abbreviate(&unread, 3));
    ApiDependents {
        evidence: (!found.is_empty()).then(|| found.join("; ")),
        gap: (!unread.is_empty()).then_some(gap),
    }
}

async fn read(backends: &Backends, row: &NodeRow) -> Option<KubeletServer> {
    let hosts = backends.ssh_hosts_of(row)?;
    tokio::time::timeout(HOST_TIMEOUT, hosts.read_kubelet_server(row)).await.ok()?.ok()?
}
