//! Fetches the status of all etcd members concurrently, with a separate timeout for each request.

use super::connect::{MemberConnection, pending_error};
use super::options::EtcdRoute;
use super::view::{MemberReply, MemberResponse};
use super::{Etcd, MemberSlot};
use crate::{Error, Result, clock};
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use pitstop_domain::base::text::sanitize;
use pitstop_domain::base::version::parse_version;
use pitstop_domain::cluster::etcd::EtcdUpdate;
use pitstop_domain::{EtcdView, Failure, FailureKind, Liveness, MemberStatus, Stamp};
use pitstop_etcd_api::{Member, MemberListRequest, StatusRequest, StatusResponse};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_util::sync::CancellationToken;

/// Timeout for a single status, member list or read request.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// How long to wait for the remaining members after the first one responds.
const STRAGGLER_TIMEOUT: Duration = Duration::from_secs(3);

impl Etcd {
    /// Fetches `Status` and the member list from every member concurrently, with a 2s timeout per request.
    ///
    /// Neither request needs a quorum or adds a log entry, since alarms are taken from `Status`. A member
    /// that does not respond stays in the view with its last known status. Fails only if no member has ever
    /// responded or there is no route to etcd.
    pub async fn fetch_status(&self) -> Result<EtcdView> {
        let requested = Instant::now();
        let others = self.extra_clusters();
        let others =
            others.iter().map(|other| async move { other.named_view(other.fetch_cluster_view().await) });
        let (own, others) = futures::join!(self.fetch_cluster_view(), futures::future::join_all(others));
        let mut view = EtcdView { name: self.name(), others, ..own? };
        let mut history = self.inner.history.lock();
        history.healthy_since.observe(&view);
        view.recoveries = history.healthy_since.recoveries();
        history.record(requested, &view);
        Ok(view)
    }

    /// Labels the view of an additional cluster with its name. An error becomes an empty view that records
    /// the reason.
    fn named_view(&self, view: Result<EtcdView>) -> EtcdView {
        let empty_view = |error: Error| EtcdView {
            at: clock::now(),
            unseen: Some(format!("could not query etcd {}: {error}", self.name())),
            ..EtcdView::default()
        };
        EtcdView { name: self.name(), ..view.unwrap_or_else(empty_view) }
    }

    /// Returns the discovered name of this etcd cluster, or an empty string.
    pub(super) fn name(&self) -> String {
        self.location().map(|location| location.name).unwrap_or_default()
    }

    /// Fetches the view of this cluster only, falling back to the health ports if no certificate is
    /// available.
    pub(super) async fn fetch_cluster_view(&self) -> Result<EtcdView> {
        let routes = self.routes()?;
        let slots = self.slots();
        if slots.is_empty() {
            let reason = "no control-plane node is known yet";
            return Err(Error::new(FailureKind::NotFound, "find etcd members", "", reason)
                .hint("list the members in etcd.endpoints if they are not on control-plane nodes"));
        }

        // An open connection no longer needs the certificate.
        let is_closed = |slot: &Arc<MemberSlot>| slot.connection.lock().is_none();
        if slots.iter().all(is_closed)
            && slots.iter().any(|slot| !slot.is_plaintext())
            && let Err(error) = self.tls_config().await
        {
            return match error.kind {
                // Invalid configured files must be fixed, not worked around.
                _ if self.inner.options.cert_files().is_some() => Err(error),
                // No host responds, so the health ports would be unreachable too.
                _ if error.code.is_none() && routes == [EtcdRoute::Ssh] => Err(error),
                _ => self.fetch_from_health_ports(&error).await,
            };
        }

        let replies = query_all(&slots, |slot| self.query_member(slot)).await;
        let (access, tried) = describe_routes(&routes, &slots);
        let mut view = self.lock_cache().build_view(&replies, &access, clock::now())?;
        view.tried = tried;

        if let Some(location) = self.location() {
            let statuses = view.members.iter_mut().filter_map(|member| member.status.as_mut());
            statuses.for_each(|status| status.quota = status.quota.or(location.quota));
        }
        Ok(view)
    }

