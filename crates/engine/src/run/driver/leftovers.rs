//! Settles the lock of a run that is ending, and reads the cluster for what the run leaves behind.

use super::handover::is_handed_over;
use super::remaining::{EndingRun, Observed, Reading, has_stale_marks};
use crate::context::{RunContext, host_access};
use crate::store::change_status;
use futures::FutureExt as _;
use pitstop_domain::run::undo::is_cordon_unconfirmed;
use pitstop_domain::{
    Change, FailureKind, Kind, Leftover, LeftoverState, LockChoice, NodeRow, RunId, RunState, RunView,
    StepKind, TemporaryChange,
};
use std::sync::Arc;
use std::time::Duration;

pub(super) const LOCK_RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
const READ_RETRY_DELAY: Duration = Duration::from_millis(500);

/// A run that is ending.
pub(super) struct Leftovers<'a> {
    pub shared: &'a Arc<RunContext>,
    /// Whether this process took the run over, so that its record may be outdated.
    pub is_resumed: bool,
}

impl Leftovers<'_> {
    /// Returns whether the run has stopped and will not continue soon, so that its taints and lock would only be
    /// in the way. That is so in a Job without a successor, and for a new run that was refused.
    fn is_parked(&self) -> bool {
        let shared = self.shared;
        if shared.stop.is_cancelled() || shared.hand_over.is_cancelled() {
            return false;
        }

        let is_refused =
            !self.is_resumed && shared.events.with_view(RunView::has_touched_no_node) == Some(true);
        shared.attendance.is_job() || is_refused
    }

    /// Removes the taints of a roll that will not continue soon. A resume restores them.
    pub(super) async fn untaint_if_parked(&self, end: RunState) {
        let has_stopped = matches!(end, RunState::Interrupted | RunState::Failed);
        let index = self.shared.plan.steps.iter().position(|step| step.kind == StepKind::Untaint);
        let may_write = self.shared.renewer().is_some() || self.shared.plan.lock == LockChoice::Without;
        if !has_stopped || !self.is_parked() || !may_write {
            return;
        }
        let Some(ctx) = index.and_then(|index| self.shared.step_context(index)) else { return };
        // Taints that remain are reported as leftovers.
        let _ = tokio::time::timeout(ctx.step.timeout, crate::run::dispatch::execute(&ctx)).await;
    }

    /// Returns whether `leftovers` are a reason to keep the lock. A parked roll keeps it only while an object
    /// is still changed, so that it does not lock people out until the next Job.
    fn must_keep_lock(&self, leftovers: &[Leftover]) -> bool {
        if self.is_parked() && self.shared.plan.kind == Kind::Roll {
            return leftovers.iter().any(|leftover| leftover.change.is_some());
        }
        !leftovers.is_empty()
    }

    pub(super) fn ending_run(&self, end: RunState) -> Option<EndingRun> {
        let shared = self.shared;
        Some(EndingRun {
            view: shared.events.view()?,
            end,
            is_resumed: self.is_resumed,
            keeps_cordons: shared.plan.kind.rules().leaves_cordoned || shared.leaves_nodes_cordoned(),
            has_released_lock: false,
            initial: shared.checkpoint().found,
            inherited: shared.doubts.inherited.lock().clone(),
        })
    }

    /// Releases the lock of a failed or interrupted run that leaves nothing else, and returns whether it has.
    /// Otherwise it leaves a note on the lock, so that the next user sees who did what and when.
    pub(super) async fn settle_lock(&self, run: &EndingRun) -> bool {
        // The lock of a node run belongs to its roll.
        let keeps_lock =
            self.shared.plan.parent.is_some() || matches!(run.end, RunState::Done | RunState::Aborted);
        // The renewals end even if the run keeps the lock.
        let Some(renewer) = self.shared.replace_renewer(None) else { return false };
        if keeps_lock {
            return false;
        }

        let mut recorded = run.recorded(&Reading::Unknown);
        if recorded.iter().any(
            |it| matches!(&it.change, Some(Change::Cordon(node)) if is_cordon_unconfirmed(&run.view, node)),
        ) {
            recorded = run.recorded(&self.read_nodes(run).await);
        }

        let step = run.view.current().and_then(|index| run.view.steps.get(index));
        let step = step.map_or("the end", |view| view.step.kind.label());
        let ending = match run.end {
            RunState::Failed => "failed",
            _ if is_handed_over(self.shared, run.end) => "handed over",
            _ => "interrupted",
        };
        let message = format!("{ending} at {step}");
        let failure_note = self.must_keep_lock(&recorded).then_some(message.as_str());
        match tokio::time::timeout(LOCK_RELEASE_TIMEOUT, renewer.release(failure_note)).await {
            Ok(Ok(())) => return failure_note.is_none(),
            Ok(Err(error)) => tracing::warn!("could not release or mark the maintenance lock: {error}"),
            Err(_) => tracing::warn!("timed out releasing or marking the maintenance lock"),
        }
        false
    }

    /// Returns whether other processes can know the run's ID, and act under it.
    fn is_shared(&self) -> bool {
        let follows_query = self.shared.plan.roll.as_ref().is_some_and(|roll| roll.options.is_selected);
        self.is_resumed || self.shared.attendance.is_job() || follows_query
    }

    /// Reads the nodes, the lock and the host pods, once each. Marks that have outlived their cordon are
    /// removed if possible.
    pub(super) async fn observe(&self, run: &EndingRun) -> Observed {
        let has_tried = run.view.steps.iter().any(|step| step.step.kind.is_mutating() && step.attempts > 0);
        if !has_tried && !self.is_shared() && self.shared.doubts.unanswered_pods().is_empty() {
            return Observed::default();
        }
        if run.view.parent.is_some() {
            return Observed { nodes: self.read_nodes(run).await, ..Observed::default() };
        }
        let (mut nodes, lock, host_pods) =
            futures::join!(self.read_nodes(run), self.read_lock(), self.read_host_pods());
        self.remove_stale_marks(run, &mut nodes).await;
        Observed { nodes, lock, host_pods }
    }

    async fn read_nodes(&self, run: &EndingRun) -> Reading<Vec<NodeRow>> {
        let cluster = &self.shared.backends.cluster;
        let nodes = &run.view.nodes;
        if nodes.is_empty()
            || !(run.view.kind.rules().drains || self.shared.events.any_step(StepKind::Cordon, |_| true))
        {
            return Reading::Unaffected;
        }

        read(|| async {
            let [node] = &nodes[..] else {
                return Ok(cluster
                    .list_node_objects()
                    .await?
                    .into_iter()
                    .filter(|row| nodes.contains(&row.name))
                    .collect());
            };
            match cluster.fetch_node_object(node).await {
                Err(error) if error.kind == FailureKind::NotFound => Ok(Vec::new()),
                row => Ok(vec![row?]),
            }
        })
        .boxed()
        .await
    }

    /// Two pods of a Job can start the same run, and two users can resume a run that has released its lock.
    async fn read_lock(&self) -> Reading<Option<RunId>> {
        let backends = &self.shared.backends;
        // A query takes no lock, but another pod may have gone on to the roll.
        let may_be_held = (self.shared.plan.is_query() && self.is_shared())
            || self.shared.events.any_step(StepKind::Lock, |step| step.attempts > 0 || self.is_shared());
        if !may_be_held {
            return Reading::Unaffected;
        }
        read(|| async {
            match backends.cluster.fetch_lease(&backends.settings.lease_namespace).await {
                // The roles allow no lock at all, for any process.
                Err(error) if error.kind == FailureKind::Forbidden => Ok(None),
                lease => Ok(lease?.and_then(|lease| lease.run)),
            }
        })
        .boxed()
        .await
    }

    async fn read_host_pods(&self) -> Reading<Vec<TemporaryChange>> {
        if self.shared.backends.host_pods().is_none() {
            return Reading::Unaffected;
        }
        read(|| host_access::list_all(self.shared)).boxed().await
    }

    async fn remove_stale_marks(&self, run: &EndingRun, nodes: &mut Reading<Vec<NodeRow>>) {
        // An abort removes the marks of a cordon that is still recorded.
        let recorded = if run.end == RunState::Done { Vec::new() } else { run.recorded(nodes) };
        let (Reading::Known(rows), Some(ctx)) = (nodes, self.shared.step_context(0)) else { return };
        if !run.has_begun() || !run.view.kind.rules().drains {
            return;
        }

        let deadline = tokio::time::Instant::now() + READ_TIMEOUT;
        for row in rows.iter_mut().filter(|row| has_stale_marks(row)) {
            if recorded.iter().any(|it| it.change == Some(Change::Cordon(row.name.clone()))) {
                continue;
            }
            let remove = crate::step::node::autoscaler_guard::tidy(&ctx, row);
            if let Ok(Ok(())) = tokio::time::timeout_at(deadline, Box::pin(remove)).await {
                row.has_stale_marks = false;
                row.has_stale_annotations = false;
            }
        }
    }

    pub(super) async fn fetch_change_state(&self, change: &Change) -> LeftoverState {
        let backends = &self.shared.backends;
        let namespace = &backends.settings.lease_namespace;
        let runs = self.shared.events.with_view(RunView::run_ids).unwrap_or_default();
        change_status::fetch_change_state(&backends.cluster, namespace, &runs, change).await
    }
}

/// Reads something, and repeats that once after an error.
async fn read<T, F: Future<Output = Result<T, pitstop_backend::Error>>>(
    request: impl Fn() -> F,
) -> Reading<T> {
    let attempts = async {
        if let Ok(value) = request().await {
            return Some(value);
        }
        tokio::time::sleep(READ_RETRY_DELAY).await;
        request().await.ok()
    };
    tokio::time::timeout(READ_TIMEOUT, attempts).await.ok().flatten().map_or(Reading::Unknown, Reading::Known)
}
