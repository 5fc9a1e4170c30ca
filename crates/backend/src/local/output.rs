//! Forwards a command's stdout and stderr as sanitized lines.

use pitstop_domain::base::text::sanitize;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, BufReader};
use tokio::sync::mpsc;

const MAX_LINE_BYTES: u64 = 4096;

pub(super) async fn forward_output(
    stdout: impl AsyncRead + Unpin,
    stderr: impl AsyncRead + Unpin,
    output_tx: mpsc::Sender<String>,
) {
    let mut stdout = OutputLines::new(stdout);
    let mut stderr = OutputLines::new(stderr);
    while !(stdout.is_eof && stderr.is_eof) {
        let line = tokio::select! {
            line = stdout.next(), if !stdout.is_eof => line,
            line = stderr.next(), if !stderr.is_eof => line,
        };
        if let Some(line) = line {
            // Keep reading even if the receiver was dropped.
            let _ = output_tx.send(line).await;
        }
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
