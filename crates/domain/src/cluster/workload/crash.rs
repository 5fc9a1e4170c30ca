//! Recognizes a pod that crashes, also in the moments in which it has no waiting reason, or is even Ready.

use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// After a run of this length, the kubelet resets a container's back-off.
pub const STABLE_RUN: Duration = Duration::from_mins(10);
/// A longer run may have ended with a reboot, and its successor would take too long to prove itself.
pub const BRIEF_RUN: Duration = Duration::from_mins(1);
/// The longest that the kubelet waits before a restart.
const MAX_BACK_OFF: Duration = Duration::from_mins(5);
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
    pub(super) fn is_crashing(&self, now: Stamp) -> bool {
        let Some(crash) = &self.crash else { return false };
        crash.restarted.is_none() || crash.ran < BRIEF_RUN && crash.may_repeat(now)
    }

    /// Returns whether a container has restarted several times, and its last run was short.
    pub fn has_crashed_repeatedly(&self) -> bool {
        self.crash.as_ref().is_some_and(|crash| crash.restarts >= LOOP_RESTARTS && crash.ran < STABLE_RUN)
    }

    /// Returns whether the pod has not served for longer than `span`.
    pub fn has_failed_for(&self, span: Duration, now: Stamp) -> bool {
        if self.is_serving(now) || self.created.is_none_or(|created| now.since(created) <= span) {
            return false;
        }

        match &self.crash {
            // Each restart renews the pod's times, so only the number of restarts shows the age of a loop.
            Some(crash) if self.has_crashed_repeatedly() => {
                (crash.ran + MAX_BACK_OFF) * crash.restarts > span
            }
            Some(_) | None => super::apps::unready_since(self).is_some_and(|since| now.since(since) > span),
        }
    }

    /// Returns whether a container has exited or restarted, but not yet as in a crash loop.
    pub fn has_restarted_briefly(&self) -> bool {
        (self.restarts > 0 || self.crash.is_some()) && !self.has_crashed_repeatedly()
    }

    /// Returns whether a container has crashed several times, and is likely to do so again.
    pub(super) fn keeps_crashing(&self, now: Stamp) -> bool {
        match &self.crash {
            Some(crash) => self.has_crashed_repeatedly() && crash.may_repeat(now),
            None => {
                self.restarts >= LOOP_RESTARTS
                    && self.waiting.as_deref().is_some_and(|reason| reason.starts_with("CrashLoopBackOff"))
            }
        }
    }
}
