//! Cordons and uncordons nodes with a single conditional patch, and verifies the response.

use super::Cluster;
use super::answer::decode;
use super::request::{ApiRequest, path};
use super::rows::{NodeWire, Wire as _};
use crate::backend::clock;
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::guard::Permit;
use crate::domain::node::{CordonNote, NodeRow, annotation};
use crate::domain::plan::Kind;
use crate::domain::report::FailureKind;
use serde_json::{Map, Value, json};
use tokio_util::sync::CancellationToken;

const ATTEMPTS: u32 = 4;

impl Cluster {
    /// Marks a node unschedulable and records who did so, in one patch. Returns the updated node.
    ///
    /// Fails with a conflict if the node's UID or schedulability differs from `node`. For a reboot, the node is also
    /// protected from autoscalers until it is uncordoned.
    pub async fn cordon(
        &self,
        node: &NodeRow,
        mark: &CordonNote,
        permit: &Permit,
        stop: &CancellationToken,
    ) -> Result<NodeRow, Error> {
        permit.check(&Change::Cordon(node.name.clone()))?;
        let since = mark.since.unwrap_or_else(clock::now);
        let prior = if mark.prior_cordoned.unwrap_or(node.cordoned) { "cordoned" } else { "schedulable" };
        let notes = json!({
            annotation::RUN: mark.run.as_ref().map(|run| run.0.clone()),
            annotation::HOLDER: mark.holder,
            annotation::SINCE: clock::rfc3339(since),
            annotation::REASON: mark.reason,
            annotation::PRIOR: prior,
        });
        let guard: AutoscalerGuard =
            if permit.kind() == Kind::Reboot { guarded } else { |_: &NodeWire| Map::new() };
        self.patch("cordon", node, (true, &notes, guard), stop).await
    }

    /// Marks a node schedulable and removes pitstop's annotations. Fails with a conflict if it has since been cordoned
    /// by someone else.
    pub async fn uncordon(
        &self,
        node: &NodeRow,
        permit: &Permit,
        stop: &CancellationToken,
    ) -> Result<NodeRow, Error> {
        permit.check(&Change::Uncordon(node.name.clone()))?;
        let notes = json!({
            annotation::RUN: null,
            annotation::HOLDER: null,
            annotation::SINCE: null,
            annotation::REASON: null,
            annotation::PRIOR: null,
        });
        self.patch("uncordon", node, (false, &notes, unguarded), stop).await
    }

    /// Reads the node, compares it with `node`, patches that exact version and verifies the response.
    ///
    /// Only a patch that fails with a conflict (409) is retried, after reading and comparing again.
    async fn patch(
        &self,
        op: &'static str,
        node: &NodeRow,
        (cordon, notes, guard): (bool, &Value, AutoscalerGuard),
        stop: &CancellationToken,
    ) -> Result<NodeRow, Error> {
        let to = path(&["api", "v1", "nodes", node.name.as_str()]);
        let mut last = None;
        for _ in 0..ATTEMPTS {
            let read = ApiRequest::get(op, node.name.as_str(), to.clone());
            let wire: NodeWire = self.inner.fetch(&read).await?;
            let (version, has_notes) = (wire.version().to_owned(), wire.has_notes());
            let mut annotations = notes.as_object().cloned().unwrap_or_default();
            annotations.extend(guard(&wire));
            let Some(found) = wire.row() else { return Err(conflict(op, node, "it cannot be read")) };
            is_unchanged(op, node, &found)?;
            if !cordon && !found.cordoned && !has_notes {
                return Ok(found);
            }
            let body = json!({
                "metadata": {"uid": node.uid, "resourceVersion": version, "annotations": annotations},
                "spec": {"unschedulable": if cordon { Value::Bool(true) } else { Value::Null }},
            });
            let ask = ApiRequest::merge(op, node.name.as_str(), to.clone(), &body);
            if stop.is_cancelled() {
                return Err(Error::new(FailureKind::Cancelled, op, node.name.as_str(), "stopped before it"));
            }
            self.inner.recent.outdate_pods();
            let answered = self.inner.ask(&ask).await;
            self.inner.recent.outdate_pods();
            match answered {
                Ok(answer) => {
                    let after = decode::<NodeWire>(&ask, &answer.body)?;
                    let version = after.version().to_owned();
                    let after = after.row().inspect(|row| self.inner.recent.keep_node(row, version));
                    return after.filter(|row| row.cordoned == cordon && row.uid == node.uid).ok_or_else(
                        || {
                            let message =
                                "the server accepted the patch, but its answer shows the node unchanged";
                            Error::new(FailureKind::Unexpected, op, node.name.as_str(), message)
                                .hint("an admission webhook may have undone it")
                        },
                    );
                }
                Err(error) if error.kind == FailureKind::Conflict => last = Some(error),
                Err(error) => return Err(error),
            }
        }
        Err(last.unwrap_or_else(|| conflict(op, node, "it changes all the time")))
    }
}

