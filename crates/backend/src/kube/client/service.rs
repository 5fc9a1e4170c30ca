//! Sends HTTP requests to Services through the API server's proxy, which works wherever the API is reachable.

use super::api_error;
use super::request::ApiRequest;
use super::transport::next_chunk;
use crate::Result;
use crate::kube::Cluster;
use http::Method;
use serde_json::Value;
use std::time::Duration;

/// The limit for a response from a server other than the API server, whether or not the API server relays it.
pub(crate) const MAX_SERVICE_BYTES: usize = 64 << 20;

/// Distinguishes the API server's own errors from those of a Service.
#[derive(serde::Deserialize)]
struct KindOnly {
    kind: String,
}

impl Cluster {
    /// Sends a GET for `path` to a Service, given as `name:port` or `https:name:port`. Returns the status
    /// code and up to `max_bytes` of the body.
    pub async fn proxy_get(
        &self,
        namespace: &str,
        service: &str,
        path: &str,
        timeout: Duration,
        max_bytes: usize,
    ) -> Result<(u16, String)> {
        // The separators in the Service name and path must not be percent-encoded.
        let url = format!("/api/v1/namespaces/{namespace}/services/{service}/proxy{path}");
        let request = ApiRequest::get("query Service", format!("{namespace}/{service}"), url)
            .with_fixed_timeout(timeout);
        let mut request = request.with_hedge_delay(timeout / 2);
        request.is_proxied = true;

        let exchange = async {
            let (parts, mut body) = self.inner.send_request(&request).await?.into_parts();
            let mut bytes = Vec::new();
            while bytes.len() < max_bytes {
                let Some(Ok(chunk)) = next_chunk(&mut body).await else { break };
                bytes.extend_from_slice(&chunk[..chunk.len().min(max_bytes - bytes.len())]);
            }
            Ok((parts.status.as_u16(), String::from_utf8_lossy(&bytes).into_owned()))
        };
        self.inner.with_timeout(&request, exchange).await
    }

    /// Sends a GET, POST or DELETE to a Service and returns its status code and body. A response from the API
    /// server itself, such as an RBAC denial, is an error.
    pub(crate) async fn proxy_json(
        &self,
        op: &'static str,
        method: Method,
        namespace: &str,
        service: &str,
        path: &str,
        body: Option<&Value>,
    ) -> Result<(u16, Vec<u8>)> {
        let url = format!("/api/v1/namespaces/{namespace}/services/{service}/proxy{path}");
        let target = format!("service://{namespace}/{service}");
        let empty = serde_json::json!({});
        let mut request = match method {
            Method::POST => ApiRequest::post(op, target, url, body.unwrap_or(&empty)),
            Method::DELETE => ApiRequest::delete(op, target, url, body.unwrap_or(&empty)),
            _ => ApiRequest::get(op, target, url),
        };
        request.is_proxied = true;

        let (code, body) = self.inner.execute_raw(&request).await?;
        if code >= 400 && serde_json::from_slice::<KindOnly>(&body).is_ok_and(|json| json.kind == "Status") {
            return Err(api_error::from_response(&request, code, None, &body, &self.inner.identity));
        }
        Ok((code, body))
    }
}
