//! Sends notifications about a headless run to the webhook and, if stderr is a terminal, to the terminal.
//!
//! Delivery never blocks the run. Failures are logged.

use crate::backend::notifier::Notifier;
use crate::domain::run::notice::{for_change, headline, is_urgent};
use crate::domain::{Notice, RunChange, RunView};
use std::io::{IsTerminal, Write};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

/// How long to wait for pending notifications and their retries once the run has ended.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(20);

/// Sends notifications and updates the terminal title for one run.
pub(crate) struct RunNotifier {
    notifier: Notifier,
    context: String,
    warnings: Vec<String>,
    is_terminal: bool,
    title: String,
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
            deliveries: JoinSet::new(),
            delayed: None,
        }
    }

    /// Sets the warnings about the configuration, which [`Self::handle_change`] adds to a result.
    pub(crate) fn with_warnings(self, warnings: Vec<String>) -> Self {
        Self { warnings, ..self }
    }

    /// Handles a run event. `run` must already reflect `change`.
    pub(crate) fn handle_change(&mut self, run: &RunView, change: &RunChange, is_attended: bool) {
        if matches!(
            change,
            RunChange::State { .. } | RunChange::StepStarted { .. } | RunChange::Finished { .. }
        ) {
            self.cancel_delayed();
        }
        self.set_title(&format!("{} - {} - pitstop", headline(run), self.context));
        let Some(notice) = for_change(run, &self.context, change) else { return };
        let notice = notice.with_warnings(&self.warnings);
        if is_urgent(&notice, run) {
            self.send(notice, Duration::ZERO);
        } else if is_attended {
            // A run with --yes confirms its own prompts.
            self.send(notice, self.notifier.after);
        }
    }

    /// Sends `notice` after `delay`, if its cause is enabled.
    pub(crate) fn send(&mut self, notice: Notice, delay: Duration) {
        if !self.notifier.is_enabled_for(&notice) {
            return;
        }
        let (notifier, is_terminal) = (self.notifier.clone(), self.is_terminal);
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
        let join_all = async { while self.deliveries.join_next().await.is_some() {} };
        if tokio::time::timeout(FLUSH_TIMEOUT, join_all).await.is_err() {
            tracing::warn!("run ended before a notification was sent");
        }
    }
}

async fn deliver(notifier: &Notifier, is_terminal: bool, notice: &Notice) {
    if is_terminal {
        write_escapes(&notifier.escape_sequences(notice));
    }
    if let Err(failure) = notifier.post(notice).await {
        tracing::warn!("could not send notification: {failure}");
        if !super::json_log::is_enabled() {
            super::print_notice(&format!("could not send notification: {failure}"));
        }
    }
}

/// Writes escape sequences to stderr, ignoring errors.
fn write_escapes(escapes: &str) {
    let mut out = std::io::stderr().lock();
    drop(out.write_all(escapes.as_bytes()).and_then(|()| out.flush()));
}
