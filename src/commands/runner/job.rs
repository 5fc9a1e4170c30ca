//! Reads what the Job passes to its runner in environment variables.

use crate::domain::{Failure, FailureKind, RunId};
use crate::engine::RunnerIdentity;
use crate::engine::session::job::Resumption;

/// The Job that a runner belongs to.
#[derive(Debug, Clone)]
pub struct Job {
    pub identity: RunnerIdentity,
    /// The ID that `--detach` chose for the run. `None` in a scheduled Job.
    pub run: Option<RunId>,
    /// What the user confirmed, as JSON.
    pub confirmed: Option<String>,
    /// Set if `runs resume --detach` created the Job.
    pub resumption: Option<Resumption>,
}

impl Job {
    /// Reads the variables through `lookup`. An empty value counts as unset.
    pub fn from_variables(lookup: &dyn Fn(&str) -> Option<String>) -> Result<Self, Failure> {
        let optional = |name: &str| lookup(name).filter(|value| !value.is_empty());
        let required = |name: &str| required_variable(lookup, name);
        let resumption = optional("PITSTOP_RESUME").map(|text| serde_json::from_str(&text)).transpose();
        let resumption = resumption.map_err(|error| {
            Failure::new(FailureKind::Denied, format!("PITSTOP_RESUME is invalid: {error}"))
                .with_hint("resume the run with the version that the chart has")
        })?;

        Ok(Self {
            identity: RunnerIdentity {
                pod: required("PITSTOP_POD_NAME")?,
                namespace: required("PITSTOP_POD_NAMESPACE")?,
                node: required("PITSTOP_NODE_NAME")?.as_str().into(),
                job: required("PITSTOP_JOB_NAME")?,
                job_uid: required("PITSTOP_JOB_UID")?,
                is_scheduled: optional("PITSTOP_RUN_ID").is_none(),
                requested_by: optional("PITSTOP_REQUESTED_BY"),
                snapshot_volume: optional("PITSTOP_SNAPSHOT_VOLUME").map(Into::into),
            },
            run: optional("PITSTOP_RUN_ID").map(RunId),
            confirmed: optional("PITSTOP_CONFIRMED"),
            resumption,
        })
    }

    /// Returns whether a CronJob created this Job, as opposed to `--detach`.
    pub fn is_scheduled(&self) -> bool {
        self.identity.is_scheduled
    }
}

/// Reads a variable that the chart sets in every pod.
fn required_variable(lookup: &dyn Fn(&str) -> Option<String>, name: &str) -> Result<String, Failure> {
    lookup(name).filter(|value| !value.is_empty()).ok_or_else(|| {
        Failure::new(FailureKind::Local, format!("{name} is not set; this command works only inside a Job"))
            .with_hint("install the chart, then start a run with --detach")
    })
}
