//! Handles the signals that stop a run gracefully: SIGINT, SIGTERM and SIGHUP.

use crate::domain::{Failure, FailureKind};
use crate::output::embedding::{Embedder, embedder};
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{Signal, SignalKind, signal};
use tokio::time::Instant;

/// Signals this close together are one request to stop. `timeout` signals the process and then its group,
/// and systemd can follow SIGTERM with SIGHUP. A second request would skip the cleanup.
const ECHO_PERIOD: Duration = Duration::from_millis(500);

/// The source of a command's interrupts.
pub(crate) enum Signals {
    Process(Listeners),
    Embedded(Arc<dyn Embedder>),
}

impl Signals {
    pub(crate) fn new() -> Result<Self, Failure> {
        match embedder() {
            Some(embedder) => Ok(Self::Embedded(embedder)),
            None => Listeners::new().map(Self::Process),
        }
    }

    /// Waits for the next signal.
    pub(crate) async fn next(&mut self) {
        match self {
            Self::Process(listeners) => listeners.next().await,
            Self::Embedded(embedder) => embedder.interrupts().notified().await,
        }
    }
}

/// Listeners for SIGINT, SIGTERM and SIGHUP. They are registered once so that no signal is lost between
/// polls.
pub(crate) struct Listeners {
    interrupt: Signal,
    terminate: Signal,
    /// The SIGHUP listener, or `None` if the process was started to outlive its terminal.
    hangup: Option<Signal>,
    last_request: Option<Instant>,
}

impl Listeners {
    fn new() -> Result<Self, Failure> {
        let listen = |kind| {
            signal(kind).map_err(|error| {
                Failure::new(FailureKind::Local, format!("could not install signal handlers: {error}"))
            })
        };
        Ok(Self {
            interrupt: listen(SignalKind::interrupt())?,
            terminate: listen(SignalKind::terminate())?,
            hangup: if is_nohup() { None } else { Some(listen(SignalKind::hangup())?) },
            last_request: None,
        })
    }

    async fn next(&mut self) {
        loop {
            self.receive().await;
            if self.last_request.is_none_or(|last| last.elapsed() >= ECHO_PERIOD) {
                self.last_request = Some(Instant::now());
                return;
            }
        }
    }

    async fn receive(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
            Some(()) = async { self.hangup.as_mut()?.recv().await } => {}
        }
    }
}

/// Returns `true` if SIGHUP is already ignored, as under `nohup`. Catching it would stop a run that is meant
/// to continue.
fn is_nohup() -> bool {
    // Reading a signal's disposition takes unsafe code or Linux's /proc. A child inherits an ignored signal
    // on every Unix, so it survives its own SIGHUP only then.
    let mut probe = std::process::Command::new("/bin/sh");
    probe
        .args(["-c", "kill -HUP $$"])
        .env_clear()
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(Stdio::null());
    probe.status().is_ok_and(|status| status.success())
}
