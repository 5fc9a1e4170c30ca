//! Stops a roll while an application that it has touched fails, and remembers which failures a user has accepted.
//!
//! Each node run makes the same check before its cordon. The roll makes it too, so that it starts no hook and
//! offers no prompt for a node that would only be undone.

use super::Roll;
use super::recheck::{POLL_INTERVAL, READ_TIMEOUT, ResumeCheck, read_applications};
use super::schedule::Scheduling;
use crate::check::gate::DetailCache;
use crate::step::checks::workload_recovery::relapse::{Reach, Relapses, is_accepted};
use pitstop_backend::clock::now;
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::run::policy::{Attendance, Trigger};
use pitstop_domain::run::roll::Wait;
use pitstop_domain::{Gate, GateId, Hold, NodeRunView, RunChange, RunView, Verdict};
use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::time::Duration;
use tokio::time::Instant;

/// The state of the check before the next node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum RelapseCheck {
    Due,
    Passed,
    Waiting {
        step: usize,
        since: Instant,
    },
    /// The run of `step` has failed the check, and is being undone.
    Withheld {
        step: usize,
        gate: Box<Gate>,
    },
    /// The roll waits for the user. A confirmation repeats the check.
    Failed {
        step: usize,
        hold: Hold,
    },
}

impl Roll<'_> {
    /// Decides whether the selected node may start.
    pub(super) async fn check_relapses(&mut self, step: usize) -> Scheduling {
        self.accept_passed_apps(step).await;

        // A reading would delay the events of other nodes.
        if self.runs.relapse != RelapseCheck::Due || !self.runs.active.is_empty() {
            return ControlFlow::Continue(());
        }
        // A node that is cordoned already has to be undone, which its run does.
        if self.shared.events.with_roll(|roll| roll.node_run(step).map(NodeRunView::is_in_progress))
            == Some(true)
        {
            return ControlFlow::Continue(());
        }
        // The user first decides about what a node has reported.
        let awaits_user = !self.driver.control.is_automatic() && self.runs.confirmed.is_none();
        if awaits_user
            && self.shared.events.with_view(|view| view.unrecovered_apps().is_empty()) == Some(false)
        {
            return ControlFlow::Continue(());
        }

        self.poll_relapses(step, Instant::now()).await
    }

    /// Continues a check that has not passed.
    pub(super) async fn hold_for_relapses(&mut self) -> Scheduling {
        match self.runs.relapse.clone() {
            RelapseCheck::Due | RelapseCheck::Passed => ControlFlow::Continue(()),
            RelapseCheck::Waiting { step, since } => self.poll_relapses(step, since).await,
            RelapseCheck::Withheld { .. } if !self.runs.active.is_empty() => {
                self.wait_for(Wait::Nodes, None).await
            }
            RelapseCheck::Withheld { step, gate } => self.stop_for_relapse(step, *gate).await,
            RelapseCheck::Failed { step, .. }
                if self.runs.confirmed.is_some() || self.driver.control.is_automatic() =>
            {
                self.poll_relapses(step, Instant::now()).await
            }
            RelapseCheck::Failed { step, hold } => {
                self.wait_for(Wait::Held(hold), self.queued_or_first(step)).await
            }
        }
    }

    async fn poll_relapses(&mut self, step: usize, since: Instant) -> Scheduling {
        self.save_baseline(step).await;
        let Some(ctx) = self.shared.step_context(step).filter(|ctx| !is_accepted(ctx)) else {
            self.runs.relapse = RelapseCheck::Passed;
            return ControlFlow::Continue(());
        };

        let waited = since.elapsed();
        let read =
            tokio::time::timeout(READ_TIMEOUT, Box::pin(Relapses::read(&ctx, Reach::before_node(&ctx))));
        let unknown =
            |cause: String| (GateId::Applications.gate(Verdict::Unknown, cause, now()), Duration::ZERO);
        let (gate, timeout) = match self.shared.stop.run_until_cancelled(read).await {
            None => return ControlFlow::Break(None),
            Some(Ok(Ok(relapses))) => {
                let timeout = relapses.timeout(&ctx);
                (relapses.into_finding(&ctx, waited, &mut DetailCache::default()).await, timeout)
            }
            Some(Ok(Err(failure))) => unknown(failure.to_line()),
            Some(Err(_)) => unknown("timed out listing pods".to_owned()),
        };

        if gate.verdict.allows_progress() {
            self.runs.relapse = RelapseCheck::Passed;
            if self.shared.events.with_step(step, |view| !view.gates.is_empty()) {
                // Replace the finding that stopped the roll.
                ctx.emit_gate(gate).await;
            }
            return ControlFlow::Continue(());
        }
        if waited >= timeout {
            return self.stop_for_relapse(step, gate).await;
        }

        self.runs.relapse = RelapseCheck::Waiting { step, since };
        self.publish_wait(Wait::Recovery(gate.evidence), None).await;
        ControlFlow::Break(Some(now().plus(POLL_INTERVAL)))
    }

    async fn stop_for_relapse(&mut self, step: usize, gate: Gate) -> Scheduling {
        let next = self.queued_or_first(step);
        let step = next.unwrap_or(step);
        let hint = gate.offenders.iter().find_map(|offender| offender.hint.clone());
        let hold = Hold::NotRecovered(std::iter::once(gate.evidence.clone()).chain(hint).collect());
        self.shared.events.emit(RunChange::GateRead { step, gate }).await;

        self.runs.confirmed = None;
        self.runs.relapse = RelapseCheck::Failed { step, hold: hold.clone() };
        // After the last node, the roll must still release its taints and its lock.
        if next.is_some() {
            self.driver.control.apply(Trigger::Stopped);
        }
        self.shared.events.emit(hold.at(step)).await;
        self.wait_for(Wait::Held(hold), next).await
    }

    /// Returns `step`, unless a user has skipped it meanwhile.
    fn queued_or_first(&self, step: usize) -> Option<usize> {
        let is_queued = self.shared.events.with_roll(|roll| Some(roll.queue.contains(&step)));
        if is_queued == Some(true) { Some(step) } else { self.first_queued() }
    }

    /// Handles a user's acceptance of the check that has failed at `step`.
    pub(super) async fn accept_finding(&mut self, step: usize, gate: GateId, reason: String) {
        let shown = |view: &RunView| Some(view.steps[view.failed_checks()?.0].unrecovered_apps());
        let shown = self.shared.events.with_view(shown).flatten().unwrap_or_default();
        let is_of_apps = gate == GateId::Applications && !reason.trim().is_empty();

        self.driver.accept_gate(step, gate, reason).await;
        if is_of_apps {
            self.runs.state.accept_apps(shown);
            self.save_baseline(step).await;
        }
    }

    /// Takes note that a user has confirmed the next node in spite of the warning after the previous one.
    pub(super) fn note_passed_apps(&mut self) {
        let shown_at = |view: &RunView| match self.runs.recheck {
            ResumeCheck::Failed { step } => Some(step),
            _ => {
                let ended = view.roll.as_ref()?.node_runs.iter().filter(|node_run| node_run.ended.is_some());
                ended.max_by_key(|node_run| node_run.ended).map(|node_run| node_run.step)
            }
        };
        let shown = |view: &RunView| Some(view.steps.get(shown_at(view)?)?.unrecovered_apps());

        // Only an acceptance passes the check of this module, because its prompt offers the reboot that it withholds.
        let is_withheld = matches!(self.runs.relapse, RelapseCheck::Failed { .. });
        if !is_withheld && self.shared.attendance != Attendance::Flag {
            self.runs.passed_apps = self.shared.events.with_view(shown).flatten().unwrap_or_default();
        }
    }

    /// Accepts the passed applications that still fail. One that the user has repaired is protected as before.
    async fn accept_passed_apps(&mut self, step: usize) {
        let passed = std::mem::take(&mut self.runs.passed_apps);
        if passed.is_empty() {
            return;
        }
        let Some(mut ctx) = self.shared.step_context(step) else { return };
        self.save_baseline(step).await;

        let gate = Box::pin(read_applications(&mut ctx)).await;
        let failing: BTreeSet<Application> = gate.offenders.iter().map(Application::of_offender).collect();
        self.runs.state.accept_apps(&passed & &failing);
        self.save_baseline(step).await;
    }
}
