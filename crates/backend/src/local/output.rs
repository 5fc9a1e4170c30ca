//! Forwards a command's stdout and stderr as sanitized lines.

use pitstop_domain::base::text::sanitize;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::mpsc;
use tokio::time::timeout;

const MAX_LINE_BYTES: u64 = 4096;

/// The most that is read from a pipe after the exit. A pipe holds no more, unless its size was raised.
const MAX_REMAINING_BYTES: u64 = 1 << 20;

pub(super) struct Output<O, E> {
    stdout: OutputLines<O>,
    stderr: OutputLines<E>,
    lines_tx: mpsc::Sender<String>,
}

impl<O: AsyncRead + Unpin, E: AsyncRead + Unpin> Output<O, E> {
    pub(super) fn new(stdout: O, stderr: E, lines_tx: mpsc::Sender<String>) -> Self {
        Self { stdout: OutputLines::new(stdout), stderr: OutputLines::new(stderr), lines_tx }
    }

    /// Forwards lines until both streams end.
    ///
    /// This method is cancel safe: it reads a line only when the channel has room for it.
    pub(super) async fn forward(&mut self) {
        while !(self.stdout.is_eof && self.stderr.is_eof) {
            let permit = self.lines_tx.reserve().await;
            let line = tokio::select! {
                line = self.stdout.next(), if !self.stdout.is_eof => line,
                line = self.stderr.next(), if !self.stderr.is_eof => line,
            };

            // Keep reading even if the receiver was dropped.
            if let (Ok(permit), Some(line)) = (permit, line) {
                permit.send(line);
            }
        }
    }

    /// Forwards what is left after the command's exit.
    ///
    /// A background process may hold the pipes open, so reading stops after `limit`. Delivery has no limit,
    /// because a slow receiver must still get the last lines, which explain a failure.
    pub(super) async fn finish(self, limit: Duration) {
        let (stdout, stderr) = futures::join!(self.stdout.read_rest(limit), self.stderr.read_rest(limit));
        Output::new(stdout.as_slice(), stderr.as_slice(), self.lines_tx).forward().await;
    }
}

/// A reader of sanitized lines. Trailing output without a newline counts as a line.
struct OutputLines<R> {
    reader: BufReader<R>,
    buffer: Vec<u8>,
    is_eof: bool,
}

impl<R: AsyncRead + Unpin> OutputLines<R> {
    fn new(reader: R) -> Self {
        Self { reader: BufReader::new(reader), buffer: Vec::new(), is_eof: false }
    }

    /// Returns the partially read line, and the bytes that follow it within `limit`.
    async fn read_rest(mut self, limit: Duration) -> Vec<u8> {
        let _ = timeout(limit, self.reader.take(MAX_REMAINING_BYTES).read_to_end(&mut self.buffer)).await;
        self.buffer
    }

    /// Returns the next line, or `None` at the end of the stream.
    ///
    /// This method is cancel safe: a partially read line stays buffered.
    async fn next(&mut self) -> Option<String> {
        loop {
            let capacity = MAX_LINE_BYTES.saturating_sub(self.buffer.len() as u64).max(1);
            let read = (&mut self.reader).take(capacity).read_until(b'\n', &mut self.buffer).await;
            self.is_eof = !matches!(read, Ok(count) if count > 0);
            let is_line = self.buffer.ends_with(b"\n") || self.buffer.len() as u64 >= MAX_LINE_BYTES;
            if is_line || (self.is_eof && !self.buffer.is_empty()) {
                let line = sanitize(String::from_utf8_lossy(&self.buffer).trim_end());
                self.buffer.clear();
                return Some(line);
            }
            if self.is_eof {
                return None;
            }
        }
    }
}
