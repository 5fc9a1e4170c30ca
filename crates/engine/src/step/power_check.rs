//! The final check before a machine's power is cut.

use crate::context::StepContext;
use crate::setup::backoff::backoff_delay;
use pitstop_domain::{ClusterState, Failure, GuardInput, PermitPurpose, Request};
use std::time::Duration;

const READ_TIMEOUT: Duration = Duration::from_secs(10);
const READ_RETRIES: u32 = 2;

/// Applies the rules under which the run was confirmed to the cluster as it is now.
///
/// The API server may be down with the node, so nodes that cannot be read only cause a warning. etcd is queried directly.
pub(super) async fn ensure_expendable(ctx: &StepContext) -> Result<(), Failure> {
    let (backends, node) = (ctx.backends(), ctx.node()?);
    let list_nodes = async {
        let mut tries = 0;
        loop {
            match backends.cluster.list_node_objects().await {
                Err(error) if error.kind.is_transient() && tries < READ_RETRIES => {}
                result => return result.ok(),
            }
            tokio::time::sleep(backoff_delay(tries)).await;
            tries += 1;
        }
    };
    let mut cluster = ClusterState::default();
    if let Ok(Some(rows)) = tokio::time::timeout(READ_TIMEOUT, list_nodes).await {
        crate::setup::locate::locate_etcd(backends, &rows).await;
        cluster = ClusterState::from_nodes(rows);
    } else {
        ctx.warn("could not read the nodes, so the other control-plane nodes were not checked again").await;
    }
    if let Some(etcd) = &backends.etcd {
        cluster.etcd_hosts = etcd.hosts();
        cluster.etcd =
            tokio::time::timeout(READ_TIMEOUT, etcd.fetch_status()).await.ok().and_then(Result::ok);
    }
    let request = Request::new(ctx.shared.plan.kind, vec![node.clone()]);
    if cluster.nodes.get(node).is_none() {
        // Without its row, a member that is down would look like one that quorum needs.
        let member = cluster.etcd.as_ref().and_then(|etcd| etcd.member_on(node));
        if member.is_none_or(|member| !member.health.is_healthy()) {
            return Ok(());
        }
    }
    (request.kind.rules().denies)(&request, GuardInput::from_cluster(&cluster), PermitPurpose::Begin)
}
