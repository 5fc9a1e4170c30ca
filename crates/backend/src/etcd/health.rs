//! Reads etcd members without a client certificate, through the plaintext health port on each host's loopback
//! interface.
//!
//! The port exposes only one member's metrics and health. The member list, Raft terms and hashes are
//! unavailable, so anything derived from them stays unknown.

use super::health_view::HealthResponse;
use super::metrics::MemberMetrics;
use super::options::EtcdRoute;
use super::slots::with_port;
use super::status::query_all;
use super::{Etcd, MemberSlot};
use crate::error::root_cause;
use crate::http::send;
use crate::{Error, Result, clock};
use bytes::Bytes;
use pitstop_domain::cluster::host::suggest_host_pod;
use pitstop_domain::{EtcdView, FailureKind};
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The health port used by kubeadm, k3s and RKE2 (`--listen-metrics-urls=http://127.0.0.1:2381`).
const DEFAULT_PORT: u16 = 2381;
/// Timeout for reading one member over one route.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(6);
/// Timeout for each of `/health` and `/readyz`.
const PROBE_TIMEOUT: Duration = Duration::from_secs(2);
const MAX_BODY_SIZE: usize = 8 * 1024 * 1024;
const OP: &str = "query the health port of";
const CONFIGURE_HINT: &str = "set [cluster.CONTEXT.ssh] or [cluster.CONTEXT.etcd] in the configuration";

impl Etcd {
    /// Builds a view from the members' health ports, as a fallback when there is no certificate.
    ///
    /// If no port responds, the error includes `no_certificate`.
    pub(super) async fn fetch_from_health_ports(&self, no_certificate: &Error) -> Result<EtcdView> {
        let location = self.location();
        let port = location.as_ref().map_or(Some(DEFAULT_PORT), |location| location.health_port);
        let Some(port) = port else {
            let reason = "etcd has no health port that works without a certificate";
            return Err(no_certificate.clone().because(reason));
        };

        let slots = self.slots();
        let replies = query_all(&slots, |slot| self.read_health_port(slot, port)).await;
        if replies.iter().all(|reply| reply.response.is_err()) {
            let reason = replies.into_iter().filter_map(|reply| reply.response.err());
            let merged = Error::merge(std::iter::once(no_certificate.clone()).chain(reason));
            let hint = match self.host_pods() {
                Some(_) => no_certificate.hint.clone(),
                None => Some(suggest_host_pod(Some(CONFIGURE_HINT))),
            };
            return Err(Error { hint, ..merged.unwrap_or_else(|| no_certificate.clone()) });
        }
        Ok(self.lock_cache().build_health_view(&replies, no_certificate, clock::now()))
    }

    /// Reads the quota that a member enforces from its metrics, on the client port or else on the health
    /// port.
    pub(super) async fn enforced_quota(&self, slot: &Arc<MemberSlot>) -> Option<u64> {
        let (link, _) = self.connection(slot).await.ok()?;
        let endpoint = slot.endpoints.iter().find(|endpoint| endpoint.route == link.route)?;
        let client_port = async {
            let (_, text) = http_get(self.http_stream(slot, endpoint).await.ok()?, "/metrics").await.ok()?;
            MemberMetrics::parse(&text).quota
        };
        if let Ok(Some(quota)) = timeout(ROUTE_TIMEOUT, client_port).await {
            return Some(quota);
        }

        let port = self.location()?.health_port.filter(|_| endpoint.route != EtcdRoute::Direct)?;
        let address = with_port(&endpoint.address, port);
        let health_port = self.get_health_path(slot, endpoint.route, &address, "/metrics");
        let (_, text) = timeout(ROUTE_TIMEOUT, health_port).await.ok()?.ok()?;
        MemberMetrics::parse(&text).quota
    }

