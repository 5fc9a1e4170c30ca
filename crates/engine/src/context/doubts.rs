//! What a run may have left in the cluster although its journal does not say so. A roll shares this with its node runs.

use parking_lot::Mutex;
use pitstop_domain::{NodeName, TemporaryChange};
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
    /// The requests to create a host pod that have no response, and when each was sent.
    unanswered: Mutex<Vec<(TemporaryChange, Instant)>>,
    /// The same for the requests that change a PDB, a scale or an autoscaler.
    unanswered_settings: Mutex<Vec<(TemporaryChange, Instant)>>,
}

impl Doubts {
    /// Records a request that makes `change`, until it is answered.
    pub(crate) fn request_setting(&self, change: &TemporaryChange) {
        self.unanswered_settings.lock().push((change.clone(), Instant::now()));
    }

    /// Records the response to the latest request for `change`.
    pub(crate) fn answer_setting(&self, change: &TemporaryChange) {
        let mut unanswered = self.unanswered_settings.lock();
        if let Some(latest) = unanswered.iter().rposition(|(requested, _)| requested == change) {
            unanswered.remove(latest);
        }
    }

    /// Returns whether a request without a response can still make `change`.
    pub(crate) fn may_take_effect(&self, change: &TemporaryChange) -> bool {
        let unanswered = self.unanswered_settings.lock();
        unanswered.iter().any(|(requested, sent)| requested == change && sent.elapsed() < REQUEST_LIFETIME)
    }

    /// Records a request to create `pod`. No precondition can keep it from taking effect after the pod's deletion.
    pub(crate) fn request_pod(&self, pod: TemporaryChange) {
        self.unanswered.lock().push((pod, Instant::now()));
    }

    /// Records the response to the latest request for `pod`.
    pub(crate) fn answer_pod(&self, pod: &TemporaryChange) {
        let mut unanswered = self.unanswered.lock();
        if let Some(latest) = unanswered.iter().rposition(|(requested, _)| requested == pod) {
            unanswered.remove(latest);
        }
    }

    /// Returns the pods that a request without a response may have created, each with whether it still can.
    pub(crate) fn unanswered_pods(&self) -> Vec<(TemporaryChange, bool)> {
        let unanswered = self.unanswered.lock();
        unanswered.iter().map(|(pod, sent)| (pod.clone(), sent.elapsed() < REQUEST_LIFETIME)).collect()
    }
}
