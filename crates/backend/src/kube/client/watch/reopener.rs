//! Lets the receiver of a watch prove that its connection is alive, by having it opened again.

use parking_lot::Mutex;
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::Instant;

/// A watch that was requested this recently is not opened again, so that concurrent callers share one request.
const RECENT: Duration = Duration::from_millis(500);

/// The receiver's end.
pub(in crate::kube) struct Reopener {
    requests: watch::Sender<()>,
    requested_at: Mutex<Instant>,
    /// When the open watch was requested, or `None` if the watcher has to list again.
    opened: watch::Receiver<Option<Instant>>,
}

/// The watcher's end.
pub(super) struct ReopenRequests {
    requests: watch::Receiver<()>,
    opened: watch::Sender<Option<Instant>>,
}

impl Reopener {
    pub(super) fn new() -> (Self, ReopenRequests) {
        let (requests_tx, requests_rx) = watch::channel(());
        let (opened_tx, opened_rx) = watch::channel(None);
        let reopener =
            Self { requests: requests_tx, requested_at: Mutex::new(Instant::now()), opened: opened_rx };
        (reopener, ReopenRequests { requests: requests_rx, opened: opened_tx })
    }

    /// Waits until the server has accepted a new watch. Returns `false` if the watcher has ended.
    pub(in crate::kube) async fn reopen(&self) -> bool {
        let now = Instant::now();
        let is_recent = |at: Instant| at + RECENT >= now;
        if !self.opened.borrow().is_some_and(is_recent) {
            let mut requested_at = self.requested_at.lock();
            if !is_recent(*requested_at) {
                *requested_at = now;
                self.requests.send_replace(());
            }
        }
        self.opened.clone().wait_for(|opened| opened.is_some_and(is_recent)).await.is_ok()
    }

    /// Returns whether the server still continues the watch. It can report an expired version after accepting it.
    pub(in crate::kube) fn is_continued(&self) -> bool {
        self.opened.borrow().is_some()
    }
}

impl ReopenRequests {
    /// Returns the time of a watch that is about to be requested. It answers all requests so far.
    pub(super) fn begin(&mut self) -> Instant {
        self.requests.mark_unchanged();
        Instant::now()
    }

    pub(super) fn confirm(&self, sent: Instant) {
        self.opened.send_replace(Some(sent));
    }

    pub(super) fn withdraw(&self) {
        self.opened.send_replace(None);
    }

    /// Completes at the next request. Never completes once the sender is dropped.
    pub(super) async fn next(&mut self) {
        if self.requests.changed().await.is_err() {
            std::future::pending::<()>().await;
        }
    }
}
