//! Sends HTTP requests to Services through the API server's proxy, which works wherever the API is reachable.

use super::Cluster;
use super::answer::next_chunk;
use super::request::ApiRequest;
use crate::backend::error::Error;
use std::time::Duration;

impl Cluster {
    /// Sends a GET for `path` to a Service, given as `name:port` or `https:name:port`. Returns the status code and up
    /// to `max_bytes` of the body.
    pub async fn ask_service(
        &self,
        namespace: &str,
        object: &str,
        path: &str,
        limit: Duration,
        most: usize,
    ) -> Result<(u16, String), Error> {
        // The separators in the Service name and path must not be percent-encoded.
        let to = format!("/api/v1/namespaces/{namespace}/services/{object}/proxy{path}");
        let ask = ApiRequest::get("ask the service", format!("{namespace}/{object}"), to).within(limit);
        let mut ask = ask.patient(Some(limit / 2));
        ask.is_for_others = true;
        let whole = async {
            let (parts, mut body) = self.inner.open(&ask).await?.into_parts();
            let mut bytes = Vec::new();
            while bytes.len() < most {
                let Some(Ok(chunk)) = next_chunk(&mut body).await else { break };
                bytes.extend_from_slice(&chunk[..chunk.len().min(most - bytes.len())]);
            }
            Ok((parts.status.as_u16(), String::from_utf8_lossy(&bytes).into_owned()))
        };
        self.inner.in_time(&ask, whole).await
    }
}
