//! Sets up the terminal modes, and restores them on exit. The panic hook restores them through [`screen`].

use crate::console::model::Setup;
use crossterm::cursor::{Hide, Show};
use crossterm::event::{DisableBracketedPaste, EnableBracketedPaste};
use crossterm::execute;
use crossterm::style::Print;
use crossterm::terminal::{
    EndSynchronizedUpdate, EnterAlternateScreen, LeaveAlternateScreen, disable_raw_mode, enable_raw_mode,
};
use parking_lot::Mutex;
use std::io::{self, IsTerminal, Write};
use std::thread::{self, ThreadId};

/// Pushes the title onto xterm's title stack (`CSI 22 ; 2 t`, popped by `CSI 23 ; 2 t`). Other terminals
/// ignore it.
const SAVE_TITLE: &str = "\x1b[22;2t";
const RESTORE_TITLE: &str = "\x1b[23;2t";

/// The thread that draws the console, while it is open.
static DRAWING_THREAD: Mutex<Option<ThreadId>> = Mutex::new(None);

/// Enables click and wheel reports (1000) with unbounded coordinates (1006). Motion reports stay off because
/// they would flood a slow connection.
const ENABLE_MOUSE: &str = "\x1b[?1000h\x1b[?1006h";
const DISABLE_MOUSE: &str = "\x1b[?1006l\x1b[?1000l";
/// Queries the background color (OSC 11).
const QUERY_BACKGROUND: &str = "\x1b]11;?\x1b\\";

/// Keeps the terminal set up for the console until dropped: alternate screen, raw mode, hidden cursor,
/// bracketed paste and optional mouse capture.
pub struct TerminalGuard(());

impl TerminalGuard {
    /// Sets up the terminal.
    ///
    /// Fails if stdin or stdout is not a terminal, or if `TERM` is `dumb`.
    pub fn enter(setup: &Setup) -> io::Result<Self> {
        if !io::stdout().is_terminal() || !io::stdin().is_terminal() {
            return Err(io::Error::other("stdin or stdout is not a terminal"));
        }
        if std::env::var("TERM").is_ok_and(|term| term == "dumb") {
            return Err(io::Error::other("TERM=dumb is not supported"));
        }

        crate::output::progress::stop();
        // Create the guard first, so that it restores the terminal if a later step fails.
        let guard = Self(());
        *DRAWING_THREAD.lock() = Some(thread::current().id());
        enable_modes(setup.has_mouse)?;
        if setup.auto_theme {
            execute!(io::stdout(), Print(QUERY_BACKGROUND))?;
        }
        Ok(guard)
    }
}

impl Drop for TerminalGuard {
    fn drop(&mut self) {
        // After a panic, leaving the alternate screen a second time would move the cursor into the report.
        if DRAWING_THREAD.lock().take().is_some() {
            restore();
        }
    }
}

/// Saves the title and switches the terminal to the console's modes.
pub(super) fn enable_modes(has_mouse: bool) -> io::Result<()> {
    enable_raw_mode()?;
    execute!(io::stdout(), Print(SAVE_TITLE), EnterAlternateScreen, EnableBracketedPaste, Hide)?;
    if has_mouse {
        execute!(io::stdout(), Print(ENABLE_MOUSE))?;
    }
    Ok(())
}

/// Restores the terminal. Errors are ignored because the terminal may already be closed.
pub(crate) fn restore() {
    let mut out = io::stdout();
    let _ = execute!(
        out,
        EndSynchronizedUpdate,
        Print(DISABLE_MOUSE),
        Show,
        DisableBracketedPaste,
        LeaveAlternateScreen,
        Print(RESTORE_TITLE)
    );
    let _ = disable_raw_mode();
    let _ = out.flush();
}

/// Who has the console's screen open.
pub(crate) enum Screen {
    Closed,
    /// The calling thread had it, and must now call [`restore`].
    OfThisThread,
    OfOtherThread,
}

/// Returns who has the screen open, for a thread that is panicking.
pub(crate) fn screen() -> Screen {
    let mut drawing = DRAWING_THREAD.lock();
    match *drawing {
        None => Screen::Closed,
        Some(id) if id == thread::current().id() => {
            *drawing = None;
            Screen::OfThisThread
        }
        Some(_) => Screen::OfOtherThread,
    }
}
