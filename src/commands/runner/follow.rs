//! Follows a run inside a Job: waits for a command when it stops, and hands it over on SIGTERM.

use super::ending::open_warning;
use super::stop::{Stop, StopCause, describe_failure};
use super::{Ending, Runner};
use crate::backend::clock::now;
use crate::commands::headless::Exit;
use crate::domain::{RunChange, RunCommand, RunEvent, RunState, RunView, Stamp};
use crate::engine::Run;
use crate::engine::runner::has_vacated;
use std::time::Duration;

/// How long the current step may continue after SIGTERM. The rest of the pod's grace period is for marking the lock and storing
/// the journal.
const HANDOVER_GRACE: Duration = Duration::from_mins(1);

/// What a pod has seen of its run.
#[derive(Default)]
struct Observed {
    view: Option<RunView>,
    stop: Option<Stop>,
    /// The stop at which the runner gave up waiting.
    unanswered: Option<Stop>,
    has_started_step: bool,
    first_warning: Option<String>,
}

impl Observed {
    fn apply(&mut self, event: &RunEvent) {
        // A roll with `--if-needed` is planned a second time, once its nodes are known.
        match (RunView::from_first_event(event), &mut self.view) {
            (None, Some(view)) => view.apply(event),
            (view, _) => self.view = view,
        }
        match &event.change {
            RunChange::StepStarted { .. } => self.has_started_step = true,
            RunChange::Noted { text, warn: true, .. } => {
                self.first_warning.get_or_insert_with(|| text.clone());
            }
            _ => {}
        }
        self.stop = self.view.as_ref().and_then(|view| Stop::detect(view, self.stop.as_ref()));
    }
}

impl Runner {
    /// Follows `run` to its end.
    pub(super) async fn follow(&self, run: Run, observe: &mut (dyn FnMut(&RunEvent) + Send)) -> Ending {
        let Run { commands, mut events, cancel, .. } = run;
        let (mut commands, mut observed) = (Some(commands), Observed::default());
        let mut interrupt_at: Option<Stamp> = None;
        loop {
            let is_waiting = commands.is_some() && interrupt_at.is_none();
            let give_up_at = observed.stop.as_ref().filter(|_| is_waiting).map(|stop| self.deadline(stop));
            tokio::select! {
                biased;
                () = self.terminate.cancelled(), if interrupt_at.is_none() => {
                    interrupt_at = Some(now().plus(HANDOVER_GRACE));
                    if let Some(commands) = &commands {
                        // If the channel is full, the interrupt ends the run.
                        let _ = commands.try_send(RunCommand::HandOver);
                    }
                }
                event = events.recv() => {
                    let Some(event) = event else { break };
                    observed.apply(&event);
                    observe(&event);
                }
                () = sleep_until(interrupt_at), if !cancel.is_cancelled() => cancel.cancel(),
                // Closing the channel makes the run return its nodes to service and end.
                () = sleep_until(give_up_at) => (commands, observed.unanswered) = (None, observed.stop.clone()),
            }
        }
        self.conclude(observed)
    }

    fn conclude(&self, observed: Observed) -> Ending {
        let Some(view) = observed.view.filter(|view| view.ended.is_some()) else {
            return Ending::new(Exit::Error, "the run ended without a result");
        };
        let id = &view.id;
        let is_unfinished = matches!(view.state, RunState::Interrupted | RunState::Failed);
        if is_unfinished && (self.terminate.is_cancelled() || has_vacated(&self.backends.settings, &view)) {
            return Ending::new(Exit::HandedOver, format!("run {id} was handed over to the Job's next pod"));
        }
        let stopped = |exit, reason: &str| Ending::of_stopped_run(exit, &view, reason);
        match (view.state, observed.unanswered) {
            (RunState::Done, _) | (RunState::Aborted, None) => Ending::of_finished_run(&view),
            (_, Some(Stop { cause: StopCause::Problem | StopCause::Refusal, reason, .. })) => {
                stopped(Exit::Findings, &reason)
            }
            (_, Some(stop)) => match describe_failure(&view).or_else(|| open_warning(&view)) {
                Some(problem) => stopped(Exit::Findings, &format!("{problem}; also, {}", stop.reason)),
                None => stopped(Exit::Done, &stop.reason),
            },
            (RunState::Failed, None) if observed.has_started_step => {
                stopped(Exit::Findings, &describe_failure(&view).unwrap_or_default())
            }
            // The takeover failed, so the next pod tries again.
            (RunState::Failed, None) => stopped(Exit::Error, &observed.first_warning.unwrap_or_default()),
            (_, None) => stopped(Exit::Done, "a user requested a handover or took it over"),
        }
    }
}

/// Sleeps until `deadline`, or forever if it is `None`.
async fn sleep_until(deadline: Option<Stamp>) {
    match deadline {
        Some(deadline) => tokio::time::sleep(deadline.since(now())).await,
        None => std::future::pending().await,
    }
}
