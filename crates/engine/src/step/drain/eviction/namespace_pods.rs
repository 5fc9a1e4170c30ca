//! Keeps the pods of single namespaces, for a cluster that is too large to watch all pods.

use pitstop_domain::{PodRow, Text};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(super) struct NamespacePods {
    pub(super) rows: BTreeMap<Text, Vec<PodRow>>,
    /// When to list each namespace again, or `None` while a list is in flight.
    due: BTreeMap<Text, Option<Instant>>,
}

impl NamespacePods {
    /// Returns whether the caller must list the pods of `namespace` now, and pass them to [`Self::store`].
    pub(super) fn begin_list(&mut self, namespace: &Text, now: Instant) -> bool {
        let due = self.due.entry(namespace.clone()).or_insert(Some(now));
        due.take_if(|due| *due <= now).is_some()
    }

    pub(super) fn store(&mut self, namespace: Text, rows: Option<Vec<PodRow>>, now: Instant) {
        self.due.insert(namespace.clone(), Some(now + POLL_INTERVAL));
        match rows {
            Some(rows) => self.rows.insert(namespace, rows),
            None => self.rows.remove(&namespace),
        };
    }
}
