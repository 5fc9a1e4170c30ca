//! The HTTP client for object stores. It uses the same TLS provider as the rest of pitstop, honors the proxy
//! environment variables and applies a timeout to each step.

use crate::error::error_chain;
use crate::http::PooledClient;
use crate::http::tls::client_config;
use http::Response;
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper_util::client::legacy::Error;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpResponseBody,
    HttpService,
};
use std::io;
use std::path::PathBuf;
use std::time::Duration;
use tokio::time::timeout;

/// The time allowed from the start of a request to the start of its response. It must cover uploading an 8
/// MiB part over a slow link.
const RESPONSE_TIMEOUT: Duration = Duration::from_mins(2);

/// Creates the HTTP clients that `object_store` uses.
#[derive(Debug, Clone)]
pub(super) struct Connector {
    /// A CA bundle to trust instead of the system roots.
    pub(super) ca: Option<PathBuf>,
}

impl HttpConnector for Connector {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        let tls = client_config(self.ca.as_deref())
            .map_err(|error| object_store::Error::Generic { store: "TLS", source: Box::new(error) })?;
        Ok(HttpClient::new(PooledClient::new(tls)))
    }
}

#[async_trait::async_trait]
impl HttpService for PooledClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        match timeout(RESPONSE_TIMEOUT, self.send(request)).await {
            Ok(Ok(response)) => Ok(convert_response(response)),
            Ok(Err(error)) => Err(HttpError::new(classify_error(&error), error)),
            Err(_) => {
                let reason = format!("no response within {}s", RESPONSE_TIMEOUT.as_secs());
                Err(HttpError::new(HttpErrorKind::Timeout, io::Error::new(io::ErrorKind::TimedOut, reason)))
            }
        }
    }
}

fn convert_response(response: Response<Incoming>) -> HttpResponse {
    response.map(|body| {
        HttpResponseBody::new(body.map_err(|error| HttpError::new(HttpErrorKind::Interrupted, error)))
    })
}

fn classify_error(error: &Error) -> HttpErrorKind {
    if error.is_connect() {
        return HttpErrorKind::Connect;
    }
    let is_interrupted = error_chain(error).any(|cause| match cause.downcast_ref::<hyper::Error>() {
        Some(hyper) => hyper.is_closed() || hyper.is_incomplete_message() || hyper.is_body_write_aborted(),
        None => cause.is::<io::Error>(),
    });
    if is_interrupted { HttpErrorKind::Interrupted } else { HttpErrorKind::Unknown }
}
