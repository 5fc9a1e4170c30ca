//! Reads a node's boot ID from its host over SSH, or else from its kubelet. A host pod would add nothing,
//! because it needs that kubelet, and its failure does not show that the host is down.

use crate::context::StepContext;
use crate::context::Wait;
use futures::{FutureExt, StreamExt as _};
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_backend::kube::WatchStream;
use pitstop_domain::{Failure, Progress};
use pitstop_domain::{NodeRow, Stamp};
use std::time::Duration;

/// Fetches the node's current boot ID.
pub(in crate::step) async fn fetch_boot_id(ctx: &StepContext, row: &NodeRow) -> Result<String, Error> {
    match ctx.backends().ssh_hosts_of(row) {
        Some(hosts) => hosts.boot_id(row).await,
        None => ctx.cluster().fetch_node(&row.name).await.map(|row| row.boot_id),
    }
}

/// Fetches the boot ID of a host after a reboot request, which was sent during boot `before`.
///
/// An attempt that began while the host was down can hang until its timeout. It is replaced by a new
/// connection as soon as the kubelet reports another boot. Unlike a short timeout, this still allows a slow
/// login.
pub(in crate::step) async fn fetch_boot_id_after_request(
    ctx: &StepContext,
    row: &NodeRow,
    before: &str,
) -> Result<String, Error> {
    let Some(hosts) = ctx.backends().ssh_hosts_of(row) else { return fetch_boot_id(ctx, row).await };
    let is_new = |node: NodeRow| ctx.checkpoint().shows_boot_after(&node, before);
    let reported = async {
        loop {
            ctx.sleep_poll_interval().await;
            if ctx.cluster().fetch_node_object(&row.name).await.is_ok_and(is_new) {
                break;
            }
        }
    };

    tokio::select! {
        biased;
        result = hosts.boot_id(row).boxed() => return result,
        () = reported.boxed() => {}
    }
    hosts.forget_connection(&row.name);
    hosts.boot_id(row).boxed().await
}

/// Returns whether boot IDs come from the host over SSH.
pub(in crate::step) fn has_ssh(ctx: &StepContext, row: &NodeRow) -> bool {
    ctx.backends().ssh_hosts_of(row).is_some()
}

/// Paces the readings of a boot ID. If only the kubelet reports it, a change of the Node brings the next
/// reading forward.
pub(in crate::step) struct BootPace(Option<WatchStream<NodeRow>>);

impl BootPace {
    pub(in crate::step) fn new(ctx: &StepContext, row: &NodeRow) -> Self {
        Self((!has_ssh(ctx, row)).then(|| ctx.cluster().watch_node(&row.name)))
    }

    /// Pauses `wait`, and ends the pause if the Node changes.
    pub(in crate::step) async fn pause(
        &mut self,
        wait: &mut Wait<'_>,
        progress: Progress,
    ) -> Result<(), Failure> {
        let changed = async {
            if let Some(changes) = &mut self.0 {
                while let Some(change) = changes.next().await {
                    if change.is_ok() {
                        return;
                    }
                }
            }
            std::future::pending::<()>().await;
        };
        tokio::select! {
            biased;
            result = wait.pause(progress) => result,
            () = changed => Ok(()),
        }
    }
}

/// Tracks across polls whether the reported boot ID is current.
///
/// A response from the host is always current. A Node object keeps the old boot ID while its machine is down,
/// so it counts only while the kubelet keeps sending heartbeats.
#[derive(Default)]
pub(in crate::step) struct BootEvidence {
    last_heartbeat: Option<Stamp>,
    confirmed_at: Option<Stamp>,
    /// Whether the API server last reported the node as not Ready.
    pub(in crate::step) is_unready: bool,
}

impl BootEvidence {
    /// Fetches the boot ID and records whether the response shows that it is current.
    pub(in crate::step) async fn poll_boot_id(
        &mut self,
        ctx: &StepContext,
        row: &NodeRow,
    ) -> Result<String, Error> {
        let Some(hosts) = ctx.backends().ssh_hosts_of(row) else {
            let node = ctx.cluster().fetch_node(&row.name).await?;
            let is_new = self.last_heartbeat.is_some() && node.heartbeat > self.last_heartbeat;
            if is_new && node.is_ready() {
                self.confirmed_at = Some(now());
            }
            self.is_unready = !node.is_ready();
            self.last_heartbeat = node.heartbeat.or(self.last_heartbeat);
            return Ok(node.boot_id);
        };

        self.confirmed_at = None;
        let boot = hosts.boot_id(row).await?;
        self.confirmed_at = Some(now());
        Ok(boot)
    }

    /// Returns whether the host's last response or a new kubelet heartbeat confirmed the boot ID within
    /// `max_age`.
    pub(in crate::step) fn is_confirmed(&self, max_age: Duration) -> bool {
        self.confirmed_at.is_some_and(|confirmed_at| now().since(confirmed_at) <= max_age)
    }
}
