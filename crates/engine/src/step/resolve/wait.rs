//! The wait that all remedies share. It follows the pod, and fails if the remedy's temporary change is
//! reverted.

use super::{WAIT_TIMEOUT, fetch_facts, planned_resolution, temporary};
use crate::context::{StepContext, StepResult};
use pitstop_domain::base::time::format_duration;
use pitstop_domain::forecast::eviction;
use pitstop_domain::remedy::{PodToMove, detect, is_blocking, summary};
use pitstop_domain::{Failure, FailureKind, Outcome, Progress, Waiting};
use std::time::Duration;
use tokio::time::Instant;

/// The first polls are frequent, because a relaxed PDB is usually recomputed within milliseconds.
const FIRST_INTERVAL: Duration = Duration::from_millis(50);
const MAX_INTERVAL: Duration = Duration::from_secs(2);
/// The interval between two diagnoses, each of which lists all pods.
const DIAGNOSIS_INTERVAL: Duration = Duration::from_secs(5);
/// The delay before the first search for the cause of a wait, and between two.
const CAUSE_INTERVAL: Duration = Duration::from_secs(10);

/// How far a pod is on its way off the node. The texts describe what it is waiting for.
pub(super) enum PodState {
    Blocked(String),
    Evictable,
    Terminating(String),
    Gone,
}

impl PodState {
    pub(super) async fn read(ctx: &StepContext, target: &PodToMove) -> Result<Self, Failure> {
        let cluster = ctx.cluster();
        let pod = &target.pod;
        let Some((row, _)) = ctx.retry("reading the pod", || cluster.fetch_pod_by_uid(pod)).await? else {
            return Ok(Self::Gone);
        };
        if row.deleting.is_some() {
            let reason = if row.finalizers.is_empty() {
                "its containers have not stopped yet".to_owned()
            } else {
                format!("blocked by finalizer {}", row.finalizers.join(", "))
            };
            return Ok(Self::Terminating(format!("{pod} is terminating: {reason}")));
        }

        // An operator may release a pod by deleting the PDB, or by changing the pod's labels.
        let key = &planned_resolution(ctx)?.budget;
        let budget = match ctx.retry("reading the PDB", || cluster.fetch_budget(key)).await {
            Err(failure) if failure.kind == FailureKind::NotFound => return Ok(Self::Evictable),
            detail => detail?.row,
        };
        Ok(if !budget.covers(&row) || eviction::check(&row, &[&budget]).is_ok() {
            Self::Evictable
        } else if budget.is_current() {
            Self::Blocked(format!("PDB {key} requires {} healthy and has {}", budget.desired, budget.healthy))
        } else {
            Self::Blocked(format!("waiting for the disruption controller to update PDB {key}"))
        })
    }
}

/// Paces a loop that polls the cluster.
pub(super) struct Wait<'a> {
    ctx: &'a StepContext,
    started: Instant,
    timeout: Duration,
    interval: Duration,
    cause: Option<String>,
    cause_read: Instant,
    /// How many searches in a row have found a cause.
    sightings: u32,
}

impl<'a> Wait<'a> {
    pub(super) fn new(ctx: &'a StepContext, timeout: Duration) -> Self {
        let started = Instant::now();
        Self {
            ctx,
            started,
            timeout,
            interval: FIRST_INTERVAL,
            cause: None,
            cause_read: started,
            sightings: 0,
        }
    }

    /// Restarts the timeout after progress, and extends that of the step to match.
    pub(super) fn renew(&mut self) {
        self.ctx.extend(self.started.elapsed());
        self.started = Instant::now();
    }

