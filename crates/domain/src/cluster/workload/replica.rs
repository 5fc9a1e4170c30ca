//! Classifies a pod as a replica of its application. Forecasts, drains, surges, remedies, recovery and `watch` share
//! this rule. Only the arithmetic of PDBs uses the pod's own readiness, as Kubernetes does.

use super::outlook::{Fault, has_lost_readiness};
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Replica {
    Serving,
    /// It is Ready, but has only just restarted after a crash.
    Restarted,
    /// It keeps crashing, whether or not it is Ready at this moment.
    Flapping,
    /// It is not Ready yet, and nothing shows that it will not be.
    Starting,
    Unschedulable,
    /// It has an error, or has lost its readiness.
    Stuck,
    /// It is terminating or has finished.
    Leaving,
}

impl Replica {
    pub fn of(pod: &PodRow, now: Stamp) -> Self {
        if !pod.is_active() {
            Self::Leaving
        } else if pod.keeps_crashing(now) {
            Self::Flapping
        } else if pod.has_ready_condition {
            if pod.is_crashing(now) { Self::Restarted } else { Self::Serving }
        } else if pod.unschedulable_reason().is_some() {
            Self::Unschedulable
        } else if Fault::of(pod, None, now).is_some() || has_lost_readiness(pod) {
            Self::Stuck
        } else {
            Self::Starting
        }
    }

    /// Returns whether its application can rely on it while another replica leaves.
    pub fn is_spare(self) -> bool {
        matches!(self, Self::Serving | Self::Restarted)
    }
}

impl PodRow {
    /// Returns whether the pod is Ready, and has no recent crash that it could repeat. Only such a pod counts toward
    /// a baseline or a recovery.
    pub fn is_serving(&self, now: Stamp) -> bool {
        self.has_ready_condition && Replica::of(self, now) == Replica::Serving
    }

    /// Returns whether a container is down after a crash, or may be about to crash again.
    pub fn is_unstable(&self, now: Stamp) -> bool {
        self.is_crashing(now) || self.keeps_crashing(now)
    }

    /// Returns whether the pod is Ready, and can be expected to stay so.
    pub fn is_spare(&self, now: Stamp) -> bool {
        self.has_ready_condition && Replica::of(self, now).is_spare()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample;
    use crate::cluster::workload::crash::Crash;
    use std::time::Duration;

    const NOW: Stamp = Stamp(10_000_000);

    fn ago(seconds: i64) -> Stamp {
        Stamp(NOW.0 - seconds * 1000)
    }

    #[test]
    fn only_repeated_crashes_make_a_ready_pod_no_spare() {
        // The previous run, the restarts and the current run.
        let cases = [
            (4, 9, 2, Replica::Flapping),
            (180, 3, 279, Replica::Flapping),
            (180, 3, 280, Replica::Serving),
            (4, 1, 2, Replica::Restarted),
            (4, 2, 2, Replica::Restarted),
            (4, 9, 16, Replica::Serving),
            (86_400, 9, 1, Replica::Serving),
        ];
        for (ran, restarts, running, expected) in cases {
            let crash = Crash { ran: Duration::from_secs(ran), restarted: Some(ago(running)), restarts };
            let pod = PodRow { restarts, crash: Some(Box::new(crash)), ..sample("shop", "web") };
            assert_eq!(Replica::of(&pod, NOW), expected, "{crash:?}");
            assert_eq!(pod.is_spare(NOW), expected != Replica::Flapping, "{crash:?}");
        }
        assert!(PodRow { restarts: 9, ..sample("shop", "web") }.is_spare(NOW), "nine reboots");
    }

    #[test]
    fn pod_that_has_lost_its_readiness_is_not_starting() {
        // Since when it has not been Ready, and its restarts. Its container started 100s ago.
        for (unready, restarts, expected) in [
            (105, 0, Replica::Starting),
            (20, 0, Replica::Stuck),
            (130, 1, Replica::Starting),
            (20, 1, Replica::Stuck),
        ] {
            let (started, ready_changed) = (Some(ago(100)), Some(ago(unready)));
            let pod = PodRow {
                has_ready_condition: false,
                restarts,
                started,
                ready_changed,
                ..sample("shop", "web")
            };
            assert_eq!(Replica::of(&pod, NOW), expected, "{unready}s, {restarts} restarts");
        }
    }
}
