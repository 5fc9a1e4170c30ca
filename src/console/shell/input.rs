//! Reads terminal input on a dedicated thread, so that a closed terminal cannot block drawing.

use crossterm::event::Event;
use futures::Stream;
use parking_lot::{Condvar, Mutex, MutexGuard};
use std::io;
use std::sync::atomic::{AtomicU8, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

const WAITING: usize = 256;
const LIMIT: Duration = Duration::from_secs(1);

/// The current `SignalState`.
static HEEDS: AtomicU8 = AtomicU8::new(SignalState::Deaf as u8);

const GLANCE: Duration = Duration::from_millis(200);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum InputReader {
    Ours,
    Wanted,
    Theirs,
}

static READING: Mutex<InputReader> = Mutex::new(InputReader::Ours);
static CHANGED: Condvar = Condvar::new();

fn reading() -> MutexGuard<'static, InputReader> {
    READING.lock()
}

/// Pauses the reader thread so that another program can use the terminal. Blocks until the thread has stopped reading.
pub(super) fn pause() {
    let mut reading = reading();
    *reading = InputReader::Wanted;
    while *reading == InputReader::Wanted {
        CHANGED.wait(&mut reading);
    }
}

/// Resumes the reader thread after `pause`.
pub(super) fn go_on() {
    *reading() = InputReader::Ours;
    CHANGED.notify_all();
}

/// Blocks until the next event. Reads nothing while the reader is paused.
fn read() -> io::Result<Event> {
    loop {
        let mut reading = reading();
        if *reading != InputReader::Ours {
            *reading = InputReader::Theirs;
            CHANGED.notify_all();
        }
        while *reading != InputReader::Ours {
            CHANGED.wait(&mut reading);
        }
        drop(reading);
        if crossterm::event::poll(GLANCE)? {
            return crossterm::event::read();
        }
    }
}

/// Starts the reader thread and returns its events. The stream yields an error when the terminal closes.
pub(super) fn events() -> impl Stream<Item = io::Result<Event>> {
    let (to, events) = mpsc::channel(WAITING);
    let end = to.clone();
    std::thread::spawn(move || while to.blocking_send(read()).is_ok() {});
    // crossterm never reports a closed terminal and keeps reading forever, so detect it separately.
    std::thread::spawn(move || {
        wait_for_end();
        let _ = end.blocking_send(Err(io::ErrorKind::UnexpectedEof.into()));
    });
    ReceiverStream::new(events)
}

#[cfg(unix)]
fn wait_for_end() {
    use rustix::event::{PollFd, PollFlags, poll};
    let stdin = io::stdin();
    // With no events requested, `poll` only returns on a hangup or an error.
    let mut ends = [PollFd::new(&stdin, PollFlags::empty())];
    while let Err(rustix::io::Errno::INTR) = poll(&mut ends, None) {}
}

#[cfg(not(unix))]
fn wait_for_end() {
    std::thread::park();
}

/// The event loop's progress in handling a termination signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum SignalState {
    Deaf,
    Heard,
    Ended,
}

/// Publishes the event loop's progress to the exit watchdog.
pub(super) fn heed(stage: SignalState) {
    HEEDS.store(stage as u8, Ordering::Relaxed);
}

/// Exits the process after SIGTERM or SIGHUP if the event loop is blocked on a terminal that no longer accepts output.
///
/// Runs in progress can be resumed, as after any other crash.
pub(super) fn end_when_stuck() {
    #[cfg(unix)]
    tokio::spawn(async {
        use tokio::signal::unix::{SignalKind, signal};
        let signals = (signal(SignalKind::terminate()), signal(SignalKind::hangup()));
        let (Ok(mut terminate), Ok(mut hangup)) = signals else { return };
        tokio::select! {
            _ = terminate.recv() => {}
            _ = hangup.recv() => {}
        }
        tokio::time::sleep(LIMIT).await;
        while HEEDS.load(Ordering::Relaxed) == SignalState::Heard as u8 {
            tokio::time::sleep(LIMIT).await;
        }
        tracing::error!("the terminal takes nothing any more: the console ends without it");
        let _ = crossterm::terminal::disable_raw_mode();
        std::process::exit(1);
    });
}
