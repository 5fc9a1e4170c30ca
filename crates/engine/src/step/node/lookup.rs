//! Finds the step's node, and the client for its host.

use crate::context::StepContext;
use pitstop_backend::Hosts;
use pitstop_domain::cluster::host::suggest_host_pod;
use pitstop_domain::{Failure, NodeRow};

/// Fetches the step's node, retrying transient errors.
pub(in crate::step) async fn fetch_node(ctx: &StepContext) -> Result<NodeRow, Failure> {
    ctx.fetch_node(ctx.node()?).await
}

/// Returns the host client, or fails if there is none.
pub(in crate::step) fn require_hosts(ctx: &StepContext) -> Result<&Hosts, Failure> {
    ctx.backends().hosts.as_ref().ok_or_else(|| {
        failure!(Local, "cannot connect to the host: SSH is not configured")
            .with_hint(suggest_host_pod(Some("set [cluster.CONTEXT.ssh] in the configuration")))
    })
}

/// Returns the node as recorded before the reboot, since the API may now be unavailable. Fetches it if none
/// was recorded.
pub(in crate::step) async fn last_known_node(ctx: &StepContext) -> Result<NodeRow, Failure> {
    match ctx.checkpoint().node {
        Some(row) => Ok(row),
        None => fetch_node(ctx).await,
    }
}
