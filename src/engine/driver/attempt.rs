//! Runs one attempt at a step, enforcing its timeout, handling commands that arrive meanwhile and catching panics.

use super::{Driver, probes};
use crate::backend::clock::now;
use crate::domain::plan::StepKind;
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, RunChange, RunCommand, RunState, RunView};
use crate::domain::time::brief;
use crate::engine::drain::WAYS_OUT;
use crate::engine::job::{Job, StepEnding};
use crate::engine::step;
use futures::FutureExt;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// How long a cancelled step may take to shut down cleanly. It cannot start anything new in that time.
const GRACE: Duration = Duration::from_secs(1);

/// Maximum number of pending items listed in a timeout failure.
const NAMED: usize = 10;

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
        let Some(job) = self.job(index) else {
            return Attempt::Ended(Outcome::Failed(Report::new(FailureKind::Unexpected, "no such step")));
        };
        self.enter(RunState::Running).await;
        let attempt = self.shared.events.view().map_or(0, |view| view.steps[index].attempts) + 1;
        self.shared.events.emit(RunChange::StepStarted { step: index, attempt }).await;
        if let Some(renewer) = self.shared.renewer() {
            renewer.enter(job.step.kind.label());
        }
        let began = Instant::now();
        let (outcome, stop) = self.watch_over(&job).await;
        let took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
        let change = RunChange::StepEnded { step: index, outcome: outcome.clone(), took_ms };
        self.shared.events.emit(change).await;
        self.shared.copy(index, false).await;
        stop.unwrap_or(Attempt::Ended(outcome))
    }

    /// Builds the context for step `index`, or returns `None` if there is no such step.
    pub(in crate::engine) fn job(&self, index: usize) -> Option<Job> {
        let mut step = self.shared.events.view()?.steps.get(index)?.step.clone();
        if step.kind == StepKind::Settle {
            let planned = self.shared.backends.settings.timing.quiet_of(&self.shared.plan);
            step.timeout = (step.timeout + *self.shared.settle.borrow()).saturating_sub(planned);
        }
        let deadline = (!step.timeout.is_zero()).then(|| now().plus(step.timeout));
        let cancel = CancellationToken::new();
        Some(Job { shared: self.shared.clone(), index, step, cancel, deadline, more: Arc::default() })
    }

    async fn watch_over(&mut self, job: &Job) -> (Outcome, Option<Attempt>) {
        let mut work = AssertUnwindSafe(step::perform(job)).catch_unwind();
        let began = Instant::now();
        let mut limit = job.step.timeout;
        let mut is_listening = true;
        loop {
            tokio::select! {
                biased;
                () = self.cancel.cancelled() => {
                    return (wind_down(job, &mut work).await, Some(Attempt::Interrupted));
                }
                order = self.orders.recv(), if is_listening => match order {
                    None => is_listening = false,
                    Some(RunCommand::Abort) if !self.is_undoing => {
                        return (wind_down(job, &mut work).await, Some(Attempt::Aborted));
                    }
                    Some(RunCommand::Pause) => {
                        self.pause(job.index).await;
                        self.enter(RunState::Running).await;
                    }
                    Some(RunCommand::Automatic) => {
                        self.go_on(job.index).await;
                        self.enter(RunState::Running).await;
                    }
                    Some(RunCommand::Settle(quiet)) => {
                        let before = *self.shared.settle.borrow();
                        if job.step.kind == StepKind::Settle {
                            limit = (limit + quiet).saturating_sub(before);
                        }
                        self.settle(job.index, quiet).await;
                    }
                    Some(RunCommand::Extend { step, by }) if step == job.index && !limit.is_zero() => {
                        job.extend(by);
                        self.decided(job.index, RunCommand::Extend { step, by }, ()).await;
                    }
                    Some(RunCommand::Skip) => {}
                    Some(order) => self.aside(job.index, order).await,
                },
                why = probes::alarm(&mut self.beside) => self.alarmed(job.index, why).await,
                ended = &mut work => return (settled(job, ended), None),
                () = tokio::time::sleep_until(began + limit + job.extra()), if !limit.is_zero() => {
                    let all = limit + job.extra();
                    // The step may have extended its own timeout in the meantime.
                    if began.elapsed() >= all {
                        job.cancel.cancel();
                        return (Outcome::Failed(self.too_late(job, all)), None);
                    }
                }
            }
        }
    }

    /// Describes the step's checks that did not pass, each with its evidence.
    fn closed_gates(&self, step: usize) -> Vec<String> {
        let of = |view: &RunView| {
            let gates = view.steps.get(step).into_iter().flat_map(|view| &view.gates);
            let closed = gates.filter(|gate| !gate.verdict.is_open());
            closed.map(|gate| format!("{}: {}", gate.name, gate.evidence)).collect()
        };
        self.shared.events.look(of).unwrap_or_default()
    }

    fn too_late(&self, job: &Job, limit: Duration) -> Report {
        let what = format!("{} took longer than {}", job.step.kind.label(), brief(limit));
        // Checks that do not pass in time count as failed checks, not as a timeout.
        let is_gate = job.step.kind == StepKind::Verify;
        let kind = if is_gate { FailureKind::Denied } else { FailureKind::Timeout };
        let mut report = Report::new(kind, what);
        if job.step.kind == StepKind::Drain {
            report = report.hint(WAYS_OUT);
        }
        if let Some(last) = self.shared.events.last_progress(job.index) {
            let items = if last.items.is_empty() { self.closed_gates(job.index) } else { last.items };
            let more = items.len().saturating_sub(NAMED);
            report = items.into_iter().take(NAMED).fold(report.because(last.text), Report::because);
            if more > 0 {
                report = report.because(format!("and {more} more"));
            }
        }
        report
    }
}

/// Cancels a step and waits up to `SHUTDOWN_GRACE` for it to finish before abandoning it.
async fn wind_down(
    job: &Job,
    work: &mut (impl Future<Output = std::thread::Result<StepEnding>> + Unpin),
) -> Outcome {
    job.cancel.cancel();
    match tokio::time::timeout(GRACE, work).await {
        Ok(Ok(Ok(outcome))) => outcome,
        _ => Outcome::Aborted,
    }
}

fn settled(job: &Job, ended: std::thread::Result<StepEnding>) -> Outcome {
    match ended {
        Ok(Ok(outcome)) => outcome,
        Ok(Err(report)) if report.kind == FailureKind::Cancelled => Outcome::Aborted,
        Ok(Err(report)) => Outcome::Failed(report),
        Err(panic) => {
            let words = panic
                .downcast_ref::<&str>()
                .map(|text| (*text).to_owned())
                .or_else(|| panic.downcast_ref::<String>().cloned())
                .unwrap_or_else(|| "no message".to_owned());
            Outcome::Failed(
                Report::new(FailureKind::Unexpected, format!("{} crashed", job.step.kind.label()))
                    .because(words)
                    .hint("this is a bug in pitstop; see the log file"),
            )
        }
    }
}
