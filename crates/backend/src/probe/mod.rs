//! Executes availability probes, one request per sample, with a timeout.
//!
//! Each request opens a new connection, as a new client would: a reused connection would stick to one backend
//! of a Service and hide the others. Failed requests are recorded and never retried. Requests ignore the
//! machine's proxy settings. Names are resolved by the system, except that `dns://SERVER/NAME` queries the
//! given server directly over UDP.

mod dns;
mod http;

use crate::clock::now;
use crate::{Cluster, Dialer};
use futures::future::BoxFuture;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::health::probe::Sample;
use pitstop_domain::{Failure, FailureKind, ProbeSpec, ProbeTarget};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};
use tokio::time::Instant;

const MAX_BODY_BYTES: usize = 64 << 10;

/// A short description of a failed probe. The same cause always produces the same text.
type FailureReason = String;

/// The result of one probe request. `Err(None)` means that the request never reached the application.
type ProbeResult = Result<(), Option<FailureReason>>;

type ProbeFn = dyn Fn() -> BoxFuture<'static, ProbeResult> + Send + Sync;

/// Sends the requests for one probe.
#[derive(Clone)]
pub struct Prober {
    timeout: Duration,
    send: Arc<ProbeFn>,
}

impl fmt::Debug for Prober {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Prober")
    }
}

impl Prober {
    /// Creates a prober for `spec` without opening a connection.
    pub fn new(spec: &ProbeSpec, cluster: &Cluster, dialer: &Dialer) -> Result<Self, Failure> {
        let timeout = spec.pace.timeout;
        let invalid = |reason: String| {
            Failure::new(FailureKind::Local, format!("invalid probe {}: {reason}", spec.name))
        };
        let send: Arc<ProbeFn> = match spec.target.clone() {
            ProbeTarget::Http { url } => {
                let target =
                    Arc::new(http::HttpTarget::new(&url, spec.ca.as_deref(), dialer).map_err(invalid)?);
                Arc::new(move || {
                    let target = target.clone();
                    Box::pin(async move { target.get().await.map_err(Some) })
                })
            }
            ProbeTarget::Tcp { address } => {
                let dialer = dialer.clone();
                Arc::new(move || {
                    let dialer = dialer.clone();
                    let address = address.clone();
                    Box::pin(async move {
                        dialer.dial(&address).await.map(drop).map_err(|error| Some(describe_io_error(&error)))
                    })
                })
            }
            ProbeTarget::Dns { server, name } => Arc::new(move || {
                let server = server.clone();
                let name = name.clone();
                Box::pin(async move { dns::resolve(server.as_deref(), &name).await.map_err(Some) })
            }),
            ProbeTarget::Service { namespace, name, port, path } => {
                let cluster = cluster.clone();
                Arc::new(move || {
                    let cluster = cluster.clone();
                    let object = format!("{name}:{port}");
                    let namespace = namespace.clone();
                    let path = path.clone();
                    Box::pin(
                        async move { probe_service(&cluster, &namespace, &object, &path, timeout).await },
                    )
                })
            }
        };
        Ok(Self { timeout, send })
    }

    /// Creates a prober that calls `send` for each sample.
    pub fn from_fn(
        timeout: Duration,
        send: impl Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync + 'static,
    ) -> Self {
        let send = move || -> BoxFuture<'static, ProbeResult> {
            let result = send();
            Box::pin(async move { result.await.map_err(Some) })
        };
        Self { timeout, send: Arc::new(send) }
    }

    /// Sends one request and returns its outcome and latency.
    pub async fn probe(&self) -> Sample {
        let started = Instant::now();
        let result = tokio::time::timeout(self.timeout, (self.send)()).await;
        let (failure, is_unknown) = match result {
            Ok(Ok(())) => (None, false),
            Ok(Err(Some(failure))) => (Some(failure), false),
            Ok(Err(None)) => (Some("API server unreachable".to_owned()), true),
            Err(_) => (Some(timeout_reason(self.timeout)), false),
        };
        Sample { at: now(), took: started.elapsed(), failure, is_unknown }
    }
}

fn timeout_reason(timeout: Duration) -> FailureReason {
    format!("no response within {}", format_duration(timeout))
}

/// Probes a Service through the API server's proxy.
async fn probe_service(
    cluster: &Cluster,
    namespace: &str,
    object: &str,
    path: &str,
    timeout: Duration,
) -> ProbeResult {
    match cluster.proxy_get(namespace, object, path, timeout, MAX_BODY_BYTES).await {
        Ok((200..=399, _)) => Ok(()),
        Ok((503, body)) if body.contains("no endpoints available") => {
            Err(Some("no ready endpoints".to_owned()))
        }
        Ok((code, _)) => Err(Some(format!("HTTP {code}"))),
        Err(error) if error.kind == FailureKind::Timeout => Err(Some(timeout_reason(timeout))),
        Err(error) if error.kind == FailureKind::Unreachable => Err(None),
        Err(error) => Err(Some(error.to_string())),
    }
}

/// Describes a connection error using text that is stable across attempts.
fn describe_io_error(error: &io::Error) -> FailureReason {
    use io::ErrorKind as E;

    let inner = error.get_ref().map(ToString::to_string);
    match error.kind() {
        E::ConnectionRefused => "connection refused".to_owned(),
        E::ConnectionReset | E::ConnectionAborted | E::BrokenPipe | E::UnexpectedEof => {
            "connection closed".to_owned()
        }
        E::HostUnreachable | E::NetworkUnreachable => "no route to host".to_owned(),
        E::TimedOut => "connection timed out".to_owned(),
        E::InvalidData => {
            format!("TLS: {}", pitstop_domain::base::text::sanitize(&inner.unwrap_or_default()))
        }
        _ if inner.as_ref().is_some_and(|text| text.contains("lookup")) => "DNS lookup failed".to_owned(),
        kind => inner.map_or_else(|| kind.to_string(), |text| pitstop_domain::base::text::sanitize(&text)),
    }
}

#[cfg(test)]
mod tests;
