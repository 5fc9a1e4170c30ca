//! Compresses large responses for clients that accept gzip, as the API server does
//! (`responsewriters/writers.go`).

use std::io::Write as _;

use axum::body::{Body, HttpBody as _};
use axum::response::Response;
use flate2::Compression;
use flate2::write::GzEncoder;
use http::{HeaderValue, header};

use super::request::Call;
use super::response;
use crate::Status;

/// Responses up to this size are sent uncompressed.
const THRESHOLD_BYTES: u64 = 128 << 10;

/// Compresses a JSON response if the client accepts that and it is large enough. Streams, such as watches,
/// are unchanged.
pub(super) async fn compress(call: &Call, response: Response) -> Response {
    let encodings = call.header(header::ACCEPT_ENCODING.as_str()).unwrap_or_default();
    let is_accepted = encodings.split(',').any(|encoding| encoding.trim() == "gzip");
    let is_json = response.headers().get(header::CONTENT_TYPE).is_some_and(|kind| kind == "application/json");
    let is_large = response.body().size_hint().exact().is_some_and(|size| size > THRESHOLD_BYTES);
    if !(is_accepted && is_json && is_large) {
        return response;
    }

    let (mut parts, body) = response.into_parts();
    let plain = axum::body::to_bytes(body, usize::MAX).await.map_err(std::io::Error::other);
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    match plain.and_then(|plain| encoder.write_all(&plain)).and_then(|()| encoder.finish()) {
        Ok(compressed) => {
            parts.headers.insert(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"));
            parts.headers.append(header::VARY, HeaderValue::from_static("Accept-Encoding"));
            Response::from_parts(parts, Body::from(compressed))
        }
        Err(error) => response::failure(&Status::internal(error)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Kinds;

    #[tokio::test]
    async fn compresses_only_large_responses_on_request() {
        let is_compressed = async |encodings: &str, size: usize| {
            let request = http::Request::get("/api/v1/pods").header("accept-encoding", encodings);
            let call =
                Call::from_request(request.body(Body::empty()).unwrap(), &Kinds::default()).await.unwrap();
            let response = response::build(200, "application/json", Body::from(" ".repeat(size)));
            compress(&call, response).await.headers().contains_key(header::CONTENT_ENCODING)
        };
        assert!(is_compressed("br, gzip", 131_073).await);
        assert!(!is_compressed("gzip", 131_072).await);
        assert!(!is_compressed("identity", 131_073).await);
    }
}
