//! The HTTP/1.1 client for everything except the Kubernetes API.
//!
//! [`send`] makes one request over a stream that the caller opened, such as an SSH tunnel or a port-forward,
//! and never uses a proxy. [`PooledClient`] opens and reuses its own connections, and honors the proxy
//! environment variables. Neither follows redirects or logs. Their errors can contain the URL, so a caller
//! whose URL is secret must not show them.

pub(crate) mod client_key;
pub(crate) mod tls;

use super::proxy::ProxyConnector;
use crate::Stream;
use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::body::Incoming;
use hyper::client::conn::http1;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::rt::{TokioExecutor, TokioIo};
use object_store::client::HttpRequestBody;
use pitstop_domain::Stamp;
use rustls::ClientConfig;
use std::fmt;
use tokio_util::task::AbortOnDropHandle;
use tower::BoxError;

/// The value of the `User-Agent` header.
pub(crate) const USER_AGENT: &str = concat!("pitstop/", env!("CARGO_PKG_VERSION"));

/// The body of a response from [`send`]. Dropping it closes the connection without waiting for the peer.
pub(super) struct ResponseBody {
    body: Incoming,
    _connection: AbortOnDropHandle<hyper::Result<()>>,
}

impl ResponseBody {
    /// Reads the whole body. Fails with [`http_body_util::LengthLimitError`] if it is longer than `limit`
    /// bytes.
    pub(super) async fn read(self, limit: usize) -> Result<Bytes, BoxError> {
        Ok(Limited::new(self.body, limit).collect().await?.to_bytes())
    }
}

/// Sends one request over `stream` and returns when the response headers arrive. The caller sets the `Host`
/// header and the timeout.
pub(crate) async fn send(stream: Stream, request: Request<Bytes>) -> hyper::Result<Response<ResponseBody>> {
    let (mut sender, connection) = http1::handshake(TokioIo::new(stream)).await?;
    let connection = AbortOnDropHandle::new(tokio::spawn(connection));
    let response = sender.send_request(request.map(Full::new)).await?;
    Ok(response.map(|body| ResponseBody { body, _connection: connection }))
}

/// Parses the `Date` header (RFC 9110, section 5.6.7), which has a resolution of one second.
pub(crate) fn parse_date_header(headers: &http::HeaderMap) -> Option<Stamp> {
    let text = headers.get(http::header::DATE)?.to_str().ok()?;
    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Stamp(time.as_millisecond()))
}

/// A client for `http://` and `https://` URLs. Clones share one connection pool.
#[derive(Clone)]
pub(crate) struct PooledClient {
    client: Client<HttpsConnector<ProxyConnector>, HttpRequestBody>,
    proxy: ProxyConnector,
}

impl fmt::Debug for PooledClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // a proxy URL can contain a password
        f.debug_struct("PooledClient").finish_non_exhaustive()
    }
}

impl PooledClient {
    /// Reads the proxy environment variables. Does not connect.
    pub(super) fn new(tls: ClientConfig) -> Self {
        let proxy = ProxyConnector::new();
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(proxy.clone());
        Self { client: Client::builder(TokioExecutor::new()).build(connector), proxy }
    }

    /// Sends a request, with the proxy's credentials if it needs them. Only connecting has a timeout; the
    /// caller sets one for the response.
    pub(super) fn send(&self, mut request: Request<HttpRequestBody>) -> ResponseFuture {
        let server = request.uri().clone();
        self.proxy.authorize(&server, request.headers_mut());
        self.client.request(request)
    }
}
