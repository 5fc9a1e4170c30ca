//! Runs one attempt at a step, enforcing its timeout, handling commands that arrive meanwhile and catching
//! panics.

use super::{Driver, handover, probes};
use crate::check::gate::describe_gates;
use crate::context::{StepContext, StepResult};
use crate::step::checks::health;
use crate::step::drain::eviction::REMEDY_HINT;
use futures::FutureExt;
use pitstop_domain::base::time::{format_duration, millis};
use pitstop_domain::{Failure, FailureKind, Gate, Outcome, RunChange, RunCommand, RunState, StepKind};
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::time::Instant;
use tracing::Instrument as _;

/// How long a cancelled step may take to shut down cleanly. It cannot start anything new in that time.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(1);

/// Maximum number of pending items listed in a timeout failure.
const MAX_LISTED_ITEMS: usize = 10;

/// How an attempt at a step ended.
pub(super) enum Attempt {
    Ended(Outcome),
    /// The user aborted the run, regardless of the step's outcome.
    Aborted,
    Interrupted,
}

impl Driver {
    /// Runs step `index` once and records its start and end.
    pub(super) async fn attempt(&mut self, index: usize) -> Attempt {
        let Some(ctx) = self.shared.step_context(index) else {
            return Attempt::Ended(Outcome::Failed(failure!(Unexpected, "step not found")));
        };
        self.set_state(RunState::Running).await;

        let attempt = self.shared.events.with_step(index, |step| step.attempts) + 1;
        self.shared.events.emit(RunChange::StepStarted { step: index, attempt }).await;
        self.drain_notes.update(&self.shared);
        if let Some(renewer) = self.shared.renewer() {
            renewer.set_step(ctx.step.kind.label());
        }

        let started = Instant::now();
        self.status.step_started(&ctx);
        let span = tracing::info_span!("step", name = ctx.step.kind.label(), attempt);
        let (outcome, stop) = self.supervise(&ctx).instrument(span).await;
        if ctx.step.kind == StepKind::Drain {
            self.restore_counts().boxed().await;
        }
        self.status.step_ended(&ctx, &outcome);

        let took_ms = millis(started.elapsed());
        if matches!(outcome, Outcome::Failed(_)) {
            self.end_silences().await;
        }

        crate::step::drain::local_data::report_losses(&ctx).boxed().await;
        let caveat = ctx.caveat.lock().take();
        let change = RunChange::StepEnded { step: index, outcome: outcome.clone(), took_ms, caveat };
        self.shared.events.emit(change).await;
        self.drain_notes.update(&self.shared);
        self.copy_outcome(&ctx, &outcome).await;
        stop.unwrap_or(Attempt::Ended(outcome))
    }

    /// Updates the in-cluster copy after a step. A success that a resume can read from the cluster need not
    /// be stored at once.
    async fn copy_outcome(&self, ctx: &StepContext, outcome: &Outcome) {
        use StepKind as S;

        let kind = ctx.step.kind;
        let index = ctx.index;
        let roll_copier = if self.shared.plan.parent.is_some() { self.shared.started_copier() } else { None };
        let is_done = matches!(outcome, Outcome::Done(_));
        if is_done && !kind.is_mutating() && kind != S::Verify {
            if !roll_copier.is_some_and(|copier| copier.is_large()) {
                let shared = self.shared.clone();
                tokio::spawn(async move { shared.sync_journal_copy(index, false).await });
            }
            return;
        }

        // The copy has the intents of these steps, and the cluster shows their effects.
        let is_observable = matches!(kind, S::Cordon | S::Drain | S::Reboot | S::Verify | S::Uncordon);
        if !(is_done && is_observable && roll_copier.is_some_and(|copier| copier.is_huge())) {
            self.shared.sync_journal_copy(index, false).await;
        }
    }

    /// Ends the run's silences in Alertmanager, and reports that under the last step that has started.
    pub(super) async fn end_silences(&self) {
        let last = self.shared.events.with_view(|view| view.steps.iter().rposition(|step| step.attempts > 0));
        if let Some(ctx) = last.flatten().and_then(|index| self.shared.step_context(index)) {
            health::end_silences(&ctx).boxed().await;
        }
    }

