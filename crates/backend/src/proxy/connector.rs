//! A connector for pitstop's HTTP clients that connects directly or through the proxy set in the environment.
//!
//! HTTPS is tunneled with CONNECT, so the proxy sees only the server's name. Plain HTTP requests are
//! forwarded by the proxy. Credentials in the proxy URL never appear in errors.

use super::{ProxyEnv, normalize_proxy_url};
use crate::error::root_cause;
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

const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
const PROXY_TIMEOUT: Duration = Duration::from_secs(10);

/// A TCP connector that honors `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY`.
#[derive(Clone)]
pub(crate) struct ProxyConnector {
    tcp: HttpConnector,
    environment: Arc<ProxyEnv>,
}

/// A TCP connection that records whether its peer is a proxy that expects absolute URIs in requests.
pub(crate) struct ProxiedStream {
    stream: TokioIo<TcpStream>,
    is_proxied: bool,
}

impl ProxyConnector {
    pub(crate) fn new() -> Self {
        let mut tcp = HttpConnector::new();
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        tcp.set_nodelay(true);
        tcp.enforce_http(false);
        Self { tcp, environment: Arc::new(ProxyEnv::from_env()) }
    }

    fn proxy_for(&self, server: &Uri) -> io::Result<Option<Intercept>> {
        let Some(text) = self.environment.proxy_for(server) else { return Ok(None) };
        let matcher = Matcher::builder().all(normalize_proxy_url(&text)).build_lossy();
        matcher.intercept(server).map(Some).ok_or_else(|| {
            io::Error::new(io::ErrorKind::InvalidInput, "invalid proxy URL in the environment")
        })
    }

    /// Adds a `Proxy-Authorization` header if `server` uses plain HTTP and its proxy has credentials.
    pub(crate) fn authorize(&self, server: &Uri, headers: &mut HeaderMap) {
        if server.scheme_str() == Some("http")
            && let Ok(Some(proxy)) = self.proxy_for(server)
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

    fn poll_ready(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.tcp.poll_ready(cx).map_err(io::Error::other)
    }

    fn call(&mut self, server: Uri) -> Self::Future {
        let tcp = self.tcp.clone();
        let proxy = self.proxy_for(&server);
        Box::pin(async move {
            let Some(proxy) = proxy? else { return connect_direct(tcp, server).await };
            let name = proxy.uri().authority().map(ToString::to_string).unwrap_or_default();
            let connect = async {
                match timeout(PROXY_TIMEOUT, connect_via_proxy(tcp, server, &proxy)).await {
                    Ok(result) => result,
                    Err(_) => Err(format!("no response within {}s", PROXY_TIMEOUT.as_secs())),
                }
            };
            connect.await.map_err(|reason| io::Error::other(format!("proxy {name}: {reason}")))
        })
    }
}

async fn connect_direct(mut tcp: HttpConnector, server: Uri) -> io::Result<ProxiedStream> {
    let stream = tcp.call(server).await.map_err(|error| root_cause_message(&error))?;
    Ok(ProxiedStream { stream, is_proxied: false })
}

/// Returns the root cause of `error`, preserving its I/O error kind so that callers can detect a refused
/// connection.
fn root_cause_message(error: &(dyn std::error::Error + 'static)) -> io::Error {
    let cause = root_cause(error);
    match cause.downcast_ref::<io::Error>() {
        Some(io_error) => io::Error::new(io_error.kind(), io_error.to_string()),
        None => io::Error::other(cause.to_string()),
    }
}

async fn connect_via_proxy(
    mut tcp: HttpConnector,
    server: Uri,
    proxy: &Intercept,
) -> Result<ProxiedStream, String> {
    let describe = |error: &(dyn std::error::Error + 'static)| root_cause_message(error).to_string();
    let is_proxied = proxy.uri().scheme_str() == Some("http") && server.scheme_str() == Some("http");
    let stream = match proxy.uri().scheme_str() {
        Some("http") if is_proxied => {
            tcp.call(proxy.uri().clone()).await.map_err(|error| describe(&error))?
        }
        Some("http") => {
            let mut tunnel = Tunnel::new(proxy.uri().clone(), tcp);
            if let Some(auth) = proxy.basic_auth() {
                tunnel = tunnel.with_auth(HeaderValue::clone(auth));
            }
            tunnel.call(server).await.map_err(|error| describe(&error))?
        }
        Some("socks5") => {
            let mut socks = SocksV5::new(proxy.uri().clone(), tcp);
            if let Some((user, password)) = proxy.raw_auth() {
                socks = socks.with_auth(user.to_owned(), password.to_owned());
            }
            socks.call(server).await.map_err(|error| describe(&error))?
        }
        other => {
            return Err(format!("unsupported proxy scheme {}://", other.unwrap_or_default()));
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
        cx: &mut Context<'_>,
        buf: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl Write for ProxiedStream {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, buf)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
