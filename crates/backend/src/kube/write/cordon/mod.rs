//! Cordons and uncordons nodes with a single conditional patch, and verifies the response.

use super::temporary::not_applied_error;
use crate::kube::client::request::{ApiRequest, node_path};
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::rows::{NodeWire, Wire as _};
use crate::kube::{Cluster, MaintenanceState};
use crate::{Error, Result, clock};
use pitstop_domain::cluster::node::load_balancer::{EXCLUDE_LABEL, EXCLUDED_BY_PITSTOP};
use pitstop_domain::cluster::node::{CordonNote, annotation};
use pitstop_domain::{Change, FailureKind, Kind, NodeName, NodeRow, Permit};
use serde_json::{Map, Value, json};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

impl Cluster {
    /// Marks a node unschedulable and records who did so, in one patch. Returns the updated node.
    ///
    /// Fails with a conflict if the node's UID or schedulability differs from `node`. For a reboot, the node
    /// is also protected from autoscalers until it is uncordoned.
    pub async fn cordon(
        &self,
        node: &NodeRow,
        note: &CordonNote,
        permit: &Permit,
        cancel: &CancellationToken,
    ) -> Result<NodeRow> {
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

        let annotations = |wire: &NodeWire| {
            let guards =
                if permit.kind() == Kind::Reboot { add_autoscaler_guards(wire, false) } else { Map::new() };
            merged(&cordon_annotations, guards)
        };
        retry_on_conflict(|| self.patch_cordon(node, true, annotations, cancel)).await
    }

    /// Marks a node schedulable and removes pitstop's annotations and load balancer label. Fails with a
    /// conflict if it has since been cordoned by someone else.
    pub async fn uncordon(
        &self,
        node: &NodeRow,
        permit: &Permit,
        cancel: &CancellationToken,
    ) -> Result<NodeRow> {
        permit.check(&Change::Uncordon(node.name.clone()))?;
        retry_on_conflict(|| self.patch_cordon(node, false, remove_cordon_annotations, cancel)).await
    }

    /// Sets pitstop's annotations for autoscalers, or removes them if `change` is `Unguard`. One that someone
    /// else has set is left alone.
    pub async fn set_autoscaler_guard(&self, node: &NodeRow, change: &Change, permit: &Permit) -> Result<()> {
        let annotations: fn(&NodeWire) -> Map<String, Value> = match change {
            Change::Guard(name) if *name == node.name => |wire| add_autoscaler_guards(wire, false),
            Change::GuardVolumes(name) if *name == node.name => |wire| add_autoscaler_guards(wire, true),
            Change::Unguard(name) if *name == node.name => remove_autoscaler_guards,
            _ => return Err(Error::new(FailureKind::Unexpected, "annotate", &node.name, change.describe())),
        };
        permit.check(change)?;
        retry_on_conflict(|| self.patch_autoscaler_guard(node, annotations)).await
    }

    async fn patch_autoscaler_guard(
        &self,
        node: &NodeRow,
        annotations: fn(&NodeWire) -> Map<String, Value>,
    ) -> Result<()> {
        let (op, name) = ("annotate", &node.name);
        let wire: NodeWire = self.get(op, name, node_path(name)).await?;
        let mut annotations = annotations(&wire);
        annotations.retain(|key, value| wire.annotation(key) != value.as_str());
        if annotations.is_empty() {
            return Ok(());
        }

        let body =
            json!({"metadata": {"resourceVersion": wire.resource_version(), "annotations": annotations}});
        if wire.into_row().is_none_or(|current| current.uid != node.uid) {
            return Err(Error::new(FailureKind::Identity, op, name, "the node was replaced"));
        }
        self.inner.execute(&ApiRequest::merge_patch(op, name, node_path(name), &body)).await.map(drop)
    }

