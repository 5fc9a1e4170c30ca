//! Finds the Jobs that have failed because the maintenance stopped one of their pods.

use super::AppRecord;
use super::tracker::workload_of;
use crate::base::ids::{NodeName, Text};
use crate::cluster::apps::Application;
use crate::cluster::job::CronRun;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedJob {
    pub app: Application,
    pub node: NodeName,
    /// The reason in the Job's condition.
    pub why: Text,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cron_run: Option<CronRun>,
    /// Whether its CronJob has started another run since.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_later_run: bool,
}

impl_display!(
    FailedJob,
    |it| "{} has failed (maintenance of {}): {}{}",
    it.app,
    it.node,
    it.why,
    if it.has_later_run { "; a later run has started" } else { "" }
);

/// The Jobs that have lost a pod to the maintenance and have not started another, by UID.
#[derive(Debug, Clone, Default)]
pub(super) struct StoppedJobs(BTreeMap<Text, (Application, NodeName)>);

impl StoppedJobs {
    pub fn add(&mut self, pod: &PodRow, node: NodeName) {
        if let (Some(owner), Some(app)) = (&pod.owner, workload_of(pod)) {
            self.0.insert(owner.uid.clone(), (app, node));
        }
    }

    /// A Job that retries has survived the loss.
    pub fn note_new_pod(&mut self, pod: &PodRow) {
        if let Some(owner) = pod.owner.as_ref().filter(|_| pod.is_active()) {
            self.0.remove(&owner.uid);
        }
    }

    pub fn record_failures(&mut self, cluster: &ClusterState, record: &mut AppRecord) {
        self.0.retain(|uid, (app, node)| {
            let Some(job) = cluster.jobs.get(uid) else { return false };
            let Some(why) = job.failure.clone() else { return true };
            if record.failed_jobs.iter().all(|known| known.app != *app) {
                record.failed_jobs.push(FailedJob {
                    app: app.clone(),
                    node: node.clone(),
                    why,
                    cron_run: job.cron_run.clone(),
                    has_later_run: false,
                });
            }
            false
        });

        for failed in record.failed_jobs.iter_mut().filter(|job| !job.has_later_run) {
            let Some(run) = &failed.cron_run else { continue };
            let mut runs = cluster.jobs.values().filter_map(|job| job.cron_run.as_ref());
            failed.has_later_run = runs.any(|other| other.follows(run));
        }
    }
}
