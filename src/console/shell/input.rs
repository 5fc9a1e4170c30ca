//! What comes from the terminal, read by a thread of its own: whoever draws must not wait for a terminal that is gone.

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

/// How far it has come: a [`SignalState`].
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

pub(super) fn pause() {
    let mut reading = reading();
    *reading = InputReader::Wanted;
    while *reading == InputReader::Wanted {
        CHANGED.wait(&mut reading);
    }
}

pub(super) fn go_on() {
    *reading() = InputReader::Ours;
    CHANGED.notify_all();
}

/// The next event; waits while another program has the terminal.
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

pub(super) fn events() -> impl Stream<Item = io::Result<Event>> {
    let (to, events) = mpsc::channel(WAITING);
    let end = to.clone();
    std::thread::spawn(move || while to.blocking_send(read()).is_ok() {});
    // at the end of a terminal crossterm reads nothing for ever, and never says so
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
    // nothing is asked for: only the end is told
    let mut ends = [PollFd::new(&stdin, PollFlags::empty())];
    while let Err(rustix::io::Errno::INTR) = poll(&mut ends, None) {}
}

#[cfg(not(unix))]
fn wait_for_end() {
    std::thread::park();
}

/// How far the console has come in heeding a signal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub(super) enum SignalState {
    Deaf,
    Heard,
    Ended,
}

pub(super) fn heed(stage: SignalState) {
    HEEDS.store(stage as u8, Ordering::Relaxed);
}

/// Ends the process when the console cannot: it waits for a terminal that takes nothing any more. What is under way can be gone
/// on with, as after any death of the process.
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