    /// Fetches the view of this cluster, failing if it is only partial. For operations that need gRPC access
    /// to the members.
    pub(super) async fn fetch_full_view(&self, op: &'static str) -> Result<EtcdView> {
        let view = self.fetch_cluster_view().await?;
        match view.unseen {
            Some(unseen) => Err(Error::local(op, "etcd", unseen)),
            None => Ok(view),
        }
    }

    async fn query_member(&self, slot: &Arc<MemberSlot>) -> Result<MemberResponse> {
        let status = self.fetch_member_status(slot).await?;
        // Learners do not serve the member list.
        Ok(MemberResponse { members: self.list_members(slot).await.ok(), ..status })
    }

    /// Fetches the member list as one member sees it, which needs no quorum.
    pub(super) async fn list_members(&self, slot: &Arc<MemberSlot>) -> Result<Vec<Member>> {
        let list = |connection: MemberConnection| async move {
            let request = MemberListRequest { linearizable: false };
            Ok(connection.cluster().member_list(request).await?.into_inner().members)
        };
        self.call_with_reconnect(slot, "list the members of", REQUEST_TIMEOUT, list).await
    }

    /// Fetches one member's status, without the member list.
    pub(super) async fn fetch_member_status(&self, slot: &Arc<MemberSlot>) -> Result<MemberResponse> {
        let (response, latency) = self
            .call_with_reconnect(slot, "get the status of", REQUEST_TIMEOUT, |connection| async move {
                let started = Instant::now();
                let response = connection.maintenance().status(StatusRequest {}).await?.into_inner();
                Ok((response, started.elapsed()))
            })
            .await?;

        let Some(header) = &response.header else {
            let reason = "the response has no header";
            return Err(Error::unexpected("get the status of", &slot.label, reason));
        };

        Ok(MemberResponse {
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            learner: response.is_learner,
            status: to_member_status(&response, latency),
            members: None,
        })
    }
}

/// Runs `query` on all slots concurrently and returns the replies in slot order.
///
/// After the first success, the rest get `STRAGGLER_TIMEOUT` so that a host that is down does not hold up the
/// others.
pub(super) async fn query_all<'a, T, F: Future<Output = Result<T>>>(
    slots: &'a [Arc<MemberSlot>],
    query: impl Fn(&'a Arc<MemberSlot>) -> F,
) -> Vec<MemberReply<T>> {
    let mut responses: Vec<Option<Result<T>>> = slots.iter().map(|_| None).collect();
    let queries = slots.iter().map(&query).enumerate();
    let mut pending: FuturesUnordered<_> =
        queries.map(|(index, query)| query.map(move |response| (index, response))).collect();
    let mut deadline: Option<Instant> = None;
    while let Some((index, response)) = match deadline {
        None => pending.next().await,
        Some(deadline) => timeout_at(deadline, pending.next()).await.ok().flatten(),
    } {
        if response.is_ok() {
            deadline.get_or_insert_with(|| Instant::now() + STRAGGLER_TIMEOUT);
        }
        responses[index] = Some(response);
    }

    let reply = |(slot, response): (&Arc<MemberSlot>, Option<Result<T>>)| MemberReply {
        node: slot.node.clone(),
        row: slot.row.clone(),
        address: slot.address().to_owned(),
        response: response.unwrap_or_else(|| Err(pending_error(slot, STRAGGLER_TIMEOUT))),
    };
    slots.iter().zip(responses).map(reply).collect()
}

/// Returns the routes in use and the failed connection attempts, for display.
fn describe_routes(routes: &[EtcdRoute], slots: &[Arc<MemberSlot>]) -> (String, Vec<String>) {
    let mut used = BTreeSet::new();
    let mut tried = Vec::new();
    for slot in slots {
        let Some(route) = slot.connection.lock().as_ref().map(|connection| connection.route) else {
            continue;
        };
        used.insert(route);
        tried.extend(slot.failed_attempts.lock().iter().map(|label| format!("{}: {label}", slot.node)));
    }
    let label = |route: &EtcdRoute| route.label();
    let access: Vec<&str> =
        if used.is_empty() { routes.iter().map(label).collect() } else { used.iter().map(label).collect() };
    (access.join(", "), tried)
}

