//! Reads etcd members without a client certificate, through the plaintext health port on each host's loopback
//! interface.
//!
//! The port exposes only one member's metrics and health. The member list, Raft terms and hashes are unavailable, so
//! anything derived from them stays unknown.

use super::heard::HealthHeard;
use super::look::ask_all;
use super::metrics::Vitals;
use super::options::EtcdRoute;
use super::slots::with_port;
use super::view::MemberView;
use super::{Etcd, MemberSlot};
use crate::backend::clock;
use crate::backend::error::{Error, root_cause};
use crate::backend::http::send;
use crate::domain::etcd::EtcdView;
use crate::domain::report::FailureKind;
use bytes::Bytes;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// The health port used by kubeadm, k3s and RKE2 (`--listen-metrics-urls=http://127.0.0.1:2381`).
const PORT: u16 = 2381;
/// Timeout for reading one member over one route.
const DEADLINE: Duration = Duration::from_secs(6);
/// Timeout for each of `/health` and `/readyz`.
const PATIENCE: Duration = Duration::from_secs(2);
const LARGEST: usize = 8 * 1024 * 1024;
const OP: &str = "read the health port of";
const NO_WAY: &str = "set [cluster.NAME.ssh] or [cluster.NAME.etcd] in the configuration";

impl Etcd {
    /// Builds a view from the members' health ports, as a fallback when there is no certificate.
    ///
    /// If no port responds, the error includes `no_certificate`.
    pub(super) async fn look_at_health(&self, no_certificate: &Error) -> Result<EtcdView, Error> {
        let place = self.found();
        let port = place.as_ref().map_or(Some(PORT), |place| place.health_port);
        let Some(port) = port else {
            let why = "its etcd has no health port that could be read without one";
            return Err(no_certificate.clone().because(why));
        };
        let slots = self.slots();
        let answers = ask_all(&slots, |slot| self.vitals(slot, port)).await;
        let heard: Vec<MemberView<HealthHeard>> = slots
            .iter()
            .zip(answers)
            .map(|(slot, answer)| MemberView {
                node: slot.node.clone(),
                row: slot.row.clone(),
                address: String::new(),
                answer,
            })
            .collect();
        if heard.iter().all(|reply| reply.answer.is_err()) {
            let why = heard.into_iter().filter_map(|reply| reply.answer.err());
            let all = Error::together(std::iter::once(no_certificate.clone()).chain(why));
            return Err(all.unwrap_or_else(|| no_certificate.clone()).hint(NO_WAY));
        }
        Ok(self.memory().assemble_heard(&heard, no_certificate, clock::now()))
    }

    /// Reads the quota that a member enforces from its metrics, on the client port or else on the health port.
    pub(super) async fn enforced_quota(&self, slot: &Arc<MemberSlot>) -> Option<u64> {
        let (link, _) = self.link(slot).await.ok()?;
        let way = slot.ways.iter().find(|way| way.route == link.route)?;
        let client_port = async {
            let (_, text) = fetch(self.http_stream(slot, way).await.ok()?, "/metrics").await.ok()?;
            Vitals::read(&text).quota
        };
        if let Ok(Some(quota)) = timeout(DEADLINE, client_port).await {
            return Some(quota);
        }
        let port = self.found()?.health_port.filter(|_| way.route != EtcdRoute::Direct)?;
        let address = with_port(&way.address, port);
        let (_, text) =
            timeout(DEADLINE, self.get(slot, way.route, &address, "/metrics")).await.ok()?.ok()?;
        Vitals::read(&text).quota
    }

    /// Reads one member's health port over the first route that works.
    async fn vitals(&self, slot: &Arc<MemberSlot>, port: u16) -> Result<HealthHeard, Error> {
        let mut failed: Option<Error> = None;
        for way in slot.ways.iter().filter(|way| way.route != EtcdRoute::Direct) {
            let address = with_port(&way.address, port);
            let begun = Instant::now();
            let asking = self.vitals_by(slot, way.route, &address);
            let late = || Err(Error::timeout(OP, &slot.label, "no answer", DEADLINE));
            match timeout(DEADLINE, asking).await.unwrap_or_else(|_| late()) {
                Ok(vitals) if vitals.id.is_some() => {
                    let latency = begun.elapsed();
                    return Ok(HealthHeard { vitals, latency, route: way.route });
                }
                Ok(_) => {
                    let why = format!("what listens on port {port} does not tell a member's id");
                    failed = failed.or(Some(Error::new(FailureKind::Unexpected, OP, &slot.label, why)));
                }
                Err(error) => failed = failed.or(Some(error)),
            }
        }
        Err(failed.unwrap_or_else(|| {
            Error::new(FailureKind::Local, OP, &slot.label, "it listens on the host's own loopback only")
        }))
    }

    async fn vitals_by(&self, slot: &MemberSlot, route: EtcdRoute, address: &str) -> Result<Vitals, Error> {
        let (status, text) = self.get(slot, route, address, "/metrics").await?;
        if status != 200 {
            return Err(Error::new(FailureKind::Unexpected, OP, &slot.label, format!("it answers {status}")));
        }
        let mut vitals = Vitals::read(&text);
        // Without quorum, etcd 3.5 and later block a readiness request for six seconds.
        let (health, ready) = futures::join!(
            timeout(PATIENCE, self.get(slot, route, address, "/health")),
            timeout(PATIENCE, self.get(slot, route, address, "/readyz?verbose")),
        );
        match health.ok().transpose()? {
            Some((status, text)) => vitals.hear_health(status, &text),
            None => vitals.hear_nothing("health"),
        }
        match ready.ok().transpose()? {
            Some((status, text)) => vitals.hear_ready(status, &text),
            None => vitals.hear_nothing("readiness"),
        }
        Ok(vitals)
    }

    /// Sends a GET request to the health port and returns the status and body. Falls back to `curl` on hosts that
    /// forbid SSH forwarding.
    async fn get(
        &self,
        slot: &MemberSlot,
        route: EtcdRoute,
        address: &str,
        path: &str,
    ) -> Result<(u16, String), Error> {
        match (self.stream(slot, route, address).await, route, &self.inner.hosts, &slot.row) {
            (Ok(stream), ..) => fetch(stream, path).await.map_err(|why| {
                Error::new(FailureKind::Unreachable, OP, &slot.label, "the connection was lost").because(why)
            }),
            (Err(error), EtcdRoute::Ssh, Some(hosts), Some(row)) if error.kind == FailureKind::Forbidden => {
                hosts.curl(row, &format!("http://{address}{path}")).await
            }
            (Err(error), ..) => Err(error),
        }
    }
}

async fn fetch(stream: crate::backend::dial::Stream, path: &str) -> Result<(u16, String), String> {
    let request = http::Request::get(path).header(http::header::HOST, "127.0.0.1").body(Bytes::new());
    let request = request.map_err(|error| root_cause(&error).to_string())?;
    let response = send(stream, request).await.map_err(|error| root_cause(&error).to_string())?;
    let status = response.status().as_u16();
    let body = response.into_body().read(LARGEST).await.map_err(|error| error.to_string())?;
    Ok((status, String::from_utf8_lossy(&body).into_owned()))
}
