//! Notices a run that has lost its runner. The watchdog is a pod of its own, which a second CronJob starts
//! every few minutes.
//!
//! It never continues a run, because only a pod of the run's Job has the arguments against which a journal is
//! verified. It makes that Job start a successor instead, and returns the run's nodes to service if none
//! starts. A wrong verdict is harmless, because the lock fences a runner that is still alive.

use super::incidents::{OVERDUE_AFTER, Receipt, RunJob};
use super::rescue::{Rescue, rescue};
use crate::setup::settings::Backends;
use crate::store::lock::watch_idle;
use pitstop_backend::clock::now;
use pitstop_backend::kube::JobKey;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::node::Readiness;
use pitstop_domain::run::guard::grant_for;
use pitstop_domain::run::notice::Cause;
use pitstop_domain::run::remote::job_of_holder;
use pitstop_domain::{
    Confirmation, Failure, FailureKind, GuardInput, Kind, LeaseRow, NodeName, NodeRow, Notice, Permit,
    PermitPurpose, PodKey, Policy, Request, cmd,
};
use std::time::Duration;
use tokio_util::sync::CancellationToken;

/// Tells the watchdog's pods from other runners. They have a runner's labels, so that drains and checks
/// ignore them.
const WATCHDOG_LABEL: &str = "pitstop.dev/watchdog";
/// How long the Ready condition of a runner's node must have been Unknown.
const LOST_AFTER: Duration = Duration::from_mins(1);

/// Watches the Jobs of one namespace.
pub struct Watchdog<'a> {
    pub backends: &'a Backends,
    pub policy: &'a Policy,
    pub namespace: &'a str,
}

/// A finding that needs a notification.
#[derive(Debug)]
pub struct Alarm {
    pub notice: Notice,
    /// The lock that stays abandoned, and would be found again by the next inspection.
    lock: Option<LeaseRow>,
    receipt: Option<Receipt>,
}

/// The pod of an unfinished Job, on a node that does not respond.
struct LostRunner {
    pod: PodKey,
    job: String,
    job_uid: String,
    node: NodeName,
}

