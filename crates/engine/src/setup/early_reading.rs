//! Holds what was read about a host just before its node's run began.

use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::host::HostReadiness;
use pitstop_domain::{NodeName, NodeRow, Stamp};
use std::sync::Arc;
use std::time::Duration;

struct Reading {
    node: NodeName,
    boot_id: String,
    started: Stamp,
    readiness: HostReadiness,
}

#[derive(Clone, Default)]
pub struct EarlyReading(Arc<Mutex<Option<Reading>>>);

impl EarlyReading {
    pub(crate) fn store(&self, row: &NodeRow, started: Stamp, readiness: HostReadiness) {
        *self.0.lock() =
            Some(Reading { node: row.name.clone(), boot_id: row.boot_id.clone(), started, readiness });
    }

    /// Returns the reading of `row` if it is fresh. It counts once, so the checks before the reboot read again.
    pub(crate) fn take(&self, row: &NodeRow, max_age: Duration) -> Option<HostReadiness> {
        let reading = self.0.lock().take_if(|reading| reading.node == row.name)?;
        let is_fresh = (reading.started..=reading.started.plus(max_age)).contains(&now());
        (is_fresh && reading.boot_id == row.boot_id).then_some(reading.readiness)
    }
}
