//! Follows how long a workload's new pods have been Ready, which its `minReadySeconds` requires.

use pitstop_domain::{PodRow, Stamp, Text};
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::time::Instant;

/// A period in which a pod has been Ready without a restart.
#[derive(Debug, Clone, Copy)]
struct Streak {
    restarts: u32,
    ready_changed: Option<Stamp>,
    seen: Instant,
    /// How long it had lasted when it was seen.
    age: Duration,
}

#[derive(Debug, Default)]
pub(super) struct Maturity {
    /// By the name of the pod. `None` until the first observation.
    streaks: Option<BTreeMap<Text, Streak>>,
}

impl Maturity {
    /// Records the `ready` pods. Only those of the first call are dated by their status, because that depends on
    /// the clock of their node.
    pub(super) fn observe(&mut self, ready: &[&PodRow], now: Stamp) {
        let streak_of = |pod: &PodRow| {
            let (restarts, ready_changed) = (pod.restarts, pod.ready_changed);
            let new = Streak { restarts, ready_changed, seen: Instant::now(), age: Duration::ZERO };
            let Some(streaks) = &self.streaks else {
                return Streak { age: ready_changed.map_or(Duration::ZERO, |at| now.since(at)), ..new };
            };
            match streaks.get(&pod.key.name) {
                Some(known) if known.restarts == restarts && known.ready_changed == ready_changed => *known,
                _ => new,
            }
        };
        self.streaks = Some(ready.iter().map(|pod| (pod.key.name.clone(), streak_of(pod))).collect());
    }

    /// Returns whether a Ready pod has not been so for `required` yet.
    pub(super) fn has_young_pod(&self, required: Duration) -> bool {
        self.streaks
            .iter()
            .flat_map(BTreeMap::values)
            .any(|streak| streak.age + streak.seen.elapsed() < required)
    }
}