    /// Removes pitstop's marks from a node that it no longer has cordoned, and never changes a cordon.
    ///
    /// A node that someone else has cordoned loses only the annotations, because another run may be servicing
    /// it. It keeps those for autoscalers, unless it is known to be `without_data`.
    pub async fn remove_stale_marks(
        &self,
        node: &NodeName,
        without_data: bool,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::Tidy(node.clone()))?;
        if retry_on_conflict(|| self.patch_stale_metadata(node, without_data)).await? {
            retry_on_conflict(|| self.patch_conditions(node, MaintenanceState::Ended, "")).await?;
        }
        Ok(())
    }

    /// Returns whether the node is schedulable.
    async fn patch_stale_metadata(&self, name: &NodeName, without_data: bool) -> Result<bool> {
        let op = "remove leftover marks from";
        let wire: NodeWire = self.get(op, name, node_path(name)).await?;
        let mut annotations = remove_cordon_annotations(&wire);
        if wire.is_cordoned() && !without_data {
            let guards = remove_autoscaler_guards(&wire);
            annotations.retain(|key, _| !guards.contains_key(key));
        }
        if wire.is_cordoned() {
            annotations.remove(annotation::DRAINING);
        }
        // The version keeps the patch from removing the marks of a run that cordons the node meanwhile.
        let mut body =
            json!({"metadata": {"resourceVersion": wire.resource_version(), "annotations": annotations}});
        let has_annotations = wire.has_cordon_annotations();
        let Some(row) = wire.into_row() else { return Ok(false) };

        let has_stale_label = !row.cordoned && row.is_excluded_by_pitstop();
        if has_stale_label {
            body["metadata"]["labels"] = json!({EXCLUDE_LABEL: null});
        }

        let is_cordoned_by_run = row.cordon.is_some_and(|note| note.run.is_some());
        if !is_cordoned_by_run && (has_annotations || has_stale_label) {
            self.inner.execute(&ApiRequest::merge_patch(op, name, node_path(name), &body)).await?;
        }
        Ok(!row.cordoned)
    }

    /// Reads the node, compares it with `node`, patches that exact version and verifies the response.
    ///
    /// `annotations` computes the annotations to patch from the node's current state.
    async fn patch_cordon(
        &self,
        node: &NodeRow,
        cordon: bool,
        annotations: impl Fn(&NodeWire) -> Map<String, Value>,
        cancel: &CancellationToken,
    ) -> Result<NodeRow> {
        let op = if cordon { "cordon" } else { "uncordon" };
        let name = &node.name;
        let conflict = |message: String| {
            Error::new(FailureKind::Conflict, op, name, message).hint("check the node before retrying")
        };

        let wire: NodeWire = self.get(op, name, node_path(name)).await?;
        let version = wire.resource_version();
        let annotations = annotations(&wire);
        let mut body = json!({
            "metadata": {"uid": node.uid, "resourceVersion": version, "annotations": annotations},
            "spec": {"unschedulable": cordon.then_some(true)},
        });

        let has_label = wire.label(EXCLUDE_LABEL) == Some(EXCLUDED_BY_PITSTOP);
        if has_label && !cordon {
            body["metadata"]["labels"] = json!({EXCLUDE_LABEL: null});
        }

        let has_annotations = wire.has_pitstop_annotations();
        let current = wire.into_row().ok_or_else(|| conflict("invalid Node object".to_owned()))?;
        ensure_unchanged(cordon, node, &current).map_err(conflict)?;
        if !cordon && !current.cordoned && !has_annotations && !has_label {
            return Ok(current);
        }

        let mut request = ApiRequest::merge_patch(op, name, node_path(name), &body);
        request.is_retried_by_caller = true;
        if cancel.is_cancelled() {
            return Err(request.error(FailureKind::Cancelled, "cancelled before sending"));
        }

        self.inner.cache.invalidate_pods();
        let updated = self.fetch::<NodeWire>(&request).await;
        self.inner.cache.invalidate_pods();

        let updated = updated?;
        let version = updated.resource_version().to_owned();
        let updated = updated.into_row();
        self.inner.cache.node.set(Instant::now(), updated.clone().map(|row| (row, version)));
        updated
            .filter(|row| row.cordoned == cordon && row.uid == node.uid)
            .ok_or_else(|| not_applied_error(&request, "node"))
    }
}

