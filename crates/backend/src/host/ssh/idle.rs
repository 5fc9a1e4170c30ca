//! Closes idle SSH connections, which would otherwise accumulate as the console displays the hosts of a large
//! cluster.

use super::SshClient;
use super::session::HostSession;
use pitstop_domain::NodeName;
use std::sync::Arc;
use std::time::Duration;

/// Interval between idle checks. A connection is closed after one to two intervals without use.
const IDLE_TIMEOUT: Duration = Duration::from_mins(5);

/// Number of connections kept open to hosts that were only displayed.
const MAX_DISPLAYED_SESSIONS: usize = 8;

impl SshClient {
    /// Spawns a task that closes the node's connection once it is idle. It is reopened on demand, and stays
    /// open while it carries tunnels.
    pub(super) fn close_when_idle(&self, node: String, session: &Arc<HostSession>) {
        let inner = Arc::downgrade(&self.inner);
        let session = Arc::downgrade(session);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(IDLE_TIMEOUT).await;
                let Some(inner) = inner.upgrade().filter(|_| session.strong_count() > 0) else { return };
                if (Self { inner }).close_if_unused(&node) {
                    return;
                }
            }
        });
    }

    /// Records that a host was queried only for display. Its connection is closed once enough other hosts
    /// have been displayed, unless it is used in the meantime.
    pub(in crate::host) fn mark_displayed(&self, node: &NodeName) {
        if let Ok(slot) = self.slot(node.as_str()).try_lock()
            && let Some(session) = &*slot
        {
            // Reset the flag so that only later use counts.
            session.take_used();
        }

        let oldest = {
            let mut displayed = self.inner.displayed.lock();
            displayed.retain(|other| other != node);
            displayed.push_back(node.clone());
            if displayed.len() > MAX_DISPLAYED_SESSIONS { displayed.pop_front() } else { None }
        };

        if let Some(oldest) = oldest {
            self.close_if_unused(oldest.as_str());
        }
    }

    /// Stops reusing the node's connection. A host that goes down does not always close its connections.
    pub(in crate::host) fn forget_connection(&self, node: &NodeName) {
        if let Ok(mut slot) = self.slot(node.as_str()).try_lock() {
            *slot = None;
        }
    }

    /// Closes the connection if it has not been used since the previous call. Returns `false` if it was used
    /// or is in use.
    fn close_if_unused(&self, node: &str) -> bool {
        let slot = self.slot(node);
        // The slot is locked while a connection is being opened.
        let Ok(mut slot) = slot.try_lock() else { return false };
        // A running command also holds a reference.
        if slot.as_ref().is_some_and(|session| session.take_used() || Arc::strong_count(session) > 1) {
            return false;
        }
        if let Some(session) = slot.take() {
            tokio::spawn(async move { session.disconnect().await });
        }
        true
    }
}
