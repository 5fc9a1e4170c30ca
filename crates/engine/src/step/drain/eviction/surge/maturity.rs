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

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::cluster::pod::sample;

    const REQUIRED: Duration = Duration::from_secs(30);
    const NOW: Stamp = Stamp(100_000);

    fn ready_for(name: &str, seconds: i64) -> PodRow {
        PodRow { ready_changed: Some(Stamp(NOW.0 - seconds * 1000)), ..sample("shop", name) }
    }

    #[tokio::test(start_paused = true)]
    async fn each_pod_of_the_first_observation_is_dated_by_its_status() {
        for (other, is_young) in
            [(ready_for("b", 30), false), (ready_for("b", 29), true), (sample("shop", "b"), true)]
        {
            let mut maturity = Maturity::default();
            maturity.observe(&[&ready_for("a", 60), &other], NOW);
            assert_eq!(maturity.has_young_pod(REQUIRED), is_young, "{:?}", other.ready_changed);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn any_interruption_starts_the_wait_again() {
        let old = ready_for("a", 60);
        let cases = [
            ("restart", vec![&old], PodRow { restarts: 1, ..old.clone() }),
            ("unobserved loss of readiness", vec![&old], ready_for("a", 50)),
            ("observed loss of readiness", vec![], old.clone()),
            ("new pod whose node's clock is behind", vec![&old], ready_for("b", 60)),
        ];
        for (name, between, last) in cases {
            let mut maturity = Maturity::default();
            maturity.observe(&[&old], NOW);
            maturity.observe(&between, NOW);
            assert!(!maturity.has_young_pod(REQUIRED));

            for (seconds, is_young) in [(29, true), (1, false)] {
                maturity.observe(&[&last], NOW);
                tokio::time::sleep(Duration::from_secs(seconds)).await;
                assert_eq!(maturity.has_young_pod(REQUIRED), is_young, "{name}");
            }
        }
    }
}
