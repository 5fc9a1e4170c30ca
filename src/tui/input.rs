//! Reads terminal input on a dedicated thread, so that a closed terminal cannot block drawing.

use crossterm::event::Event;
use futures::Stream;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const EVENT_CAPACITY: usize = 256;
const WATCHDOG_INTERVAL: Duration = Duration::from_secs(1);

/// The current `SignalState`.
static SIGNAL_STATE: AtomicU8 = AtomicU8::new(SignalState::NotReceived as u8);

const POLL_TIMEOUT: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ReaderState {
    Running,
    PauseRequested,
    Paused,
}

static READER_STATE: Mutex<ReaderState> = Mutex::new(ReaderState::Running);
static STATE_CHANGED: Condvar = Condvar::new();

fn lock_state() -> MutexGuard<'static, ReaderState> {
    READER_STATE.lock()
}

/// Pauses the reader thread so that another program can use the terminal. Blocks until the thread has stopped
/// reading.
pub(super) fn pause() {
    let mut state = lock_state();
    *state = ReaderState::PauseRequested;
    while *state == ReaderState::PauseRequested {
        STATE_CHANGED.wait(&mut state);
    }
}

/// Resumes the reader thread after `pause`.
pub(super) fn resume() {
    *lock_state() = ReaderState::Running;
    STATE_CHANGED.notify_all();
}

/// Blocks until the next event. Reads nothing while the reader is paused.
fn read_event() -> io::Result<Event> {
    loop {
        let mut state = lock_state();
        if *state != ReaderState::Running {
            *state = ReaderState::Paused;
            STATE_CHANGED.notify_all();
        }
        while *state != ReaderState::Running {
            STATE_CHANGED.wait(&mut state);
        }
        drop(state);
        if crossterm::event::poll(POLL_TIMEOUT)? {
            return crossterm::event::read();
        }
    }
}

/// Starts the reader thread and returns its events. The stream yields an error when the terminal closes.
pub(super) fn events() -> impl Stream<Item = io::Result<Event>> {
    let (tx, rx) = mpsc::channel(EVENT_CAPACITY);
    let hangup_tx = tx.clone();
    std::thread::spawn(move || while tx.blocking_send(read_event()).is_ok() {});
    // crossterm never reports a closed terminal and keeps reading forever, so detect it separately.
    std::thread::spawn(move || {
        wait_for_hangup();
        let _ = hangup_tx.blocking_send(Err(io::ErrorKind::UnexpectedEof.into()));
    });
    ReceiverStream::new(rx)
}

#[cfg(unix)]
fn wait_for_hangup() {
    use rustix::event::{PollFd, PollFlags, poll};
    let stdin = io::stdin();
    // With no events requested, `poll` only returns on a hangup or an error.
    let mut fds = [PollFd::new(&stdin, PollFlags::empty())];
    while let Err(rustix::io::Errno::INTR) = poll(&mut fds, None) {}
}

#[cfg(not(unix))]
fn wait_for_hangup() {
    std::thread::park();
}

/// The event loop's progress in handling a termination signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum SignalState {
    NotReceived,
    Received,
    Exited,
}

/// Publishes the event loop's progress to the exit watchdog.
pub(super) fn set_signal_state(state: SignalState) {
    SIGNAL_STATE.store(state as u8, Ordering::Relaxed);
}

/// Exits the process after SIGTERM or SIGHUP if the event loop is blocked on a terminal that no longer
/// accepts output.
///
/// Runs in progress can be resumed, as after any other crash.
pub(super) fn spawn_exit_watchdog() {
    #[cfg(unix)]
    tokio::spawn(async {
        use tokio::signal::unix::{SignalKind, signal};

        let signals = (signal(SignalKind::terminate()), signal(SignalKind::hangup()));
        let (Ok(mut terminate), Ok(mut hangup)) = signals else { return };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
        tokio::time::sleep(WATCHDOG_INTERVAL).await;

        while SIGNAL_STATE.load(Ordering::Relaxed) == SignalState::Received as u8 {
            tokio::time::sleep(WATCHDOG_INTERVAL).await;
        }
        tracing::error!("terminal is not accepting output; forcing exit");

        let _ = crossterm::terminal::disable_raw_mode();
        std::process::exit(1);
    });
}
