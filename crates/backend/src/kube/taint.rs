//! Adds and removes node taints, preserving all others: the soft taint on nodes that a roll has yet to process, and the
//! out-of-service taint.

use super::Cluster;
use super::request::{ApiRequest, path};
use crate::Error;
use pitstop_domain::change::{OUT_OF_SERVICE, SCHEDULED_TAINT};
use pitstop_domain::{Change, FailureKind, NodeName, Permit};
use serde_json::{Value, json};

/// This effect only makes the scheduler prefer other nodes. It never blocks a pod.
const PENDING_TAINT_EFFECT: &str = "PreferNoSchedule";
const MAX_ATTEMPTS: u32 = 4;

fn is_same_taint(taint: &Value, other: &Value) -> bool {
    taint["key"] == other["key"] && taint["effect"] == other["effect"]
}

impl Cluster {
    /// Adds or removes the taint that marks a node as pending in a roll. Returns `false` if nothing changed.
    pub async fn set_pending_taint(
        &self,
        node: &NodeName,
        present: bool,
        permit: &Permit,
    ) -> Result<bool, Error> {
        let change = if present { Change::Mark } else { Change::Unmark };
        permit.check(&change(node.clone()))?;
        let op = if present { "taint" } else { "untaint" };
        self.set_taint(op, node, &json!({"key": SCHEDULED_TAINT, "effect": PENDING_TAINT_EFFECT}), present)
            .await
    }

    /// Taints a dead node as out of service, so that its pods are force-deleted. Returns `false` if it was already
    /// tainted.
    pub async fn taint_out_of_service(&self, node: &NodeName, permit: &Permit) -> Result<bool, Error> {
        permit.check(&Change::OutOfService(node.clone()))?;
        let taint = json!({"key": OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoExecute"});
        self.set_taint("add the out-of-service taint to", node, &taint, true).await
    }

    async fn set_taint(
        &self,
        op: &'static str,
        node: &NodeName,
        taint: &Value,
        present: bool,
    ) -> Result<bool, Error> {
        let url = path(&["api", "v1", "nodes", node.as_str()]);
        let mut last_conflict = None;
        for _ in 0..MAX_ATTEMPTS {
            let object: Value = self.inner.fetch(&ApiRequest::get(op, node.as_str(), url.clone())).await?;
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
            let body = json!({
                "metadata": {
                    "uid": object["metadata"]["uid"],
                    "resourceVersion": object["metadata"]["resourceVersion"],
                },
                "spec": {"taints": if taints.is_empty() { Value::Null } else { Value::Array(taints) }},
            });
            let request = ApiRequest::merge_patch(op, node.as_str(), url.clone(), &body);
            match self.inner.execute(&request).await {
                Ok(_) => return Ok(true),
                Err(error) if error.kind == FailureKind::Conflict => last_conflict = Some(error),
                Err(error) => return Err(error),
            }
        }
        let contended = || Error::new(FailureKind::Conflict, op, node.as_str(), "too many update conflicts");
        Err(last_conflict.unwrap_or_else(contended))
    }
}