    /// Adds the cause of the delay to `failure`, if it is known.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        failure.with_causes(self.cause.clone())
    }

    /// Shows `status` until the next poll is due. Fails on a revert, a timeout or a cancellation.
    pub(super) async fn pause(&mut self, status: String) -> Result<(), Failure> {
        let ctx = self.ctx;
        for change in ctx.checkpoint().pending_reverts {
            Box::pin(temporary::ensure_intact(ctx, &change)).await?;
        }
        if self.started.elapsed() >= self.timeout {
            let failure = failure!(Timeout, "still waiting after {}", format_duration(self.timeout));
            return Err(self
                .explain(failure.with_cause(status))
                .with_hint(planned_resolution(ctx)?.review_hint()));
        }

        if self.cause_read.elapsed() >= CAUSE_INTERVAL {
            self.update_cause().await;
        }
        ctx.progress(Progress {
            text: status,
            items: Vec::from_iter(self.cause.clone()),
            ..Progress::default()
        });

        if ctx.cancel.run_until_cancelled(tokio::time::sleep(self.interval)).await.is_none() {
            bail!(Cancelled, "stopped while waiting");
        }
        self.interval = (self.interval * 2).min(MAX_INTERVAL).min(ctx.settings().timing.poll);
        Ok(())
    }

    /// A cause is logged once, and only if it lasts.
    async fn update_cause(&mut self) {
        self.cause = Box::pin(find_cause(self.ctx)).await;
        self.cause_read = Instant::now();
        self.sightings = if self.cause.is_some() { self.sightings + 1 } else { 0 };
        if let Some(cause) = self.cause.as_ref()
            && self.sightings == 2
        {
            self.ctx.warn(format!("still waiting: {cause}")).await;
        }
    }
}

/// Returns why the PDB's newest pod is not Ready, or why none was created.
async fn find_cause(ctx: &StepContext) -> Option<String> {
    let cluster = ctx.cluster();
    let key = &planned_resolution(ctx).ok()?.budget;
    let budget = cluster.fetch_budget(key).await.ok()?.row;
    let mut pods = cluster.list_pods_in_namespace(&key.namespace).await.ok()?;
    pods.retain(|pod| budget.covers(pod));

    if let Some(pod) = pods.iter().filter(|pod| pod.is_active() && !pod.ready).max_by_key(|pod| pod.created) {
        let event = cluster.fetch_last_event("Pod", &key.namespace, &pod.key.name).await.ok().flatten();
        return event
            .or_else(|| Some(format!("{}: {}", pod.key, pod.waiting.as_deref().unwrap_or("not Ready"))));
    }

    // An application without pods is known only from the run's baseline.
    let baseline = ctx.checkpoint().apps;
    let mut apps: Vec<&str> = pods.iter().map(|pod| pod.application()).collect();
    apps.extend(baseline.iter().map(|entry| entry.app.name.as_str()));
    cluster.fetch_creation_failure(&key.namespace, &apps).await.ok()?
}

/// Waits until `target` no longer exists.
pub(super) async fn until_gone(ctx: &StepContext, target: &PodToMove) -> Result<(), Failure> {
    let mut wait = Wait::new(ctx, WAIT_TIMEOUT);
    loop {
        let status = match PodState::read(ctx, target).await? {
            PodState::Gone => return Ok(()),
            PodState::Terminating(status) => status,
            PodState::Blocked(_) | PodState::Evictable => {
                format!("{} is still on {}", target.pod, target.node)
            }
        };
        wait.pause(status).await?;
    }
}

/// Runs the wait remedy, which ends once each target is gone or evictable.
pub(super) async fn until_unblocked(ctx: &StepContext) -> StepResult {
    let resolution = planned_resolution(ctx)?;

    // Time out before the driver does, whose failure message would lack the details.
    let mut wait = Wait::new(ctx, WAIT_TIMEOUT.saturating_sub(DIAGNOSIS_INTERVAL * 2));
    let mut was_evictable = false;
    loop {
        wait.interval = DIAGNOSIS_INTERVAL;
        let facts = match fetch_facts(ctx).await {
            Ok(facts) if is_blocking(&facts) => facts,
            // Between two waves of a rollout, a PDB can open too briefly for a drain's next attempt.
            Ok(facts) if !was_evictable && facts.targets().next().is_some() => {
                was_evictable = true;
                wait.pause(format!("{} allows the eviction now", resolution.budget)).await?;
                continue;
            }
            Err(failure) if failure.kind != FailureKind::NotFound => return Err(failure),
            _ => return Ok(Outcome::Done(format!("{} is unblocked", resolution.budget))),
        };

        let findings = detect(&facts);
        if let Some(finding) = findings.iter().find(|finding| finding.waiting == Waiting::Never) {
            let failure = failure!(Denied, "waiting will not unblock the PDB: {}", finding.summary());
            return Err(failure.with_hint(resolution.review_hint()));
        }

        was_evictable = false;
        wait.pause(summary(&facts, &findings)).await?;
    }
}
