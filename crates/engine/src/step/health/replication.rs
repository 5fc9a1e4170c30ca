//! Detects operators whose data replication a Ready pod does not prove, and which therefore need a health
//! check.

use crate::setup::settings::Backends;
use pitstop_domain::base::text::join;
use pitstop_domain::cluster::operators::Operator;
use pitstop_domain::{ClusterState, NodeName};
use std::collections::BTreeSet;
use std::time::Duration;

/// The product, the name of its [`Operator`] and its API group.
const PRODUCTS: [(&str, &str, &str); 3] = [
    ("Ceph", "Rook", "ceph.rook.io"),
    ("Longhorn", "Longhorn", "longhorn.io"),
    ("CloudNativePG", "CloudNativePG", "postgresql.cnpg.io"),
];
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns a warning if no health check is configured, although the cluster serves the API of such an
/// operator or `cluster` has its pods on `nodes`.
pub async fn unverified_replication(
    backends: &Backends,
    cluster: &ClusterState,
    nodes: &[NodeName],
) -> Option<String> {
    if !backends.settings.service.health.checks.is_empty() {
        return None;
    }

    let groups = tokio::time::timeout(DISCOVERY_TIMEOUT, backends.cluster.list_api_groups()).await;
    let groups = groups.ok().and_then(Result::ok).unwrap_or_default();
    let pods = nodes.iter().flat_map(|node| cluster.pods().on_node(node));
    let operators: BTreeSet<&str> =
        pods.filter_map(|pod| Some(Operator::from_labels(&pod.labels)?.name)).collect();
    let found = PRODUCTS.iter().filter(|(_, operator, group)| {
        operators.contains(operator) || groups.iter().any(|served| served == group)
    });
    let names = join(found.map(|(name, ..)| name), ", ");
    (!names.is_empty()).then(|| {
        let explain = crate::cmd!("pitstop explain health-check");
        format!("replication is not verified for {names}; add a [[health_check]] (see {explain})")
    })
}
