//! Shows a line on a terminal while a command lists pods or computes forecasts for more than a second.

use super::status::is_terminal_in_use;
use crate::backend::progress::Progress;
use parking_lot::Mutex;
use std::io::{IsTerminal, Write};
use std::time::Duration;
use tokio::time::Instant;

const DELAY: Duration = Duration::from_secs(1);
const REDRAW_INTERVAL: Duration = Duration::from_millis(100);
const ERASE_LINE: &str = "\r\x1b[K";

struct Line {
    /// When the line may be drawn next, or `None` if never.
    due: Option<Instant>,
    is_shown: bool,
}

static LINE: Mutex<Line> = Mutex::new(Line { due: None, is_shown: false });

/// Enables the line, if stderr is a terminal that can redraw it.
pub(crate) fn start() {
    let variable = |name: &str| std::env::var(name).unwrap_or_default();
    if std::io::stderr().is_terminal() && variable("TERM") != "dumb" && variable("CI").is_empty() {
        LINE.lock().due = Some(Instant::now() + DELAY);
        crate::backend::progress::observe(show);
    }
}

/// Disables the line for good, because a prompt or the console takes over the terminal.
pub(crate) fn stop() {
    LINE.lock().due = None;
    erase();
}

pub(super) fn erase() {
    if std::mem::take(&mut LINE.lock().is_shown) {
        write(ERASE_LINE);
    }
}

fn show(progress: Option<Progress>) {
    let Some(progress) = progress else { return erase() };
    let mut line = LINE.lock();
    if line.due.is_none_or(|due| Instant::now() < due) || is_terminal_in_use() {
        return;
    }
    *line = Line { due: Some(Instant::now() + REDRAW_INTERVAL), is_shown: true };
    write(&match progress {
        Progress::Pods(count) => format!("{ERASE_LINE}reading pods: {count}"),
        Progress::Forecasts { done, total } => {
            format!("{ERASE_LINE}forecasting drains: {done} of {total} nodes")
        }
    });
}

fn write(text: &str) {
    // A failure to write to stderr cannot be reported.
    drop(std::io::stderr().write_all(text.as_bytes()));
}
