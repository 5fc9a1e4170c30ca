//! Recognizes a pod that crashes, also in the moments in which it has no waiting reason, or is even Ready.

use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// After a run of this length, the kubelet resets a container's back-off.
pub const STABLE_RUN: Duration = Duration::from_mins(10);
/// A longer run may have ended with a reboot, and its successor would take too long to prove itself.
const BRIEF_RUN: Duration = Duration::from_mins(1);
const LOOP_RESTARTS: u32 = 3;
/// The runs of a container that crashes differ in length.
const MARGIN: Duration = Duration::from_secs(10);

/// The last exit of a container that should have kept running.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Crash {
    /// How long the container had run.
    #[serde(rename = "ran_seconds", with = "crate::base::time::seconds")]
    pub ran: Duration,
    /// When it started again, or `None` while it is down.
    pub restarted: Option<Stamp>,
    pub restarts: u32,
}

impl Crash {
    /// Returns whether the container is down, or has not clearly outlasted its previous run.
    fn may_repeat(&self, now: Stamp) -> bool {
        self.restarted.is_none_or(|at| now.since(at) < self.ran.saturating_add(self.ran / 2 + MARGIN))
    }
}

impl PodRow {
    /// Returns whether a container has exited and is down, or has only just restarted after a brief run.
    pub fn is_crashing(&self, now: Stamp) -> bool {
        let Some(crash) = &self.crash else { return false };
        crash.restarted.is_none() || crash.ran < BRIEF_RUN && crash.may_repeat(now)
    }

    /// Returns whether a container has restarted several times, and its last run was short.
    pub fn has_crashed_repeatedly(&self) -> bool {
        self.crash.as_ref().is_some_and(|crash| crash.restarts >= LOOP_RESTARTS && crash.ran < STABLE_RUN)
    }

    /// Returns whether the pod is likely to crash without any help. A baseline must not count it as healthy.
    pub fn is_in_crash_loop(&self, now: Stamp) -> bool {
        let may_repeat = self.crash.as_ref().is_some_and(|crash| crash.may_repeat(now));
        self.is_crashing(now) || self.has_crashed_repeatedly() && may_repeat
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::pod::sample;

    #[test]
    fn restarted_container_is_suspect_until_it_outlasts_its_previous_run() {
        // The previous run, the restarts, the current run, and whether the pod is crashing and in a loop.
        let cases = [
            (4, 1, Some(15), (true, true)),
            (4, 1, Some(16), (false, false)),
            (4, 50, Some(16), (false, false)),
            (86_400, 1, None, (true, true)),
            (86_400, 50, Some(1), (false, false)),
            (180, 2, Some(1), (false, false)),
            (180, 3, Some(279), (false, true)),
            (180, 3, Some(280), (false, false)),
        ];
        let now = Stamp(1_000_000);
        for (ran, restarts, running, expected) in cases {
            let restarted = running.map(|seconds: i64| Stamp(now.0 - seconds * 1000));
            let crash = Crash { ran: Duration::from_secs(ran), restarted, restarts };
            let pod = PodRow { crash: Some(Box::new(crash)), ..sample("shop", "web") };
            assert_eq!((pod.is_crashing(now), pod.is_in_crash_loop(now)), expected, "{crash:?}");
        }
    }
}