fn merged(annotations: &Value, guards: Map<String, Value>) -> Map<String, Value> {
    annotations.as_object().cloned().into_iter().flatten().chain(guards).collect()
}

/// Returns the annotations that disable autoscaler disruption, leaving alone any that someone else has set.
fn add_autoscaler_guards(node: &NodeWire, has_data: bool) -> Map<String, Value> {
    let owned_keys = node.annotation(annotation::KEPT_FROM_AUTOSCALERS).unwrap_or_default();
    let was_added = |key: &str| owned_keys.split(',').any(|owned| owned == key);
    let against_repair =
        (has_data || was_added(annotation::DO_NOT_REPAIR)).then_some(annotation::DO_NOT_REPAIR);
    let wanted = annotation::AUTOSCALER_GUARDS.into_iter().chain(against_repair);
    let keys: Vec<&str> = wanted.filter(|key| node.annotation(key).is_none() || was_added(key)).collect();
    let mut annotations: Map<String, Value> =
        keys.iter().map(|key| ((*key).to_owned(), json!("true"))).collect();
    if !keys.is_empty() {
        annotations.insert(annotation::KEPT_FROM_AUTOSCALERS.to_owned(), json!(keys.join(",")));
    }
    annotations
}

/// Returns the patch that removes every annotation that pitstop sets with a cordon.
fn remove_cordon_annotations(node: &NodeWire) -> Map<String, Value> {
    // An uncordon does not cancel a reboot, so only an expired record goes.
    let is_expired = node.annotation(annotation::REBOOT_REQUESTED).is_some() && !node.is_reboot_pending();
    let keys = annotation::OF_CORDON.into_iter().chain(is_expired.then_some(annotation::REBOOT_REQUESTED));
    let keys = keys.chain(node.annotation(annotation::DRAINING).map(|_| annotation::DRAINING));
    let own = keys.map(|key| (key.to_owned(), Value::Null));
    own.chain(remove_autoscaler_guards(node)).collect()
}

/// Returns the patch that removes the autoscaler annotations that pitstop added.
fn remove_autoscaler_guards(node: &NodeWire) -> Map<String, Value> {
    let Some(owned_keys) = node.annotation(annotation::KEPT_FROM_AUTOSCALERS) else { return Map::new() };
    let is_owned = |key: &&str| owned_keys.split(',').any(|owned| owned == *key);
    let is_set = |key: &&str| node.annotation(key) == Some("true");
    let keys = annotation::AUTOSCALER_GUARDS.into_iter().chain([annotation::DO_NOT_REPAIR]);
    let keys = keys.filter(is_owned).filter(is_set);
    keys.chain([annotation::KEPT_FROM_AUTOSCALERS]).map(|key| (key.to_owned(), Value::Null)).collect()
}

/// Describes the conflict if the node was replaced or its cordon changed since `row` was read.
fn ensure_unchanged(cordon: bool, row: &NodeRow, current: &NodeRow) -> Result<(), String> {
    let holder = current.cordon.as_ref().map_or("another user or tool", |note| note.holder.as_str());
    let run = |row: &NodeRow| row.cordon.as_ref().and_then(|note| note.run.clone());
    match (row.cordoned, current.cordoned) {
        _ if current.uid != row.uid => Err("the node was replaced".to_owned()),
        (false, true) => Err(format!("{holder} has since cordoned it")),
        // An uncordon has nothing left to do here, but a cordon was confirmed against a state that no longer
        // holds.
        (true, false) if cordon => Err("it has since been uncordoned".to_owned()),
        (true, true) if run(row) != run(current) => Err(format!("{holder} has since cordoned it again")),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests;
