//! Decides which webhook notifications a runner sends, and when.

use super::attach_hint;
use super::tracker::{Obstacle, Tracker, active_runs};
use crate::backend::notifier::Notifier;
use crate::commands::headless::Exit;
use crate::commands::headless::notifications::RunNotifier;
use crate::domain::notice::{Cause, situation};
use crate::domain::secret::redact;
use crate::domain::text::{abbreviate, prefixed, sanitize};
use crate::domain::{Notice, RunChange, RunEvent, RunId};
use std::time::Duration;

/// How long a stop must last to be reported. The runner resolves some stops itself, and reports others as its result.
const GRACE: Duration = Duration::from_secs(5);
const MAX_LISTED_NODES: usize = 5;

/// The notifications of one runner.
pub(super) struct Notices {
    sender: RunNotifier,
    context: String,
    /// The current stop, whose notification has been sent or is due.
    stop: Option<(Obstacle, (RunId, Option<usize>))>,
    /// Whether a run has been reported as started. The Job may since have gone on to one with nothing to do.
    has_announced: bool,
}

impl Notices {
    pub(super) fn new(notifier: Notifier, context: String) -> Self {
        Self {
            sender: RunNotifier::new(notifier, context.clone()),
            context,
            stop: None,
            has_announced: false,
        }
    }

    /// Reports the start of the run, and each postponed node and each stop once. `tracker` must already include `event`.
    pub(super) fn update(&mut self, tracker: &Tracker, event: &RunEvent) {
        let Some(run) = tracker.run() else { return };
        let verb = match event.change {
            RunChange::Planned { .. } => Some("started"),
            RunChange::Resumed { aborts: false, .. } => Some("resumed"),
            _ => None,
        };
        if let Some(verb) = verb.filter(|_| tracker.planned_run().is_some()) {
            let (operation, nodes) = (run.operation_name(), abbreviate(&run.nodes, MAX_LISTED_NODES));
            let text = format!("{operation} {verb} on {nodes}. No action needed. {}", attach_hint(&run.id));
            self.send(Cause::Started, &text, Duration::ZERO);
            self.has_announced = true;
        }
        // A roll may service other nodes for hours before it stops at a postponed one.
        if let RunChange::Queued { postponed: Some(_), why, .. } = &event.change
            && !why.is_empty()
        {
            self.send(Cause::NeedsYou, &format!("{why}. {}", attach_hint(&run.id)), Duration::ZERO);
        }
        let attention = tracker.attention().filter(|attention| attention.obstacle != Obstacle::Postponed);
        let stop = attention.map(|attention| (attention.obstacle, attention.step.clone()));
        if stop == self.stop {
            return;
        }
        self.stop = stop;
        self.sender.cancel_delayed();
        let Some(attention) = attention else { return };
        let stopped = active_runs(run).into_iter().find(|active| active.id == attention.step.0);
        let (subject, reason) =
            (situation(stopped.unwrap_or(run)), prefixed(": ", attention.reason.as_ref()));
        let cause = if attention.obstacle == Obstacle::Failed { Cause::Failed } else { Cause::NeedsYou };
        self.send(cause, &format!("{subject}{reason}. {}", attach_hint(&run.id)), GRACE);
    }

    /// Reports the result, and waits briefly for pending deliveries. A handover and a Job with nothing to do are silent.
    pub(super) async fn finish(mut self, exit: Exit, has_run: bool, text: &str) {
        let cause = match exit {
            Exit::HandedOver => None,
            Exit::Done => (has_run || self.has_announced).then_some(Cause::Ended),
            _ => Some(Cause::Failed),
        };
        if let Some(cause) = cause {
            self.send(cause, &text.replace('\n', ". "), Duration::ZERO);
        }
        self.sender.finish().await;
    }

    fn send(&mut self, cause: Cause, text: &str, delay: Duration) {
        let text = redact(&sanitize(&format!("{}: {text}", self.context)));
        self.sender.send(Notice { cause, text }, delay);
    }
}
