//! Builds and caches the TLS client configuration for all members, from local files or from the first host that
//! provides credentials. They are kept only in memory.

use super::Etcd;
use super::connect::STAGGER;
use super::credentials::Credentials;
use crate::backend::error::Error;
use crate::backend::host::Hosts;
use crate::domain::node::NodeRow;
use crate::domain::report::FailureKind;
use futures::stream::{FuturesUnordered, StreamExt as _};
use rustls::ClientConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// Timeout for reading credentials from the hosts, which takes a login through any jump hosts and a few commands.
const READING: Duration = Duration::from_secs(15);
/// How long to wait before retrying hosts that refused, since every attempt appears in their logs.
const AGAIN: Duration = Duration::from_secs(30);

/// The cached state of the TLS client configuration.
#[derive(Default)]
pub(super) enum Tls {
    #[default]
    Unread,
    Ready(Arc<ClientConfig>),
    Refused(Instant, Box<Error>),
}

impl Etcd {
    /// Returns the TLS client configuration, loading it on first use and again after it was rejected, since
    /// certificates are renewed in place.
    pub(super) async fn tls(&self) -> Result<Arc<ClientConfig>, Error> {
        let mut kept = self.inner.tls.lock().await;
        match &*kept {
            Tls::Ready(tls) => return Ok(Arc::clone(tls)),
            Tls::Refused(at, error) if at.elapsed() < AGAIN => return Err((**error).clone()),
            Tls::Refused(..) | Tls::Unread => {}
        }
        let credentials = match (self.inner.options.files(), &self.inner.hosts) {
            (Some(files), _) => Credentials::from_files(files),
            (None, Some(hosts)) => self.read(hosts).await,
            (None, None) => Err(no_certificates()),
        };
        let made = credentials.and_then(|credentials| credentials.client());
        *kept = match &made {
            Ok(tls) => Tls::Ready(Arc::clone(tls)),
            // The host responded but provided no certificate.
            Err(error) if error.code.is_some() => Tls::Refused(Instant::now(), Box::new(error.clone())),
            Err(_) => Tls::Unread,
        };
        made
    }

    /// Drops the cached configuration if `error` shows that either side rejected the other's certificate.
    pub(super) async fn forget_if_refused(&self, error: &Error) {
        if matches!(error.kind, FailureKind::Unauthorized | FailureKind::Identity) {
            *self.inner.tls.lock().await = Tls::Unread;
        }
    }

    /// Reads credentials from the hosts, starting them a second apart, and returns the first success. A host that is
    /// down does not block the others.
    async fn read(&self, hosts: &Hosts) -> Result<Credentials, Error> {
        let place = self.found();
        let rows: Vec<NodeRow> = self.slots().iter().filter_map(|slot| slot.row.clone()).collect();
        let mut asked: FuturesUnordered<_> = rows
            .iter()
            .zip(0..)
            .map(|(row, turn)| {
                let place = place.as_ref();
                async move {
                    if turn > 0 {
                        tokio::time::sleep(STAGGER * turn).await;
                    }
                    Credentials::from_host(hosts, row, place).await
                }
            })
            .collect();
        let mut failed = Vec::new();
        let reading = async {
            while let Some(read) = asked.next().await {
                match read {
                    Ok(credentials) => return Some(credentials),
                    Err(error) => failed.push(error),
                }
            }
            None
        };
        if let Ok(Some(credentials)) = timeout(READING, reading).await {
            return Ok(credentials);
        }
        // Prefer errors from hosts that responded.
        let has_answered = |error: &Error| error.code.is_some();
        let answered = failed.iter().any(has_answered);
        let first = failed.iter().find(|error| has_answered(error) == answered).cloned();
        let Some(first) = first else { return Err(no_certificates()) };
        let alike = failed.into_iter().filter(|error| error.message == first.message);
        Err(Error::together(alike).unwrap_or(first))
    }
}

fn no_certificates() -> Error {
    let why = "no certificates are configured, and none could be read from a host";
    Error::new(FailureKind::Local, "reach etcd", "", why)
        .hint("set etcd.ca, etcd.cert and etcd.key, or ssh, in the configuration")
}
