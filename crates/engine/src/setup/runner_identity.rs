//! Identifies the *runner*: the pod of a Kubernetes Job in which pitstop drives a run.

use pitstop_domain::{Attendance, NodeName};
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
    pub fn attendance(&self) -> Attendance {
        Attendance::Job { is_scheduled: self.is_scheduled }
    }

    /// Returns the name under which every pod of the Job holds the lock and cordons nodes.
    pub fn holder(&self) -> String {
        format!("job/{}/{}", self.namespace, self.job)
    }
}
