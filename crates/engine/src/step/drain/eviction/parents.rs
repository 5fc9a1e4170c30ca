//! Keeps the owners of the workloads, which show which pods are members of one system.

use pitstop_domain::Text;
use pitstop_domain::cluster::workload::apps::Application;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const RETRY_DELAY: Duration = Duration::from_secs(5);

/// The UID of the owner of each workload of a namespace.
pub(super) type NamespaceParents = BTreeMap<Application, Text>;

#[derive(Default)]
pub(super) struct Parents {
    pub(super) by_namespace: BTreeMap<Text, NamespaceParents>,
    requested_at: BTreeMap<Text, Instant>,
}

impl Parents {
    /// Returns whether the caller must read `namespace` now.
    pub(super) fn begin_read(&mut self, namespace: &Text, now: Instant) -> bool {
        if self.requested_at.get(namespace).is_some_and(|at| now - *at < RETRY_DELAY) {
            return false;
        }
        self.requested_at.insert(namespace.clone(), now);
        true
    }
}
