//! Captures the state of nodes, so that it can be compared before and after a run.

use super::journal::LARGE_RUN;
use crate::setup::settings::Backends;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::run::state_diff::{LockSnapshot, NodeSnapshot, StateSnapshot};
use pitstop_domain::{FailureKind, NodeName, NodeRow};
use std::collections::BTreeSet;

/// Fetches those of `nodes` that exist, with one list if there are many.
pub(crate) async fn fetch_nodes(backends: &Backends, nodes: &[NodeName]) -> Result<Vec<NodeRow>, Error> {
    let mut rows = Vec::new();
    if nodes.len() > LARGE_RUN {
        let wanted: BTreeSet<&NodeName> = nodes.iter().collect();
        rows = backends.cluster.list_node_objects().await?;
        rows.retain(|row| wanted.contains(&row.name));
        return Ok(rows);
    }

    for name in nodes {
        match backends.cluster.fetch_node_object(name).await {
            Err(error) if error.kind == FailureKind::NotFound => {}
            row => rows.push(row?),
        }
    }
    Ok(rows)
}

/// Fetches the current state of `nodes`, omitting any that do not exist. If `is_full` is set, also fetches
/// the maintenance lock and the pod counts.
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

    let (rows, cluster_uid) = futures::join!(fetch_nodes(backends, nodes), cluster.read_uid());
    state.cluster_uid = cluster_uid;
    for row in rows? {
        let pods = if is_full { cluster.list_pods_on_node(&row.name).await.ok() } else { None };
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
