//! Finds the Jobs that have failed because the maintenance stopped one of their pods.

use super::AppRecord;
use super::tracker::workload_of;
use crate::base::ids::{NodeName, Text};
use crate::cluster::apps::Application;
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
}

impl_display!(FailedJob, |it| "{} has failed (maintenance of {}): {}", it.app, it.node, it.why);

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
                record.failed_jobs.push(FailedJob { app: app.clone(), node: node.clone(), why });
            }
            false
        });
    }
}
