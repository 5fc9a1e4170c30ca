//! Publishes a node's maintenance as Events and as conditions in its status.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, core_path, node_path};
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::rows::{FIELD_MANAGER, NodeWire, Wire as _};
use crate::{Result, clock};
use pitstop_domain::cluster::node::condition::{DRAINED, MAINTENANCE_IN_PROGRESS, OWN_REASON_PREFIX};
use pitstop_domain::{Change, NodeName, NodeRow, Permit};
use serde_json::{Value, json};
use std::time::Duration;

/// A status that takes longer than this to publish is no longer current.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The state of a node's maintenance that its conditions show.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MaintenanceState {
    InProgress,
    Drained,
    /// Removes pitstop's conditions, unless a run of pitstop still has the node cordoned for maintenance.
    Ended,
}

/// An Event about a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct NodeEvent {
    pub reason: &'static str,
    pub message: String,
    pub is_warning: bool,
}

impl Cluster {
    /// Creates an Event that `kubectl describe node` shows.
    pub async fn create_node_event(&self, node: &NodeName, event: &NodeEvent, permit: &Permit) -> Result<()> {
        permit.check(&Change::Publish(node.clone()))?;
        let now = clock::now();
        let name = format!("{node}.{:x}{:04x}", now.0, crate::entropy::random::<u16>());
        let time = clock::rfc3339(now);
        let body = json!({
            "apiVersion": "v1", "kind": "Event",
            "metadata": {"name": name, "namespace": "default"},
            // The kubelet also uses the node's name as its UID, so every version of kubectl looks for that.
            "involvedObject": {"apiVersion": "v1", "kind": "Node", "name": node, "uid": node},
            "type": if event.is_warning { "Warning" } else { "Normal" },
            "reason": event.reason, "message": event.message,
            "source": {"component": FIELD_MANAGER}, "reportingComponent": FIELD_MANAGER,
            "firstTimestamp": time, "lastTimestamp": time, "count": 1,
        });
        let request = ApiRequest::post("create an Event for", node, core_path("default", &["events"]), &body);
        self.inner.execute(&request.with_fixed_timeout(TIMEOUT)).await.map(drop)
    }

    /// Makes pitstop's conditions on `node` show `state`. A condition that another tool has set to `True` is
    /// left alone.
    pub async fn set_maintenance_conditions(
        &self,
        node: &NodeName,
        state: MaintenanceState,
        message: &str,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::Publish(node.clone()))?;
        retry_on_conflict(|| self.patch_conditions(node, state, message)).await
    }

    pub(super) async fn patch_conditions(
        &self,
        node: &NodeName,
        state: MaintenanceState,
        message: &str,
    ) -> Result<()> {
        let op = "update the conditions of";
        let wire: NodeWire = self.get(op, node, node_path(node)).await?;
        let version = wire.resource_version().to_owned();
        let conditions =
            wire.into_row().map(|row| condition_patches(&row, state, message)).unwrap_or_default();
        if conditions.is_empty() {
            return Ok(());
        }
        let body = json!({"metadata": {"resourceVersion": version}, "status": {"conditions": conditions}});
        // A JSON merge patch would replace the whole list, including `Ready`.
        let request = ApiRequest::strategic_merge_patch(op, node, node_path(node) + "/status", &body);
        self.inner.execute(&request.with_fixed_timeout(TIMEOUT)).await.map(drop)
    }
}

/// Returns the entries of the strategic merge patch that takes the conditions of `node` to `state`.
fn condition_patches(node: &NodeRow, state: MaintenanceState, message: &str) -> Vec<Value> {
    if state == MaintenanceState::Ended && node.is_cordoned_for_maintenance() {
        return Vec::new();
    }
    // An update that was delayed past the uncordon would set conditions that nothing removes.
    if state != MaintenanceState::Ended && !node.cordoned {
        return Vec::new();
    }

    let time = clock::rfc3339(clock::now());
    let wanted = [
        (MAINTENANCE_IN_PROGRESS, "Maintenance", state != MaintenanceState::Ended),
        (DRAINED, "DrainCompleted", state == MaintenanceState::Drained),
    ];

    let patch = |(kind, reason, is_set): (&str, &str, bool)| {
        let current = node.condition(kind);
        let is_own = current.is_some_and(|condition| condition.is_own());
        if !is_set {
            return is_own.then(|| json!({"type": kind, "$patch": "delete"}));
        }

        let current = current.filter(|condition| condition.status == Some(true));
        if current.is_some() && (!is_own || state == MaintenanceState::Drained) {
            return None;
        }

        Some(json!({
            "type": kind, "status": "True", "reason": format!("{OWN_REASON_PREFIX}{reason}"), "message": message,
            "lastHeartbeatTime": time, "lastTransitionTime": time,
        }))
    };
    wanted.into_iter().filter_map(patch).collect()
}
