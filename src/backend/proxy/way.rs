//! A connector for pitstop's HTTP clients that connects directly or through the proxy set in the environment.
//!
//! HTTPS is tunneled with CONNECT, so the proxy sees only the server's name. Plain HTTP requests are forwarded by the
//! proxy. Credentials in the proxy URL never appear in errors.

use super::{ProxyVariables, complete};
use crate::backend::error::root_cause;
use http::{HeaderMap, HeaderValue, Uri, header};
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::{SocksV5, Tunnel};
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::TokioIo;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::net::TcpStream;
use tokio::time::timeout;
use tower::Service;

const CONNECT: Duration = Duration::from_secs(5);
const THROUGH: Duration = Duration::from_secs(10);

/// A TCP connector that honors `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
#[derive(Clone)]
pub(in crate::backend) struct ProxyConnector {
    tcp: HttpConnector,
    environment: Arc<ProxyVariables>,
}

/// A TCP connection that records whether its peer is a proxy that expects absolute URIs in requests.
pub(in crate::backend) struct ProxiedStream {
    stream: TokioIo<TcpStream>,
    is_proxied: bool,
}

impl ProxyConnector {
    pub(in crate::backend) fn new() -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT));
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Self { tcp, environment: Arc::new(ProxyVariables::read()) }
    }

    fn proxy(&self, server: &Uri) -> io::Result<Option<Intercept>> {
        let Some(text) = self.environment.proxy_for(server) else { return Ok(None) };
        let matcher = Matcher::builder().all(complete(&text)).build();
        matcher.intercept(server).map(Some).ok_or_else(|| {
            io::Error::new(
                io::ErrorKind::InvalidInput,
                "the address of the proxy in the environment cannot be read",
            )
        })
    }

    /// Adds a `Proxy-Authorization` header if `server` uses plain HTTP and its proxy has credentials.
    pub(in crate::backend) fn authorize(&self, server: &Uri, headers: &mut HeaderMap) {
        if server.scheme_str() == Some("http")
            && let Ok(Some(proxy)) = self.proxy(server)
            && let Some(auth) = proxy.basic_auth()
        {
            headers.insert(header::PROXY_AUTHORIZATION, auth.clone());
        }
    }
}

impl Service<Uri> for ProxyConnector {
    type Response = ProxiedStream;
    type Error = io::Error;
    type Future = Pin<Box<dyn Future<Output = io::Result<ProxiedStream>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(context).map_err(io::Error::other)
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let tcp = self.tcp.clone();
        let proxy = self.proxy(&server);
        Box::pin(async move {
            let Some(proxy) = proxy? else { return straight(tcp, server).await };
            let name = proxy.uri().authority().map(ToString::to_string).unwrap_or_default();
            let through = async {
                match timeout(THROUGH, through(tcp, server, &proxy)).await {
                    Ok(line) => line,
                    Err(_) => Err(format!("no answer within {} s", THROUGH.as_secs())),
                }
            };
            through.await.map_err(|why| io::Error::other(format!("through the proxy {name}: {why}")))
        })
    }
}

async fn straight(mut tcp: HttpConnector, to: Uri) -> io::Result<ProxiedStream> {
    let stream = tcp.call(to).await.map_err(|error| root(&error))?;
    Ok(ProxiedStream { stream, is_proxied: false })
}

/// Returns the root cause of `error`, preserving its I/O error kind so that callers can detect a refused connection.
fn root(error: &(dyn std::error::Error + 'static)) -> io::Error {
    let cause = root_cause(error);
    match cause.downcast_ref::<io::Error>() {
        Some(found) => io::Error::new(found.kind(), found.to_string()),
        None => io::Error::other(cause.to_string()),
    }
}

async fn through(mut tcp: HttpConnector, server: Uri, proxy: &Intercept) -> Result<ProxiedStream, String> {
    let words = |error: &(dyn std::error::Error + 'static)| root(error).to_string();
    let is_proxied = proxy.uri().scheme_str() == Some("http") && server.scheme_str() == Some("http");
    let stream = match proxy.uri().scheme_str() {
        Some("http") if is_proxied => tcp.call(proxy.uri().clone()).await.map_err(|error| words(&error))?,
        Some("http") => {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
            if let Some(auth) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(HeaderValue::clone(auth));
            }
            tunnel.call(server).await.map_err(|error| words(&error))?
        }
        Some("socks5") => {
            let mut socks = SocksV5::new(proxy.uri().clone(), tcp);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            socks.call(server).await.map_err(|error| words(&error))?
        }
        other => {
            return Err(format!(
                "{}:// is not a kind of proxy that is known here",
                other.unwrap_or_default()
            ));
        }
    };
    Ok(ProxiedStream { stream, is_proxied })
}

impl Connection for ProxiedStream {
    fn connected(&self) -> Connected {
        self.stream.connected().proxy(self.is_proxied)
    }
}

impl Read for ProxiedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, into)
    }
}

impl Write for ProxiedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, from)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        from: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, from)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