    /// Reads one member's health port over the first route that works.
    async fn read_health_port(&self, slot: &Arc<MemberSlot>, port: u16) -> Result<HealthResponse> {
        let mut first_error: Option<Error> = None;
        for endpoint in slot.endpoints.iter().filter(|endpoint| endpoint.route != EtcdRoute::Direct) {
            let address = with_port(&endpoint.address, port);
            let started = Instant::now();
            let exchange = self.fetch_metrics(slot, endpoint.route, &address);
            let timed_out = || Err(Error::timeout(OP, &slot.label, "no response", ROUTE_TIMEOUT));
            match timeout(ROUTE_TIMEOUT, exchange).await.unwrap_or_else(|_| timed_out()) {
                Ok(metrics) if metrics.id.is_some() => {
                    let latency = started.elapsed();
                    return Ok(HealthResponse { metrics, latency, route: endpoint.route });
                }
                Ok(_) => {
                    let reason = format!("the server on port {port} reports no etcd member ID");
                    first_error = first_error.or(Some(Error::unexpected(OP, &slot.label, reason)));
                }
                Err(error) => first_error = first_error.or(Some(error)),
            }
        }

        let reason = "it listens only on the host's loopback interface";
        Err(first_error.unwrap_or_else(|| Error::local(OP, &slot.label, reason)))
    }

    async fn fetch_metrics(
        &self,
        slot: &MemberSlot,
        route: EtcdRoute,
        address: &str,
    ) -> Result<MemberMetrics> {
        let (status, text) = self.get_health_path(slot, route, address, "/metrics").await?;
        if status != 200 {
            return Err(Error::unexpected(OP, &slot.label, format!("it returned HTTP {status}")));
        }

        let mut metrics = MemberMetrics::parse(&text);
        // Without quorum, etcd 3.5 and later block a readiness request for six seconds.
        let (health, ready) = futures::join!(
            timeout(PROBE_TIMEOUT, self.get_health_path(slot, route, address, "/health")),
            timeout(PROBE_TIMEOUT, self.get_health_path(slot, route, address, "/readyz?verbose")),
        );

        match health.ok().transpose()? {
            Some((status, text)) => metrics.parse_health_response(status, &text),
            None => metrics.record_probe_timeout("health"),
        }
        match ready.ok().transpose()? {
            Some((status, text)) => metrics.parse_readyz_response(status, &text),
            None => metrics.record_probe_timeout("readiness"),
        }
        Ok(metrics)
    }

    /// Sends a GET request to the health port and returns the status and body. Falls back to `curl` on hosts
    /// that forbid SSH forwarding.
    async fn get_health_path(
        &self,
        slot: &MemberSlot,
        route: EtcdRoute,
        address: &str,
        path: &str,
    ) -> Result<(u16, String)> {
        match (self.open_stream(slot, route, address).await, route, &self.inner.hosts, &slot.row) {
            (Ok(stream), ..) => http_get(stream, path)
                .await
                .map_err(|reason| Error::unreachable(OP, &slot.label, "connection lost").because(reason)),
            (Err(error), EtcdRoute::Ssh, Some(hosts), Some(row)) if error.kind == FailureKind::Forbidden => {
                hosts.curl(row, &format!("http://{address}{path}")).await
            }
            (Err(error), ..) => Err(error),
        }
    }
}

async fn http_get(stream: crate::dial::Stream, path: &str) -> Result<(u16, String), String> {
    let response = http_exchange(stream, path).await?;
    Ok((response.status().as_u16(), response.into_body()))
}

pub(super) async fn http_exchange(
    stream: crate::dial::Stream,
    path: &str,
) -> Result<http::Response<String>, String> {
    let request = http::Request::get(path).header(http::header::HOST, "127.0.0.1").body(Bytes::new());
    let request = request.map_err(|error| root_cause(&error).to_string())?;
    let response = send(stream, request).await.map_err(|error| root_cause(&error).to_string())?;
    let (head, body) = response.into_parts();
    let body = body.read(MAX_BODY_SIZE).await.map_err(|error| error.to_string())?;
    Ok(http::Response::from_parts(head, String::from_utf8_lossy(&body).into_owned()))
}
