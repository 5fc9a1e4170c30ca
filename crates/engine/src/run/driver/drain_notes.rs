//! Renews the run's note on each node that it has cordoned and has yet to drain. Other runs take turns by these notes
//! (`run/pod_holds/other_runs.rs` in the domain).

use super::finish::inherits;
use crate::context::{Direction, RunContext, StepContext};
use crate::setup::since::Since;
use futures::FutureExt as _;
use futures::future::join_all;
use pitstop_backend::Error;
use pitstop_domain::{Change, NodeName, RunState, RunView, StepKind, StepState, StepView};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tokio_util::sync::{CancellationToken, DropGuard};
use tokio_util::task::AbortOnDropHandle;

const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const RETRY_DELAY: Duration = Duration::from_secs(2);
/// How often the clock is read, which a suspension may have advanced.
const TICK: Duration = Duration::from_secs(1);
/// How long the end of a run waits for the removals.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Default)]
pub(super) struct DrainNotes {
    /// Dropping a guard ends the renewals of that node, and removes its note.
    renewing: BTreeMap<NodeName, DropGuard>,
    tasks: BTreeMap<NodeName, AbortOnDropHandle<()>>,
}

impl DrainNotes {
    /// Starts and ends the renewals as the state of the run requires.
    pub(super) fn update(&mut self, shared: &Arc<RunContext>) {
        // The node runs of a roll have their own notes, and a remedy takes no turns.
        if shared.plan.roll.is_some() || shared.plan.resolve.is_some() {
            return;
        }
        let Some(ctx) = drain_context(shared) else { return };
        let undrained = shared.checkpoint().drain.undrained;
        let nodes = shared.events.with_view(|view| nodes_to_drain(view, &undrained)).unwrap_or_default();

        for (node, _) in self.renewing.extract_if(.., |node, _| !nodes.contains(node)) {
            shared.presence.end(&node);
        }
        for node in nodes {
            if !self.renewing.contains_key(&node) {
                self.start(&ctx, node);
            }
        }
    }

    fn start(&mut self, ctx: &StepContext, node: NodeName) {
        let previous = self.tasks.remove(&node);
        // A new cordon counts as the first renewal, so that a short drain needs none.
        let is_announced = previous.is_none()
            && !inherits(&ctx.shared)
            && ctx.changes().contains(&Change::Cordon(node.clone()));
        ctx.shared.presence.begin(&node, !is_announced);

        let stop = CancellationToken::new();
        self.renewing.insert(node.clone(), stop.clone().drop_guard());
        let mut note = Note { ctx: ctx.clone(), node: node.clone(), is_journaled: false };
        let task = async move {
            if let Some(previous) = previous {
                drop(previous.await);
            }
            note.renew_until(&stop, is_announced).await;
            if note.is_journaled {
                note.remove().await;
            }
        };
        self.tasks.insert(node, AbortOnDropHandle::new(tokio::spawn(task.boxed())));
    }

    /// Removes the notes, and waits briefly for that. One that remains expires, and goes with the cordon.
    pub(super) async fn finish(&mut self, shared: &Arc<RunContext>, end: RunState) {
        self.renewing.clear();
        let tasks = join_all(std::mem::take(&mut self.tasks).into_values());

        // A killed process leaves its notes, and an abort lifts no cordon of another user.
        let ctx = drain_context(shared).filter(|_| shared.is_resumed && end == RunState::Aborted);
        let inherited = ctx.iter().flat_map(|ctx| {
            shared.plan.nodes.iter().map(move |node| Note {
                ctx: ctx.clone(),
                node: node.clone(),
                is_journaled: false,
            })
        });
        let removals: Vec<_> = inherited.map(|note| note.remove().boxed()).collect();
        drop(timeout(FLUSH_TIMEOUT, futures::future::join(tasks, join_all(removals))).await);
    }
}

fn drain_context(shared: &Arc<RunContext>) -> Option<StepContext> {
    let steps = &shared.plan.steps;
    shared.step_context(
        steps.iter().position(|step| step.kind == StepKind::Drain && step.not_applicable.is_none())?,
    )
}

