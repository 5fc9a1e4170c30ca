//! Follows a run for a front end, and carries out the policy's decisions where no user makes them.

use crate::run::driver::Run;
use pitstop_backend::clock::now;
use pitstop_domain::run::policy::{Next, Stop, next};
use pitstop_domain::run::result::Departure;
use pitstop_domain::run::window::Windows;
use pitstop_domain::{
    Attendance, Exit, RunChange, RunCommand, RunEvent, RunResult, RunState, RunView, Stamp,
};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

/// The only listener of a run, and the only local source of its commands.
pub struct Attendant {
    who: Attendance,
    /// `None` once the run has been abandoned. Closing the channel is how the driver learns that no decision
    /// will come.
    commands: Option<mpsc::Sender<RunCommand>>,
    events: mpsc::Receiver<RunEvent>,
    cancel: CancellationToken,
    view: Option<RunView>,
    /// What happens next, if the last event has stopped the run.
    next: Option<Next>,
    /// How long a Job waits for a command, and the windows that cut that short.
    patience: (Duration, Windows),
    /// The current stop of a run in a Job.
    stop: Option<Stop>,
    /// The stop at which a Job gave up waiting.
    unanswered: Option<Stop>,
    /// When a handover becomes an interrupt.
    interrupt_at: Option<Stamp>,
    is_leaving: bool,
    is_abort: bool,
    has_started_step: bool,
}

impl Attendant {
    pub fn new(run: Run, who: Attendance) -> Self {
        Self {
            who,
            commands: Some(run.commands),
            events: run.events,
            cancel: run.cancel,
            view: None,
            next: None,
            patience: Default::default(),
            stop: None,
            unanswered: None,
            interrupt_at: None,
            is_leaving: false,
            is_abort: false,
            has_started_step: false,
        }
    }

    /// Lets a stopped run in a Job wait for a command for up to `wait`, but not beyond the end of its window.
    #[must_use]
    pub fn with_patience(self, wait: Duration, windows: Windows) -> Self {
        Self { patience: (wait, windows), ..self }
    }

    /// Returns the state of the run after the last event.
    pub fn view(&self) -> Option<&RunView> {
        self.view.as_ref()
    }

    /// Returns the next event, or `None` once the run has ended. This method is cancel safe.
    ///
    /// The previous event is answered only now, so that no step starts before its front end has shown what
    /// came before.
    pub async fn next_event(&mut self) -> Option<RunEvent> {
        match self.next.take() {
            Some(Next::Confirm(step)) => self.send(RunCommand::Confirm(step)),
            Some(Next::Leave) => self.abandon(),
            Some(Next::Ask(_) | Next::Wait) | None => {}
        }

        loop {
            let give_up_at = self.give_up_at();
            tokio::select! {
                biased;
                event = self.events.recv() => {
                    self.apply(event.as_ref()?);
                    return event;
                }
                () = sleep_until(self.interrupt_at), if !self.cancel.is_cancelled() => self.cancel.cancel(),
                () = sleep_until(give_up_at) => {
                    self.abandon();
                    self.unanswered = self.stop.clone();
                }
            }
        }
    }

    fn give_up_at(&self) -> Option<Stamp> {
        if self.commands.is_none() || self.is_leaving {
            return None;
        }
        let stop = self.stop.as_ref()?;
        let (wait, windows) = &self.patience;
        Some(stop.deadline(self.who, *wait, &windows.state_at(stop.since)))
    }

    fn apply(&mut self, event: &RunEvent) {
        let Some(view) = RunView::observe(&mut self.view, event) else { return };
        match event.change {
            // The driver repeats the state each time that it needs a decision.
            RunChange::State { .. } => self.next = next(view, self.who),
            RunChange::StepStarted { .. } => self.has_started_step = true,
            RunChange::Resumed { aborts, .. } => self.is_abort = aborts,
            _ => {}
        }
        if self.who.is_job() {
            self.stop = Stop::detect(view, self.stop.take(), now());
        }
    }

    /// Returns the index of the step that the user has to decide on after the last event, if any.
    pub fn question(&self) -> Option<usize> {
        if let Some(Next::Ask(step)) = self.next { Some(step) } else { None }
    }

    /// Sends a command to the run.
    pub fn send(&self, command: RunCommand) {
        if let Some(commands) = &self.commands {
            // This fails only if the run has ended. Commands answer events, so they cannot fill the channel.
            let _ = commands.try_send(command);
        }
    }

    /// Tells the run that no decision will come. The policy decides how it ends.
    pub fn abandon(&mut self) {
        self.commands = None;
    }

    /// Ends the run as it is, because the user has quit or the front end has failed.
    pub fn quit(&self) {
        self.cancel.cancel();
    }

    /// Ends the run as it is, because the process has received a signal.
    pub fn interrupt(&mut self) {
        self.is_leaving = true;
        self.cancel.cancel();
    }

    /// Stops the run for a successor. The current step may continue for `grace`.
    pub fn hand_over(&mut self, grace: Duration) {
        self.is_leaving = true;
        self.interrupt_at = Some(now().plus(grace));
        self.send(RunCommand::HandOver);
    }

    /// Returns whether [`Self::interrupt`] or [`Self::hand_over`] has been called.
    pub fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Returns the stop at which a Job gave up waiting, if it did.
    pub fn unanswered(&self) -> Option<&Stop> {
        self.unanswered.as_ref()
    }

    /// Returns why this process has stopped driving the run.
    pub fn departure(&self) -> Departure {
        let state = self.view.as_ref().map(|view| view.state);
        let has_missed_goal = self.view.as_ref().is_some_and(|view| view.goal_failure().is_some());
        match (state, &self.unanswered) {
            (Some(RunState::Interrupted | RunState::Failed), _) if self.is_leaving => Departure::Signal,
            (_, Some(stop)) => Departure::Unanswered(stop.cause),
            (Some(RunState::Aborted), _) if self.is_abort => Departure::EndedAbort,
            (Some(RunState::Failed), _) if !self.has_started_step && !has_missed_goal => {
                Departure::TakeoverFailed
            }
            _ => Departure::Ended,
        }
    }

    /// Returns the exit status, once the events have ended.
    pub fn exit(&self) -> Exit {
        match self.view.as_ref().filter(|view| view.ended.is_some()) {
            Some(view) => RunResult::of(view).exit(self.who, self.departure()),
            None if self.is_leaving && !self.who.is_job() => Exit::Interrupted,
            None => Exit::Error,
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
