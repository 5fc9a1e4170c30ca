//! Sends notifications about a headless run to the webhook and, if stderr is a terminal, to the terminal.
//!
//! Delivery never blocks the run. Failures are logged.

use crate::backend::notifier::Notifier;
use crate::domain::run::attention::{Alert, AttentionTracker};
use crate::domain::run::notice::{for_result, headline};
use crate::domain::{Attendance, Notice, RunEvent, RunView};
use std::io::{IsTerminal, Write};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

/// How long to wait for pending notifications and their retries once the run has ended.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);
/// How long that wait needs no explanation.
const QUIET_PERIOD: Duration = Duration::from_secs(2);

/// Sends notifications and updates the terminal title for one run.
pub(crate) struct RunNotifier {
    notifier: Notifier,
    context: String,
    warnings: Vec<String>,
    is_terminal: bool,
    title: String,
    attention: AttentionTracker,
    deliveries: JoinSet<()>,
    /// The delayed notification for a waiting step. It is canceled if the run continues first.
    delayed: Option<AbortHandle>,
}

impl RunNotifier {
    pub(crate) fn new(notifier: Notifier, context: String) -> Self {
        let is_terminal = std::io::stderr().is_terminal();
        Self {
            notifier,
            context,
            warnings: Vec::new(),
            is_terminal,
            title: String::new(),
            attention: AttentionTracker::default(),
            deliveries: JoinSet::new(),
            delayed: None,
        }
    }

    /// Sets the warnings about the configuration, which [`Self::handle_event`] adds to a result.
    pub(crate) fn with_warnings(self, warnings: Vec<String>) -> Self {
        Self { warnings, ..self }
    }

    /// Handles a run event. `run` must already reflect it.
    pub(crate) fn handle_event(&mut self, run: &RunView, event: &RunEvent, who: Attendance) {
        self.set_title(&format!("{} - {} - pitstop", headline(run), self.context));

        for alert in self.attention.apply(run, event) {
            let Alert::Raise { cause, urgency, text } = alert else {
                self.cancel_delayed();
                continue;
            };
            if let Some(delay) = urgency.delay(who, self.notifier.after) {
                self.send(
                    Notice::about(run, &self.context, cause, &text).with_warnings(&self.warnings),
                    delay,
                );
            }
        }

        if let Some(notice) = for_result(run, &self.context, &event.change) {
            self.send(notice.with_warnings(&self.warnings), Duration::ZERO);
        }
    }

    /// Sends `notice` after `delay`, if its cause is enabled.
    pub(crate) fn send(&mut self, notice: Notice, delay: Duration) {
        if !self.notifier.is_enabled_for(&notice) {
            return;
        }
        let notifier = self.notifier.clone();
        let is_terminal = self.is_terminal;
        let is_delayed = !delay.is_zero();
        let task = self.deliveries.spawn(async move {
            tokio::time::sleep(delay).await;
            deliver(&notifier, is_terminal, &notice).await;
        });
        if is_delayed {
            self.delayed = Some(task);
        }
    }

    /// Cancels the most recent delayed notification, unless it has been sent.
    pub(crate) fn cancel_delayed(&mut self) {
        if let Some(delayed) = self.delayed.take() {
            delayed.abort();
        }
    }

    fn set_title(&mut self, title: &str) {
        if self.is_terminal && self.title != title {
            title.clone_into(&mut self.title);
            self.notifier.title_sequence(title).iter().for_each(|escape| write_escapes(escape));
        }
    }

    /// Cancels the delayed notification and waits up to `FLUSH_TIMEOUT` for the others.
    pub(crate) async fn finish(mut self) {
        self.cancel_delayed();
        if self.flush(QUIET_PERIOD).await {
            return;
        }

        let Some(webhook) = self.notifier.webhook.clone() else { return };
        // No user waits for a Job to exit, and its notification is the only alarm.
        if !super::json_log::is_enabled() {
            webhook.hurry();
            super::print_notice(&format!("waiting for the webhook at {}", webhook.host()));
        }
        if !self.flush(FLUSH_TIMEOUT.saturating_sub(QUIET_PERIOD)).await {
            report_loss(&format!("the webhook at {} did not accept it in time", webhook.host()));
        }
    }

    /// Returns whether every delivery has ended within `limit`.
    async fn flush(&mut self, limit: Duration) -> bool {
        let join_all = async { while self.deliveries.join_next().await.is_some() {} };
        tokio::time::timeout(limit, join_all).await.is_ok()
    }
}

fn report_loss(reason: &str) {
    let text = format!("could not send notification: {reason}; check the webhook's URL and its server");
    tracing::warn!("{text}");
    if !super::json_log::is_enabled() {
        super::print_notice(&text);
    }
}

async fn deliver(notifier: &Notifier, is_terminal: bool, notice: &Notice) {
    if is_terminal {
        write_escapes(&notifier.escape_sequences(notice));
    }
    if let Err(failure) = notifier.post(notice).await {
        report_loss(&failure.to_line());
    }
}

/// Writes escape sequences to stderr, ignoring errors.
fn write_escapes(escapes: &str) {
    let mut out = std::io::stderr().lock();
    drop(out.write_all(escapes.as_bytes()).and_then(|()| out.flush()));
}
