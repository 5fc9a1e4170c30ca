//! Opens one gRPC connection per etcd member, over the first route that works.
//!
//! The TLS handshake is done here instead of in the gRPC client so that its errors can be classified.

use super::options::EtcdRoute;
use super::slots::MemberWay;
use super::{Etcd, MemberSlot, fault};
use crate::backend::dial::Stream;
use crate::backend::error::Error;
use crate::backend::host::split_address;
use crate::backend::{local, pipe};
use crate::domain::report::FailureKind;
use crate::proto::cluster_client::ClusterClient;
use crate::proto::kv_client::KvClient;
use crate::proto::lease_client::LeaseClient;
use crate::proto::maintenance_client::MaintenanceClient;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use futures::stream::{FuturesUnordered, StreamExt as _};
use hyper_util::rt::TokioIo;
use rustls::ClientConfig;
use rustls::pki_types::ServerName;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncReadExt;
use tokio::time::timeout;
use tonic::Status;
use tonic::transport::{Channel, Endpoint, Uri};

/// Timeout for a direct connection, from dialing to the end of the TLS handshake.
const CONNECT: Duration = Duration::from_secs(2);
/// Timeout for a connection through a tunnel, which may have to be opened first.
const CONNECT_THROUGH: Duration = Duration::from_secs(6);
/// Delay between the starts of concurrent attempts.
pub(super) const STAGGER: Duration = Duration::from_secs(1);
/// How long to wait for a TLS alert after the handshake.
const REFUSAL: Duration = Duration::from_millis(500);
/// HTTP/2 flow-control window in bytes. A snapshot through a tunnel needs more than the default of 64 KiB.
const WINDOW: u32 = 4 * 1024 * 1024;

/// A connection attempt in progress. Clones await the same attempt.
pub(super) type OpeningLink = Shared<BoxFuture<'static, Result<MemberLink, Error>>>;

/// An open connection to one member. Clones share the channel.
#[derive(Clone)]
pub(super) struct MemberLink {
    channel: Channel,
    pub(super) route: EtcdRoute,
}

impl MemberLink {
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
    fn deadline(self) -> Duration {
        match self {
            Self::Direct => CONNECT,
            Self::Ssh | Self::PortForward | Self::Command => CONNECT_THROUGH,
        }
    }
}

impl Etcd {
    /// Sends a request to one member with a timeout.
    ///
    /// If a cached connection turns out to be dead, the request is retried once on a new one, so it must be idempotent.
    pub(super) async fn ask<T, F>(
        &self,
        slot: &Arc<MemberSlot>,
        op: &'static str,
        deadline: Duration,
        call: impl Fn(MemberLink) -> F,
    ) -> Result<T, Error>
    where
        F: Future<Output = Result<T, Status>>,
    {
        let (link, is_new) = self.link(slot).await?;
        let route = link.route;
        match self.call_once(slot, op, deadline, call(link)).await {
            Err((error, true)) if is_new => Err(self.explain(slot, route, error).await),
            Err((_, true)) => {
                let (link, _) = self.link(slot).await?;
                self.call_once(slot, op, deadline, call(link)).await.map_err(|(error, _)| error)
            }
            Err((error, false)) => Err(error),
            Ok(answer) => Ok(answer),
        }
    }

    /// Makes one call without retrying. The flag in the error is set if the transport failed.
    ///
    /// Drops the cached connection after a transport failure or a timeout.
    pub(super) async fn call_once<T>(
        &self,
        slot: &MemberSlot,
        op: &'static str,
        deadline: Duration,
        call: impl Future<Output = Result<T, Status>>,
    ) -> Result<T, (Error, bool)> {
        let (error, is_transport) = match timeout(deadline, call).await {
            Ok(Ok(answer)) => return Ok(answer),
            Ok(Err(status)) => (fault::of_status(op, &slot.label, &status), fault::is_transport(&status)),
            Err(_) => (Error::timeout(op, &slot.label, "no answer", deadline), false),
        };
        if is_transport || error.kind == FailureKind::Timeout {
            slot.link.lock().take();
        }
        Err((error, is_transport))
    }

    /// Returns the member's connection, opening it if necessary. The flag is set if it was just opened.
    pub(super) async fn link(&self, slot: &Arc<MemberSlot>) -> Result<(MemberLink, bool), Error> {
        let kept = slot.link.lock().clone();
        match kept {
            Some(link) => Ok((link, false)),
            None => self.opening(slot).await.map(|link| (link, true)),
        }
    }

