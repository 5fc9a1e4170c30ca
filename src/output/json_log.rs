//! Turns messages into JSON events, for a process whose stdout and stderr are collected as one log.

use crate::backend::clock::now;
use serde_json::json;
use std::io::Write;
use std::sync::atomic::{AtomicBool, Ordering};
use tracing::{Level, Metadata};
use tracing_subscriber::fmt::MakeWriter;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);

/// Makes the print functions write JSON events from now on.
pub fn enable() {
    IS_ENABLED.store(true, Ordering::Relaxed);
}

/// Returns whether every line must be a JSON event.
pub fn is_enabled() -> bool {
    IS_ENABLED.load(Ordering::Relaxed)
}

/// Returns the line to print for a message: a `log` event if enabled, otherwise the message itself.
pub(crate) fn line(level: Level, text: String) -> String {
    if !is_enabled() {
        return text;
    }
    let level = level.as_str().to_lowercase();
    json!({"event": "log", "at": now(), "level": level, "text": text.trim()}).to_string()
}

/// Writes each `tracing` event to stderr as a `log` event.
#[derive(Debug, Clone, Copy)]
pub struct TraceWriter(pub Level);

impl MakeWriter<'_> for TraceWriter {
    type Writer = Self;

    fn make_writer(&self) -> Self {
        *self
    }

    fn make_writer_for(&self, metadata: &Metadata<'_>) -> Self {
        Self(*metadata.level())
    }
}

impl Write for TraceWriter {
    /// The subscriber passes a whole event in each call.
    fn write(&mut self, event: &[u8]) -> std::io::Result<usize> {
        super::write_stderr(&line(self.0, super::printable(&String::from_utf8_lossy(event))));
        Ok(event.len())
    }

    fn flush(&mut self) -> std::io::Result<()> {
        Ok(())
    }
}
