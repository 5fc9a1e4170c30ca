//! Tracks logins in progress, so that request timeouts pause for them and the front end can show them.

use parking_lot::Mutex;
use pitstop_domain::base::text::sanitize;
use std::sync::OnceLock;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout};

/// What a login does on the terminal while the console is closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LoginEvent<'a> {
    /// A credential plugin is about to start, and may print a prompt.
    PluginStarted,
    /// A message for the user.
    Notice(&'a str),
    PluginExited,
}

static OBSERVER: OnceLock<fn(LoginEvent<'_>)> = OnceLock::new();
static CONSOLE_SENDER: Mutex<Option<mpsc::Sender<String>>> = Mutex::new(None);

/// Sets the function that receives login events. Only the first call has an effect.
pub fn observe_logins(observer: fn(LoginEvent<'_>)) {
    OBSERVER.get_or_init(|| observer);
}

/// Detaches credential plugins from the terminal, and returns a channel that receives their stderr lines and
/// other messages about logins.
pub fn capture_plugin_output() -> mpsc::Receiver<String> {
    let (tx, rx) = mpsc::channel(64);
    *CONSOLE_SENDER.lock() = Some(tx);
    rx
}

/// Returns the channel to the console's log, if the console is open.
pub(super) fn console_sender() -> Option<mpsc::Sender<String>> {
    CONSOLE_SENDER.lock().clone().filter(|tx| !tx.is_closed())
}

pub(super) fn report(event: LoginEvent<'_>) {
    if let Some(observer) = OBSERVER.get() {
        observer(event);
    }
}

/// Logs a warning and shows it to the user.
pub(super) fn warn(text: &str) {
    let text = sanitize(text);
    tracing::warn!("{text}");
    match console_sender() {
        Some(tx) => drop(tx.try_send(text)),
        None => report(LoginEvent::Notice(&text)),
    }
}

/// Reserves the terminal for a credential plugin until it is dropped.
pub(super) struct BorrowedTerminal(());

pub(super) fn borrow_terminal() -> BorrowedTerminal {
    report(LoginEvent::PluginStarted);
    BorrowedTerminal(())
}

impl Drop for BorrowedTerminal {
    fn drop(&mut self) {
        report(LoginEvent::PluginExited);
    }
}

/// The number of requests that are waiting for new credentials.
#[derive(Default)]
pub struct PendingLogins(watch::Sender<usize>);

/// Counts as a pending login until it is dropped.
pub struct PendingLogin<'a>(&'a PendingLogins);

impl PendingLogins {
    /// Registers a login.
    pub fn begin(&self) -> PendingLogin<'_> {
        self.0.send_modify(|count| *count += 1);
        PendingLogin(self)
    }

    /// Sleeps for `duration`, not counting the time during which a login is pending.
    pub async fn sleep_outside(&self, mut duration: Duration) {
        let mut pending = self.0.subscribe();
        while pending.wait_for(|count| *count == 0).await.is_ok() {
            let started = Instant::now();
            if timeout(duration, pending.wait_for(|count| *count > 0)).await.is_err() {
                return;
            }
            duration = duration.saturating_sub(started.elapsed());
        }
    }
}

impl Drop for PendingLogin<'_> {
    fn drop(&mut self) {
        self.0.0.send_modify(|count| *count -= 1);
    }
}
