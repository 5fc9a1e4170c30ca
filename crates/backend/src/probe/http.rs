//! HTTP/1.1 probes that open a new connection for each request.

use super::{FailureReason, MAX_BODY_BYTES, describe_io_error};
use crate::http::tls::{NO_SYSTEM_ROOTS, client_config};
use crate::http::{USER_AGENT, send};
use crate::{Dialer, Stream};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use http::{Request, header};
use http_body_util::LengthLimitError;
use percent_encoding::percent_decode_str;
use rustls::pki_types::ServerName;
use std::path::Path;
use std::sync::Arc;
use tokio_rustls::TlsConnector;
use url::{Position, Url};
use zeroize::Zeroizing;

/// The request and connection settings of an HTTP probe. Never displayed, because the URL may contain a
/// token.
pub(super) struct HttpTarget {
    dialer: Dialer,
    /// `host:port`.
    address: String,
    /// The value of the `Host` header.
    host: String,
    path: String,
    /// The value of the `Authorization` header, if the URL contains credentials.
    authorization: Option<Zeroizing<String>>,
    tls: Option<(TlsConnector, ServerName<'static>)>,
}

impl HttpTarget {
    /// For HTTPS, trusts the CAs in `ca`, or the system roots if it is `None`.
    pub(super) fn new(url: &Url, ca: Option<&Path>, dialer: &Dialer) -> Result<Self, String> {
        let name = url.host_str().ok_or("the URL has no host")?;
        let port = url.port_or_known_default().ok_or("the URL has no port")?;

        let tls = if url.scheme() == "https" {
            let bare = name.trim_matches(['[', ']']).to_owned();
            let server = ServerName::try_from(bare).map_err(|_| "invalid TLS server name")?;
            let config = client_config(ca).map_err(|error| match ca {
                None => format!("{NO_SYSTEM_ROOTS}: {error}"),
                Some(_) => error.to_string(),
            })?;
            Some((TlsConnector::from(Arc::new(config)), server))
        } else {
            None
        };

        let credentials = &url[Position::BeforeUsername..Position::AfterPassword];
        let authorization = (!credentials.is_empty()).then(|| {
            let decoded = Zeroizing::new(percent_decode_str(credentials).collect::<Vec<u8>>());
            Zeroizing::new(format!("Basic {}", STANDARD.encode(decoded)))
        });
        Ok(Self {
            dialer: dialer.clone(),
            address: format!("{name}:{port}"),
            host: url[Position::BeforeHost..Position::AfterPort].to_owned(),
            path: url[Position::BeforePath..].to_owned(),
            authorization,
            tls,
        })
    }

    /// Sends a GET request and reads the response. Status codes from 200 to 399 count as success.
    pub(super) async fn get(&self) -> Result<(), FailureReason> {
        let stream = self.dialer.dial(&self.address).await.map_err(|error| describe_io_error(&error))?;
        let stream: Stream = match &self.tls {
            None => stream,
            Some((tls, name)) => {
                Box::new(tls.connect(name.clone(), stream).await.map_err(|error| describe_io_error(&error))?)
            }
        };

        let closed = || "connection closed".to_owned();
        let response = send(stream, self.build_request()?).await.map_err(|_| closed())?;
        match (response.status().as_u16(), response.into_body().read(MAX_BODY_BYTES).await) {
            (_, Err(error)) if !error.is::<LengthLimitError>() => Err(closed()),
            (200..=399, _) => Ok(()),
            (code, _) => Err(format!("HTTP {code}")),
        }
    }

    fn build_request(&self) -> Result<Request<Bytes>, FailureReason> {
        let mut request = Request::get(&self.path)
            .header(header::HOST, &self.host)
            .header(header::CONNECTION, "close")
            .header(header::USER_AGENT, USER_AGENT);
        if let Some(credentials) = &self.authorization {
            request = request.header(header::AUTHORIZATION, credentials.as_str());
        }
        request.body(Bytes::new()).map_err(|_| "could not build the request".to_owned())
    }
}