    /// Returns the connection attempt in progress, or starts one.
    ///
    /// The attempt continues in the background if all callers stop waiting, so that a slow host is connected in time
    /// for the next request.
    fn opening(&self, slot: &Arc<MemberSlot>) -> OpeningLink {
        let mut kept = slot.opening.lock();
        if let Some(opening) = kept.as_ref().filter(|opening| opening.peek().is_none()) {
            return opening.clone();
        }
        let (etcd, place) = (self.clone(), Arc::clone(slot));
        let task = tokio::spawn(async move { etcd.open_link(&place).await });
        let label = slot.label.clone();
        let ended = async move {
            let broken = |error: tokio::task::JoinError| {
                Err(Error::new(FailureKind::Unexpected, "connect to", label, error.to_string()))
            };
            task.await.unwrap_or_else(broken)
        };
        kept.insert(ended.boxed().shared()).clone()
    }

    async fn open_link(&self, slot: &MemberSlot) -> Result<MemberLink, Error> {
        let tls = if slot.is_plain() { None } else { Some(self.tls().await?) };
        let turns = u32::try_from(slot.ways.len()).unwrap_or(1);
        let deadline = CONNECT_THROUGH + STAGGER * turns;
        let opened = timeout(deadline, self.open(slot, tls.as_ref())).await;
        let link = opened.unwrap_or_else(|_| Err(late(slot, deadline)))?;
        *slot.link.lock() = Some(link.clone());
        Ok(link)
    }

    /// Tries the member's endpoints in order, starting them a second apart, and returns the first connection that
    /// succeeds. Records the failed attempts in the slot.
    async fn open(&self, slot: &MemberSlot, tls: Option<&Arc<ClientConfig>>) -> Result<MemberLink, Error> {
        let mut attempts: FuturesUnordered<_> = slot
            .ways
            .iter()
            .zip(0..)
            .map(|(way, turn)| async move {
                if turn > 0 {
                    tokio::time::sleep(STAGGER * turn).await;
                }
                let deadline = way.route.deadline();
                let opened = timeout(deadline, self.open_way(slot, way, tls)).await;
                (way.route, opened.unwrap_or_else(|_| Err(late(slot, deadline))))
            })
            .collect();
        let mut failed = Vec::new();
        let mut opened = None;
        while let Some((route, outcome)) = attempts.next().await {
            match outcome {
                Ok(link) => {
                    opened = Some(link);
                    break;
                }
                Err(error) => failed.push((route, error)),
            }
        }
        failed.sort_by_key(|(route, _)| slot.ways.iter().position(|way| way.route == *route));
        let words = failed.iter().map(|(route, error)| format!("{}: {error}", route.word())).collect();
        *slot.tried.lock() = words;
        opened.ok_or_else(|| none_leads(slot, failed))
    }

    async fn open_way(
        &self,
        slot: &MemberSlot,
        way: &MemberWay,
        tls: Option<&Arc<ClientConfig>>,
    ) -> Result<MemberLink, Error> {
        let stream = self.stream(slot, way.route, way.authority()).await?;
        let stream: Stream = match tls.filter(|_| !way.is_plain()) {
            None => stream,
            Some(tls) => match shake_hands(stream, tls, &self.server_name(way), &slot.label).await {
                Ok(stream) => Box::new(stream),
                Err(error) => {
                    self.forget_if_refused(&error).await;
                    return Err(error);
                }
            },
        };
        over(stream, &slot.label).await.map(|channel| MemberLink { channel, route: way.route })
    }

    /// Opens a connection to a member's client port for HTTP/1.1 requests.
    pub(super) async fn http_stream(&self, slot: &MemberSlot, way: &MemberWay) -> Result<Stream, Error> {
        let stream = self.stream(slot, way.route, way.authority()).await?;
        if way.is_plain() {
            return Ok(stream);
        }
        let mut tls = ClientConfig::clone(&*self.tls().await?);
        tls.alpn_protocols.clear();
        Ok(Box::new(shake_hands(stream, &Arc::new(tls), &self.server_name(way), &slot.label).await?))
    }

    /// Returns the name that the member's certificate must be valid for.
    fn server_name(&self, way: &MemberWay) -> String {
        let own = || self.found().and_then(|place| place.server_name()).map(str::to_owned);
        let name = self.inner.options.server_name.clone().or_else(own);
        name.unwrap_or_else(|| split_address(way.authority(), 0).0)
    }

