//! Decides which webhook notifications a runner sends, and when.

use super::attach_hint;
use super::tracker::{Attention, Obstacle, Tracker, active_runs};
use crate::backend::notifier::Notifier;
use crate::domain::base::secret::redact;
use crate::domain::base::text::{abbreviate, join, prefixed, sanitize};
use crate::domain::run::notice::{Cause, situation, warning_sentences};
use crate::domain::{Exit, Notice, RunChange, RunEvent, RunId, StepKind};
use crate::output::notifications::RunNotifier;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a stop must last to be reported. The runner resolves some stops itself, and reports others as its result.
const GRACE: Duration = Duration::from_secs(5);
const MAX_LISTED_NODES: usize = 5;
/// A reason can list every pod of a node. The command at the end of each notification shows the rest.
const MAX_REASON_BYTES: usize = 380;

/// The notifications of one runner.
pub(super) struct Notices {
    sender: RunNotifier,
    context: String,
    /// The current stop, whose notification has been sent or is due.
    stop: Option<(Obstacle, (RunId, Option<usize>))>,
    /// The reasons that were reported for postponing nodes. A retry usually meets the same one.
    postponements: BTreeSet<String>,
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
            stop: None,
            postponements: BTreeSet::new(),
            has_announced: false,
            warnings: String::new(),
        }
    }

    pub(super) fn with_warnings(self, warnings: &[String]) -> Self {
        Self { warnings: warning_sentences(warnings), ..self }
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
            let remark = if self.warnings.is_empty() { ". No action needed" } else { &self.warnings };
            let text = format!("{operation} {verb} on {nodes}{remark}. {}", attach_hint(&run.id));
            self.send(Cause::Started, &text, Duration::ZERO);
            self.has_announced = true;
        }
        // A roll may service other nodes for hours before it stops at a postponed one.
        if let RunChange::Queued { postponed: Some(_), why, .. } = &event.change
            && !why.is_empty()
            && self.postponements.insert(why.clone())
        {
            self.send(
                Cause::NeedsYou,
                &format!("{}. {}", shorten(why), attach_hint(&run.id)),
                Duration::ZERO,
            );
        }
        let attention = tracker.attention().filter(|attention| attention.obstacle != Obstacle::Postponed);
        let stop = attention.map(|attention| (attention.obstacle, attention.step.clone()));
        if stop == self.stop {
            return;
        }
        self.stop = stop;
        self.sender.cancel_delayed();
        let Some(attention) = attention else { return };
        let stopped =
            active_runs(run).into_iter().find(|active| active.id == attention.step.0).unwrap_or(run);
        // A node that is out of service is always reported.
        let is_harmless = attention.obstacle == Obstacle::Waiting && !stopped.has_completed(StepKind::Cordon);
        if is_harmless && self.was_postponed_for(attention) {
            return;
        }
        let subject = situation(stopped);
        let reason = prefixed(": ", attention.reason.as_deref().map(shorten));
        let cause = if attention.obstacle == Obstacle::Failed { Cause::Failed } else { Cause::NeedsYou };
        self.send(cause, &format!("{subject}{reason}. {}", attach_hint(&run.id)), GRACE);
    }

    /// Returns whether the reason for this stop was already reported as that of a postponement.
    fn was_postponed_for(&self, attention: &Attention) -> bool {
        let Some(reason) = attention.reason.as_deref().filter(|reason| !reason.is_empty()) else {
            return false;
        };
        self.postponements.iter().any(|reported| reported.contains(reason))
    }

    /// Reports the result, and waits briefly for pending deliveries. A handover and a Job with nothing to do are silent.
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
        let text = redact(&sanitize(&format!("{}: {text}", self.context)));
        self.sender.send(Notice { cause, text }, delay);
    }
}

/// Drops the last clauses of a long line. It never cuts within a clause, which may contain a command.
fn shorten(line: &str) -> String {
    let mut ends = line.match_indices("; ").map(|(end, _)| end);
    let Some(first) = ends.next().filter(|_| line.len() > MAX_REASON_BYTES) else { return line.to_owned() };
    let end = ends.take_while(|end| *end <= MAX_REASON_BYTES).last().unwrap_or(first);
    format!("{}; and more", &line[..end])
}
