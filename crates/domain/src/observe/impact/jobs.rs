//! Finds the Jobs that have failed or cannot continue because the maintenance stopped one of their pods.

use super::tracker::workload_of;
use super::{AppRecord, Prospect, reason};
use crate::base::ids::{NodeName, Text};
use crate::base::time::Stamp;
use crate::cluster::feed::TableKind;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::state::ClusterState;
use crate::cluster::workload::apps::Application;
use crate::cluster::workload::job::CronRun;
use crate::health::closing::{Fault, Link};
use serde::{Deserialize, Serialize};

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

/// A Job that has lost running pods to the maintenance. It is followed until as many others have run.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoppedJob {
    app: Application,
    uid: Text,
    node: NodeName,
    pods: usize,
}

impl StoppedJob {
    fn owns(&self, pod: &PodRow) -> bool {
        pod.owner.as_ref().is_some_and(|owner| owner.uid == self.uid)
    }

    /// Returns when the oldest of its Pending pods was created, and the fault if that pod does not start.
    pub fn unstarted(&self, cluster: &ClusterState, now: Stamp) -> Option<(Stamp, Fault)> {
        let pods = cluster.pods().in_namespace(&self.app.namespace);
        let pending = pods.filter(|pod| self.owns(pod) && pod.is_active() && pod.phase == PodPhase::Pending);
        let pod = pending.min_by_key(|pod| pod.created)?;

        let (prospect, why) = reason::explain(pod, Some(cluster), None, now);
        let link = if prospect == Prospect::Starting { Link::Unexplained } else { Link::Update };
        let text = format!("{} has not restarted its pod from {} ({why})", self.app, self.node);
        let next = crate::cmd!("kubectl -n {} describe pod {}", pod.key.namespace, pod.key.name);
        Some((pod.created.unwrap_or(now), Fault::of_app(&self.app, link, text, Some(next))))
    }
}

impl AppRecord {
    pub(super) fn note_stopped_job(&mut self, pod: &PodRow, node: NodeName) {
        if let Some(job) = self.stopped_jobs.iter_mut().find(|job| job.owns(pod)) {
            job.pods += 1;
        } else if let (Some(owner), Some(app)) = (&pod.owner, workload_of(pod)) {
            self.stopped_jobs.push(StoppedJob { app, uid: owner.uid.clone(), node, pods: 1 });
        }
    }

    /// Follows the stopped Jobs. `started` are the pods that have left the phase Pending since the last call.
    pub(super) fn follow_jobs(&mut self, started: &[&PodRow], cluster: &ClusterState) {
        self.stopped_jobs.retain_mut(|stopped| {
            stopped.pods =
                stopped.pods.saturating_sub(started.iter().filter(|pod| stopped.owns(pod)).count());
            if stopped.pods == 0 {
                return false;
            }

            let Some(job) = cluster.jobs.get(&stopped.uid) else {
                return !cluster.is_available(TableKind::Jobs);
            };
            let Some(why) = job.failure.clone() else { return true };
            if self.failed_jobs.iter().all(|known| known.app != stopped.app) {
                self.failed_jobs.push(FailedJob {
                    app: stopped.app.clone(),
                    node: stopped.node.clone(),
                    why,
                    cron_run: job.cron_run.clone(),
                    has_later_run: false,
                });
            }
            false
        });

        for failed in self.failed_jobs.iter_mut().filter(|job| !job.has_later_run) {
            let Some(run) = &failed.cron_run else { continue };
            let mut runs = cluster.jobs.values().filter_map(|job| job.cron_run.as_ref());
            failed.has_later_run = runs.any(|other| other.follows(run));
        }
    }
}
