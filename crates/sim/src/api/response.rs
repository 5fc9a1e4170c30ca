//! Response builders and content negotiation.

use axum::body::Body;
use axum::response::Response;
use http::{HeaderValue, StatusCode, header};
use serde_json::{Value, json};

use super::request::Call;
use crate::store::meta;
use crate::{Resource, Status};

/// The representation that a client requests in its `Accept` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Representation {
    Object,
    Table,
    Partial,
}

/// Picks the first supported representation in `Accept`. Anything else, including protobuf, falls back to
/// JSON objects.
pub(super) fn negotiate(call: &Call) -> Representation {
    let accept = call.header(header::ACCEPT.as_str()).unwrap_or_default();
    for choice in accept.split(',') {
        let mut parts = choice.split(';').map(str::trim);
        let media_type = parts.next().unwrap_or_default();
        if !matches!(media_type, "application/json" | "application/*" | "*/*") {
            continue;
        }

        let params: Vec<(&str, &str)> = parts.filter_map(|p| p.split_once('=')).collect();
        let value = |name: &str| params.iter().find(|(key, _)| *key == name).map(|(_, value)| *value);
        let is_meta_v1 = value("g") == Some("meta.k8s.io") && value("v") == Some("v1");
        return match value("as") {
            None => Representation::Object,
            Some("Table") if is_meta_v1 => Representation::Table,
            Some("PartialObjectMetadata" | "PartialObjectMetadataList") if is_meta_v1 => {
                Representation::Partial
            }
            _ => continue,
        };
    }
    Representation::Object
}

/// Builds a JSON response.
pub(super) fn json(code: u16, value: &Value) -> Response {
    build(code, "application/json", Body::from(value.to_string()))
}

/// Builds a plain-text response.
pub(super) fn text(code: u16, text: impl Into<String>) -> Response {
    build(code, "text/plain; charset=utf-8", Body::from(text.into()))
}

/// Builds a response with the given content type and the API server's standard headers.
pub(super) fn build(code: u16, content_type: &'static str, body: Body) -> Response {
    let mut response = Response::new(body);
    *response.status_mut() = StatusCode::from_u16(code).unwrap_or(StatusCode::INTERNAL_SERVER_ERROR);
    let headers = response.headers_mut();
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    headers.insert("cache-control", HeaderValue::from_static("no-cache, private"));
    headers.insert("audit-id", audit_id());
    response
}

fn audit_id() -> HeaderValue {
    HeaderValue::from_str(&meta::new_uid()).unwrap_or_else(|_| HeaderValue::from_static(""))
}

/// Builds an error response. `Retry-After` is set only if it is positive (`responsewriters/writers.go`).
pub(super) fn failure(status: &Status) -> Response {
    let mut response = json(status.code, &status.to_value());
    if status.retry_after > 0 {
        response.headers_mut().insert(header::RETRY_AFTER, HeaderValue::from(status.retry_after));
    }
    response
}

/// Builds a response with a successful `Status`.
pub(super) fn success(code: u16, details: Option<Value>) -> Response {
    let mut body = json!({ "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Success" });
    match details {
        Some(details) => body["details"] = details,
        None => body["code"] = json!(code),
    }
    json(code, &body)
}

/// Reduces an object to its `PartialObjectMetadata`.
pub(super) fn partial(object: &Value) -> Value {
    json!({ "kind": "PartialObjectMetadata", "apiVersion": "meta.k8s.io/v1", "metadata": object["metadata"] })
}

/// Returns the kind and API version of a list of `resource` in the given representation.
pub(super) fn list_kind(resource: &Resource, representation: Representation) -> (String, String) {
    match representation {
        Representation::Partial => ("PartialObjectMetadataList".to_owned(), "meta.k8s.io/v1".to_owned()),
        _ => (format!("{}List", resource.kind), resource.api_version()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::store::Kinds;

    #[tokio::test]
    async fn negotiates_representation_from_accept_header() {
        let negotiated = async |accept: &str| {
            let request =
                http::Request::get("/api/v1/pods").header("accept", accept).body(Body::empty()).unwrap();
            negotiate(&Call::from_request(request, &Kinds::default()).await.unwrap())
        };

        let kubectl = "application/json;as=Table;v=v1;g=meta.k8s.io,application/json";
        assert_eq!(negotiated(kubectl).await, Representation::Table);
        assert_eq!(negotiated("application/vnd.kubernetes.protobuf").await, Representation::Object);
        assert_eq!(
            negotiated("application/vnd.kubernetes.protobuf,application/json").await,
            Representation::Object
        );

        let partial = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1";
        assert_eq!(negotiated(partial).await, Representation::Partial);
        assert_eq!(
            negotiated("application/json;as=Table;v=v1beta1;g=meta.k8s.io,*/*").await,
            Representation::Object
        );
    }
}
