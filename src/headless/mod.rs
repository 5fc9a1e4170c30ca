//! The same plans without a screen: lines for people, or JSON for programs.
//!
//! With `-o json`, a run is one [`RunEvent`](crate::domain::run::RunEvent) a line, in order, the last one `finished`;
//! `watch` has lines of its own (see [`watch`]), and everything else is one object. Field names are stable. An error goes to standard error: as text, or with `-o json` as one
//! object `{"error": {"kind", "message", "causes", "hint"}}`.

pub mod check;
mod forecast;
pub mod handover;
mod hosts;
pub mod info;
mod notices;
pub mod plan;
mod prompt;
pub mod resolve;
pub mod restore;
mod roll;
pub mod run;
pub mod runs;
mod signals;
mod stopping;
mod story;
pub mod takeover;
pub mod text;
pub mod watch;
mod watched;

use crate::domain::report::{FailureKind, Report};
use crate::domain::text::is_unprintable;
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Exit {
    Done,
    /// It could not be done, or not be told.
    Error,
    /// Findings, or a gate that is not passed.
    Findings,
    Stopped,
    Interrupted,
}

impl Exit {
    pub fn code(self) -> u8 {
        match self {
            Self::Done => 0,
            Self::Error => 1,
            Self::Findings => 2,
            Self::Stopped => 3,
            Self::Interrupted => 130,
        }
    }

    /// For something that failed: pitstop's own no (a gate, the ladder, a lock) is a finding.
    pub fn of(kind: FailureKind) -> Self {
        match kind {
            FailureKind::Denied => Self::Findings,
            FailureKind::Cancelled => Self::Stopped,
            _ => Self::Error,
        }
    }
}

/// Whether anybody reads standard output: set when a pipe is found closed at its other end.
static IS_UNREAD: AtomicBool = AtomicBool::new(false);

/// Writes a line to standard output. Whoever has read enough (`| head`) closes the pipe: the rest is left out, which is no
/// error, and the command ends as it would have. What goes on by itself looks at [`is_unread`].
pub fn line(text: &str) -> Result<(), Report> {
    write_line(&printable(text))
}

/// Removes the characters that could control a terminal, but keeps line breaks and tabs. Text from journals of older
/// versions or other machines has not been sanitized.
fn printable(text: &str) -> String {
    text.replace(|ch: char| is_unprintable(ch) && !matches!(ch, '\n' | '\t'), "")
}

fn write_line(text: &str) -> Result<(), Report> {
    let mut out = std::io::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            IS_UNREAD.store(true, Ordering::Relaxed);
            Ok(())
        }
        written => written.map_err(unwritten),
    }
}

fn unwritten(error: std::io::Error) -> Report {
    Report::new(FailureKind::Local, format!("standard output cannot be written: {error}"))
}

pub(crate) fn is_unread() -> bool {
    IS_UNREAD.load(Ordering::Relaxed)
}

pub fn json(value: &impl serde::Serialize) -> Result<(), Report> {
    let text = serde_json::to_string(value).map_err(|error| {
        Report::new(FailureKind::Unexpected, format!("JSON could not be written: {error}"))
    })?;
    write_line(&text)
}

pub fn notice(text: &str) {
    // nothing can be done when standard error is gone
    drop(writeln!(std::io::stderr().lock(), "{}", printable(text)));
}

pub fn complain_in_json(report: &Report) {
    let text = serde_json::json!({ "error": report }).to_string();
    notice(&text);
}

/// Writes an error to standard error, as the command line shows all errors: a sentence, reasons, a hint.
pub fn complain(report: &Report) {
    let mut out = std::io::stderr().lock();
    // nothing can be done when standard error is gone
    drop(write!(out, "{}", printable(&text::error(report))));
}
