//! Reads and writes the annotation which records that a reboot did not clear a node's need for one.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, node_path};
use pitstop_domain::cluster::node::annotation::REBOOT_INEFFECTIVE;
use pitstop_domain::{Change, NodeName, Permit};
use serde_json::{Value, json};

impl Cluster {
    /// Fetches the annotation's value, if the node has it.
    pub async fn fetch_persistent_need(&self, node: &NodeName) -> Result<Option<String>> {
        self.fetch_node_annotation(node, REBOOT_INEFFECTIVE).await
    }

    /// Fetches the value of any annotation of a node.
    pub async fn fetch_node_annotation(&self, node: &NodeName, key: &str) -> Result<Option<String>> {
        let object: Value = self.get("read the annotations of", node, node_path(node)).await?;
        Ok(object["metadata"]["annotations"][key].as_str().map(str::to_owned))
    }

    /// Sets the annotation, or removes it if `value` is `None`.
    pub async fn set_persistent_need(
        &self,
        node: &NodeName,
        value: Option<&str>,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::Annotate(node.clone()))?;
        let body = json!({"metadata": {"annotations": {REBOOT_INEFFECTIVE: value}}});
        self.inner.execute(&ApiRequest::merge_patch("annotate", node, node_path(node), &body)).await.map(drop)
    }
}