impl Watchdog<'_> {
    /// Replaces the runners that were lost with their nodes. If there are none, reports the runs and Jobs
    /// without a runner.
    pub async fn inspect(&self) -> Result<Vec<Alarm>, Failure> {
        let cluster = &self.backends.cluster;
        let _ = cluster.discover_endpoints().await;
        let lock = cluster.fetch_lease(&self.backends.settings.lease_namespace).await?;

        let mut alarms = Vec::new();
        let mut obstacle = None;
        for runner in self.find_lost_runners().await? {
            let held = lock.as_ref().filter(|lock| self.job_of(lock) == Some(runner.job.as_str()));
            // A runner outlives its kubelet.
            if let Some(lock) = held
                && !self.is_abandoned(lock).await?
            {
                continue;
            }
            match self.replace(&runner, held).await {
                Ok(alarm) => alarms.push(alarm),
                Err(failure) => obstacle = Some(failure),
            }
        }

        if !alarms.is_empty() {
            return Ok(alarms);
        }

        let incidents = Box::pin(self.find_incidents(lock.as_ref().and_then(|lock| self.job_of(lock)))).await;
        if let Some(lock) = lock {
            alarms.extend(self.find_overdue(lock, obstacle.as_ref()).await?);
        }
        match incidents {
            Ok(found) => alarms.extend(found),
            Err(failure) => obstacle = obstacle.or(Some(failure)),
        }
        match obstacle {
            Some(failure) if alarms.is_empty() => Err(failure),
            _ => Ok(alarms),
        }
    }

    /// Records that `alarm` was delivered, so that it is not raised again.
    pub async fn acknowledge(&self, alarm: &Alarm) -> Result<(), Failure> {
        if let Some(Receipt { job, job_uid, incident }) = &alarm.receipt {
            self.backends.cluster.mark_reported(job, job_uid, incident, &self.permit()?).await?;
        }
        let Some(lock) = &alarm.lock else { return Ok(()) };
        Ok(self.backends.cluster.mark_lock_reported(lock, &self.permit()?).await?)
    }

    /// Finds the incidents that have not been reported. The stall of the Job `with_lock` is reported through
    /// its run.
    async fn find_incidents(&self, with_lock: Option<&str>) -> Result<Vec<Alarm>, Failure> {
        let cluster = &self.backends.cluster;
        let mut alarms = Vec::new();
        for job in RunJob::list(cluster, self.namespace).await? {
            let mut incidents = job.lost_runners();
            if with_lock != Some(job.key.name.as_str()) {
                incidents.extend(job.stall(cluster).await);
            }
            for (notice, receipt) in incidents {
                if !cluster.is_reported(&job.key, &receipt.incident).await.unwrap_or(false) {
                    alarms.push(Alarm { notice, lock: None, receipt: Some(receipt) });
                }
            }
        }
        Ok(alarms)
    }

    /// Returns the name of the Job that holds `lock`, if it is one of this namespace.
    fn job_of<'l>(&self, lock: &'l LeaseRow) -> Option<&'l str> {
        job_of_holder(&lock.holder).filter(|(namespace, _)| *namespace == self.namespace).map(|(_, job)| job)
    }

    async fn find_lost_runners(&self) -> Result<Vec<LostRunner>, Failure> {
        let cluster = &self.backends.cluster;
        let mut lost = Vec::new();
        for pod in cluster.list_pods_in_namespace(self.namespace).await? {
            if !pod.is_runner() || pod.is_finished() || pod.labels.get(WATCHDOG_LABEL).is_some() {
                continue;
            }
            let (Some(node), Some(job)) = (&pod.node, &pod.owner) else { continue };

            let is_lost = match cluster.fetch_node_object(node).await {
                // Kubernetes itself ends the pods of a Node that was deleted.
                Err(error) if error.kind == FailureKind::NotFound => false,
                row => is_silent(&row?),
            };

            if is_lost && cluster.is_job_finished(self.namespace, &job.name).await? == Some(false) {
                lost.push(LostRunner {
                    pod: pod.key.clone(),
                    job: job.name.to_string(),
                    job_uid: job.uid.to_string(),
                    node: node.clone(),
                });
            }
        }
        Ok(lost)
    }

    /// Returns whether the holder has left `lock` behind, or does not renew it while it is watched.
    async fn is_abandoned(&self, lock: &LeaseRow) -> Result<bool, Failure> {
        if lock.failure_note.is_some() {
            return Ok(true);
        }
        let cluster = &self.backends.cluster;
        let settings = &self.backends.settings;
        let namespace = &settings.lease_namespace;
        let poll = settings.timing.poll;
        match watch_idle(cluster, lock, namespace, poll, &CancellationToken::new()).await {
            Ok(idle) => Ok(idle.is_some()),
            Err(error) if error.kind == FailureKind::Denied => Ok(false),
            Err(error) => Err(error.into()),
        }
    }

    async fn replace(&self, runner: &LostRunner, lock: Option<&LeaseRow>) -> Result<Alarm, Failure> {
        let LostRunner { pod, job, job_uid, node } = runner;
        let reason = format!("{node} stopped responding while it ran the runner of Job {job}");
        self.backends.cluster.fail_runner_pod(pod, &reason, &self.permit()?).await?;
        let follow = match lock.and_then(|lock| lock.run.as_ref()) {
            Some(run) => cmd!("pitstop runs attach {}", run),
            None => cmd!("pitstop runs list"),
        };
        let text = format!(
            "{reason}. A new runner takes over automatically. Check {node}, and follow the run with {follow}"
        );
        let job = JobKey { namespace: self.namespace.to_owned(), name: job.clone() };
        let receipt = Receipt { job, job_uid: job_uid.clone(), incident: pod.uid.to_string() };
        Ok(Alarm { notice: Notice { cause: Cause::Failed, text }, lock: None, receipt: Some(receipt) })
    }

    /// Reports the lock of a Job whose runner has been gone for too long. `obstacle` is why it could not be
    /// replaced.
    async fn find_overdue(
        &self,
        lock: LeaseRow,
        obstacle: Option<&Failure>,
    ) -> Result<Option<Alarm>, Failure> {
        let (Some(job), Some(run), Some(renewed)) = (self.job_of(&lock), &lock.run, lock.renewed) else {
            return Ok(None);
        };

        let cluster = &self.backends.cluster;
        if now().since(renewed) < OVERDUE_AFTER {
            return Ok(None);
        }

        let is_finished = cluster.is_job_finished(self.namespace, job).await?;
        // A runner that has marked the lock and ended its Job has also sent its result.
        if is_finished == Some(true) && lock.failure_note.is_some() {
            return Ok(None);
        }

        let age = format_duration(now().since(renewed));
        let outcome = Box::pin(rescue(self.backends, self.policy, run)).await;
        let has_acted = matches!(outcome, Ok(Some(_)));
        if !has_acted && (cluster.is_lock_reported(&lock).await? || !self.is_abandoned(&lock).await?) {
            return Ok(None);
        }

        let advice = match (obstacle, is_finished) {
            (Some(failure), _) => format!("Its runner could not be replaced: {}", failure.to_line()),
            (None, Some(false)) => {
                let selector = format!("job-name={job}");
                let describe = cmd!("kubectl -n {} describe pods -l {}", self.namespace, selector);
                format!("Its next runner has not started. To see why, run {describe}")
            }
            (None, _) => {
                let resume = cmd!("pitstop runs resume {}", run);
                let abort = cmd!("pitstop runs abort {}", run);
                format!("Its Job has ended. Resume it with {resume}, or undo it with {abort}")
            }
        };

        let node = lock.node.as_ref().map_or("a node", NodeName::as_str);
        let (state, advice) = match outcome {
            Ok(Some(Rescue { summary, is_over: true })) => (
                summary,
                format!("The run has ended. For details, run {}", cmd!("pitstop runs show {}", run)),
            ),
            Ok(Some(Rescue { summary, .. })) => (summary, advice),
            Ok(None) => (format!("{node} may be out of service"), advice),
            Err(failure) => (format!("{node} may be out of service ({})", failure.to_line()), advice),
        };

        let text = format!("run {run} has had no runner for {age}, and {state}. {advice}");
        // A rescue has changed the lock.
        let lock = if has_acted { self.fetch_own_lock().await } else { Some(lock) };
        Ok(Some(Alarm { notice: Notice { cause: Cause::NeedsYou, text }, lock, receipt: None }))
    }

    async fn fetch_own_lock(&self) -> Option<LeaseRow> {
        let settings = &self.backends.settings;
        let lock = self.backends.cluster.fetch_lease(&settings.lease_namespace).await.ok()?;
        lock.filter(|lock| lock.holder == settings.holder)
    }

    /// As for a handover, no confirmation is needed, because the watchdog only changes which pod continues a
    /// run.
    fn permit(&self) -> Result<Permit, Failure> {
        let confirmation = Confirmation::Flag { context: Some(self.policy.context.clone()) };
        let request = Request::new(Kind::Unlock, Vec::new());
        grant_for(PermitPurpose::Begin, self.policy, &request, GuardInput::default(), confirmation)
    }
}

fn is_silent(node: &NodeRow) -> bool {
    node.readiness == Readiness::Unknown
        && node.ready_since.is_some_and(|since| now().since(since) >= LOST_AFTER)
}
