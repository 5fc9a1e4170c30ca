//! The one rule for "the node is back", after a reboot, an upgrade or a custom command.
//!
//! A Node stays Ready for 40s after its machine has gone down, and for as long as a shutdown is only
//! scheduled. Evidence therefore counts only if it is newer than the action.

use futures::FutureExt as _;
use pitstop_backend::Hosts;
use pitstop_domain::{NodeRow, Stamp};

/// Why a node does not count as back yet.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(in crate::step) enum Missing {
    Ready,
    Heartbeat,
    /// The host is about to go down, as this text describes.
    Shutdown(String),
}

impl Missing {
    pub(in crate::step) fn describe(&self, row: &NodeRow) -> String {
        let problem = match self {
            Self::Ready => "is not Ready yet",
            Self::Heartbeat => "has sent no new heartbeat yet",
            Self::Shutdown(text) => text,
        };
        format!("{} {problem}", row.name)
    }
}

/// What has been observed of a node since its action ended.
pub(in crate::step) struct ReturnEvidence {
    /// The newest heartbeat that proves nothing. Comparing two heartbeats needs no clock.
    old_heartbeat: Option<Stamp>,
    /// The boot in which the host has announced a shutdown.
    doomed_boot: Option<String>,
    is_host_silent: bool,
}

impl ReturnEvidence {
    /// Starts from `row`, which was read after the action.
    pub(in crate::step) fn new(row: &NodeRow) -> Self {
        Self { old_heartbeat: row.heartbeat, doomed_boot: None, is_host_silent: false }
    }

    /// Requires a heartbeat after that of `row`.
    pub(in crate::step) fn discard_heartbeat(&mut self, row: &NodeRow) {
        self.old_heartbeat = row.heartbeat;
    }

    /// Returns what is still missing, or `None` if the node is back. `hosts` is `None` if the host cannot be
    /// queried.
    pub(in crate::step) async fn find_missing(
        &mut self,
        hosts: Option<&Hosts>,
        row: &NodeRow,
    ) -> Option<Missing> {
        if let Some(hosts) = hosts
            && let Some(shutdown) = self.query_host(hosts, row).boxed().await
        {
            self.discard_heartbeat(row);
            return Some(Missing::Shutdown(shutdown));
        }
        if !row.is_ready() {
            return Some(Missing::Ready);
        }
        if row.heartbeat == self.old_heartbeat { Some(Missing::Heartbeat) } else { None }
    }

    async fn query_host(&mut self, hosts: &Hosts, row: &NodeRow) -> Option<String> {
        if let Ok(shutdown) = hosts.find_pending_shutdown(row).await {
            self.is_host_silent = false;
            self.doomed_boot = shutdown.as_ref().map(|_| row.boot_id.clone());
            return shutdown;
        }
        // A host refuses logins for minutes before a scheduled shutdown.
        if self.doomed_boot.as_ref() == Some(&row.boot_id) {
            return Some("has not returned from its shutdown".to_owned());
        }

        // The host is down, or a command has changed how it is reached. Only the next heartbeat shows which.
        if !self.is_host_silent {
            self.is_host_silent = true;
            self.discard_heartbeat(row);
        }
        None
    }
}
