//! The health of a workload.

use super::{Health, Trend};
use crate::cluster::workload::apps::{AppPods, Application, required_ready};
use serde::{Deserialize, Serialize};

/// A reboot restarts a container once, so only this many further restarts are a fault.
const UNSTABLE_RESTARTS: u32 = 2;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct WorkloadHealth {
    pub ready: usize,
    /// `None` if the workload has no size, or that was not read.
    pub desired: Option<usize>,
    /// The highest restart count among its pods, or `None` if that was not read. A sum would fall whenever a
    /// pod is replaced.
    pub restarts: Option<u32>,
    /// Whether it runs one pod on each node, as a DaemonSet does.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_per_node: bool,
}

impl WorkloadHealth {
    pub fn of(app: &Application, pods: &AppPods<'_>, desired: Option<usize>) -> Self {
        let restarts = pods.most_restarts();
        Self { ready: pods.ready.len(), desired, restarts, is_per_node: app.kind == "DaemonSet" }
    }

    /// Returns the health of a workload of which only the Ready pods were counted.
    pub fn with_ready(ready: usize) -> Self {
        Self { ready, ..Self::default() }
    }

    /// Returns how many Ready pods the workload needs to be no worse than `before`.
    pub fn required_ready(&self, before: &Self) -> usize {
        match (before.desired, self.desired) {
            // Each added node needs a pod too, whereas a Deployment that grows has lost nothing. One that
            // worked on no node is not expected to work on another.
            (Some(earlier), Some(desired)) if self.is_per_node && before.ready > 0 => {
                desired.saturating_sub(earlier.saturating_sub(before.ready))
            }
            (_, desired) => required_ready(before.ready, desired),
        }
    }

    /// Returns whether it has fewer Ready pods than it is known to want.
    pub fn is_under_replicated(&self) -> bool {
        self.desired.is_some_and(|desired| self.ready < desired)
    }

    fn describe_pods(&self, required: usize) -> String {
        format!("has {}/{} pods Ready", self.ready, self.desired.unwrap_or(required))
    }
}

impl Health for WorkloadHealth {
    fn trend_since(&self, before: &Self) -> Trend {
        let required = self.required_ready(before);
        if self.ready < required {
            return Trend::Worse(self.describe_pods(required));
        }

        if let (Some(earlier), Some(restarts)) = (before.restarts, self.restarts)
            && earlier < UNSTABLE_RESTARTS
            && restarts >= earlier + UNSTABLE_RESTARTS
        {
            return Trend::Unstable(format!("has a pod that has restarted {restarts} times"));
        }

        let was_short = before.is_under_replicated() && self.is_under_replicated();
        Trend::NoWorse { earlier_fault: was_short.then(|| self.describe_pods(required)) }
    }
}