    /// Opens a raw byte stream to `address` over `route`.
    pub(super) async fn stream(
        &self,
        slot: &MemberSlot,
        route: EtcdRoute,
        address: &str,
    ) -> Result<Stream, Error> {
        let fail = |kind, why: &str| Error::new(kind, "connect to", &slot.label, why);
        let (host, port) = split_address(address, 0);
        match (route, &self.inner.hosts, &slot.row) {
            (EtcdRoute::Direct, ..) => self
                .inner
                .dialer
                .dial(address)
                .await
                .map_err(|error| fail(FailureKind::Unreachable, &error.to_string())),
            (EtcdRoute::Ssh, Some(hosts), Some(row)) => hosts.tunnel(row, address).await,
            (EtcdRoute::Ssh, ..) => {
                let why = "it is not a node of the cluster, so there is no host to go through";
                Err(fail(FailureKind::Local, why))
            }
            (EtcdRoute::PortForward, ..) => match (self.inner.pods.get(), &slot.pod) {
                (Some(cluster), Some(pod)) => cluster.forward(pod, port).await,
                _ => Err(fail(
                    FailureKind::Local,
                    "no pod that is known runs it, so there is no port to forward",
                )),
            },
            (EtcdRoute::Command, ..) => {
                let words = self.inner.options.command.iter();
                let words: Vec<String> =
                    words.map(|word| word.replace("{port}", &port.to_string())).collect();
                pipe::open(&local::fill(&words, slot.node.as_str(), Some(&host))?)
            }
        }
    }

    /// Determines why a new connection failed on first use.
    ///
    /// With TLS 1.3, a member rejects a client certificate only after the handshake, and the alert is often lost. A
    /// connection that sends nothing can receive it.
    async fn explain(&self, slot: &MemberSlot, route: EtcdRoute, error: Error) -> Error {
        let listening = async {
            let way = slot.ways.iter().find(|way| way.route == route && !way.is_plain());
            let Some(way) = way else { return Ok(()) };
            let (tls, name) = (self.tls().await?, self.server_name(way));
            let stream = self.stream(slot, route, way.authority()).await?;
            let mut stream = shake_hands(stream, &tls, &name, &slot.label).await?;
            match timeout(REFUSAL, stream.read_u8()).await {
                Ok(Err(said)) if said.kind() != io::ErrorKind::UnexpectedEof => {
                    Err(fault::of_tls(&slot.label, &name, &said))
                }
                _ => Ok(()),
            }
        };
        let found = match timeout(CONNECT_THROUGH, listening).await {
            Ok(Err(found)) => found,
            _ => error,
        };
        self.forget_if_refused(&found).await;
        found
    }
}

/// Returns the error for a member that could not be connected to in time.
pub(super) fn late(slot: &MemberSlot, deadline: Duration) -> Error {
    Error::timeout("connect to", &slot.label, "no connection", deadline)
}

/// Combines the errors of all routes into one with the kind of the first. A single error is returned unchanged.
fn none_leads(slot: &MemberSlot, mut failed: Vec<(EtcdRoute, Error)>) -> Error {
    if failed.len() == 1 {
        return failed.remove(0).1;
    }
    let kind = failed.first().map_or(FailureKind::Unreachable, |(_, error)| error.kind);
    let mut all = Error::new(kind, "connect to", &slot.label, "no way leads there");
    for (route, error) in &failed {
        all = all.because(format!("{}: {error}", route.word()));
    }
    all.hint = failed.into_iter().find_map(|(_, error)| error.hint);
    all
}

async fn shake_hands(
    stream: Stream,
    tls: &Arc<ClientConfig>,
    name: &str,
    label: &str,
) -> Result<tokio_rustls::client::TlsStream<Stream>, Error> {
    let server_name = ServerName::try_from(name.to_owned())
        .map_err(|error| Error::new(FailureKind::Local, "connect to", label, format!("{name}: {error}")))?;
    let connector = tokio_rustls::TlsConnector::from(Arc::clone(tls));
    connector.connect(server_name, stream).await.map_err(|error| fault::of_tls(label, name, &error))
}

/// Builds a gRPC channel over `stream`. The channel cannot reconnect, so it must be replaced if the stream breaks.
async fn over(stream: Stream, label: &str) -> Result<Channel, Error> {
    let mut once = Some(stream);
    let connector = tower::service_fn(move |_: Uri| {
        let stream = once.take().ok_or_else(|| io::Error::from(io::ErrorKind::NotConnected));
        std::future::ready(stream.map(TokioIo::new))
    });
    Endpoint::from_static("http://etcd.invalid:2379")
        .origin(Uri::from_static("https://etcd.invalid:2379"))
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .connect_with_connector(connector)
        .await
        .map_err(|error| Error::new(FailureKind::Unreachable, "connect to", label, error.to_string()))
}
