//! Holds back the next node of a roll while rolls are paused, the node is excluded or it awaits approval.
//!
//! No brake applies to a node in progress, because that would leave it out of service.

use super::Roll;
use super::schedule::{MIN_POLL_INTERVAL, Scheduling};
use crate::plan::brakes::{describe_unreadable, find_pause};
use crate::setup::settings::Backends;
use pitstop_backend::clock::now;
use pitstop_domain::cluster::lock::LockStep;
use pitstop_domain::run::policy::{Effect, effect};
use pitstop_domain::run::roll::Wait;
use pitstop_domain::run::roll::brakes::{APPROVE_ANNOTATION, EXCLUDE_LABEL, approve_command};
use pitstop_domain::{
    FailureKind, NodeName, NodeRunView, Outcome, RollGroup, RunChange, RunCommand, Stamp, StepKind,
};
use std::ops::ControlFlow;

/// How many polling intervals lie between two readings of an annotation.
const POLL_FACTOR: u32 = 5;

/// What a roll remembers about its brakes.
#[derive(Debug, Default)]
pub(super) struct BrakeState {
    /// The step whose approval has been requested.
    requested: Option<usize>,
    /// The step that the user approved by switching to automatic mode.
    approved: Option<usize>,
    has_reported_denial: bool,
}

impl BrakeState {
    /// Ends the request, so that neither it nor its answer applies to a later node or attempt.
    pub(super) fn end_request(&mut self) {
        self.requested = None;
        self.approved = None;
    }
}

/// Completes once rolls are paused, so that a roll shows a pause before its interval between two nodes has
/// ended.
///
/// Errors are ignored here, because the annotation is read again before each node.
pub(super) async fn await_pause(backends: &Backends) {
    loop {
        tokio::time::sleep(backends.settings.timing.poll.max(MIN_POLL_INTERVAL)).await;
        if matches!(find_pause(backends).await, Ok(Some(_))) {
            return;
        }
    }
}

