//! Builds and caches the TLS client configuration for all members, from local files or from the first host
//! that provides credentials. They are kept only in memory.

use super::Etcd;
use super::connect::staggered;
use super::credentials::Credentials;
use crate::{Error, Hosts, Result};
use futures::stream::StreamExt as _;
use pitstop_domain::cluster::host::suggest_host_pod;
use pitstop_domain::{FailureKind, NodeRow};
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Timeout for reading credentials from the hosts, which takes a login through any jump hosts and a few
/// commands.
const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// How long to wait before retrying hosts that refused, since every attempt appears in their logs.
const REFUSAL_BACKOFF: Duration = Duration::from_secs(30);

/// The cached state of the TLS client configuration.
#[derive(Default)]
pub(super) enum TlsState {
    #[default]
    NotLoaded,
    Ready(Arc<ClientConfig>),
    Refused(Instant, Box<Error>),
}

impl TlsState {
    /// Returns whether the next connection has to load the credentials first.
    pub(super) fn needs_loading(&self) -> bool {
        match self {
            Self::NotLoaded => true,
            Self::Ready(_) => false,
            Self::Refused(refused_at, _) => refused_at.elapsed() >= REFUSAL_BACKOFF,
        }
    }
}

impl Etcd {
    /// Returns the TLS client configuration, loading it on first use and again after it was rejected, since
    /// certificates are renewed in place.
    pub(super) async fn tls_config(&self) -> Result<Arc<ClientConfig>> {
        let mut state = self.inner.tls.lock().await;
        match &*state {
            TlsState::Ready(tls) => return Ok(Arc::clone(tls)),
            TlsState::Refused(refused_at, error) if refused_at.elapsed() < REFUSAL_BACKOFF => {
                return Err((**error).clone());
            }
            TlsState::Refused(..) | TlsState::NotLoaded => {}
        }

        let credentials = match (self.inner.options.cert_files(), &self.inner.hosts) {
            (Some(files), _) => Credentials::from_files(files),
            (None, Some(hosts)) => self.fetch_credentials(hosts).await,
            (None, None) => Err(no_certificates_error()),
        };
        let config = credentials.and_then(|credentials| credentials.client_config());
        *state = match &config {
            Ok(tls) => TlsState::Ready(Arc::clone(tls)),
            // The host responded but provided no certificate.
            Err(error) if error.code.is_some() => TlsState::Refused(Instant::now(), Box::new(error.clone())),
            Err(_) => TlsState::NotLoaded,
        };
        config
    }

    /// Drops the cached configuration if `error` shows that either side rejected the other's certificate.
    pub(super) async fn invalidate_tls_if_rejected(&self, error: &Error) {
        if matches!(error.kind, FailureKind::Unauthorized | FailureKind::Identity) {
            *self.inner.tls.lock().await = TlsState::NotLoaded;
        }
    }

    /// Reads credentials from the hosts, starting them a second apart, and returns the first success. A host
    /// that is down does not block the others.
    async fn fetch_credentials(&self, hosts: &Hosts) -> Result<Credentials> {
        let location = self.location();
        let mut rows: Vec<NodeRow> = self.member_nodes();
        if let Some(pods) = hosts.pods() {
            rows.retain(|row| pods.has_pod_on(&row.name));
            if rows.is_empty() {
                let reason = "etcd's certificates are read through a host pod, which only a run creates";
                return Err(Error::local("connect to etcd", "", reason).hint(
                    "to read etcd at any time, set etcd.ca, etcd.cert and etcd.key in the configuration",
                ));
            }
        }

        let mut attempts =
            staggered(rows.iter().map(|row| Credentials::from_host(hosts, row, location.as_ref())));
        let mut failed = Vec::new();
        let first_success = async {
            while let Some(result) = attempts.next().await {
                match result {
                    Ok(credentials) => return Some(credentials),
                    Err(error) => failed.push(error),
                }
            }
            None
        };

        if let Ok(Some(credentials)) = timeout(READ_TIMEOUT, first_success).await {
            return Ok(credentials);
        }

        // Prefer errors from hosts that responded.
        let has_responded = |error: &Error| error.code.is_some();
        let any_responded = failed.iter().any(has_responded);
        let first = failed.iter().find(|error| has_responded(error) == any_responded).cloned();
        let Some(first) = first else { return Err(no_certificates_error()) };

        let similar = failed.into_iter().filter(|error| error.message == first.message);
        let mut error = Error::merge(similar).unwrap_or(first);
        if error.no_login.is_some() {
            error.hint = Some(suggest_host_pod(error.hint.as_deref()));
        }
        Err(error)
    }
}

fn no_certificates_error() -> Error {
    let reason = "no certificates are configured, and none could be read from a host";
    Error::local("connect to etcd", "", reason)
        .hint(suggest_host_pod(Some("set etcd.ca, etcd.cert and etcd.key, or ssh, in the configuration")))
}
