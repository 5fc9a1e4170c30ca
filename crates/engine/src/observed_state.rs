//! Captures the state of nodes, so that it can be compared before and after a run.

use crate::Backends;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::state_diff::{LockSnapshot, NodeSnapshot, StateSnapshot};
use pitstop_domain::{FailureKind, NodeName};

/// Fetches the current state of `nodes`, omitting any that do not exist. If `is_full` is set, also fetches the
/// maintenance lock and the pod counts.
pub async fn capture_state(
    backends: &Backends,
    nodes: &[NodeName],
    is_full: bool,
) -> Result<StateSnapshot, Error> {
    let cluster = &backends.cluster;
    let mut state = StateSnapshot { at: now(), ..StateSnapshot::default() };
    if is_full {
        let lease = cluster.fetch_lease(&backends.settings.lease_namespace).await?;
        state.lock = Some(lease.map_or(LockSnapshot::Free, |row| LockSnapshot::Held(row.holder)));
    }
    for name in nodes {
        let row = match cluster.fetch_node_object(name).await {
            Err(error) if error.kind == FailureKind::NotFound => continue,
            row => row?,
        };
        let pods = if is_full { cluster.list_pods_on_node(name).await.ok() } else { None };
        let node = NodeSnapshot {
            uid: row.uid.clone(),
            cordoned: row.cordoned,
            is_ready: row.is_ready(),
            boot_id: row.boot_id.clone(),
            version: row.version.clone(),
            pods: pods.map(|pods| pods.len()),
        };
        state.nodes.insert(row.name, node);
    }
    Ok(state)
}
