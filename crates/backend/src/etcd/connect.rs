//! Opens one gRPC connection per etcd member, over the first route that works.
//!
//! The TLS handshake is done here instead of in the gRPC client so that its errors can be classified.

use super::options::EtcdRoute;
use super::slots::MemberEndpoint;
use super::{Etcd, MemberSlot, fault};
use crate::host::split_address;
use crate::{Error, Result, Stream, local, pipe};
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper_util::rt::TokioIo;
use pitstop_domain::FailureKind;
use pitstop_domain::base::command::CommandTarget;
use pitstop_domain::base::shell::placeholder;
use pitstop_etcd_api::cluster_client::ClusterClient;
use pitstop_etcd_api::kv_client::KvClient;
use pitstop_etcd_api::lease_client::LeaseClient;
use pitstop_etcd_api::maintenance_client::MaintenanceClient;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::{Instant, timeout};
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

/// Timeout for a direct connection, from dialing to the end of the TLS handshake.
const DIRECT_CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout for a connection through a tunnel, which may have to be opened first.
const TUNNEL_CONNECT_TIMEOUT: Duration = Duration::from_secs(6);
/// Delay between the starts of concurrent attempts.
const STAGGER: Duration = Duration::from_secs(1);
/// How long to wait for a TLS alert after the handshake.
const TLS_ALERT_TIMEOUT: Duration = Duration::from_millis(500);
/// HTTP/2 flow-control window in bytes. A snapshot through a tunnel needs more than the default of 64 KiB.
const WINDOW_SIZE: u32 = 4 * 1024 * 1024;

/// A connection attempt in progress. Clones await the same attempt.
pub(super) type PendingConnection = Shared<BoxFuture<'static, Result<MemberConnection>>>;

/// An open connection to one member. Clones share the channel.
#[derive(Clone)]
pub(super) struct MemberConnection {
    channel: Channel,
    pub(super) route: EtcdRoute,
    pub(super) opened: Instant,
}

impl MemberConnection {
    /// Returns a client for etcd's Maintenance service.
    pub(super) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel.clone())
    }

    /// Returns a client for etcd's Cluster service.
    pub(super) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel.clone())
    }

    pub(super) fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel.clone())
    }

    /// Returns a client for etcd's KV service.
    pub(super) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel.clone())
    }
}

impl EtcdRoute {
    fn connect_timeout(self) -> Duration {
        match self {
            Self::Direct => DIRECT_CONNECT_TIMEOUT,
            Self::Ssh | Self::PortForward | Self::Command => TUNNEL_CONNECT_TIMEOUT,
        }
    }
}

impl Etcd {
    /// Sends a request to one member with a timeout.
    ///
    /// If a cached connection turns out to be dead, the request is retried once on a new one, so it must be
    /// idempotent.
    pub(super) async fn call_with_reconnect<T, F: Future<Output = Result<T, Status>>>(
        &self,
        slot: &Arc<MemberSlot>,
        op: &'static str,
        time_limit: Duration,
        call: impl Fn(MemberConnection) -> F,
    ) -> Result<T> {
        let (connection, is_new) = self.connection(slot).await?;
        let route = connection.route;
        match self.try_call(slot, op, time_limit, call(connection)).await {
            Err((error, true)) if is_new => Err(self.diagnose_early_failure(slot, route, error).await),
            Err((_, true)) => self.call_once(slot, op, time_limit, call).await,
            result => result.map_err(|(error, _)| error),
        }
    }

    /// Sends a request to one member with a timeout, and never repeats it.
    pub(super) async fn call_once<T, F: Future<Output = Result<T, Status>>>(
        &self,
        slot: &Arc<MemberSlot>,
        op: &'static str,
        time_limit: Duration,
        call: impl FnOnce(MemberConnection) -> F,
    ) -> Result<T> {
        let (connection, _) = self.connection(slot).await?;
        self.try_call(slot, op, time_limit, call(connection)).await.map_err(|(error, _)| error)
    }

