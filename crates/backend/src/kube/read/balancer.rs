//! Looks at the kubeconfig's endpoint, which can be a load balancer or a virtual IP, through new connections.

use crate::kube::Cluster;
use ::kube::client::ConfigExt;
use pitstop_domain::{NodeName, NodeRow};
use rustls::pki_types::{CertificateDer, ServerName};
use rustls::server::ParsedCertificate;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpStream;
use tokio_rustls::TlsConnector;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);
/// A random choice between two servers gives the same one this often in one of 2,048 cases.
const SAMPLES: usize = 12;
/// A load balancer can send some connections to a server that is down.
const ATTEMPTS: usize = 3;

impl Cluster {
    /// Returns those of `servers` whose certificates new connections to the endpoint get.
    ///
    /// Returns `None` if that cannot be seen, as behind a proxy or with a shared certificate.
    pub async fn find_backends(&self, servers: &[&NodeRow]) -> Option<BTreeSet<NodeName>> {
        // They are open together, because a load balancer may choose the server with the fewest connections.
        let samples = futures::future::join_all((0..SAMPLES).map(|_| self.handshake())).await;
        let certificates: Vec<_> = samples.into_iter().flatten().collect();
        if certificates.len() <= ATTEMPTS {
            return None;
        }
        certificates.iter().map(|certificate| find_owner(certificate, servers)).collect()
    }

    /// Returns whether a request has recently failed or stalled as it does in an outage of the API.
    pub fn has_outage_within(&self, period: Duration) -> bool {
        self.inner.outages.has_outage_within(period)
    }

    /// Returns whether a new client would get a response from the endpoint, or `None` if there is no endpoint.
    pub async fn is_endpoint_up(&self) -> Option<bool> {
        self.configured_route()?;
        if self.handshake().await.is_some() {
            return Some(true);
        }
        let retries = futures::future::join_all((0..ATTEMPTS).map(|_| self.handshake())).await;
        Some(retries.iter().any(Option::is_some) || self.probe_configured_server().await.is_ok())
    }

    /// Returns the certificate of whichever server accepts a new connection. No credentials are sent.
    async fn handshake(&self) -> Option<CertificateDer<'static>> {
        let mut config = self.configured_route().filter(|config| config.proxy_url.is_none())?;
        config.auth_info = ::kube::config::AuthInfo::default();
        let host = config.tls_server_name.as_deref().or(config.cluster_url.host())?;
        let name = ServerName::try_from(host.trim_matches(['[', ']']).to_owned()).ok()?;
        let connector = TlsConnector::from(Arc::new(config.rustls_client_config().ok()?));

        let connect =
            async { connector.connect(name, TcpStream::connect(self.configured_server()).await?).await };
        let stream = tokio::time::timeout(HANDSHAKE_TIMEOUT, connect).await.ok()?.ok()?;
        stream.get_ref().1.peer_certificates()?.first().cloned()
    }
}

/// Returns the only one of `servers` that `certificate` names.
fn find_owner(certificate: &CertificateDer<'_>, servers: &[&NodeRow]) -> Option<NodeName> {
    let certificate = ParsedCertificate::try_from(certificate).ok()?;
    let is_named = |name: &str| {
        ServerName::try_from(name)
            .is_ok_and(|it| rustls::client::verify_server_name(&certificate, &it).is_ok())
    };
    let mut owners = servers
        .iter()
        .filter(|row| is_named(row.name.as_str()) || row.address.as_deref().is_some_and(is_named));
    let (Some(owner), None) = (owners.next(), owners.next()) else { return None };
    Some(owner.name.clone())
}
