//! Support for runs that a Kubernetes Job drives. The *runner* is the pod of that Job in which pitstop runs.

mod journal_copy;
mod own_node;
pub mod scheduled;

pub(crate) use journal_copy::store_intent;
pub use own_node::has_vacated;
pub(crate) use own_node::{depart, order_own_node_last, plan_departure};

use pitstop_domain::{NodeName, RunView, StepKind};
use std::path::PathBuf;

/// Identifies the pod in which this process runs, and its Job.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RunnerIdentity {
    pub pod: String,
    pub namespace: String,
    /// The node that the pod runs on.
    pub node: NodeName,
    /// The name of the Job.
    pub job: String,
    /// Distinguishes the Job from an earlier one with the same name.
    pub job_uid: String,
    /// Whether a CronJob created the Job, as opposed to `--detach`.
    pub is_scheduled: bool,
    /// Who started a detached run.
    pub requested_by: Option<String>,
    /// A directory on a persistent volume, which outlives the pod.
    pub snapshot_volume: Option<PathBuf>,
}

impl RunnerIdentity {
    /// Returns the name under which every pod of the Job holds the lock and cordons nodes.
    pub fn holder(&self) -> String {
        format!("job/{}/{}", self.namespace, self.job)
    }
}

/// Returns whether the run of a node has started a patch, an upgrade or a reboot, so that only completing it returns the node
/// to service.
pub(crate) fn is_committed(view: &RunView) -> bool {
    view.steps
        .iter()
        .any(|step| step.request_sent || step.step.kind == StepKind::Kubeadm && step.attempts > 0)
}