fn to_member_status(response: &StatusResponse, latency: Duration) -> MemberStatus {
    let size = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
    let header = response.header.unwrap_or_default();
    MemberStatus {
        at: clock::now(),
        latency,
        version: sanitize(&response.version),
        leader: response.leader,
        term: response.raft_term.max(header.raft_term),
        index: response.raft_index,
        applied: response.raft_applied_index,
        db_size: size(response.db_size),
        db_in_use: size(response.db_size_in_use),
        quota: reliable_quota(&response.version, size(response.db_size_quota)),
        revision: header.revision,
        errors: response.errors.iter().map(|error| sanitize(error).trim().to_owned()).collect(),
        downgrading: response.downgrade_info.as_ref().is_some_and(|info| info.enabled),
    }
}

/// Returns the reported quota if it is reliable. etcd 3.6 reports a wrong value before 3.6.6.
fn reliable_quota(version: &str, reported: u64) -> Option<u64> {
    let is_reliable = parse_version(version).is_some_and(|version| version >= (3, 6, 6));
    (is_reliable && reported > 0).then_some(reported)
}

/// Polls etcd in a background task until cancelled or the receiver is dropped.
///
/// Sends the view after each successful poll, the liveness after every poll, and the member hosts whenever
/// they change.
pub fn observe_etcd(etcd: Etcd, period: Duration, cancel: CancellationToken) -> mpsc::Receiver<EtcdUpdate> {
    let (sender, receiver) = mpsc::channel(4);
    tokio::spawn(async move {
        let polling = async {
            let mut ticks = interval(period.max(Duration::from_millis(100)));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);

            let mut last_seen = None;
            let mut hosts = BTreeSet::new();
            loop {
                ticks.tick().await;
                let result = etcd.fetch_status().await;
                let current_hosts = etcd.hosts();
                let has_new_hosts = std::mem::replace(&mut hosts, current_hosts) != hosts;
                let new_hosts = has_new_hosts.then(|| EtcdUpdate::Hosts(hosts.clone()));
                let liveness = EtcdUpdate::Liveness(match etcd.expected_absence() {
                    // An etcd that has responded before is missed, whatever the nodes look like now.
                    Some(absence) if last_seen.is_none() => Liveness::Absent(absence),
                    _ => liveness_of(&result, &mut last_seen),
                });
                for update in
                    [new_hosts, result.ok().map(EtcdUpdate::View), Some(liveness)].into_iter().flatten()
                {
                    if sender.send(update).await.is_err() {
                        return;
                    }
                }
            }
        };

        tokio::select! {
            () = polling => {}
            () = cancel.cancelled() => {}
            () = sender.closed() => {}
        }
    });
    receiver
}

fn liveness_of(result: &Result<EtcdView>, last_seen: &mut Option<Stamp>) -> Liveness {
    match result {
        Err(error) if error.kind == FailureKind::Local => Liveness::absent(error.to_failure().to_line()),
        Err(error) if error.kind == FailureKind::NotFound && last_seen.is_none() => Liveness::Connecting,
        Err(error) => Liveness::Failing { last: *last_seen, report: error.to_failure() },
        Ok(view) => {
            let responsive = view.members.iter().filter(|member| member.is_responsive());
            if let Some(timestamp) = responsive.filter_map(|member| Some(member.status.as_ref()?.at)).max() {
                *last_seen = Some(timestamp);
                return Liveness::Live(timestamp);
            }
            let first_failure = view.members.iter().find_map(|member| member.poll_failure().cloned());
            let failure = first_failure
                .unwrap_or_else(|| Failure::new(FailureKind::Unreachable, "no etcd member is reachable"));
            Liveness::Failing { last: *last_seen, report: failure }
        }
    }
}
