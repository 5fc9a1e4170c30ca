//! What a run may have left in the cluster although its journal does not say so. A roll shares this with its
//! node runs.

use crate::store::journal::AnnouncedChange;
use parking_lot::Mutex;
use pitstop_backend::Error;
use pitstop_backend::clock::now;
use pitstop_domain::{Change, FailureKind, NodeName, TemporaryChange};
use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;
use tokio::time::Instant;

/// How long an API server works on a request, by default, even if its client has given up.
const REQUEST_LIFETIME: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct Doubts {
    /// Whether someone whose record is missing has taken or released the run's lock. They may have aborted
    /// the run, which runs its `after` hooks.
    pub(crate) may_be_undone: AtomicBool,
    /// The nodes whose conditions could not be removed.
    pub(crate) uncleared: Mutex<BTreeSet<NodeName>>,
    /// The counts that a stopped run has raised, and that this one could not restore. They are not among its
    /// own changes, because only a Node's annotation vouches for them.
    pub(crate) inherited: Mutex<Vec<TemporaryChange>>,
    /// The requests that have no response. One can take effect after an undo has found nothing to revert.
    unanswered: Mutex<Vec<Unanswered>>,
}

struct Unanswered {
    change: Change,
    expires: Instant,
}

impl Unanswered {
    fn can_take_effect(&self) -> bool {
        Instant::now() < self.expires
    }
}

/// Returns whether a request that failed with `error` may still reach the cluster.
pub(crate) fn is_unanswered(error: &Error) -> bool {
    matches!(error.kind, FailureKind::Timeout | FailureKind::Unreachable)
}

/// Returns whether `change` would stay in the cluster if it took effect after an undo. A silence has an
/// expiry time.
fn needs_undo(change: &Change) -> bool {
    matches!(
        change,
        Change::Cordon(_)
            | Change::Exclude(_)
            | Change::Guard(_)
            | Change::GuardVolumes(_)
            | Change::Mark(_)
            | Change::TakeLock
            | Change::Borrow(_)
    )
}

impl Doubts {
    /// Records a request that makes `change`, until it is answered.
    pub(crate) fn request(&self, change: &Change) {
        self.expect(change, REQUEST_LIFETIME);
    }

    /// Records the requests of earlier processes of the run that have had no response.
    pub(crate) fn inherit(&self, changes: &[AnnouncedChange]) {
        for announced in changes {
            self.expect(&announced.change, REQUEST_LIFETIME.saturating_sub(now().since(announced.at)));
            match announced.result {
                Some((_, true, _)) => self.confirm(&announced.change),
                _ if announced.is_unanswered => {}
                _ => self.answer(&announced.change),
            }
        }
    }

    fn expect(&self, change: &Change, lifetime: Duration) {
        if needs_undo(change) {
            let request = Unanswered { change: change.clone(), expires: Instant::now() + lifetime };
            self.unanswered.lock().push(request);
        }
    }

    /// Records the response to the latest request for `change`.
    pub(crate) fn answer(&self, change: &Change) {
        let mut unanswered = self.unanswered.lock();
        if let Some(latest) = unanswered.iter().rposition(|request| request.change == *change) {
            unanswered.remove(latest);
        }
    }

    /// Records that `change` has taken effect.
    ///
    /// The object now has a new version, so the other requests for it fail their precondition. A pod's
    /// creation has none.
    pub(crate) fn confirm(&self, change: &Change) {
        match change {
            Change::Borrow(pod) if pod.is_host_pod() => self.answer(change),
            _ => self.unanswered.lock().retain(|request| request.change != *change),
        }
    }

    /// Returns the changes that a request without a response can still make.
    pub(crate) fn outstanding(&self) -> Vec<Change> {
        let mut changes = Vec::new();
        for request in self.unanswered.lock().iter() {
            if request.can_take_effect() && !changes.contains(&request.change) {
                changes.push(request.change.clone());
            }
        }
        changes
    }

    /// Returns whether a request without a response can still make `change`.
    pub(crate) fn may_take_effect(&self, change: &TemporaryChange) -> bool {
        self.outstanding().contains(&Change::Borrow(change.clone()))
    }

    /// Returns the pods that a request without a response may have created, each with whether it still can.
    pub(crate) fn unanswered_pods(&self) -> Vec<(TemporaryChange, bool)> {
        let pod = |request: &Unanswered| match &request.change {
            Change::Borrow(pod) if pod.is_host_pod() => Some((pod.clone(), request.can_take_effect())),
            _ => None,
        };
        self.unanswered.lock().iter().filter_map(pod).collect()
    }
}
