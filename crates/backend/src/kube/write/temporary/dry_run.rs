//! Tries a temporary change and its undo as server-side dry runs.

use super::builtin_path;
use crate::kube::Cluster;
use crate::kube::client::request::ApiRequest;
use crate::kube::read::owners::budget_path;
use crate::{Error, Result};
use pitstop_domain::cluster::temporary_change::restart_patch;
use pitstop_domain::{FailureKind, TemporaryChange};
use serde_json::json;
use std::time::Duration;

const OPERATION: &str = "simulate an edit of";
/// Slightly longer than the default timeout of a webhook.
const TIMEOUT: Duration = Duration::from_secs(12);

impl Cluster {
    /// Returns the API server's denial of `change` or of its undo, if there is one. An error shows nothing either way.
    pub async fn try_change(&self, change: &TemporaryChange) -> Result<Option<String>> {
        if self.is_read_only() {
            return Ok(None);
        }

        let (url, edit, undo) = match change {
            TemporaryChange::BudgetChanged { budget, before, ours, .. } => {
                (budget_path(budget), ours.patch_from(before), before.patch_from(ours))
            }
            TemporaryChange::OwnerScaled { owner, before, ours, .. } => {
                let url = self.scalable_path(owner).await? + "/scale";
                (url, json!({"replicas": ours}), json!({"replicas": before}))
            }
            TemporaryChange::HpaRaised { autoscaler, before, ours, .. } => {
                let url = builtin_path(OPERATION, autoscaler, &[])?;
                (url, json!({"minReplicas": ours}), json!({"minReplicas": before}))
            }
            TemporaryChange::Restarting { owner, before, ours, .. } => {
                let url = builtin_path(OPERATION, owner, &[])?;
                (url, restart_patch(Some(ours)), restart_patch(before.as_deref()))
            }
            TemporaryChange::NodesMarked { .. } | TemporaryChange::HostPod { .. } => return Ok(None),
        };

        // The undo changes nothing yet, but admission judges the object that it would leave.
        let mut inconclusive = Ok(None);
        for (subject, spec) in [("the edit", edit), ("its undo", undo)] {
            let body = json!({"spec": spec});
            let request = ApiRequest::merge_patch(OPERATION, change.describe_field(), url.clone(), &body)
                .query("dryRun", "All")
                .with_fixed_timeout(TIMEOUT);
            match self.inner.execute(&request).await {
                Ok(_) => {}
                Err(error) if is_denial(&error) => {
                    return Ok(Some(format!("the API server would deny {subject}: {}", error.message)));
                }
                Err(error) => inconclusive = Err(error),
            }
        }
        inconclusive
    }
}

/// A conflict and a 429 have kinds of their own. A webhook can also respond with a 5xx.
fn is_denial(error: &Error) -> bool {
    error.kind == FailureKind::Refused
        && error.code.is_some_and(|code| code < 500)
        && !error.message.contains("does not support dry run")
}
