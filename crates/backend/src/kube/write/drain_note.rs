//! Writes the annotation that shows other runs that the drain of a node is alive.

use crate::kube::Cluster;
use crate::kube::client::request::{ApiRequest, READ_HEDGE_DELAY, node_path};
use crate::kube::client::transport::retry_on_conflict;
use crate::kube::rows::{NodeWire, Wire as _};
use crate::{Error, Result, clock};
use pitstop_domain::cluster::node::annotation::DRAINING;
use pitstop_domain::cluster::node::drain_note::DrainNote;
use pitstop_domain::{Change, FailureKind, NodeName, Permit, RunId};
use serde_json::json;
use std::time::Duration;

/// A slower write is abandoned, so that it can be repeated before the note is overdue.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Cluster {
    /// Sets the note to the current time. Fails if the node is not cordoned.
    pub async fn renew_drain_note(
        &self,
        node: &NodeName,
        run: &RunId,
        holder: &str,
        permit: &Permit,
    ) -> Result<()> {
        permit.check(&Change::Publish(node.clone()))?;
        let op = "renew the drain's annotation on";
        retry_on_conflict(|| async {
            let wire: NodeWire = self.get(op, node, node_path(node)).await?;
            if !wire.is_cordoned() {
                return Err(Error::new(FailureKind::Refused, op, node, "it is not cordoned"));
            }
            let note = DrainNote { run: run.clone(), holder: holder.to_owned(), renewed: clock::now() };
            self.patch_drain_note(op, node, &wire, Some(json!(note).to_string())).await
        })
        .await
    }

    /// Removes the note, unless it is that of another run.
    pub async fn remove_drain_note(&self, node: &NodeName, run: &RunId, permit: &Permit) -> Result<()> {
        permit.check(&Change::Publish(node.clone()))?;
        let op = "remove the drain's annotation from";
        retry_on_conflict(|| async {
            let Some(wire) = self.get_opt::<NodeWire>(op, node, node_path(node)).await? else {
                return Ok(());
            };
            if wire.annotation(DRAINING).and_then(DrainNote::parse).is_none_or(|note| note.run != *run) {
                return Ok(());
            }
            self.patch_drain_note(op, node, &wire, None).await
        })
        .await
    }

    async fn patch_drain_note(
        &self,
        op: &'static str,
        node: &NodeName,
        wire: &NodeWire,
        value: Option<String>,
    ) -> Result<()> {
        // The version keeps a late request from bringing back a note that has been removed.
        let body = json!({"metadata": {"resourceVersion": wire.resource_version(), "annotations": {DRAINING: value}}});
        let request = ApiRequest::merge_patch(op, node, node_path(node), &body);
        self.inner
            .execute(&request.with_fixed_timeout(TIMEOUT).with_hedge_delay(READ_HEDGE_DELAY))
            .await
            .map(drop)
    }
}
