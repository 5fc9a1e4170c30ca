//! Remembers what hosts were like before their reboot, so that a later reading can show what has changed.

use crate::host::Hosts;
use parking_lot::Mutex;
use pitstop_domain::cluster::host::next_boot::{BootFacts, NextBoot};
use pitstop_domain::{NodeName, NodeRow};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// How long a comparison is reused. A broken host is traced every few seconds, and sudo logs each command.
const LIFETIME: Duration = Duration::from_secs(15);

#[derive(Default)]
pub(in crate::host) struct BootMemory {
    before: Mutex<BTreeMap<NodeName, BootFacts>>,
    latest: Mutex<BTreeMap<NodeName, (Instant, NextBoot)>>,
}

impl Hosts {
    /// Sets the values that the node's host had before its reboot.
    pub fn remember_boot(&self, node: &NodeName, facts: BootFacts) {
        if let Some(ssh) = self.ssh() {
            ssh.inner.boots.before.lock().insert(node.clone(), facts);
        }
    }

    /// Drops those values, because a boot that has worked explains no later fault.
    pub fn forget_boot(&self, node: &NodeName) {
        if let Some(ssh) = self.ssh() {
            ssh.inner.boots.before.lock().remove(node);
        }
    }

    pub(super) fn facts_before_boot(&self, node: &NodeName) -> Option<BootFacts> {
        self.ssh()?.inner.boots.before.lock().get(node).cloned()
    }

    /// Returns a recent comparison of the host with its next boot, or `None` if the host cannot be read.
    pub(super) async fn recent_comparison(&self, node: &NodeRow) -> Option<NextBoot> {
        let latest = &self.ssh()?.inner.boots.latest;
        latest.lock().retain(|_, (at, _)| at.elapsed() < LIFETIME);
        if let Some((_, comparison)) = latest.lock().get(&node.name) {
            return Some(comparison.clone());
        }

        let as_root = self.check_privilege(&self.target(node)).await.ok()?.can_read_as_root();
        let comparison = Box::pin(self.compare_next_boot(node, &[], as_root)).await.ok()?;
        latest.lock().insert(node.name.clone(), (Instant::now(), comparison.clone()));
        Some(comparison)
    }
}
