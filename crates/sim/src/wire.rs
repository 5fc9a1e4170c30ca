//! In-memory connections, and a stream wrapper that simulates a connection reset.

use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use tokio::io::{AsyncRead, AsyncWrite, DuplexStream, ReadBuf};
use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};

/// The number of bytes that an in-memory connection buffers in each direction.
const BUFFER_SIZE: usize = 256 * 1024;

/// A function that connects to a service in the simulated cluster.
pub type Dial = Arc<dyn Fn() -> io::Result<DuplexStream> + Send + Sync>;

/// A byte stream that a simulated server can accept.
pub trait Socket: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<S: AsyncRead + AsyncWrite + Unpin + Send + 'static> Socket for S {}

/// Returns a function that opens an in-memory connection and passes the server's end to `accept`.
pub fn dialer(accept: impl Fn(DuplexStream) -> io::Result<()> + Send + Sync + 'static) -> Dial {
    Arc::new(move || {
        let (client, server) = pair();
        accept(server).map(|()| client)
    })
}

/// Drives a connection until `serve` finishes, the server is `down` or `disconnect` is cancelled. Then
/// cancels `disconnect`, which resets the connection.
pub async fn run_connection(serve: impl Future, down: impl Future, disconnect: &CancellationToken) {
    tokio::select! {
        biased;
        _ = serve => {}
        _ = down => {}
        () = disconnect.cancelled() => {}
    }
    disconnect.cancel();
}

/// Returns both ends of a new in-memory connection.
pub fn pair() -> (DuplexStream, DuplexStream) {
    tokio::io::duplex(BUFFER_SIZE)
}

/// Returns the error for a port on which nothing is listening.
pub fn connection_refused() -> io::Error {
    io::ErrorKind::ConnectionRefused.into()
}

/// Returns the error for a connection that the server dropped.
pub fn connection_reset() -> io::Error {
    io::Error::new(io::ErrorKind::ConnectionReset, "connection reset by peer")
}

/// A stream whose reads and writes fail with `ConnectionReset` once its token is cancelled.
pub struct ResettableStream<S> {
    stream: S,
    read_reset: Pin<Box<WaitForCancellationFutureOwned>>,
    write_reset: Pin<Box<WaitForCancellationFutureOwned>>,
}

impl<S> ResettableStream<S> {
    /// Wraps `stream` so that cancelling `reset` resets it.
    pub fn new(stream: S, reset: CancellationToken) -> Self {
        let read_reset = Box::pin(reset.clone().cancelled_owned());
        let write_reset = Box::pin(reset.cancelled_owned());
        Self { stream, read_reset, write_reset }
    }

    fn check_write_reset(&mut self, cx: &mut Context<'_>) -> io::Result<()> {
        if self.write_reset.as_mut().poll(cx).is_ready() {
            return Err(io::ErrorKind::ConnectionReset.into());
        }
        Ok(())
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for ResettableStream<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if self.read_reset.as_mut().poll(cx).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for ResettableStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        self.check_write_reset(cx)?;
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.check_write_reset(cx)?;
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    #[tokio::test]
    async fn reset_fails_reads_and_writes_and_wakes_reader() {
        let (local, mut peer) = pair();
        let reset = CancellationToken::new();
        let mut local = ResettableStream::new(local, reset.clone());
        peer.write_all(b"hello").await.unwrap();
        let mut buf = [0; 5];
        local.read_exact(&mut buf).await.unwrap();
        let (read, ()) = tokio::join!(local.read(&mut buf), async { reset.cancel() });
        assert_eq!(read.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        assert_eq!(local.write(b"x").await.unwrap_err().kind(), io::ErrorKind::ConnectionReset);
        drop(local);
        assert_eq!(peer.read(&mut buf).await.unwrap(), 0);
    }
}
