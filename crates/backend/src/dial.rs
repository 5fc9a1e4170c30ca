//! Opens byte streams to network addresses, over TCP or a transport that a test supplies.

use futures::future::BoxFuture;
use std::fmt;
use std::io;
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;

/// A bidirectional byte stream.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

/// A type-erased connection.
pub type Stream = Box<dyn Duplex>;

type ConnectFn = dyn Fn(String) -> BoxFuture<'static, io::Result<Stream>> + Send + Sync;

/// Opens connections to `host:port` addresses. Callers must apply their own timeout.
#[derive(Clone)]
pub struct Dialer(Arc<ConnectFn>);

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Dialer")
    }
}

impl Dialer {
    /// Returns a dialer that opens TCP connections with `TCP_NODELAY` set.
    pub fn tcp() -> Self {
        Self::new(|address| {
            Box::pin(async move {
                let stream = TcpStream::connect(address).await?;
                stream.set_nodelay(true)?;
                Ok(Box::new(stream) as Stream)
            })
        })
    }

    /// Creates a dialer from a custom connect function.
    pub fn new(
        connect: impl Fn(String) -> BoxFuture<'static, io::Result<Stream>> + Send + Sync + 'static,
    ) -> Self {
        Self(Arc::new(connect))
    }

    /// Connects to `host:port`. An IPv6 host must be in brackets.
    pub async fn dial(&self, address: &str) -> io::Result<Stream> {
        (self.0)(address.to_owned()).await
    }
}

/// `host:port`, with brackets around an IPv6 host.
pub fn joined(host: &str, port: u16) -> String {
    if host.contains(':') { format!("[{host}]:{port}") } else { format!("{host}:{port}") }
}

/// Splits `host`, `host:port`, `[v6]`, `[v6]:port` or a bare IPv6 address into the host, without brackets,
/// and the port.
pub fn split_port(entry: &str) -> (&str, Option<u16>) {
    if let Some(rest) = entry.strip_prefix('[')
        && let Some((host, port)) = rest.split_once(']')
    {
        return (host, port.strip_prefix(':').and_then(|port| port.parse().ok()));
    }
    match entry.rsplit_once(':') {
        Some((host, port)) if !host.contains(':') => match port.parse() {
            Ok(port) => (host, Some(port)),
            Err(_) => (entry, None),
        },
        _ => (entry, None),
    }
}
