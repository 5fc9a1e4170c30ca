//! Writes the annotation which shows other runs that a node is about to reboot.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, node_path};
use pitstop_domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::{Change, NodeRow, Permit};
use serde_json::json;

impl Cluster {
    /// Records on the Node that a reboot is requested in its current boot, or removes that record.
    pub async fn set_reboot_requested(
        &self,
        node: &NodeRow,
        is_requested: bool,
        permit: &Permit,
    ) -> Result<()> {
        let name = &node.name;
        permit.check(&Change::Reboot(name.clone()))?;
        let annotations = json!({REBOOT_REQUESTED: is_requested.then_some(&node.boot_id)});
        let body = json!({"metadata": {"uid": node.uid, "annotations": annotations}});
        self.inner.execute(&ApiRequest::merge_patch("annotate", name, node_path(name), &body)).await.map(drop)
    }
}