impl Roll<'_> {
    fn show_on_lock(&self, step: &str) {
        if let Some(renewer) = self.shared.renewer() {
            renewer.set_step(step);
        }
    }

    fn next_reading(&self) -> Stamp {
        now().plus(self.shared.backends.settings.timing.poll * POLL_FACTOR)
    }

    /// Waits while rolls are paused. `next` is the step that is about to start, or `None` before one is
    /// selected.
    ///
    /// An idle roll reads the annotation before anything else, so that whatever people do during the pause
    /// cannot fail it.
    pub(super) async fn wait_while_paused(&mut self, next: Option<usize>) -> Scheduling {
        let applies = self.shared.events.with_roll(|roll| {
            let is_open = |step: &usize| roll.node_run(*step).is_some_and(NodeRunView::is_in_progress);
            Some(match next {
                Some(step) => !is_open(&step),
                None => {
                    self.runs.active.is_empty() && !roll.queue.is_empty() && !roll.queue.iter().any(is_open)
                }
            })
        });

        if applies != Some(true) {
            return ControlFlow::Continue(());
        }

        let pause = match find_pause(&self.shared.backends).await {
            Ok(None) => return ControlFlow::Continue(()),
            Ok(Some(pause)) => pause,
            Err(failure) if failure.kind == FailureKind::Forbidden => {
                if !std::mem::replace(&mut self.runs.brakes.has_reported_denial, true) {
                    self.shared
                        .events
                        .warn(self.first_queued().unwrap_or(0), describe_unreadable(&failure))
                        .await;
                }
                return ControlFlow::Continue(());
            }
            Err(failure) => {
                return self.wait_for_next_node(Wait::External(describe_unreadable(&failure))).await;
            }
        };

        // A confirmation from before the pause says nothing about the cluster after it.
        self.runs.confirmed = None;
        self.runs.idle_since = None;
        self.runs.brakes.end_request();

        if self.runs.active.is_empty() {
            self.show_on_lock("paused");
            self.publish_wait(Wait::AllPaused { pause: pause.describe(), is_finishing: false }, None).await;
        } else {
            self.publish_wait(Wait::AllPaused { pause: pause.summary(), is_finishing: true }, None).await;
        }
        ControlFlow::Break(Some(self.next_reading()))
    }

    /// Ends the step of a node that has received the exclude label since the roll was planned.
    pub(super) async fn skip_excluded(&mut self, step: usize, node: &NodeName) {
        let events = &self.shared.events;
        events.warn(step, format!("skipping {node}: it is marked {EXCLUDE_LABEL}")).await;
        let by = format!("label {EXCLUDE_LABEL}");
        events.emit(RunChange::Decided { step, command: RunCommand::Skip, by }).await;
        self.driver.skip_step(step, Outcome::not_needed(format!("it is marked {EXCLUDE_LABEL}"))).await;
    }

    /// Approves the node whose approval the roll is showing, if that is what `command` does.
    pub(super) fn approve_waiting_node(&mut self, command: &RunCommand) {
        if let Some(Effect::Approve(step)) = self.shared.events.with_view(|view| effect(view, command)) {
            self.runs.brakes.approved = self.runs.brakes.requested.filter(|requested| *requested == step);
        }
    }

    /// Waits until the node of `step` is approved, if it needs to be. A confirmation approves it without this
    /// function.
    pub(super) async fn wait_for_approval(&mut self, step: usize) -> Scheduling {
        let node = self.shared.events.with_roll(|roll| {
            let node_run = roll.node_run(step).filter(|node_run| !node_run.is_in_progress())?;
            let is_needed = roll.options.approve_control_plane && node_run.group == RollGroup::ControlPlane;
            is_needed.then(|| node_run.node.clone())
        });
        if self.runs.brakes.approved == Some(step) {
            return ControlFlow::Continue(());
        }
        let Some(node) = node else {
            return ControlFlow::Continue(());
        };

        self.runs.confirmed = None;
        let was_requested = self.runs.brakes.requested.replace(step) == Some(step);
        let mut command = None;

        // A terminal that prompts does not follow the run meanwhile, and a stop for another reason needs its
        // own decision.
        let is_stopped = self.driver.control.is_paused()
            || self.shared.events.with_view(|view| view.held.is_some()).unwrap_or_default();
        let reads_lease =
            self.shared.attendance.is_unattended() && self.shared.renewer().is_some() && !is_stopped;

        if reads_lease {
            self.show_on_lock(&LockStep::AwaitingApproval(node.clone()).to_string());
            if self.take_approval(step, &node, was_requested).await {
                self.runs.confirmed = (!self.driver.control.is_automatic()).then_some(step);
                self.runs.brakes.approved = Some(step);
                self.show_on_lock(StepKind::NodeRun.name());
                // Start over, so that the node is selected from a cluster that was read after the approval.
                return ControlFlow::Break(Some(now()));
            }
            let namespace = &self.shared.backends.settings.lease_namespace;
            command = Some(approve_command(namespace, &node));
        }

        self.publish_wait(Wait::Approval { node, command }, Some(step)).await;
        ControlFlow::Break(reads_lease.then(|| self.next_reading()))
    }

    /// Removes an approval from the Lease, and returns whether it answers the request for `node`.
    async fn take_approval(&self, step: usize, node: &NodeName, was_requested: bool) -> bool {
        let backends = &self.shared.backends;
        let events = &self.shared.events;
        let taken = backends.cluster.take_approval(&backends.settings.lease_namespace, &self.shared.permit);
        match Box::pin(taken).await {
            Ok(Some(named)) if named == *node && was_requested => {
                let by = format!("annotation {APPROVE_ANNOTATION}");
                events.note(step, format!("{node} was approved with the {by}")).await;
                events.emit(RunChange::Decided { step, command: RunCommand::Confirm(step), by }).await;
                return true;
            }
            Ok(Some(named)) => {
                events
                    .warn(step, format!("ignoring an approval of {named} that had not been requested"))
                    .await;
            }
            Ok(None) => {}
            Err(error) => tracing::warn!("could not read the approval: {error}"),
        }
        false
    }
}
