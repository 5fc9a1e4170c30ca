//! Counts the cluster's pods by state, to compare them before and after a rolling update.

use crate::pod::{PodPhase, PodRow};
use crate::table::Table;
use serde::{Deserialize, Serialize};

const NAMED: usize = 5;

/// The number of pods in each state.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodTally {
    pub running: u64,
    pub not_ready: u64,
    /// Pods that are not scheduled or not started.
    pub pending: u64,
    pub failed: u64,
    pub unknown: u64,
    /// Terminating pods, which are not counted in any other state.
    pub leaving: u64,
    pub restarts: u64,
    /// The first few pods that failed or have a waiting reason such as `CrashLoopBackOff`, each with its reason.
    pub troubled: Vec<String>,
}

impl PodTally {
    /// Counts `pods` by state.
    pub fn of(pods: &Table<PodRow>) -> Self {
        let mut tally = Self::default();
        for pod in pods.values() {
            tally.restarts += u64::from(pod.restarts);
            if pod.deleting.is_some() {
                tally.leaving += 1;
                continue;
            }
            let state = match pod.phase {
                PodPhase::Running if pod.ready => &mut tally.running,
                PodPhase::Running => &mut tally.not_ready,
                PodPhase::Pending => &mut tally.pending,
                PodPhase::Failed => &mut tally.failed,
                PodPhase::Unknown => &mut tally.unknown,
                PodPhase::Succeeded => continue,
            };
            *state += 1;
            let is_waiting = pod.waiting.is_some() && !pod.ready;
            if tally.troubled.len() < NAMED && (is_waiting || matches!(pod.phase, PodPhase::Failed)) {
                let why = pod.waiting.as_deref().unwrap_or("failed");
                tally.troubled.push(format!("{} ({why})", pod.key));
            }
        }
        tally
    }

    /// Formats the changes, such as `Running 40 → 38, Pending 0 → 2, restarts 3 → 5`. These three counts always appear;
    /// the others only if they differ.
    pub fn words(&self, now: &Self) -> String {
        let all = [
            ("Running", self.running, now.running, true),
            ("not Ready", self.not_ready, now.not_ready, false),
            ("Pending", self.pending, now.pending, true),
            ("failed", self.failed, now.failed, false),
            ("unknown", self.unknown, now.unknown, false),
            ("leaving", self.leaving, now.leaving, false),
            ("restarts", self.restarts, now.restarts, true),
        ];
        let shown = all.iter().filter(|(_, before, after, always)| *always || before != after);
        let words = shown.map(|(word, before, after, _)| {
            if before == after { format!("{word} {after}") } else { format!("{word} {before} → {after}") }
        });
        words.collect::<Vec<_>>().join(", ")
    }
}
