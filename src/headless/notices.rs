//! Sends notifications about a headless run to the webhook and, if stderr is a terminal, to the terminal.
//!
//! Delivery never blocks the run. Failures are logged.

use crate::backend::notifier::Notifier;
use crate::domain::notice::{Notice, headline, is_urgent, notice};
use crate::domain::run::{RunChange, RunView};
use std::io::{IsTerminal, Write};
use std::time::Duration;
use tokio::task::{AbortHandle, JoinSet};

/// How long to wait for pending notifications once the run has ended.
const PARTING: Duration = Duration::from_secs(5);

/// Sends notifications and updates the terminal title for one run.
pub(super) struct RunNotices {
    notifier: Notifier,
    context: String,
    is_terminal: bool,
    title: String,
    posts: JoinSet<()>,
    /// The delayed notification for a waiting step. It is canceled if the run continues first.
    waiting: Option<AbortHandle>,
}

impl RunNotices {
    pub(super) fn new(notifier: Notifier, context: String) -> Self {
        let is_terminal = std::io::stderr().is_terminal();
        Self { notifier, context, is_terminal, title: String::new(), posts: JoinSet::new(), waiting: None }
    }

    /// Handles a run event. `run` must already reflect `change`.
    pub(super) fn hear(&mut self, run: &RunView, change: &RunChange) {
        if matches!(
            change,
            RunChange::State { .. } | RunChange::StepStarted { .. } | RunChange::Finished { .. }
        ) && let Some(waiting) = self.waiting.take()
        {
            waiting.abort();
        }
        self.entitle(&format!("{} - {} - pitstop", headline(run), self.context));
        let Some(notice) = notice(run, &self.context, change).filter(|notice| self.notifier.wants(notice))
        else {
            return;
        };
        let after = if is_urgent(&notice, run) { Duration::ZERO } else { self.notifier.after };
        let (notifier, is_terminal) = (self.notifier.clone(), self.is_terminal);
        let waits = !after.is_zero();
        let task = self.posts.spawn(async move {
            tokio::time::sleep(after).await;
            send(&notifier, is_terminal, &notice).await;
        });
        if waits {
            self.waiting = Some(task);
        }
    }

    fn entitle(&mut self, title: &str) {
        if self.is_terminal && self.title != title {
            title.clone_into(&mut self.title);
            self.notifier.title(title).iter().for_each(|escape| write(escape));
        }
    }

    /// Cancels the delayed notification and waits up to `FLUSH_TIMEOUT` for the others.
    pub(super) async fn finish(mut self) {
        if let Some(waiting) = self.waiting.take() {
            waiting.abort();
        }
        let all = async { while self.posts.join_next().await.is_some() {} };
        if tokio::time::timeout(PARTING, all).await.is_err() {
            tracing::warn!("the run ended before a notice was sent");
        }
    }
}

async fn send(notifier: &Notifier, is_terminal: bool, notice: &Notice) {
    if is_terminal {
        write(&notifier.escapes(notice));
    }
    if let Err(report) = notifier.post(notice).await {
        tracing::warn!("the notice was not sent: {report}");
        super::notice(&format!("the notice was not sent: {report}"));
    }
}

/// Writes escape sequences to stderr, ignoring errors.
fn write(escapes: &str) {
    let mut out = std::io::stderr().lock();
    drop(out.write_all(escapes.as_bytes()).and_then(|()| out.flush()));
}
