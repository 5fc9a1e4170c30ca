//! Captures the state of nodes, so that it can be compared before and after a run.

use super::settings::Backends;
use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::domain::found::{FoundLock, FoundNode, FoundState};
use crate::domain::ids::NodeName;
use crate::domain::report::FailureKind;

/// Fetches the current state of `nodes`, omitting any that do not exist. If `is_full` is set, also fetches the
/// maintenance lock and the pod counts.
pub async fn look(backends: &Backends, nodes: &[NodeName], is_whole: bool) -> Result<FoundState, Error> {
    let cluster = &backends.cluster;
    let mut found = FoundState { at: now(), ..FoundState::default() };
    if is_whole {
        let lease = cluster.lease_read(&backends.settings.lease_namespace).await?;
        found.lock = Some(lease.map_or(FoundLock::Free, |row| FoundLock::Held(row.holder)));
    }
    for name in nodes {
        let row = match cluster.node_object(name).await {
            Err(error) if error.kind == FailureKind::NotFound => continue,
            row => row?,
        };
        let pods = if is_whole { cluster.pods_on(name).await.ok() } else { None };
        let node = FoundNode {
            uid: row.uid.clone(),
            cordoned: row.cordoned,
            is_ready: row.is_ready(),
            boot_id: row.boot_id.clone(),
            version: row.version.clone(),
            pods: pods.map(|pods| pods.len()),
        };
        found.nodes.insert(row.name, node);
    }
    Ok(found)
}
