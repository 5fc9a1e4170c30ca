//! The wait that all remedies share. It follows the pod, and fails if the remedy's temporary change is
//! reverted.

use super::{WAIT_TIMEOUT, fetch_facts, planned_resolution};
use crate::check::autoscaling::{is_unschedulable, read_prospects};
use crate::context::{Limit, Wait};
use crate::context::{StepContext, StepResult};
use crate::step::edit::temporary;
use pitstop_backend::clock::now;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::autoscaler::{NodeWait, NodeWaitState};
use pitstop_domain::forecast::eviction;
use pitstop_domain::remedy::{PodToMove, detect, is_blocking, summary};
use pitstop_domain::{Failure, FailureKind, Outcome, PodRow, Progress, Waiting};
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

/// A wait that also guards the remedy's temporary changes, and looks for the cause of a delay.
pub(super) struct RemedyWait<'a> {
    ctx: &'a StepContext,
    wait: Wait<'a>,
    interval: Duration,
    cause: Option<String>,
    cause_read: Instant,
    /// How many searches in a row have found a cause.
    sightings: u32,
    new_node: NodeWait,
    has_awaited_node: bool,
}

impl<'a> RemedyWait<'a> {
    pub(super) fn new(ctx: &'a StepContext, timeout: Duration) -> Self {
        Self {
            ctx,
            wait: ctx.wait(Limit::Within(timeout)),
            interval: FIRST_INTERVAL,
            cause: None,
            cause_read: Instant::now(),
            sightings: 0,
            new_node: NodeWait::default(),
            has_awaited_node: false,
        }
    }

    /// Restarts the timeout after progress, and extends that of the step to match.
    pub(super) fn renew(&mut self) {
        self.wait.restart();
    }

    /// Adds the cause of the delay to `failure`, if it is known.
    pub(super) fn explain(&self, failure: Failure) -> Failure {
        failure.with_causes(self.cause.clone())
    }

    /// Shows `status` until the next poll is due. Fails on a revert, a timeout or a cancellation.
    pub(super) async fn pause(&mut self, status: String) -> Result<(), Failure> {
        let ctx = self.ctx;
        for change in ctx.checkpoint().edits.pending_reverts {
            Box::pin(temporary::ensure_intact(ctx, &change)).await?;
        }
        if self.wait.is_over() {
            let failure = failure!(Timeout, "still waiting after {}", format_duration(self.wait.timeout()));
            return Err(self
                .explain(failure.with_cause(status))
                .with_hint(planned_resolution(ctx)?.review_hint()));
        }

        if self.cause_read.elapsed() >= CAUSE_INTERVAL {
            self.update_cause().await?;
        }

        self.wait.set_interval(self.interval);
        self.interval = (self.interval * 2).min(MAX_INTERVAL).min(ctx.settings().timing.poll);
        self.wait.pause(Progress { items: Vec::from_iter(self.cause.clone()), ..status.into() }).await
    }

    /// Returns whether a node is coming for the unschedulable ones among `pods`, if there are any.
    async fn follow_new_node(&mut self, pods: &[PodRow]) -> Option<(NodeWaitState, Option<String>)> {
        let pending: Vec<&PodRow> = pods.iter().filter(|pod| is_unschedulable(pod)).collect();
        let Some(first) = pending.first() else {
            self.new_node = NodeWait::default();
            return None;
        };

        let has_claims = pending.iter().any(|pod| !pod.claims.is_empty());
        let prospects = read_prospects(self.ctx.cluster(), has_claims).await.ok();
        let best = prospects.and_then(|prospects| pending.iter().map(|pod| prospects.of(pod)).min());
        let state = self.new_node.update(best.as_ref(), &first.key, now());
        let text = state.describe(&first.key);
        Some((state, text))
    }

    /// A cause is logged once, and only if it lasts. Fails if a pod has waited for a node in vain.
    async fn update_cause(&mut self) -> Result<(), Failure> {
        let pods = list_covered_pods(self.ctx).await;
        let node_wait = match &pods {
            Some(pods) => Box::pin(self.follow_new_node(pods)).await,
            None => None,
        };
        self.cause_read = Instant::now();

        self.cause = match (node_wait, pods) {
            (Some((NodeWaitState::Waiting(text), _)), _) => {
                self.renew();
                self.has_awaited_node = true;
                Some(text)
            }
            (Some((NodeWaitState::InVain(denial), Some(text))), _) if self.has_awaited_node => {
                let hint = format!("{}: {}", denial.advice, denial.command);
                return Err(Failure::new(FailureKind::Denied, text).with_hint(hint));
            }
            (Some((_, Some(text))), _) => Some(text),
            (_, Some(pods)) => Box::pin(find_cause(self.ctx, &pods)).await,
            (_, None) => None,
        };
        self.sightings = if self.cause.is_some() { self.sightings + 1 } else { 0 };
        if let Some(cause) = self.cause.as_ref()
            && self.sightings == 2
        {
            self.ctx.warn(format!("still waiting: {cause}")).await;
        }
        Ok(())
    }
}

async fn list_covered_pods(ctx: &StepContext) -> Option<Vec<PodRow>> {
    let cluster = ctx.cluster();
    let key = &planned_resolution(ctx).ok()?.budget;
    let budget = cluster.fetch_budget(key).await.ok()?.row;
    let mut pods = cluster.list_pods_in_namespace(&key.namespace).await.ok()?;
    pods.retain(|pod| budget.covers(pod));
    Some(pods)
}

/// Returns why the newest of the PDB's `pods` is not Ready, or why none was created.
async fn find_cause(ctx: &StepContext, pods: &[PodRow]) -> Option<String> {
    let cluster = ctx.cluster();
    let key = &planned_resolution(ctx).ok()?.budget;
    if let Some(pod) =
        pods.iter().filter(|pod| pod.is_active() && !pod.has_ready_condition).max_by_key(|pod| pod.created)
    {
        let event = cluster.fetch_last_event("Pod", &key.namespace, &pod.key.name).await.ok().flatten();
        return event
            .or_else(|| Some(format!("{}: {}", pod.key, pod.waiting.as_deref().unwrap_or("not Ready"))));
    }

    // An application without pods is known only from the run's baseline.
    let baseline = ctx.checkpoint().recovery.apps;
    let mut apps: Vec<&str> = pods.iter().map(|pod| pod.application()).collect();
    apps.extend(baseline.iter().map(|entry| entry.app.name.as_str()));
    cluster.fetch_creation_failure(&key.namespace, &apps).await.ok()?
}

/// Waits until `target` no longer exists.
pub(super) async fn until_gone(ctx: &StepContext, target: &PodToMove) -> Result<(), Failure> {
    let mut wait = RemedyWait::new(ctx, WAIT_TIMEOUT);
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
    let mut wait = RemedyWait::new(ctx, WAIT_TIMEOUT.saturating_sub(DIAGNOSIS_INTERVAL * 2));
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
