//! Counts the cluster's pods by state, to compare them before and after a rolling update.

use crate::base::table::Table;
use crate::cluster::pod::{PodPhase, PodRow};
use serde::{Deserialize, Serialize};

const MAX_LISTED_PODS: usize = 5;

/// The number of pods in each state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodCounts {
    pub running: u64,
    pub not_ready: u64,
    /// Pods that are not scheduled or not started.
    pub pending: u64,
    pub failed: u64,
    pub unknown: u64,
    /// Terminating pods, which are not counted in any other state.
    pub leaving: u64,
    pub restarts: u64,
    /// The first few pods that failed or have a waiting reason such as `CrashLoopBackOff`, each with its
    /// reason.
    pub troubled: Vec<String>,
}

impl PodCounts {
    /// Counts `pods` by state.
    pub fn from_pods(pods: &Table<PodRow>) -> Self {
        let mut counts = Self::default();
        for pod in pods.values() {
            counts.restarts += u64::from(pod.restarts);
            if pod.deleting.is_some() {
                counts.leaving += 1;
                continue;
            }

            let state = match pod.phase {
                PodPhase::Running if pod.ready => &mut counts.running,
                PodPhase::Running => &mut counts.not_ready,
                PodPhase::Pending => &mut counts.pending,
                PodPhase::Failed => &mut counts.failed,
                PodPhase::Unknown => &mut counts.unknown,
                PodPhase::Succeeded => continue,
            };
            *state += 1;

            let is_waiting = pod.waiting.is_some() && !pod.ready;
            if counts.troubled.len() < MAX_LISTED_PODS
                && (is_waiting || matches!(pod.phase, PodPhase::Failed))
            {
                let reason = pod.waiting.as_deref().unwrap_or("failed");
                counts.troubled.push(format!("{} ({reason})", pod.key));
            }
        }
        counts
    }

    /// Formats the changes, such as `Running 40 → 38, Pending 0 → 2, restarts 3 → 5`. These three counts
    /// always appear; the others only if they differ.
    pub fn describe_changes(&self, now: &Self) -> String {
        let all = [
            ("Running", self.running, now.running, true),
            ("not Ready", self.not_ready, now.not_ready, false),
            ("Pending", self.pending, now.pending, true),
            ("failed", self.failed, now.failed, false),
            ("unknown", self.unknown, now.unknown, false),
            ("terminating", self.leaving, now.leaving, false),
            ("restarts", self.restarts, now.restarts, true),
        ];

        let shown = all.iter().filter(|(_, before, after, always)| *always || before != after);
        let parts = shown.map(|(label, before, after, _)| {
            if before == after { format!("{label} {after}") } else { format!("{label} {before} → {after}") }
        });
        parts.collect::<Vec<_>>().join(", ")
    }
}
