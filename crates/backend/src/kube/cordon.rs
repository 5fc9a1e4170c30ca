//! Cordons and uncordons nodes with a single conditional patch, and verifies the response.

use super::Cluster;
use super::request::{ApiRequest, path};
use super::rows::{NodeWire, Wire as _};
use super::transport::decode;
use crate::Error;
use crate::clock;
use pitstop_domain::node::{CordonNote, annotation};
use pitstop_domain::{Change, FailureKind, Kind, NodeRow, Permit};
use serde_json::{Map, Value, json};
use tokio_util::sync::CancellationToken;

const MAX_ATTEMPTS: u32 = 4;

impl Cluster {
    /// Marks a node unschedulable and records who did so, in one patch. Returns the updated node.
    ///
    /// Fails with a conflict if the node's UID or schedulability differs from `node`. For a reboot, the node is also
    /// protected from autoscalers until it is uncordoned.
    pub async fn cordon(
        &self,
        node: &NodeRow,
        note: &CordonNote,
        permit: &Permit,
        cancel: &CancellationToken,
    ) -> Result<NodeRow, Error> {
        permit.check(&Change::Cordon(node.name.clone()))?;
        let since = note.since.unwrap_or_else(clock::now);
        let prior = if note.prior_cordoned.unwrap_or(node.cordoned) { "cordoned" } else { "schedulable" };
        let cordon_annotations = json!({
            annotation::RUN: note.run.as_ref().map(|run| run.0.clone()),
            annotation::HOLDER: note.holder,
            annotation::SINCE: clock::rfc3339(since),
            annotation::REASON: note.reason,
            annotation::PRIOR: prior,
        });
        let guard: AutoscalerGuard =
            if permit.kind() == Kind::Reboot { add_autoscaler_guards } else { |_: &NodeWire| Map::new() };
        self.patch_cordon("cordon", node, (true, &cordon_annotations, guard), cancel).await
    }

    /// Marks a node schedulable and removes pitstop's annotations. Fails with a conflict if it has since been cordoned
    /// by someone else.
    pub async fn uncordon(
        &self,
        node: &NodeRow,
        permit: &Permit,
        cancel: &CancellationToken,
    ) -> Result<NodeRow, Error> {
        permit.check(&Change::Uncordon(node.name.clone()))?;
        let cordon_annotations = json!({
            annotation::RUN: null,
            annotation::HOLDER: null,
            annotation::SINCE: null,
            annotation::REASON: null,
            annotation::PRIOR: null,
        });
        self.patch_cordon("uncordon", node, (false, &cordon_annotations, remove_autoscaler_guards), cancel)
            .await
    }

