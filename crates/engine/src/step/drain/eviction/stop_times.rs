//! Records how long pods took to terminate.

use pitstop_domain::PodRow;
use std::collections::BTreeMap;
use std::time::Duration;

/// The termination times observed during a drain.
#[derive(Debug, Default)]
pub(super) struct StopTimes {
    pub(super) all: Vec<Duration>,
    /// Termination times keyed by owner, such as `ReplicaSet/shop/web-5d9`.
    pub(super) by_owner: BTreeMap<String, Vec<Duration>>,
}

impl StopTimes {
    /// Records that the pod took `elapsed` to terminate.
    pub(super) fn record(&mut self, row: &PodRow, elapsed: Duration) {
        self.all.push(elapsed);
        if let Some(owner) = &row.owner {
            let owner_key = format!("{}/{}/{}", owner.kind, row.key.namespace, owner.name);
            self.by_owner.entry(owner_key).or_default().push(elapsed);
        }
    }
}
