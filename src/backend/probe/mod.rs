//! Executes availability probes, one request per sample, with a timeout.
//!
//! Each request opens a new connection, as a new client would: a reused connection would stick to one backend of a
//! Service and hide the others. Failed requests are recorded and never retried. Requests ignore the machine's proxy
//! settings. Names are resolved by the system, except that `dns://SERVER/NAME` queries the given server directly over
//! UDP.

mod dns;
mod http;

use super::clock::now;
use super::dial::Dialer;
use super::kube::Cluster;
use crate::domain::probe::{ProbeSpec, ProbeTarget, Sample};
use crate::domain::report::{FailureKind, Report};
use crate::domain::time::brief;
use futures::future::BoxFuture;
use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::Instant;

const MOST_BODY: usize = 64 << 10;

/// A short description of a failed probe. The same cause always produces the same text.
type Failure = String;

/// The result of one probe request. `Err(None)` means that the request never reached the application.
type ProbeAnswer = Result<(), Option<Failure>>;

type ProbeQuestion = dyn Fn() -> BoxFuture<'static, ProbeAnswer> + Send + Sync;

/// Sends the requests for one probe.
#[derive(Clone)]
pub struct Asker {
    limit: Duration,
    ask: Arc<ProbeQuestion>,
}

impl fmt::Debug for Asker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Asker")
    }
}

impl Asker {
    /// Creates a prober for `spec` without opening a connection.
    pub fn new(spec: &ProbeSpec, cluster: &Cluster, dialer: &Dialer) -> Result<Self, Report> {
        let limit = spec.pace.timeout;
        let wrong = |why: String| {
            Report::new(FailureKind::Local, format!("probe {} cannot be used: {why}", spec.name))
        };
        let ask: Arc<ProbeQuestion> = match spec.target.clone() {
            ProbeTarget::Http { url } => {
                let page = Arc::new(http::HttpTarget::new(&url, spec.ca.as_deref(), dialer).map_err(wrong)?);
                Arc::new(move || {
                    let page = page.clone();
                    Box::pin(async move { page.get().await.map_err(Some) })
                })
            }
            ProbeTarget::Tcp { address } => {
                let dialer = dialer.clone();
                Arc::new(move || {
                    let (dialer, address) = (dialer.clone(), address.clone());
                    Box::pin(async move {
                        dialer.dial(&address).await.map(drop).map_err(|error| Some(words(&error)))
                    })
                })
            }
            ProbeTarget::Dns { server, name } => Arc::new(move || {
                let (server, name) = (server.clone(), name.clone());
                Box::pin(async move { dns::look_up(server.as_deref(), &name).await.map_err(Some) })
            }),
            ProbeTarget::Service { namespace, name, port, path } => {
                let cluster = cluster.clone();
                Arc::new(move || {
                    let (cluster, object) = (cluster.clone(), format!("{name}:{port}"));
                    let (namespace, path) = (namespace.clone(), path.clone());
                    Box::pin(async move { through(&cluster, &namespace, &object, &path, limit).await })
                })
            }
        };
        Ok(Self { limit, ask })
    }

    /// Creates a prober that calls `send` for each sample.
    pub fn given(
        limit: Duration,
        ask: impl Fn() -> BoxFuture<'static, Result<(), String>> + Send + Sync + 'static,
    ) -> Self {
        let ask = move || -> BoxFuture<'static, ProbeAnswer> {
            let answer = ask();
            Box::pin(async move { answer.await.map_err(Some) })
        };
        Self { limit, ask: Arc::new(ask) }
    }

    /// Sends one request and returns its outcome and latency.
    pub async fn ask(&self) -> Sample {
        let begun = Instant::now();
        let answer = tokio::time::timeout(self.limit, (self.ask)()).await;
        let (failure, is_unknown) = match answer {
            Ok(Ok(())) => (None, false),
            Ok(Err(Some(failure))) => (Some(failure), false),
            Ok(Err(None)) => (Some("the API server cannot be reached".to_owned()), true),
            Err(_) => (Some(late(self.limit)), false),
        };
        Sample { at: now(), took: begun.elapsed(), failure, is_unknown }
    }
}

fn late(limit: Duration) -> Failure {
    format!("no answer within {}", brief(limit))
}

/// Probes a Service through the API server's proxy.
async fn through(
    cluster: &Cluster,
    namespace: &str,
    object: &str,
    path: &str,
    limit: Duration,
) -> ProbeAnswer {
    match cluster.ask_service(namespace, object, path, limit, MOST_BODY).await {
        Ok((200..=399, _)) => Ok(()),
        Ok((503, body)) if body.contains("no endpoints available") => {
            Err(Some("no endpoint is ready".to_owned()))
        }
        Ok((code, _)) => Err(Some(format!("answered {code}"))),
        Err(error) if error.kind == FailureKind::Timeout => Err(Some(late(limit))),
        Err(error) if error.kind == FailureKind::Unreachable => Err(None),
        Err(error) => Err(Some(error.to_string())),
    }
}

/// Describes a connection error using text that is stable across attempts.
fn words(error: &io::Error) -> Failure {
    use io::ErrorKind as E;
    let inner = error.get_ref().map(ToString::to_string);
    match error.kind() {
        E::ConnectionRefused => "connection refused".to_owned(),
        E::ConnectionReset | E::ConnectionAborted | E::BrokenPipe | E::UnexpectedEof => {
            "the connection was closed".to_owned()
        }
        E::HostUnreachable | E::NetworkUnreachable => "no route to the host".to_owned(),
        E::TimedOut => "the connection timed out".to_owned(),
        E::InvalidData => format!("TLS: {}", crate::domain::text::clean(&inner.unwrap_or_default())),
        _ if inner.as_ref().is_some_and(|text| text.contains("lookup")) => {
            "the name cannot be resolved".to_owned()
        }
        kind => inner.map_or_else(|| kind.to_string(), |text| crate::domain::text::clean(&text)),
    }
}

#[cfg(test)]
#[path = "tests.rs"]
mod tests;
