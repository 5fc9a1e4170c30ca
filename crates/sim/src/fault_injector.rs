//! Applies a scenario's etcd member and host faults. The `world` module handles events that affect objects
//! and machines.

use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;

use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::host::HostFaults;
use super::scenario::Event;
use crate::{Action, Ensemble, Pace, spawn_until};

/// A host's faults, shared between the host and the code that changes them.
pub type SharedFaults = Arc<Mutex<HostFaults>>;

/// Changes the faults of etcd members and hosts.
#[derive(Clone)]
pub struct FaultInjector {
    ensemble: Ensemble,
    hosts: BTreeMap<String, SharedFaults>,
}

impl FaultInjector {
    pub fn new(ensemble: Ensemble, hosts: BTreeMap<String, SharedFaults>) -> Self {
        Self { ensemble, hosts }
    }

    /// Returns the shared faults of the host `node`, or detached defaults if there is no such host.
    pub fn host_faults(&self, node: &str) -> SharedFaults {
        self.hosts.get(node).cloned().unwrap_or_default()
    }

    /// Applies `change` to the faults of the host `node`, if it exists.
    pub fn update_host_faults(&self, node: &str, change: impl FnOnce(&mut HostFaults)) {
        if let Some(current) = self.hosts.get(node) {
            change(&mut current.lock());
        }
    }

    /// Performs `action` if it targets an etcd member or a host, and returns whether it did.
    pub fn apply(&self, action: &Action) -> bool {
        match action {
            Action::EtcdMember { node, faults } => {
                self.ensemble.update_faults(node, |current| current.clone_from(faults));
            }
            Action::Host { node, faults } => {
                self.update_host_faults(node, |current| current.clone_from(faults));
            }
            _ => return false,
        }
        true
    }

    /// Spawns a task that applies the etcd and host events at their scheduled times, until `stop` is
    /// cancelled.
    pub fn schedule(&self, events: &[Event], pace: Pace, stop: &CancellationToken) {
        let is_fault_event =
            |event: &&Event| matches!(event.action, Action::EtcdMember { .. } | Action::Host { .. });
        let mut pending: Vec<Event> = events.iter().filter(is_fault_event).cloned().collect();
        if pending.is_empty() {
            return;
        }

        pending.sort_by_key(|event| event.at.0);
        let injector = self.clone();
        let start = Instant::now();
        spawn_until(stop, async move {
            for event in pending {
                tokio::time::sleep_until(start + pace.scale(event.at.0)).await;
                injector.apply(&event.action);
            }
        });
    }
}
