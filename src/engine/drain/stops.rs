//! Records how long pods took to terminate.

use crate::domain::pod::PodRow;
use std::collections::BTreeMap;
use std::time::Duration;

/// The termination times observed during a drain.
#[derive(Debug, Default)]
pub(super) struct Stops {
    pub(super) all: Vec<Duration>,
    /// Termination times keyed by owner, such as `ReplicaSet/shop/web-5d9`.
    pub(super) by_owner: BTreeMap<String, Vec<Duration>>,
}

impl Stops {
    /// Records that the pod took `elapsed` to terminate.
    pub(super) fn add(&mut self, row: &PodRow, took: Duration) {
        self.all.push(took);
        if let Some(owner) = &row.owner {
            let whose = format!("{}/{}/{}", owner.kind, row.key.namespace, owner.name);
            self.by_owner.entry(whose).or_default().push(took);
        }
    }
}
