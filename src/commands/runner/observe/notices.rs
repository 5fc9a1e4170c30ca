//! Sends a runner's webhook notifications: its start, its alerts and its result.

use super::attach_hint;
use super::tracker::Tracker;
use crate::backend::notifier::Notifier;
use crate::domain::base::secret::clean;
use crate::domain::base::text::{abbreviate, join};
use crate::domain::run::attention::Alert;
use crate::domain::run::notice::{Cause, shorten, warning_sentences};
use crate::domain::{Attendance, Exit, Notice, RunChange, RunEvent};
use crate::output::notifications::RunNotifier;
use std::time::Duration;

const MAX_LISTED_NODES: usize = 5;

/// The notifications of one runner.
pub(super) struct Notices {
    sender: RunNotifier,
    context: String,
    /// Whether a run has been reported as started. The Job may since have gone on to one with nothing to do.
    has_announced: bool,
    /// The warnings about the configuration, as sentences for the start and the result.
    warnings: String,
}

impl Notices {
    pub(super) fn new(notifier: Notifier, context: String) -> Self {
        Self {
            sender: RunNotifier::new(notifier, context.clone()),
            context,
            has_announced: false,
            warnings: String::new(),
        }
    }

    pub(super) fn with_warnings(self, warnings: &[String]) -> Self {
        Self { warnings: warning_sentences(warnings), ..self }
    }

    /// Reports the start of the run, and delivers the alerts. `tracker` must already include `event`.
    pub(super) fn update(&mut self, tracker: &Tracker, event: &RunEvent, alerts: Vec<Alert>) {
        let Some(run) = tracker.run() else { return };
        let verb = match event.change {
            RunChange::Planned { .. } => Some("started"),
            RunChange::Resumed { aborts: false, .. } => Some("resumed"),
            _ => None,
        };
        if let Some(verb) = verb.filter(|_| tracker.planned_run().is_some()) {
            let operation = run.operation_name();
            let nodes = abbreviate(&run.nodes, MAX_LISTED_NODES);
            let remark = if self.warnings.is_empty() { ". No action needed" } else { &self.warnings };
            let text = format!("{operation} {verb} on {nodes}{remark}. {}", attach_hint(&run.id));
            self.send(Cause::Started, &text, Duration::ZERO);
            self.has_announced = true;
        }

        for alert in alerts {
            let Alert::Raise { cause, urgency, text } = alert else {
                self.sender.cancel_delayed();
                continue;
            };
            if let Some(delay) = urgency.delay(Attendance::Job { is_scheduled: false }, Duration::ZERO) {
                self.send(cause, &format!("{text}. {}", attach_hint(&run.id)), delay);
            }
        }
    }

    /// Reports the result, and waits briefly for pending deliveries. A handover and a Job with nothing to do
    /// are silent.
    pub(super) async fn finish(mut self, exit: Exit, has_run: bool, text: &str) {
        let cause = match exit {
            Exit::HandedOver => None,
            Exit::Done => (has_run || self.has_announced).then_some(Cause::Ended),
            _ => Some(Cause::Failed),
        };
        if let Some(cause) = cause {
            let text = join(text.lines().map(shorten), ". ") + &self.warnings;
            self.send(cause, &text, Duration::ZERO);
        }
        self.sender.finish().await;
    }

    fn send(&mut self, cause: Cause, text: &str, delay: Duration) {
        let text = clean(&format!("{}: {text}", self.context));
        self.sender.send(Notice { cause, text }, delay);
    }
}