    /// Reads the node, compares it with `node`, patches that exact version and verifies the response.
    ///
    /// Only a patch that fails with a conflict (409) is retried, after reading and comparing again.
    async fn patch_cordon(
        &self,
        op: &'static str,
        node: &NodeRow,
        (cordon, cordon_annotations, guard): (bool, &Value, AutoscalerGuard),
        cancel: &CancellationToken,
    ) -> Result<NodeRow, Error> {
        let url = path(&["api", "v1", "nodes", node.name.as_str()]);
        let mut last_conflict = None;
        for _ in 0..MAX_ATTEMPTS {
            let get = ApiRequest::get(op, node.name.as_str(), url.clone());
            let wire: NodeWire = self.inner.fetch(&get).await?;
            let (version, has_annotations) =
                (wire.resource_version().to_owned(), wire.has_pitstop_annotations());
            let mut annotations = cordon_annotations.as_object().cloned().unwrap_or_default();
            annotations.extend(guard(&wire));
            let Some(current) = wire.into_row() else {
                return Err(conflict_error(op, node, "invalid Node object"));
            };
            ensure_unchanged(op, cordon, node, &current)?;
            if !cordon && !current.cordoned && !has_annotations {
                return Ok(current);
            }
            let body = json!({
                "metadata": {"uid": node.uid, "resourceVersion": version, "annotations": annotations},
                "spec": {"unschedulable": if cordon { Value::Bool(true) } else { Value::Null }},
            });
            let request = ApiRequest::merge_patch(op, node.name.as_str(), url.clone(), &body);
            if cancel.is_cancelled() {
                return Err(Error::new(
                    FailureKind::Cancelled,
                    op,
                    node.name.as_str(),
                    "cancelled before sending",
                ));
            }
            self.inner.cache.invalidate_pods();
            let result = self.inner.execute(&request).await;
            self.inner.cache.invalidate_pods();
            match result {
                Ok(response) => {
                    let updated = decode::<NodeWire>(&request, &response.body)?;
                    let version = updated.resource_version().to_owned();
                    let updated = updated.into_row().inspect(|row| self.inner.cache.store_node(row, version));
                    return updated.filter(|row| row.cordoned == cordon && row.uid == node.uid).ok_or_else(
                        || {
                            let message = "the server accepted the patch, but returned the node unchanged";
                            Error::new(FailureKind::Unexpected, op, node.name.as_str(), message)
                                .hint("an admission webhook may have reverted it")
                        },
                    );
                }
                Err(error) if error.kind == FailureKind::Conflict => last_conflict = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(last_conflict.unwrap_or_else(|| conflict_error(op, node, "too many update conflicts")))
    }
}

/// Computes the autoscaler annotations to patch, given the node's current state.
type AutoscalerGuard = fn(&NodeWire) -> Map<String, Value>;

/// Returns the annotations that disable autoscaler disruption, leaving alone any that someone else has set.
fn add_autoscaler_guards(node: &NodeWire) -> Map<String, Value> {
    let owned_keys = node.annotation(annotation::KEPT_FROM_AUTOSCALERS).unwrap_or_default();
    let is_owned =
        |key: &&str| node.annotation(key).is_none() || owned_keys.split(',').any(|owned| owned == *key);
    let keys: Vec<&str> = annotation::AUTOSCALER_GUARDS.into_iter().filter(is_owned).collect();
    let mut annotations: Map<String, Value> =
        keys.iter().map(|key| ((*key).to_owned(), json!("true"))).collect();
    if !keys.is_empty() {
        annotations.insert(annotation::KEPT_FROM_AUTOSCALERS.to_owned(), json!(keys.join(",")));
    }
    annotations
}

/// Returns the patch that removes the autoscaler annotations that pitstop added.
fn remove_autoscaler_guards(node: &NodeWire) -> Map<String, Value> {
    let Some(owned_keys) = node.annotation(annotation::KEPT_FROM_AUTOSCALERS) else { return Map::new() };
    let keys = annotation::AUTOSCALER_GUARDS
        .into_iter()
        .filter(|key| owned_keys.split(',').any(|owned| owned == *key));
    let keys = keys.filter(|key| node.annotation(key) == Some("true"));
    keys.chain([annotation::KEPT_FROM_AUTOSCALERS]).map(|key| (key.to_owned(), Value::Null)).collect()
}

/// Fails with a conflict if the node was replaced or its cordon changed since `row` was read.
fn ensure_unchanged(op: &'static str, cordon: bool, row: &NodeRow, current: &NodeRow) -> Result<(), Error> {
    if current.uid != row.uid {
        return Err(conflict_error(op, row, "the node was replaced"));
    }
    let holder = |row: &NodeRow| {
        row.cordon.as_ref().map_or("another user or tool", |note| note.holder.as_str()).to_owned()
    };
    match (row.cordoned, current.cordoned) {
        (false, true) => Err(conflict_error(op, row, &format!("{} has since cordoned it", holder(current)))),
        // An uncordon has nothing left to do here, but a cordon was confirmed against a state that no longer holds.
        (true, false) if cordon => Err(conflict_error(op, row, "it has since been uncordoned")),
        (true, true) if cordon_run_id(row) != cordon_run_id(current) => {
            Err(conflict_error(op, row, &format!("{} has since cordoned it again", holder(current))))
        }
        _ => Ok(()),
    }
}

fn cordon_run_id(row: &NodeRow) -> Option<&pitstop_domain::ids::RunId> {
    row.cordon.as_ref().and_then(|note| note.run.as_ref())
}

fn conflict_error(op: &'static str, node: &NodeRow, message: &str) -> Error {
    Error::new(FailureKind::Conflict, op, node.name.as_str(), message).hint("check the node before retrying")
}

#[cfg(test)]
#[path = "cordon_tests.rs"]
mod tests;
