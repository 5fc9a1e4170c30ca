//! Reads a node's boot ID from its host over SSH, or from its kubelet if SSH is not configured.

use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::domain::node::NodeRow;
use crate::domain::time::Stamp;
use crate::engine::job::Job;
use std::time::Duration;

/// Fetches the node's current boot ID.
pub(super) async fn boot_now(job: &Job, row: &NodeRow) -> Result<String, Error> {
    match &job.backends().hosts {
        Some(hosts) => hosts.boot_id(row).await,
        None => job.backends().cluster.node(&row.name).await.map(|row| row.boot_id),
    }
}

/// Returns whether boot IDs come from the host over SSH.
pub(super) fn is_by_host(job: &Job) -> bool {
    job.backends().hosts.is_some()
}

/// Tracks across polls whether the reported boot ID is current.
///
/// A response from the host is always current. A Node object keeps the old boot ID while its machine is down, so it
/// counts only while the kubelet keeps sending heartbeats.
#[derive(Default)]
pub(super) struct BootEvidence {
    beat: Option<Stamp>,
    seen: Option<Stamp>,
}

impl BootEvidence {
    /// Fetches the boot ID and records whether the response shows that it is current.
    pub(super) async fn boot_now(&mut self, job: &Job, row: &NodeRow) -> Result<String, Error> {
        let Some(hosts) = &job.backends().hosts else {
            let node = job.backends().cluster.node(&row.name).await?;
            let is_new = self.beat.is_some() && node.heartbeat > self.beat;
            if is_new && node.is_ready() {
                self.seen = Some(now());
            }
            self.beat = node.heartbeat.or(self.beat);
            return Ok(node.boot_id);
        };
        self.seen = None;
        let boot = hosts.boot_id(row).await?;
        self.seen = Some(now());
        Ok(boot)
    }

    /// Returns whether the host's last response or a new kubelet heartbeat confirmed the boot ID within `max_age`.
    pub(super) fn is_sure(&self, fresh: Duration) -> bool {
        self.seen.is_some_and(|seen| now().since(seen) <= fresh)
    }
}
