//! Posts notifications to a Slack-compatible webhook as `{"text": "…"}`.
//!
//! Anyone who has the URL can post to it, so it is never displayed or logged. Errors include only the host.

use crate::clock::now;
use crate::http::tls::{NO_SYSTEM_ROOTS, client_config};
use crate::http::{PooledClient, USER_AGENT};
use http::{HeaderMap, Method, Request, Uri, header};
use pitstop_domain::{Failure, FailureKind, Stamp};
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The delays before the retries.
const RETRY_SECONDS: &[u64] = &[1, 2, 4, 8];
const MAX_RETRY_AFTER: Duration = Duration::from_mins(1);

struct FailedPost {
    failure: Failure,
    /// The delay that the server has requested.
    retry_after: Duration,
}

/// A client for one webhook URL.
#[derive(Clone)]
pub struct Webhook {
    url: Uri,
    host: String,
    timeout: Duration,
    retry_seconds: &'static [u64],
    is_hurried: Arc<AtomicBool>,
    client: PooledClient,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Webhook {
    /// Creates a client for `address` without connecting. Fails unless it is an HTTP or HTTPS URL.
    pub fn new(address: &str) -> Result<Self, Failure> {
        let invalid_url =
            || Failure::new(FailureKind::Local, "the webhook URL must start with http:// or https://");
        let url: Uri = address.trim().parse().map_err(|_| invalid_url())?;
        let host = url.host().map(str::to_owned).ok_or_else(invalid_url)?;
        if !matches!(url.scheme_str(), Some("http" | "https")) {
            return Err(invalid_url());
        }

        let tls = client_config(None)
            .map_err(|error| Failure::new(FailureKind::Local, format!("{NO_SYSTEM_ROOTS}: {error}")))?;
        Ok(Self {
            url,
            host,
            timeout: REQUEST_TIMEOUT,
            retry_seconds: RETRY_SECONDS,
            is_hurried: Arc::default(),
            client: PooledClient::new(tls),
        })
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Stops repeating requests that get no response, in every clone. Each would delay the exit by its whole
    /// timeout.
    pub fn hurry(&self) {
        self.is_hurried.store(true, Ordering::Relaxed);
    }

    /// Posts `text`, and retries unless the server has rejected it. A duplicate is better than a lost alarm.
    pub async fn post(&self, text: &str) -> Result<(), Failure> {
        for delay in self.retry_seconds {
            let Err(FailedPost { failure, retry_after }) = self.post_once(text).await else { return Ok(()) };
            let is_retried = match failure.kind {
                FailureKind::Unreachable => true,
                FailureKind::Timeout => !self.is_hurried.load(Ordering::Relaxed),
                _ => false,
            };
            if !is_retried {
                return Err(failure);
            }

            tracing::debug!("{failure}; retrying");
            tokio::time::sleep(Duration::from_secs(*delay).max(retry_after)).await;
        }
        self.post_once(text).await.map_err(|failed| failed.failure)
    }

    async fn post_once(&self, text: &str) -> Result<(), FailedPost> {
        let body = serde_json::json!({ "text": escape_text(text) }).to_string();
        let request = Request::builder()
            .method(Method::POST)
            .uri(self.url.clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, USER_AGENT)
            .body(body.into());

        let failed = |kind, message: String| FailedPost {
            failure: Failure::new(kind, format!("the webhook at {} {message}", self.host)),
            retry_after: Duration::ZERO,
        };
        let request = request.map_err(|_| failed(FailureKind::Local, "has an invalid URL".to_owned()))?;

        match tokio::time::timeout(self.timeout, self.client.send(request)).await {
            Err(_) => {
                let message = format!("did not respond within {}s", self.timeout.as_secs());
                Err(failed(FailureKind::Timeout, message))
            }
            // hyper's error message may reveal more of the URL than the host.
            Ok(Err(error)) if error.is_connect() => {
                Err(failed(FailureKind::Unreachable, "is unreachable".to_owned()))
            }
            Ok(Err(_)) => Err(failed(FailureKind::Unreachable, "closed the connection".to_owned())),
            Ok(Ok(response)) if response.status().is_success() => Ok(()),
            Ok(Ok(response)) => {
                let status = response.status().as_u16();
                let kind = if matches!(status, 408 | 429 | 500..) {
                    FailureKind::Unreachable
                } else {
                    FailureKind::Refused
                };
                let retry_after =
                    requested_delay(response.headers()).unwrap_or_default().min(MAX_RETRY_AFTER);
                Err(FailedPost { retry_after, ..failed(kind, format!("returned HTTP {status}")) })
            }
        }
    }
}

/// Reads `Retry-After`, which is a number of seconds or a date.
fn requested_delay(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(header::RETRY_AFTER)?.to_str().ok()?;
    if let Ok(seconds) = text.parse() {
        return Some(Duration::from_secs(seconds));
    }

    let time = jiff::fmt::rfc2822::DateTimeParser::new().parse_timestamp(text).ok()?;
    Some(Stamp(time.as_millisecond()).since(now()))
}

/// Escapes `&`, `<` and `>`, which Slack would otherwise interpret as mentions and links.
fn escape_text(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Starts a server that replies to one request with `response`. The returned task yields the request.
    async fn spawn_server(response: &'static str) -> (String, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/services/T0/B0/topsecret", listener.local_addr().unwrap());
        let received = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut received = String::new();
            let mut buffer = [0; 1024];
            while !received.contains("\"}") {
                let count = stream.read(&mut buffer).await.unwrap();
                received.push_str(&String::from_utf8_lossy(&buffer[..count]));
            }
            if response.is_empty() {
                std::future::pending::<()>().await;
            }
            stream.write_all(response.as_bytes()).await.unwrap();
            received
        });
        (url, received)
    }

    #[tokio::test]
    async fn posts_text_in_slack_format() {
        let (url, request) = spawn_server("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        Webhook::new(&url).unwrap().post("cp-1 <!channel> & more").await.unwrap();
        let request = request.await.unwrap();
        assert!(request.starts_with("POST /services/T0/B0/topsecret HTTP/1.1\r\n"), "{request}");
        assert!(request.contains("content-type: application/json"), "{request}");
        assert!(request.ends_with(r#"{"text":"cp-1 &lt;!channel&gt; &amp; more"}"#), "{request}");
    }

    #[tokio::test]
    async fn errors_include_host_but_not_url() {
        let (refusing, _request) = spawn_server("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await;
        let (silent, _pending) = spawn_server("").await;
        let closed = "http://127.0.0.1:9/services/topsecret".to_owned();
        for (url, expected) in [
            (refusing, "returned HTTP 404"),
            (silent, "did not respond within 0s"),
            (closed, "is unreachable"),
        ] {
            let mut webhook = Webhook::new(&url).unwrap();
            if expected.contains("within") {
                webhook.timeout = Duration::from_millis(50);
            }
            webhook.retry_seconds = &[];
            let failure = webhook.post("text").await.unwrap_err();
            assert_eq!(failure.to_line(), format!("the webhook at 127.0.0.1 {expected}"));
            assert!(!format!("{webhook:?}").contains("topsecret"));
        }

        for invalid in ["", "ftp://host/topsecret", "not an address topsecret", "https://"] {
            let failure = Webhook::new(invalid).unwrap_err();
            assert!(!failure.to_line().contains("topsecret"), "{failure}");
        }
    }
}
