//! Sends JSON requests to a monitoring server, directly or through the API server.

use crate::error::root_cause;
use crate::http::tls::{client_config, config_builder};
use crate::http::{PooledClient, USER_AGENT};
use crate::kube::MAX_SERVICE_BYTES;
use crate::{Cluster, Error, Result};
use http::{HeaderValue, Method, Request, header};
use http_body_util::{BodyExt as _, Limited};
use pitstop_domain::base::secret::clean;
use pitstop_domain::{FailureKind, ProbeTarget};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use zeroize::Zeroizing;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const MAX_ERROR_CHARS: usize = 200;
const MAX_ERROR_BYTES: usize = 64 << 10;

/// An `http(s)://` or `service://` address with an optional path prefix. It never contains credentials.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Address(ProbeTarget);

impl Address {
    /// Returns whether requests go through the API server, which does not forward a token.
    pub fn is_service(&self) -> bool {
        matches!(self.0, ProbeTarget::Service { .. })
    }
}

impl TryFrom<String> for Address {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        let Ok(target @ (ProbeTarget::Http { .. } | ProbeTarget::Service { .. })) =
            ProbeTarget::parse(text.trim().trim_end_matches('/'))
        else {
            return Err("the address must be an http:// or https:// URL, or service://NAMESPACE/NAME:PORT");
        };
        if target.storable_address().is_none() || text.contains('?') {
            return Err("the address must not contain credentials or a query; use a token file");
        }
        Ok(Self(target))
    }
}

impl From<Address> for String {
    fn from(address: Address) -> Self {
        address.to_string()
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0.redacted().trim_end_matches('/'))
    }
}

/// A monitoring server. The cluster's credentials are never sent to a URL.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Endpoint {
    pub address: Address,
    /// A file with a bearer token. It is read for each request, so that the token can be rotated.
    pub token_file: Option<PathBuf>,
    /// The certificate authorities to trust instead of those of the system.
    pub ca: Option<PathBuf>,
}

impl Endpoint {
    /// Sends a GET request and deserializes the response.
    pub(super) async fn get<T: DeserializeOwned>(
        &self,
        cluster: &Cluster,
        op: &'static str,
        path: &str,
    ) -> Result<T> {
        self.decode(op, &self.send(cluster, op, Method::GET, path, None).await?)
    }

    pub(super) fn decode<T: DeserializeOwned>(&self, op: &'static str, body: &[u8]) -> Result<T> {
        serde_json::from_slice(body).map_err(|error| {
            let error = Error::unexpected(op, &self.address, "unexpected response").because(error);
            error.hint("check the address and its path prefix")
        })
    }

    /// Sends a request and returns the body of a successful response. An error has a `code` if the server
    /// responded.
    pub(super) async fn send(
        &self,
        cluster: &Cluster,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Vec<u8>> {
        let exchange = Box::pin(async {
            match &self.address.0 {
                ProbeTarget::Service { namespace, name, port, path: prefix } => {
                    let service = format!("{name}:{port}");
                    let prefix = prefix.trim_end_matches('/');
                    cluster
                        .proxy_json(op, method, namespace, &service, &format!("{prefix}{path}"), body)
                        .await
                }
                _ => self.send_directly(op, method, path, body).await,
            }
        });

        let late = |_| Error::timeout(op, &self.address, "no response", REQUEST_TIMEOUT);
        let (code, response) = tokio::time::timeout(REQUEST_TIMEOUT, exchange).await.map_err(late)??;
        let kind = match code {
            200..=299 => return Ok(response),
            401 => FailureKind::Unauthorized,
            403 => FailureKind::Forbidden,
            404 => FailureKind::NotFound,
            500.. => FailureKind::Unreachable,
            _ => FailureKind::Refused,
        };

        let error = Error::new(kind, op, &self.address, format!("HTTP {code}")).with_code(code);
        Err(match kind {
            // The response could repeat the token.
            FailureKind::Unauthorized | FailureKind::Forbidden => {
                error.hint("check the token file in [cluster.CONTEXT.monitoring]")
            }
            _ => error_text(&response).into_iter().fold(error, Error::because),
        })
    }

    async fn send_directly(
        &self,
        op: &'static str,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Vec<u8>)> {
        let local = |reason: String| Error::local(op, &self.address, reason);
        let url = format!("{}{path}", self.address);
        let tls = if url.starts_with("https:") {
            client_config(self.ca.as_deref()).map_err(|error| local(error.to_string()))?
        } else {
            let builder = config_builder().map_err(|error| local(error.to_string()))?;
            builder.with_root_certificates(rustls::RootCertStore::empty()).with_no_client_auth()
        };

        let mut request = Request::builder()
            .method(method)
            .uri(url)
            .header(header::USER_AGENT, USER_AGENT)
            .header(header::CONTENT_TYPE, "application/json");
        if let Some(file) = &self.token_file {
            request = request.header(header::AUTHORIZATION, read_token(file).map_err(local)?);
        }

        let request = request.body(body.map(Value::to_string).unwrap_or_default().into());
        let request = request.map_err(|error| local(error.to_string()))?;
        let client = PooledClient::new(tls);
        let response = client.send(request).await;
        let response = response.map_err(|error| Error::unreachable(op, &self.address, root_cause(&error)))?;
        let code = response.status().as_u16();
        let body = Limited::new(response.into_body(), MAX_SERVICE_BYTES).collect().await;
        Ok((code, body.map_err(|error| Error::unreachable(op, &self.address, error))?.to_bytes().into()))
    }
}

/// Reads a token file and returns the value of the `Authorization` header.
fn read_token(file: &Path) -> Result<HeaderValue, String> {
    let name = file.display();
    let text = crate::input_file::read_secret(file);
    let text = text.map_err(|error| format!("could not read token file {name}: {error}"))?;
    let value = HeaderValue::from_str(&Zeroizing::new(format!("Bearer {}", text.trim())));
    let value = value.ok().filter(|_| !text.trim().is_empty());
    let mut value =
        value.ok_or_else(|| format!("token file {name} must contain exactly one line of ASCII text"))?;
    value.set_sensitive(true);
    Ok(value)
}

/// Extracts the explanation from an error response, which is a JSON object, a JSON string or plain text.
fn error_text(body: &[u8]) -> Option<String> {
    let body = &body[..body.len().min(MAX_ERROR_BYTES)];
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let plain = String::from_utf8_lossy(body);
    let text = [&json["error"], &json["message"], &json].into_iter().find_map(Value::as_str);
    let line = text.unwrap_or(&plain).lines().next().filter(|line| !line.starts_with('<'))?;
    Some(clean(line).chars().take(MAX_ERROR_CHARS).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn token_file_may_have_a_byte_order_mark() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, "\u{feff}abc\r\n").unwrap();
        assert_eq!(read_token(file.path()).unwrap(), "Bearer abc");
    }

    #[test]
    fn parses_addresses_and_rejects_credentials() {
        let parse = |text: &str| Address::try_from(text.to_owned()).map(String::from);
        for text in
            ["https://host:9090/prefix", "service://ns/name:web", "service://ns/https:name:443/prefix"]
        {
            assert_eq!(parse(text).as_deref(), Ok(text));
            assert_eq!(parse(&format!("{text}/")).as_deref(), Ok(text));
        }
        for text in
            ["host:9090", "tcp://host:1", "service://ns/name", "https://ann:pw@host", "http://host?a=b"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }
}
