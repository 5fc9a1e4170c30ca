//! Deletes the Node object of a machine that has failed permanently.

use super::Cluster;
use super::request::{ApiRequest, path};
use crate::Error;
use pitstop_domain::{Change, NodeName, Permit};
use serde_json::json;

impl Cluster {
    /// Deletes the Node with this UID. The pod garbage collector then removes its pods. An error response is not
    /// retried.
    pub async fn delete_node(&self, node: &NodeName, uid: &str, permit: &Permit) -> Result<(), Error> {
        permit.check(&Change::DeleteNode(node.clone()))?;
        let body = json!({"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": {"uid": uid}});
        let request = ApiRequest::delete(
            "delete node",
            node.as_str(),
            path(&["api", "v1", "nodes", node.as_str()]),
            &body,
        );
        self.inner.execute(&request).await.map(drop)
    }
}
