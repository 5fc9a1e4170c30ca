//! What a run may have left in the cluster although its journal does not say so. A roll shares this with its node runs.

use crate::store::journal::AnnouncedChange;
use parking_lot::Mutex;
use pitstop_backend::clock::now;
use pitstop_domain::{Change, NodeName, TemporaryChange};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::Instant;

/// How long an API server works on a request, by default, even if its client has given up.
const REQUEST_LIFETIME: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct Doubts {
    /// Whether someone else has released the run's lock. They may have aborted the run, which runs its `after` hooks.
    pub(crate) may_be_undone: AtomicBool,
    /// The nodes whose conditions could not be removed.
    pub(crate) uncleared: Mutex<BTreeSet<NodeName>>,
    /// The requests that have no response. No precondition keeps one from taking effect after its change was reverted.
    unanswered: Mutex<Vec<Unanswered>>,
}

struct Unanswered {
    change: TemporaryChange,
    expires: Instant,
}

impl Unanswered {
    fn can_take_effect(&self) -> bool {
        Instant::now() < self.expires
    }
}

/// Returns the setting of a PDB, a scale or an autoscaler that `change` makes.
pub(crate) fn setting_of(change: &Change) -> Option<&TemporaryChange> {
    match change {
        Change::Borrow(TemporaryChange::HostPod { .. } | TemporaryChange::NodesMarked { .. }) => None,
        Change::Borrow(setting) => Some(setting),
        _ => None,
    }
}

impl Doubts {
    /// Records a request that makes `change`, until it is answered.
    pub(crate) fn request(&self, change: &TemporaryChange) {
        self.expect(change, REQUEST_LIFETIME);
    }

    /// Records the settings that earlier processes of the run have requested, and not seen made.
    pub(crate) fn inherit(&self, changes: &[AnnouncedChange]) {
        for announced in changes.iter().filter(|it| !matches!(it.result, Some((_, true, _)))) {
            if let Some(setting) = setting_of(&announced.change) {
                self.expect(setting, REQUEST_LIFETIME.saturating_sub(now().since(announced.at)));
            }
        }
    }

    fn expect(&self, change: &TemporaryChange, lifetime: Duration) {
        self.unanswered
            .lock()
            .push(Unanswered { change: change.clone(), expires: Instant::now() + lifetime });
    }

    /// Records the response to the latest request for `change`.
    pub(crate) fn answer(&self, change: &TemporaryChange) {
        let mut unanswered = self.unanswered.lock();
        if let Some(latest) = unanswered.iter().rposition(|request| request.change == *change) {
            unanswered.remove(latest);
        }
    }

    /// Returns whether a request without a response can still make `change`.
    pub(crate) fn may_take_effect(&self, change: &TemporaryChange) -> bool {
        self.unanswered.lock().iter().any(|request| request.change == *change && request.can_take_effect())
    }

    /// Returns the pods that a request without a response may have created, each with whether it still can.
    pub(crate) fn unanswered_pods(&self) -> Vec<(TemporaryChange, bool)> {
        let unanswered = self.unanswered.lock();
        let pods = unanswered.iter().filter(|request| request.change.is_host_pod());
        pods.map(|request| (request.change.clone(), request.can_take_effect())).collect()
    }
}