    async fn supervise(&mut self, ctx: &StepContext) -> (Outcome, Option<Attempt>) {
        let step = crate::run::dispatch::execute_step(ctx).boxed();
        let mut work =
            AssertUnwindSafe(super::suspension::excluding_suspensions(ctx, step).boxed()).catch_unwind();
        let started = Instant::now();

        let mut timeout = ctx.step.timeout;
        let mut is_channel_open = true;
        let mut is_handing_over = false;
        loop {
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => {
                    return (cancel_step(ctx, &mut work).await, Some(Attempt::Interrupted));
                }
                () = ctx.shared.hand_over.cancelled(), if !is_handing_over => {
                    is_handing_over = true;
                    self.acknowledge_handover(ctx.index).await;
                }
                () = handover::until_only_waiting(ctx), if is_handing_over => {
                    return (cancel_step(ctx, &mut work).await, Some(Attempt::Interrupted));
                }
                command = self.commands.recv(), if is_channel_open => match command {
                    None => is_channel_open = false,
                    Some(RunCommand::Abort) if !self.control.is_undoing() => {
                        self.record_decision(ctx.index, RunCommand::Abort, ()).await;
                        return (cancel_step(ctx, &mut work).await, Some(Attempt::Aborted));
                    }
                    Some(RunCommand::Pause) => {
                        self.pause(ctx.index).await;
                        self.set_state(RunState::Running).await;
                    }
                    Some(RunCommand::Automatic) => {
                        self.enable_automatic(ctx.index).await;
                        self.set_state(RunState::Running).await;
                    }
                    Some(RunCommand::Settle(quiet)) => {
                        let before = *self.shared.settle.borrow();
                        if ctx.step.kind == StepKind::Settle {
                            timeout = (timeout + quiet).saturating_sub(before);
                        }
                        self.set_settle_time(ctx.index, quiet).await;
                    }
                    Some(RunCommand::Extend { step, by }) if step == ctx.index && !timeout.is_zero() => {
                        ctx.grant(by);
                        self.record_decision(ctx.index, RunCommand::Extend { step, by }, ()).await;
                    }
                    Some(RunCommand::Skip) => {}
                    Some(command) => self.handle_side_command(ctx.index, command).await,
                },
                reason = probes::wait_for_alarm(&mut self.probes) => self.handle_alarm(ctx.index, reason).await,
                result = &mut work => return (step_outcome(ctx, result), None),
                () = tokio::time::sleep_until(started + timeout + ctx.extra_time()), if !timeout.is_zero() => {
                    let total_timeout = timeout + ctx.extra_time();
                    // The step may have extended its own timeout in the meantime.
                    if started.elapsed() >= total_timeout {
                        ctx.cancel.cancel();
                        return (Outcome::Failed(self.timeout_failure(ctx, total_timeout)), None);
                    }
                }
            }
        }
    }

    /// Describes the step's checks that did not pass, each with its evidence.
    fn failed_gates(&self, step: usize) -> Vec<String> {
        self.shared
            .events
            .with_step(step, |step| describe_gates(crate::check::gate::failed_gates(&step.gates)))
    }

    fn timeout_failure(&self, ctx: &StepContext, timeout: Duration) -> Failure {
        let message = format!("{} timed out after {}", ctx.step.kind.label(), format_duration(timeout));
        // Checks that do not pass in time count as failed checks, not as a timeout.
        let is_gate = ctx.step.kind == StepKind::Verify;
        let kind = if is_gate { FailureKind::Denied } else { FailureKind::Timeout };
        let mut failure = Failure::new(kind, message);
        if ctx.step.kind == StepKind::Drain {
            failure = failure.with_hint(REMEDY_HINT);
        }
        if is_gate {
            failure.hint = self.shared.events.with_step(ctx.index, |step| acceptance_hint(&step.gates));
        }

        if let Some(last) = self.shared.events.last_progress(ctx.index) {
            let items = if last.items.is_empty() { self.failed_gates(ctx.index) } else { last.items };
            let more = items.len().saturating_sub(MAX_LISTED_ITEMS);
            failure = failure.with_cause(last.text).with_causes(items.into_iter().take(MAX_LISTED_ITEMS));
            failure = failure.with_causes((more > 0).then(|| format!("and {more} more")));
        }
        if is_gate {
            failure.with_causes(ctx.checkpoint().describe_pending())
        } else {
            ctx.explain_timeout(failure)
        }
    }
}

/// Returns the flags that accept the checks that failed after a reboot, if all of them can be accepted.
fn acceptance_hint(gates: &[Gate]) -> Option<String> {
    let flag = |gate: &Gate| {
        gate.name.unacceptable(true).is_none().then(|| format!("--accept {}=\"REASON\"", gate.name))
    };
    let flags: Vec<String> =
        crate::check::gate::failed_gates(gates).into_iter().map(flag).collect::<Option<_>>()?;
    let mut offenders = crate::check::gate::failed_gates(gates).into_iter().flat_map(|gate| &gate.offenders);
    let evidence =
        offenders.find_map(|it| it.hint.as_ref()).map(|hint| format!("{hint}; then ")).unwrap_or_default();
    (!flags.is_empty())
        .then(|| format!("{evidence}fix the cause and resume; to continue anyway, add {}", flags.join(" ")))
}

/// Cancels a step and waits up to `SHUTDOWN_GRACE` for it to finish before abandoning it.
async fn cancel_step(
    ctx: &StepContext,
    work: &mut (impl Future<Output = std::thread::Result<StepResult>> + Unpin),
) -> Outcome {
    ctx.cancel.cancel();
    match tokio::time::timeout(SHUTDOWN_GRACE, work).await {
        Ok(Ok(Ok(outcome))) => outcome,
        _ => Outcome::Aborted,
    }
}

fn step_outcome(ctx: &StepContext, result: std::thread::Result<StepResult>) -> Outcome {
    match result {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(failure)) if failure.kind == FailureKind::Cancelled => Outcome::Aborted,
        Ok(Err(failure)) => Outcome::Failed(failure),
        Err(panic) => {
            let message = panic.downcast_ref::<String>().map(String::as_str);
            let message = message.or(panic.downcast_ref::<&str>().copied()).unwrap_or("no message");
            let failure = failure!(Unexpected, "{} crashed", ctx.step.kind.label()).with_cause(message);
            Outcome::Failed(failure.with_hint("this is a bug in pitstop; see the log file"))
        }
    }
}