/// Returns the nodes whose drain is in progress, or ahead after their cordon. The last drain also retries the
/// `undrained` ones.
fn nodes_to_drain(view: &RunView, undrained: &BTreeSet<NodeName>) -> BTreeSet<NodeName> {
    let is_advancing = match view.state {
        RunState::Running => true,
        RunState::Waiting => view.held.is_none(),
        RunState::Paused | RunState::Failed | RunState::Interrupted | RunState::Aborted | RunState::Done => {
            false
        }
    };
    if !is_advancing || view.is_aborting() {
        return BTreeSet::new();
    }

    let of_kind = |kind: StepKind| view.steps.iter().filter(move |step| step.step.kind == kind);
    let cordons = of_kind(StepKind::Cordon).filter(|step| step.state.is_done_or_skipped());
    let cordoned: BTreeSet<&NodeName> = cordons.filter_map(|step| step.step.node.as_ref()).collect();
    let mut nodes = BTreeSet::new();
    for StepView { step, state, .. } in
        of_kind(StepKind::Drain).filter(|step| !step.state.is_done_or_skipped())
    {
        let own = step.node.as_ref().map_or(&view.nodes[..], std::slice::from_ref);
        let has_begun = |node: &&NodeName| matches!(state, StepState::Running(_)) || cordoned.contains(node);
        nodes.extend(own.iter().chain(undrained).filter(has_begun).cloned());
    }
    nodes
}

/// The note on one node.
struct Note {
    ctx: StepContext,
    node: NodeName,
    /// Whether the journal has the intent that covers the renewals and the removal.
    is_journaled: bool,
}

impl Note {
    async fn renew_until(&mut self, stop: &CancellationToken, is_announced: bool) {
        let shared = self.ctx.shared.clone();
        let mut contest = shared.presence.watch_contest();
        let mut last = Since::now();
        let mut delay = RENEW_INTERVAL;
        let mut has_tried = false;
        while !stop.is_cancelled() {
            let is_due = match contest.borrow_and_update().as_ref() {
                _ if !is_announced && !has_tried => true,
                None => last.age() >= delay,
                // The notice begins with the first renewal.
                Some(active) if active.contains(&self.node) => !has_tried || last.age() >= delay,
                // While the run waits for another one, its queued nodes must not hold that one in turn.
                Some(_) => false,
            };

            if is_due {
                (last, has_tried) = (Since::now(), true);
                let error = self.renew().await.err().map(|error| error.to_string());
                delay = if error.is_none() { RENEW_INTERVAL } else { last.age() + RETRY_DELAY };
                if !stop.is_cancelled() {
                    shared.presence.record(&self.node, last, error);
                }
            }
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                _ = contest.changed() => {}
                () = sleep(TICK) => {}
            }
        }
    }

    async fn renew(&mut self) -> Result<(), Error> {
        self.ctx.ensure_lock().await?;
        let is_first = !self.is_journaled;
        let change = Change::Publish(self.node.clone());
        if is_first {
            self.ctx.begin_changes(std::slice::from_ref(&change), Direction::Revert).await?;
            self.is_journaled = true;
        }

        let ctx = &self.ctx;
        let result = ctx
            .cluster()
            .renew_drain_note(&self.node, &ctx.shared.run, &ctx.settings().holder, ctx.permit())
            .await;
        if is_first {
            ctx.record_result_unsynced(&change, &result);
        }
        result
    }

    async fn remove(self) {
        let Self { ctx, node, .. } = &self;
        let change = Change::Publish(node.clone());
        // After a takeover, the note is that of the new owner.
        let removal = async {
            if ctx.shared.find_new_owner().await.is_some() {
                return Ok(());
            }
            ctx.revert_change(&change, ctx.cluster().remove_drain_note(node, &ctx.shared.run, ctx.permit()))
                .await
        };
        if let Err(error) = removal.boxed().await {
            tracing::warn!("{error}");
        }
    }
}
