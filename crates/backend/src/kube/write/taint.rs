//! Adds and removes node taints, preserving all others: the soft taint on nodes that a roll has yet to
//! process, and the out-of-service taint.

use crate::Result;
use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, node_path};
use crate::kube::client::transport::retry_on_conflict;
use pitstop_domain::cluster::node::OUT_OF_SERVICE;
use pitstop_domain::cluster::temporary_change::SCHEDULED_TAINT;
use pitstop_domain::{Change, NodeName, Permit};
use serde_json::{Value, json};

/// This effect only makes the scheduler prefer other nodes. It never blocks a pod.
const PENDING_TAINT_EFFECT: &str = "PreferNoSchedule";

fn is_same_taint(taint: &Value, other: &Value) -> bool {
    taint["key"] == other["key"] && taint["effect"] == other["effect"]
}

impl Cluster {
    /// Adds or removes the taint that marks a node as pending in a roll. Returns `false` if nothing changed.
    pub async fn set_pending_taint(&self, node: &NodeName, present: bool, permit: &Permit) -> Result<bool> {
        let change = if present { Change::Mark } else { Change::Unmark };
        permit.check(&change(node.clone()))?;
        let op = if present { "taint" } else { "untaint" };
        let taint = json!({"key": SCHEDULED_TAINT, "effect": PENDING_TAINT_EFFECT});
        retry_on_conflict(|| self.set_taint(op, node, &taint, present)).await
    }

    /// Taints a dead node as out of service, so that its pods are force-deleted. Returns `false` if it was
    /// already tainted.
    pub async fn taint_out_of_service(&self, node: &NodeName, permit: &Permit) -> Result<bool> {
        permit.check(&Change::OutOfService(node.clone()))?;
        let taint = json!({"key": OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoExecute"});
        retry_on_conflict(|| self.set_taint("add the out-of-service taint to", node, &taint, true)).await
    }

    async fn set_taint(
        &self,
        op: &'static str,
        node: &NodeName,
        taint: &Value,
        present: bool,
    ) -> Result<bool> {
        let object: Value = self.get(op, node, node_path(node)).await?;
        let mut taints = object["spec"]["taints"].as_array().cloned().unwrap_or_default();
        if taints.iter().any(|existing| is_same_taint(existing, taint)) == present {
            return Ok(false);
        }

        if present {
            taints.push(taint.clone());
        } else {
            taints.retain(|existing| !is_same_taint(existing, taint));
        }

        // A merge patch replaces the whole list, so it must be conditional on the version that was read.
        let metadata = &object["metadata"];
        let body = json!({
                    "metadata": {"uid": metadata["uid"], "resourceVersion": metadata["resourceVersion"]},
                    "spec": {"taints": (!taints.is_empty()).then_some(taints)},
        });
        self.inner.execute(&ApiRequest::merge_patch(op, node, node_path(node), &body)).await.map(|_| true)
    }
}
