//! Reads response bodies as they arrive, decompressing those that the server sent with gzip.

use super::api_error;
use super::request::ApiRequest;
use super::service::MAX_SERVICE_BYTES;
use super::transport::{connection_lost_error, next_chunk};
use crate::kube::ClusterInner;
use crate::{Error, Result};
use ::kube::client::Body;
use flate2::write::MultiGzDecoder;
use http::Response;
use http::header::CONTENT_ENCODING;
use hyper::body::Body as _;
use std::io::{self, Write};

/// The most data that is buffered for one response, after decompression.
const MAX_BODY_BYTES: usize = 512 << 20;
/// The most memory to preallocate for a response that declares its length.
const MAX_PREALLOC_BYTES: usize = 16 << 20;

/// A buffer that rejects writes beyond its limit.
struct BoundedBuffer {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for BoundedBuffer {
    fn write(&mut self, data: &[u8]) -> io::Result<usize> {
        if self.bytes.len() + data.len() > self.limit {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        self.bytes.extend_from_slice(data);
        Ok(data.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Decoder {
    Identity(BoundedBuffer),
    Gzip(Box<MultiGzDecoder<BoundedBuffer>>),
}

/// A response body and the part of it that has been decoded so far.
pub(super) struct BodyReader {
    body: Body,
    decoder: Decoder,
}

impl BodyReader {
    pub(in crate::kube) fn new(response: Response<Body>) -> Self {
        Self::with_limit(response, MAX_BODY_BYTES)
    }

    fn with_limit(response: Response<Body>, limit: usize) -> Self {
        let (parts, body) = response.into_parts();
        let length = usize::try_from(body.size_hint().lower()).unwrap_or(0);
        let buffer = BoundedBuffer { bytes: Vec::with_capacity(length.min(MAX_PREALLOC_BYTES)), limit };
        let decoder = match parts.headers.get(CONTENT_ENCODING) {
            Some(name) if name.as_bytes().eq_ignore_ascii_case(b"gzip") => {
                Decoder::Gzip(Box::new(MultiGzDecoder::new(buffer)))
            }
            _ => Decoder::Identity(buffer),
        };
        Self { body, decoder }
    }

    /// Returns the decoded bytes. The caller may remove those that it has processed.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        match &mut self.decoder {
            Decoder::Identity(buffer) => &mut buffer.bytes,
            Decoder::Gzip(decoder) => &mut decoder.get_mut().bytes,
        }
    }

    /// Decodes the next chunk into the buffer. Returns `false` at the end of the body.
    pub(in crate::kube) async fn advance(&mut self, request: &ApiRequest) -> Result<bool> {
        let chunk = next_chunk(&mut self.body).await.transpose();
        let chunk = chunk.map_err(|error| connection_lost_error(request, &error))?;
        let decoded = match (&mut self.decoder, &chunk) {
            (Decoder::Identity(buffer), Some(chunk)) => buffer.write_all(chunk),
            (Decoder::Identity(_), None) => Ok(()),
            (Decoder::Gzip(decoder), Some(chunk)) => decoder.write_all(chunk).and_then(|()| decoder.flush()),
            // This verifies the checksum, which a truncated body lacks.
            (Decoder::Gzip(decoder), None) => decoder.try_finish(),
        };
        decoded.map(|()| chunk.is_some()).map_err(|error| decompression_error(request, &error))
    }
}

fn decompression_error(request: &ApiRequest, error: &io::Error) -> Error {
    if error.kind() == io::ErrorKind::FileTooLarge {
        return request.unexpected("response too large");
    }
    let hint =
        "retry; if a proxy alters responses, set disable-compression for the cluster in the kubeconfig";
    request.unexpected("could not decompress the response").because(api_error::format_chain(error)).hint(hint)
}

impl ClusterInner {
    /// Reads a body to its end. Fails if the server is silent for the request's timeout.
    pub(super) async fn read_body(&self, request: &ApiRequest, response: Response<Body>) -> Result<Vec<u8>> {
        let limit = if request.is_proxied { MAX_SERVICE_BYTES } else { MAX_BODY_BYTES };
        let mut reader = BodyReader::with_limit(response, limit);
        while self.with_timeout(request, reader.advance(request)).await? {
            if let Some(next) = &request.continue_sender {
                next.scan(reader.buffer());
            }
        }
        Ok(std::mem::take(reader.buffer()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::write::GzEncoder;

    fn gzip(data: &[u8]) -> Vec<u8> {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(data).unwrap();
        encoder.finish().unwrap()
    }

    async fn read(compressed: &[u8], limit: usize) -> Result<Vec<u8>, String> {
        let response = Response::builder().header(CONTENT_ENCODING, "gzip");
        let mut reader = BodyReader::with_limit(response.body(compressed.to_vec().into()).unwrap(), limit);
        let request = ApiRequest::list("list pods", "/api/v1/pods".into());
        while reader.advance(&request).await.map_err(|error| error.message)? {}
        Ok(std::mem::take(reader.buffer()))
    }

    #[tokio::test]
    async fn rejects_oversized_and_truncated_gzip() {
        let text = vec![b' '; 100_000];
        let compressed = gzip(&text);
        assert_eq!(read(&compressed, text.len()).await, Ok(text.clone()));
        assert_eq!(read(&compressed, text.len() - 1).await, Err("response too large".into()));
        let truncated = read(&compressed[..compressed.len() - 4], text.len()).await;
        assert_eq!(truncated, Err("could not decompress the response".into()));
    }
}