/// Computes the autoscaler annotations to patch, given the node's current state.
type AutoscalerGuard = fn(&NodeWire) -> Map<String, Value>;

/// Returns the annotations that disable autoscaler disruption, leaving alone any that someone else has set.
fn guarded(node: &NodeWire) -> Map<String, Value> {
    let ours = node.annotation(annotation::KEPT).unwrap_or_default();
    let is_ours = |key: &&str| node.annotation(key).is_none() || ours.split(',').any(|known| known == *key);
    let keys: Vec<&str> = annotation::GUARDS.into_iter().filter(is_ours).collect();
    let mut notes: Map<String, Value> = keys.iter().map(|key| ((*key).to_owned(), json!("true"))).collect();
    if !keys.is_empty() {
        notes.insert(annotation::KEPT.to_owned(), json!(keys.join(",")));
    }
    notes
}

/// Returns the patch that removes the autoscaler annotations that pitstop added.
fn unguarded(node: &NodeWire) -> Map<String, Value> {
    let Some(ours) = node.annotation(annotation::KEPT) else { return Map::new() };
    let still = annotation::GUARDS.into_iter().filter(|key| ours.split(',').any(|known| known == *key));
    let still = still.filter(|key| node.annotation(key) == Some("true"));
    still.chain([annotation::KEPT]).map(|key| (key.to_owned(), Value::Null)).collect()
}

/// Fails with a conflict if the node was replaced or its cordon changed since `row` was read.
fn is_unchanged(op: &'static str, row: &NodeRow, found: &NodeRow) -> Result<(), Error> {
    if found.uid != row.uid {
        return Err(conflict(op, row, "another node has that name now"));
    }
    let holder =
        |row: &NodeRow| row.cordon.as_ref().map_or("somebody", |note| note.holder.as_str()).to_owned();
    match (row.cordoned, found.cordoned) {
        (false, true) => Err(conflict(op, row, &format!("{} cordoned it meanwhile", holder(found)))),
        // An uncordon has nothing left to do here, but a cordon was confirmed against a state that no longer holds.
        (true, false) if op == "cordon" => Err(conflict(op, row, "it was uncordoned meanwhile")),
        (true, true) if run(row) != run(found) => {
            Err(conflict(op, row, &format!("{} cordoned it again meanwhile", holder(found))))
        }
        _ => Ok(()),
    }
}

fn run(row: &NodeRow) -> Option<&crate::domain::ids::RunId> {
    row.cordon.as_ref().and_then(|note| note.run.as_ref())
}

fn conflict(op: &'static str, node: &NodeRow, message: &str) -> Error {
    Error::new(FailureKind::Conflict, op, node.name.as_str(), message)
        .hint("look at the node again, then decide")
}

#[cfg(test)]
#[path = "cordon_tests.rs"]
mod tests;
