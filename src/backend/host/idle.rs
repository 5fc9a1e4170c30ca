//! Connections that nobody uses are closed: a console on a large cluster asks each host once, when it is shown.

use super::Hosts;
use super::session::HostSession;
use crate::domain::ids::NodeName;
use std::sync::Arc;
use std::time::Duration;

/// A connection that was not used for so long is closed, at the latest when as much has passed again.
const IDLE: Duration = Duration::from_mins(5);

/// Of the hosts that were only looked at, so many stay connected.
const SHOWN: usize = 8;

impl Hosts {
    /// Closes a node's connection when it has not been used for a while; it is opened again when it is needed. One that carries
    /// tunnels stays.
    pub(super) fn close_when_idle(&self, node: String, session: &Arc<HostSession>) {
        let (inner, session) = (Arc::downgrade(&self.inner), Arc::downgrade(session));
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(IDLE).await;
                let Some(inner) = inner.upgrade().filter(|_| session.strong_count() > 0) else { return };
                if (Self { inner }).close_unused(&node) {
                    return;
                }
            }
        });
    }

    /// A host was asked for what the screen shows of it: its connection goes once enough others were looked at, unless somebody
    /// uses it meanwhile.
    pub fn was_shown(&self, node: &NodeName) {
        if let Ok(slot) = self.slot(node.as_str()).try_lock()
            && let Some(session) = &*slot
        {
            // from here on it is asked whether others use it
            session.was_used();
        }
        let oldest = {
            let mut shown = self.inner.shown.lock();
            shown.retain(|other| other != node);
            shown.push_back(node.clone());
            if shown.len() > SHOWN { shown.pop_front() } else { None }
        };
        if let Some(oldest) = oldest {
            self.close_unused(oldest.as_str());
        }
    }

    /// Closes a connection that was not used since this was asked last; `false` = it was, or is.
    fn close_unused(&self, node: &str) -> bool {
        let slot = self.slot(node);
        // one that is being opened is locked
        let Ok(mut slot) = slot.try_lock() else { return false };
        // a command that runs has it too
        if slot.as_ref().is_some_and(|session| session.was_used() || Arc::strong_count(session) > 1) {
            return false;
        }
        if let Some(session) = slot.take() {
            tokio::spawn(async move { session.leave().await });
        }
        true
    }
}
