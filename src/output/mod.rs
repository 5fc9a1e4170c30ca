//! What the commands share for printing text and JSON, and for prompting.
//!
//! With `-o json`, a run prints one `RunEvent` per line, in order, ending with `finished`. `watch` has its
//! own line format, and every other command prints a single object. Field names are stable.
//!
//! Errors go to stderr, as text or, with `-o json`, as `{"error": {"kind", "message", "causes", "hint"}}`.

pub(crate) mod blocks;
pub(crate) mod closing;
pub mod embedding;
pub(crate) mod forecast;
pub mod json_log;
pub(crate) mod notifications;
pub(crate) mod preview;
pub(crate) mod probes;
pub(crate) mod progress;
pub(crate) mod prompt;
pub(crate) mod roll;
pub mod status;
pub(crate) mod summary;
pub mod text;
pub(crate) mod timeline;

use crate::cli::Output;
use crate::domain::base::text::is_unprintable;
use crate::domain::{Failure, FailureKind};
use std::io::{ErrorKind, Write};
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::Level;

/// The output format.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Text,
    Json,
}

/// Set once a write to stdout fails with a broken pipe.
static STDOUT_CLOSED: AtomicBool = AtomicBool::new(false);

/// Writes a line to stdout.
///
/// A broken pipe, as caused by `| head`, is not an error: the output is dropped and the command exits
/// normally. Long-running commands should poll `is_stdout_closed`.
pub fn print_line(text: &str) -> Result<(), Failure> {
    write_line(&json_log::line(Level::INFO, printable(text)))
}

/// Removes the characters that could control a terminal, but keeps line breaks and tabs. Text from journals
/// of older versions or other machines has not been sanitized.
fn printable(text: &str) -> String {
    text.replace(|ch: char| is_unprintable(ch) && !matches!(ch, '\n' | '\t'), "")
}

fn write_line(text: &str) -> Result<(), Failure> {
    if let Some(embedder) = embedding::embedder() {
        embedder.print(text);
        return Ok(());
    }
    status::clear();
    let mut out = std::io::stdout().lock();
    match writeln!(out, "{text}").and_then(|()| out.flush()) {
        Err(error) if error.kind() == ErrorKind::BrokenPipe => {
            STDOUT_CLOSED.store(true, Ordering::Relaxed);
            Ok(())
        }
        result => result.map_err(stdout_error),
    }
}

pub(crate) fn stdout_error(error: std::io::Error) -> Failure {
    Failure::new(FailureKind::Local, format!("could not write to stdout: {error}"))
}

/// Returns `true` if the reader has closed stdout.
pub(crate) fn is_stdout_closed() -> bool {
    STDOUT_CLOSED.load(Ordering::Relaxed)
}

/// Writes `value` to stdout as one line of JSON.
pub fn print_json(value: &impl serde::Serialize) -> Result<(), Failure> {
    let text = serde_json::to_string(value)
        .map_err(|error| Failure::new(FailureKind::Unexpected, format!("could not write JSON: {error}")))?;
    write_line(&text)
}

/// Writes a line to stderr.
pub fn print_notice(text: &str) {
    write_stderr(&json_log::line(Level::INFO, printable(text)));
}

fn write_stderr(line: &str) {
    if let Some(embedder) = embedding::embedder() {
        return embedder.print(line);
    }
    status::clear();
    // A failure to write to stderr cannot be reported.
    drop(std::io::stderr().lock().write_all(format!("{line}\n").as_bytes()));
}

/// Writes a failure to stderr as a JSON object.
pub fn print_error_json(failure: &Failure) {
    let object = if json_log::is_enabled() {
        serde_json::json!({"event": "error", "at": crate::backend::clock::now(), "error": failure})
    } else {
        serde_json::json!({ "error": failure })
    };
    write_stderr(&printable(&object.to_string()));
}

/// Writes a failure to stderr with its message, causes and hint.
pub fn print_error(failure: &Failure) {
    if json_log::is_enabled() {
        return print_error_json(failure);
    }
    if let Some(embedder) = embedding::embedder() {
        return embedder.print(&text::format_error(failure));
    }
    status::clear();
    let mut out = std::io::stderr().lock();
    // A failure to write to stderr cannot be reported.
    drop(write!(out, "{}", printable(&text::format_error(failure))));
}

impl From<Output> for Format {
    fn from(output: Output) -> Self {
        match output {
            Output::Text => Self::Text,
            Output::Json => Self::Json,
        }
    }
}
