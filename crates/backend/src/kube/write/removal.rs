//! Deletes the Node object of a machine that has failed permanently.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, node_path};
use pitstop_domain::{Change, NodeName, Permit};
use serde_json::json;

impl Cluster {
    /// Deletes the Node with this UID. The pod garbage collector then removes its pods. An error response is
    /// not retried.
    pub async fn delete_node(&self, node: &NodeName, uid: &str, permit: &Permit) -> Result<()> {
        permit.check(&Change::DeleteNode(node.clone()))?;
        let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
        self.inner.execute(&ApiRequest::delete("delete node", node, node_path(node), &body)).await.map(drop)
    }
}
