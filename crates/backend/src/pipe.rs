//! Streams carried by another transport, such as a subprocess's stdin and stdout, that report why they
//! closed.

use crate::local::{LocalCommand, PreparedCommand};
use crate::{Error, Result, Stream, process};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use pitstop_domain::base::text::sanitize;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;
use tokio::io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, BufReader, ReadBuf};
use tokio::process::ChildStderr;
use tokio::time::timeout;

const CLOSE_REASON_TIMEOUT: Duration = Duration::from_millis(300);
const MAX_LINE_BYTES: u64 = 1024;

/// A future that resolves to the transport's reason for closing, if it gave one.
type CloseReason = BoxFuture<'static, Option<String>>;

/// A stream that returns its transport's close reason as the error of the read or write that encounters the
/// end.
pub(crate) struct ExplainedStream<S> {
    inner: S,
    close_reason: Option<CloseReason>,
    /// Keeps the transport alive for as long as the stream exists.
    _transport: Box<dyn Send>,
}

impl<S> ExplainedStream<S> {
    pub(super) fn new(
        inner: S,
        reason: impl Future<Output = Option<String>> + Send + 'static,
        transport: impl Send + 'static,
    ) -> Self {
        let reason = async move { timeout(CLOSE_REASON_TIMEOUT, reason).await.ok().flatten() };
        Self { inner, close_reason: Some(reason.boxed()), _transport: Box::new(transport) }
    }

    fn poll_close_reason(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Error>> {
        let Some(reason) = &mut self.close_reason else { return Poll::Ready(None) };
        let message = ready!(reason.poll_unpin(cx));
        self.close_reason = None;
        Poll::Ready(message.filter(|message| !message.is_empty()).map(io::Error::other))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ExplainedStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut this.inner).poll_read(cx, buf));
        if read.is_ok() && (buf.filled().len() > before || buf.remaining() == 0) {
            return Poll::Ready(Ok(()));
        }
        match ready!(this.poll_close_reason(cx)) {
            Some(error) => Poll::Ready(Err(error)),
            None => Poll::Ready(read),
        }
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ExplainedStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        match ready!(Pin::new(&mut this.inner).poll_write(cx, buf)) {
            Ok(count) => Poll::Ready(Ok(count)),
            Err(error) => Poll::Ready(Err(ready!(this.poll_close_reason(cx)).unwrap_or(error))),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_flush(cx)
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().inner).poll_shutdown(cx)
    }
}

/// Spawns a command without a shell and returns its stdin and stdout as a stream.
///
/// The process is killed when the stream is dropped. It runs in its own process group, so it cannot read from
/// the terminal. A read that reaches the end of the stream fails with the last line written to stderr.
pub(crate) fn spawn_stream(local: &LocalCommand) -> Result<Stream> {
    let program = &local.program();
    let PreparedCommand { mut command, kubeconfig } = local.build()?;
    let (child, input, output, stderr) = process::spawn_piped(command.process_group(0))
        .map_err(|error| Error::local("run", program, error))?;
    let name = program.rsplit('/').next().unwrap_or(program).to_owned();

    let last_line = Arc::new(Mutex::new(String::new()));
    let stderr_task = tokio::spawn(track_last_line(stderr, Arc::clone(&last_line)));
    let reason = async move {
        // A grandchild may hold stderr open, so use whatever has arrived by the timeout.
        let _ = timeout(CLOSE_REASON_TIMEOUT / 2, stderr_task).await;
        let line = last_line.lock().clone();
        Some(if line.is_empty() { format!("{name} exited") } else { format!("{name}: {line}") })
    };
    Ok(Box::new(ExplainedStream::new(tokio::io::join(output, input), reason, (child, kubeconfig))))
}

/// Stores the most recent non-empty line of stderr, sanitized, in `last_line`.
async fn track_last_line(stderr: ChildStderr, last_line: Arc<Mutex<String>>) {
    let mut stderr = BufReader::new(stderr);
    let mut line = Vec::new();
    while let Ok(1..) = (&mut stderr).take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await {
        let text = sanitize(String::from_utf8_lossy(&line).trim());
        if !text.is_empty() {
            *last_line.lock() = text;
        }
        line.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pitstop_domain::FailureKind;
    use tokio::io::AsyncWriteExt;

    #[tokio::test]
    async fn streams_through_stdin_and_stdout() {
        let mut stream = spawn_stream(&LocalCommand::plain(&["cat"])).expect("started");
        stream.write_all(b"hello").await.expect("written");
        let mut echoed = [0; 5];
        stream.read_exact(&mut echoed).await.expect("read");
        assert_eq!(&echoed, b"hello");
    }

    #[tokio::test]
    async fn reports_last_stderr_line_as_error() {
        let script = "echo first >&2; printf 'connection \\033[1mrefused\\n\\n' >&2; exit 1";
        let mut stream = spawn_stream(&LocalCommand::plain(&["sh", "-c", script])).expect("started");
        let error = stream.read_u8().await.expect_err("ended");
        assert_eq!(error.to_string(), "sh: connection refused");
        let mut quiet = spawn_stream(&LocalCommand::plain(&["true"])).expect("started");
        assert_eq!(quiet.read_u8().await.expect_err("ended").to_string(), "true exited");
        let missing = spawn_stream(&LocalCommand::plain(&["/no/such/program"])).err().expect("none");
        assert_eq!(missing.kind, FailureKind::Local);
    }

    #[tokio::test]
    async fn kills_process_when_stream_is_dropped() {
        let mut stream =
            spawn_stream(&LocalCommand::plain(&["sh", "-c", "echo $$; exec cat"])).expect("started");
        let mut line = String::new();
        BufReader::new(&mut stream).read_line(&mut line).await.expect("its id");
        drop(stream);

        let stat = format!("/proc/{}/stat", line.trim());
        let is_gone = || match std::fs::read_to_string(&stat) {
            Ok(text) => text.contains(") Z"),
            Err(_) => true,
        };

        for _ in 0..200 {
            if is_gone() {
                return;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("it still runs");
    }
}
