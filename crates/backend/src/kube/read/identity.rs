//! Reads what identifies the cluster, whatever its address is.

use crate::kube::Cluster;
use crate::kube::client::address::ClusterAddress;
use crate::kube::client::request::path;
use pitstop_domain::FailureKind;
use pitstop_domain::base::text::sanitize;
use pitstop_domain::cluster::identity::{ClusterIdentity, Kinship};
use serde_json::Value;
use std::time::Duration;
use tokio::time::{Instant, timeout, timeout_at};

/// Stored files are needed most while the API server is down.
const READ_TIMEOUT: Duration = Duration::from_secs(3);

impl Cluster {
    /// Returns the address and the last UID that was read, without a request.
    pub fn identity(&self) -> ClusterIdentity {
        let ClusterAddress { authority, route, .. } = (*self.address).clone();
        let uid = self.uid.lock().clone().unwrap_or_default();
        ClusterIdentity {
            uid,
            authority,
            route,
            context: self.context().to_owned(),
            ..ClusterIdentity::default()
        }
    }

    /// Returns whether the API server has answered [`Self::read_uid`], if only with a denial.
    pub fn has_read_uid(&self) -> bool {
        self.uid.lock().is_some()
    }

    /// Reads the UID of `kube-system`. Returns an empty string if that fails, so no role needs the permission.
    pub async fn read_uid(&self) -> String {
        let read = self.get::<Value>(
            "read namespace",
            "kube-system",
            path(&["api", "v1", "namespaces", "kube-system"]),
        );
        let uid = match timeout(READ_TIMEOUT, Box::pin(read)).await {
            Ok(Ok(namespace)) => sanitize(namespace["metadata"]["uid"].as_str().unwrap_or_default()),
            Ok(Err(error)) if matches!(error.kind, FailureKind::Forbidden | FailureKind::NotFound) => {
                String::new()
            }
            Ok(Err(_)) | Err(_) => return String::new(),
        };
        *self.uid.lock() = Some(uid.clone());
        uid
    }

    /// Reads as much of the identity as a comparison with `recorded` needs, and as the API server provides.
    pub async fn identity_for(&self, recorded: &ClusterIdentity) -> ClusterIdentity {
        let deadline = Instant::now() + READ_TIMEOUT;
        if !recorded.uid.is_empty() {
            self.read_uid().await;
        }

        let own = self.identity();
        if recorded.nodes.is_empty() || own.compare_uids(recorded) != Kinship::Unknown {
            return own;
        }
        match timeout_at(deadline, Box::pin(self.list_node_objects())).await {
            Ok(Ok(rows)) => own.with_nodes(rows.iter().map(|row| &row.uid)),
            Ok(Err(_)) | Err(_) => own,
        }
    }
}
