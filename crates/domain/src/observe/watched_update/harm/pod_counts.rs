//! Counts the cluster's pods by state, to compare them before and after a rolling update.

use crate::base::ids::NodeName;
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::state::ClusterState;
use crate::observe::watched_update::UpdateStage;
use crate::observe::watched_update::nodes::trackers::Trackers;
use serde::{Deserialize, Serialize};
use std::time::Duration;

const MAX_LISTED_PODS: usize = 5;
const MAX_UNREADY_PODS: usize = 3;

/// The pod counts at the start of the update and now.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodCensus {
    pub before: Option<PodCounts>,
    #[serde(rename = "pods")]
    pub current: Option<PodCounts>,
    /// Unready system-critical pods on nodes that are not being updated.
    #[serde(default, rename = "unwell", skip_serializing_if = "Vec::is_empty")]
    pub unready_critical: Vec<String>,
    #[serde(rename = "tallied")]
    counted_at: Option<Stamp>,
}

impl PodCensus {
    pub(crate) fn is_due(&self, now: Stamp, interval: Duration) -> bool {
        self.counted_at.is_none_or(|at| now.since(at) >= interval)
    }

    pub(crate) fn count(
        &mut self,
        now: Stamp,
        cluster: &ClusterState,
        tracks: &Trackers,
        stage: UpdateStage,
    ) {
        self.counted_at = Some(now);
        self.current = Some(PodCounts::from_pods(cluster.pods().rows()));
        self.unready_critical = unready_critical_pods(tracks, cluster);
        if self.before.is_none() && stage != UpdateStage::Idle {
            self.before.clone_from(&self.current);
        }
    }

    pub(crate) fn has_more_pending(&self) -> bool {
        self.before
            .as_ref()
            .zip(self.current.as_ref())
            .is_some_and(|(before, now)| now.pending > before.pending)
    }
}

/// Describes the unready system-critical pods that may delay the update. kops, for example, starts no
/// further node while one is unready.
fn unready_critical_pods(tracks: &Trackers, cluster: &ClusterState) -> Vec<String> {
    let is_updating = |node: &NodeName| tracks.get(node).is_some_and(|track| track.phase.is_unfinished());
    let critical = cluster.pods().unready().filter(|pod| pod.priority_class.starts_with("system-"));
    let unexpected = critical.filter(|pod| !pod.node.as_ref().is_some_and(is_updating));
    let describe = |pod: &PodRow| format!("{} ({})", pod.key, pod.waiting.as_deref().unwrap_or("not Ready"));
    unexpected.take(MAX_UNREADY_PODS).map(describe).collect()
}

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
                PodPhase::Running if pod.has_ready_condition => &mut counts.running,
                PodPhase::Running => &mut counts.not_ready,
                PodPhase::Pending => &mut counts.pending,
                PodPhase::Failed => &mut counts.failed,
                PodPhase::Unknown => &mut counts.unknown,
                PodPhase::Succeeded => continue,
            };
            *state += 1;

            let is_waiting = pod.waiting.is_some() && !pod.has_ready_condition;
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
