//! Adds and removes node taints, preserving all others: the soft taint on nodes that a roll has yet to process, and the
//! out-of-service taint.

use super::Cluster;
use super::request::{ApiRequest, path};
use crate::backend::error::Error;
use crate::domain::change::{Change, MARK, OUT_OF_SERVICE};
use crate::domain::guard::Permit;
use crate::domain::ids::NodeName;
use crate::domain::report::FailureKind;
use serde_json::{Value, json};

/// This effect only makes the scheduler prefer other nodes. It never blocks a pod.
const EFFECT: &str = "PreferNoSchedule";
const ATTEMPTS: u32 = 4;

fn is_same(taint: &Value, other: &Value) -> bool {
    taint["key"] == other["key"] && taint["effect"] == other["effect"]
}

impl Cluster {
    /// Adds or removes the taint that marks a node as pending in a roll. Returns `false` if nothing changed.
    pub async fn mark(&self, node: &NodeName, is_on: bool, permit: &Permit) -> Result<bool, Error> {
        let change = if is_on { Change::Mark } else { Change::Unmark };
        permit.check(&change(node.clone()))?;
        let op = if is_on { "mark" } else { "unmark" };
        self.taint(op, node, &json!({"key": MARK, "effect": EFFECT}), is_on).await
    }

    /// Taints a dead node as out of service, so that its pods are force-deleted. Returns `false` if it was already
    /// tainted.
    pub async fn out_of_service(&self, node: &NodeName, permit: &Permit) -> Result<bool, Error> {
        permit.check(&Change::OutOfService(node.clone()))?;
        let taint = json!({"key": OUT_OF_SERVICE, "value": "nodeshutdown", "effect": "NoExecute"});
        self.taint("declare out of service", node, &taint, true).await
    }

    async fn taint(
        &self,
        op: &'static str,
        node: &NodeName,
        taint: &Value,
        is_on: bool,
    ) -> Result<bool, Error> {
        let to = path(&["api", "v1", "nodes", node.as_str()]);
        let mut last = None;
        for _ in 0..ATTEMPTS {
            let found: Value = self.inner.fetch(&ApiRequest::get(op, node.as_str(), to.clone())).await?;
            let mut taints = found["spec"]["taints"].as_array().cloned().unwrap_or_default();
            if taints.iter().any(|known| is_same(known, taint)) == is_on {
                return Ok(false);
            }
            if is_on {
                taints.push(taint.clone());
            } else {
                taints.retain(|known| !is_same(known, taint));
            }
            // A merge patch replaces the whole list, so it must be conditional on the version that was read.
            let body = json!({
                "metadata": {
                    "uid": found["metadata"]["uid"],
                    "resourceVersion": found["metadata"]["resourceVersion"],
                },
                "spec": {"taints": if taints.is_empty() { Value::Null } else { Value::Array(taints) }},
            });
            let ask = ApiRequest::merge(op, node.as_str(), to.clone(), &body);
            match self.inner.ask(&ask).await {
                Ok(_) => return Ok(true),
                Err(error) if error.kind == FailureKind::Conflict => last = Some(error),
                Err(error) => return Err(error),
            }
        }
        let changing = || Error::new(FailureKind::Conflict, op, node.as_str(), "it changes all the time");
        Err(last.unwrap_or_else(changing))
    }
}