    /// Makes one call without retrying. The flag in the error is set if the transport failed.
    ///
    /// Drops the cached connection after a transport failure or a timeout.
    pub(super) async fn try_call<T>(
        &self,
        slot: &MemberSlot,
        op: &'static str,
        time_limit: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, (Error, bool)> {
        let (error, is_transport) = match timeout(time_limit, call).await {
            Ok(Ok(response)) => return Ok(response),
            Ok(Err(status)) => {
                (fault::from_grpc_status(op, &slot.label, &status), fault::is_transport_error(&status))
            }
            Err(_) => (Error::timeout(op, &slot.label, "no response", time_limit), false),
        };
        if is_transport || error.kind == FailureKind::Timeout {
            slot.connection.lock().take();
        }
        Err((error, is_transport))
    }

    /// Returns the member's connection, opening it if necessary. The flag is set if it was just opened.
    pub(super) async fn connection(&self, slot: &Arc<MemberSlot>) -> Result<(MemberConnection, bool)> {
        let cached = slot.connection.lock().clone();
        match cached {
            Some(connection) => Ok((connection, false)),
            None => self.pending_connection(slot).await.map(|connection| (connection, true)),
        }
    }

    /// Returns the connection attempt in progress, or starts one.
    ///
    /// The attempt continues in the background if all callers stop waiting, so that a slow host is connected
    /// in time for the next request.
    fn pending_connection(&self, slot: &Arc<MemberSlot>) -> PendingConnection {
        let mut cached = slot.pending.lock();
        if let Some(pending) = cached.as_ref().filter(|pending| pending.peek().is_none()) {
            return pending.clone();
        }
        let etcd = self.clone();
        let task_slot = Arc::clone(slot);
        let task = tokio::spawn(async move { etcd.connect_and_cache(&task_slot).await });
        let label = slot.label.clone();
        let attempt =
            task.map(|joined| joined.map_err(|error| Error::unexpected("connect to", label, error))?);
        cached.insert(attempt.boxed().shared()).clone()
    }

    async fn connect_and_cache(&self, slot: &MemberSlot) -> Result<MemberConnection> {
        let tls = if slot.is_plaintext() { None } else { Some(self.tls_config().await?) };
        let endpoint_count = u32::try_from(slot.endpoints.len()).unwrap_or(1);
        let time_limit = TUNNEL_CONNECT_TIMEOUT + STAGGER * endpoint_count;
        let opened = timeout(time_limit, self.connect_any(slot, tls.as_ref())).await;
        let connection = opened.unwrap_or_else(|_| Err(connect_timeout_error(slot, time_limit)))?;
        *slot.connection.lock() = Some(connection.clone());
        Ok(connection)
    }

    /// Tries the member's endpoints in order, starting them a second apart, and returns the first connection
    /// that succeeds. Records the failed attempts in the slot.
    async fn connect_any(
        &self,
        slot: &MemberSlot,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<MemberConnection> {
        let mut attempts = staggered(slot.endpoints.iter().map(|endpoint| async move {
            let time_limit = endpoint.route.connect_timeout();
            let opened = timeout(time_limit, self.connect_endpoint(slot, endpoint, tls)).await;
            (endpoint.route, opened.unwrap_or_else(|_| Err(connect_timeout_error(slot, time_limit))))
        }));

        let mut failed = Vec::new();
        let mut opened = None;
        while let Some((route, result)) = attempts.next().await {
            if route == EtcdRoute::Ssh || result.is_ok() {
                *slot.ssh_error.lock() = result.as_ref().err().cloned();
            }
            match result {
                Ok(connection) => {
                    opened = Some(connection);
                    break;
                }
                Err(error) => failed.push((route, error)),
            }
        }

        failed.sort_by_key(|(route, _)| slot.endpoints.iter().position(|endpoint| endpoint.route == *route));
        let messages = failed.iter().map(|(route, error)| format!("{}: {error}", route.label())).collect();
        *slot.failed_attempts.lock() = messages;
        opened.ok_or_else(|| all_routes_failed(slot, failed))
    }

    async fn connect_endpoint(
        &self,
        slot: &MemberSlot,
        endpoint: &MemberEndpoint,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<MemberConnection> {
        let stream = self.open_stream(slot, endpoint.route, endpoint.authority()).await?;
        let stream: Stream = match tls.filter(|_| !endpoint.is_plaintext()) {
            None => stream,
            Some(tls) => match tls_handshake(stream, tls, &self.server_name(endpoint), &slot.label).await {
                Ok(stream) => Box::new(stream),
                Err(error) => {
                    self.invalidate_tls_if_rejected(&error).await;
                    return Err(error);
                }
            },
        };

        Ok(MemberConnection {
            channel: grpc_channel(stream, &slot.label).await?,
            route: endpoint.route,
            opened: Instant::now(),
        })
    }

    /// Opens a connection to a member's client port for HTTP/1.1 requests.
    pub(super) async fn http_stream(&self, slot: &MemberSlot, endpoint: &MemberEndpoint) -> Result<Stream> {
        let stream = self.open_stream(slot, endpoint.route, endpoint.authority()).await?;
        if endpoint.is_plaintext() {
            return Ok(stream);
        }
        let mut tls = ClientConfig::clone(&*self.tls_config().await?);
        tls.alpn_protocols.clear();
        Ok(Box::new(tls_handshake(stream, &Arc::new(tls), &self.server_name(endpoint), &slot.label).await?))
    }

    /// Returns the name that the member's certificate must be valid for.
    fn server_name(&self, endpoint: &MemberEndpoint) -> String {
        let discovered = || self.location().and_then(|location| location.server_name()).map(str::to_owned);
        let name = self.inner.options.server_name.clone().or_else(discovered);
        name.unwrap_or_else(|| split_address(endpoint.authority(), 0).0)
    }

    /// Opens a raw byte stream to `address` over `route`.
    pub(super) async fn open_stream(
        &self,
        slot: &MemberSlot,
        route: EtcdRoute,
        address: &str,
    ) -> Result<Stream> {
        let fail = |reason: &str| Error::local("connect to", &slot.label, reason);
        let (host, port) = split_address(address, 0);
        match (route, &self.inner.hosts, &slot.row) {
            (EtcdRoute::Direct, ..) => {
                let dialed = self.inner.dialer.dial(address).await;
                dialed.map_err(|error| Error {
                    // With other routes, a refusal may only mean that a firewall guards the port.
                    is_port_closed: error.kind() == io::ErrorKind::ConnectionRefused
                        && slot.endpoints.len() == 1,
                    ..Error::unreachable("connect to", &slot.label, error)
                })
            }
            (EtcdRoute::Ssh, Some(hosts), Some(row)) => hosts.tunnel(row, address).await,
            (EtcdRoute::PortForward, Some(hosts), Some(row))
                if slot.pod.is_none() && hosts.pods().is_some() =>
            {
                hosts.tunnel(row, address).await
            }
            (EtcdRoute::Ssh, ..) => {
                Err(fail("not a cluster node, so there is no SSH host to tunnel through"))
            }
            (EtcdRoute::PortForward, ..) => match (self.inner.kube.get(), &slot.pod) {
                (Some(cluster), Some(pod)) => cluster.port_forward(pod, port).await,
                _ => Err(fail("no etcd pod found to port-forward to")),
            },
            (EtcdRoute::Command, ..) => {
                let template =
                    placeholder::fill_all(&self.inner.options.command, &[("port", &port.to_string())]);
                let cluster = self.inner.kube.get();
                let target =
                    cluster.map_or_else(CommandTarget::current, |cluster| cluster.command_target().clone());
                let context = cluster.map_or(target.context.as_str(), |cluster| cluster.context());
                let subject =
                    local::Subject { context, node: Some(slot.node.as_str()), address: Some(&host) };
                pipe::spawn_stream(&local::LocalCommand::new(&template, subject, target.clone())?)
            }
        }
    }

    /// Determines why a new connection failed on first use.
    ///
    /// With TLS 1.3, a member rejects a client certificate only after the handshake, and the alert is often
    /// lost. A connection that sends nothing can receive it.
    async fn diagnose_early_failure(&self, slot: &MemberSlot, route: EtcdRoute, error: Error) -> Error {
        let probe = async {
            let endpoint =
                slot.endpoints.iter().find(|endpoint| endpoint.route == route && !endpoint.is_plaintext());
            let Some(endpoint) = endpoint else { return Ok(()) };

            let tls = self.tls_config().await?;
            let name = self.server_name(endpoint);
            let stream = self.open_stream(slot, route, endpoint.authority()).await?;
            let mut stream = tls_handshake(stream, &tls, &name, &slot.label).await?;
            match timeout(TLS_ALERT_TIMEOUT, stream.read_u8()).await {
                Ok(Err(alert)) if alert.kind() != io::ErrorKind::UnexpectedEof => {
                    Err(fault::from_tls_error(&slot.label, &name, &alert))
                }
                _ => Ok(()),
            }
        };

        let diagnosis = match timeout(TUNNEL_CONNECT_TIMEOUT, probe).await {
            Ok(Err(diagnosis)) => diagnosis,
            _ => error,
        };
        self.invalidate_tls_if_rejected(&diagnosis).await;
        diagnosis
    }
}

/// Runs `attempts` concurrently, starting them `STAGGER` apart, and yields their results as they finish.
pub(super) fn staggered<F: Future>(
    attempts: impl Iterator<Item = F>,
) -> FuturesUnordered<impl Future<Output = F::Output>> {
    let delayed = attempts.zip(0..).map(|(attempt, index)| async move {
        if index > 0 {
            tokio::time::sleep(STAGGER * index).await;
        }
        attempt.await
    });
    delayed.collect()
}

/// Returns the error for a member that could not be connected to in time.
pub(super) fn connect_timeout_error(slot: &MemberSlot, time_limit: Duration) -> Error {
    Error::timeout("connect to", &slot.label, "no connection", time_limit)
}

/// Returns the error for a member whose connection attempt is still in progress.
pub(super) fn pending_error(slot: &MemberSlot, waited: Duration) -> Error {
    match slot.ssh_error.lock().clone() {
        Some(error) => all_routes_failed(slot, vec![(EtcdRoute::Ssh, error)]),
        None => connect_timeout_error(slot, waited),
    }
}

/// Combines the errors of all routes into one with the kind of the first. A single error is returned
/// unchanged.
fn all_routes_failed(slot: &MemberSlot, mut failed: Vec<(EtcdRoute, Error)>) -> Error {
    // The member's own host has found the port closed, so the errors of the other routes only distract.
    if failed.iter().any(|(route, error)| *route == EtcdRoute::Ssh && error.is_port_closed) {
        let closed =
            Error::unreachable("connect to", &slot.label, "its host responds, but etcd is not listening");
        return Error { is_port_closed: true, ..closed };
    }

    // The other routes are fallbacks, and their missing permissions are not what the user has to fix.
    if let Some(index) = failed.iter().position(|(_, error)| error.no_login.is_some()) {
        return failed.remove(index).1;
    }
    if failed.len() == 1 {
        return failed.remove(0).1;
    }
    let kind = failed.first().map_or(FailureKind::Unreachable, |(_, error)| error.kind);
    let mut combined = Error::new(kind, "connect to", &slot.label, "all connection methods failed");
    for (route, error) in &failed {
        combined = combined.because(format!("{}: {error}", route.label()));
    }
    combined.hint = failed.into_iter().find_map(|(_, error)| error.hint);
    combined
}

async fn tls_handshake(
    stream: Stream,
    tls: &Arc<ClientConfig>,
    name: &str,
    label: &str,
) -> Result<tokio_rustls::client::TlsStream<Stream>> {
    let server_name = ServerName::try_from(name.to_owned())
        .map_err(|error| Error::local("connect to", label, format!("{name}: {error}")))?;
    let connector = tokio_rustls::TlsConnector::from(Arc::clone(tls));
    connector.connect(server_name, stream).await.map_err(|error| fault::from_tls_error(label, name, &error))
}

/// Builds a gRPC channel over `stream`. The channel cannot reconnect, so it must be replaced if the stream
/// breaks.
async fn grpc_channel(stream: Stream, label: &str) -> Result<Channel> {
    let mut unused_stream = Some(stream);
    let connector = tower::service_fn(move |_: Uri| {
        let stream = unused_stream.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected));
        std::future::ready(stream.map(TokioIo::new))
    });
    Endpoint::from_static("http://etcd.invalid:2379")
        .origin(Uri::from_static("https://etcd.invalid:2379"))
        .initial_stream_window_size(WINDOW_SIZE)
        .initial_connection_window_size(WINDOW_SIZE)
        .connect_with_connector(connector)
        .await
        .map_err(|error| Error::unreachable("connect to", label, error))
}
