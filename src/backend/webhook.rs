//! Posts notifications to a Slack-compatible webhook as `{"text": "…"}`.
//!
//! Anyone who has the URL can post to it, so it is never displayed or logged. Errors include only the host.

use crate::backend::http::tls::{NO_SYSTEM_ROOTS, client_config};
use crate::backend::http::{PooledClient, USER_AGENT};
use crate::domain::report::{FailureKind, Report};
use http::{Method, Request, Uri, header};
use std::fmt;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(10);

/// A client for one webhook URL.
#[derive(Clone)]
pub struct Webhook {
    url: Uri,
    host: String,
    deadline: Duration,
    client: PooledClient,
}

impl fmt::Debug for Webhook {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Webhook").field("host", &self.host).finish_non_exhaustive()
    }
}

impl Webhook {
    /// Creates a client for `address` without connecting. Fails unless it is an HTTP or HTTPS URL.
    pub fn new(address: &str) -> Result<Self, Report> {
        let wrong = || {
            Report::new(FailureKind::Local, "the address of the webhook is not one of http:// or https://")
        };
        let url: Uri = address.trim().parse().map_err(|_| wrong())?;
        let host = url.host().map(str::to_owned).ok_or_else(wrong)?;
        if !matches!(url.scheme_str(), Some("http" | "https")) {
            return Err(wrong());
        }
        let tls = client_config(None)
            .map_err(|error| Report::new(FailureKind::Local, format!("{NO_SYSTEM_ROOTS}: {error}")))?;
        Ok(Self { url, host, deadline: DEADLINE, client: PooledClient::new(tls) })
    }

    pub fn host(&self) -> &str {
        &self.host
    }

    /// Posts `text`. Fails on a timeout, a connection error or a non-2xx response.
    pub async fn post(&self, text: &str) -> Result<(), Report> {
        let body = serde_json::json!({ "text": escaped(text) }).to_string();
        let request = Request::builder()
            .method(Method::POST)
            .uri(self.url.clone())
            .header(header::CONTENT_TYPE, "application/json")
            .header(header::USER_AGENT, USER_AGENT)
            .body(body.into());
        let failed = |kind, words: String| Report::new(kind, format!("the webhook at {} {words}", self.host));
        let request = request.map_err(|_| failed(FailureKind::Local, "has no usable address".to_owned()))?;
        match tokio::time::timeout(self.deadline, self.client.send(request)).await {
            Err(_) => {
                let words = format!("did not answer within {} s", self.deadline.as_secs());
                Err(failed(FailureKind::Timeout, words))
            }
            // hyper's error message may reveal more of the URL than the host.
            Ok(Err(error)) if error.is_connect() => {
                Err(failed(FailureKind::Unreachable, "cannot be connected to".to_owned()))
            }
            Ok(Err(_)) => Err(failed(FailureKind::Unreachable, "closed the connection".to_owned())),
            Ok(Ok(answer)) if answer.status().is_success() => Ok(()),
            Ok(Ok(answer)) => {
                Err(failed(FailureKind::Refused, format!("answered {}", answer.status().as_u16())))
            }
        }
    }
}

/// Escapes `&`, `<` and `>`, which Slack would otherwise interpret as mentions and links.
fn escaped(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    use tokio::net::TcpListener;

    /// Starts a server that replies to one request with `response`. The returned task yields the request.
    async fn server(answer: &'static str) -> (String, tokio::task::JoinHandle<String>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/services/T0/B0/topsecret", listener.local_addr().unwrap());
        let heard = tokio::spawn(async move {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut heard = String::new();
            let mut piece = [0; 1024];
            while !heard.contains("\"}") {
                let count = stream.read(&mut piece).await.unwrap();
                heard.push_str(&String::from_utf8_lossy(&piece[..count]));
            }
            if answer.is_empty() {
                std::future::pending::<()>().await;
            }
            stream.write_all(answer.as_bytes()).await.unwrap();
            heard
        });
        (url, heard)
    }

    #[tokio::test]
    async fn a_text_is_posted_as_slack_takes_it() {
        let (url, heard) = server("HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\nok").await;
        Webhook::new(&url).unwrap().post("cp-1 <!channel> & more").await.unwrap();
        let heard = heard.await.unwrap();
        assert!(heard.starts_with("POST /services/T0/B0/topsecret HTTP/1.1\r\n"), "{heard}");
        assert!(heard.contains("content-type: application/json"), "{heard}");
        assert!(heard.ends_with(r#"{"text":"cp-1 &lt;!channel&gt; &amp; more"}"#), "{heard}");
    }

    #[tokio::test]
    async fn failures_name_the_host_and_never_the_address() {
        let (refusing, _heard) = server("HTTP/1.1 404 Not Found\r\ncontent-length: 0\r\n\r\n").await;
        let (silent, _waits) = server("").await;
        let closed = "http://127.0.0.1:9/services/topsecret".to_owned();
        for (url, words) in [
            (refusing, "answered 404"),
            (silent, "did not answer within 0 s"),
            (closed, "cannot be connected to"),
        ] {
            let mut webhook = Webhook::new(&url).unwrap();
            if words.contains("within") {
                webhook.deadline = Duration::from_millis(50);
            }
            let report = webhook.post("text").await.unwrap_err();
            assert_eq!(report.line(), format!("the webhook at 127.0.0.1 {words}"));
            assert!(!format!("{webhook:?}").contains("topsecret"));
        }
        for wrong in ["", "ftp://host/topsecret", "not an address topsecret", "https://"] {
            let report = Webhook::new(wrong).unwrap_err();
            assert!(!report.line().contains("topsecret"), "{report}");
        }
    }
}
