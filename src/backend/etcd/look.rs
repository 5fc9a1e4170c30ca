//! Fetches the status of all etcd members concurrently, with a separate timeout for each request.

use super::connect::late;
use super::options::EtcdRoute;
use super::view::{MemberResponse, MemberView};
use super::{Etcd, MemberSlot};
use crate::backend::clock;
use crate::backend::error::Error;
use crate::domain::etcd::{EtcdNews, EtcdView, MemberStatus, parse_version};
use crate::domain::feed::Liveness;
use crate::domain::report::FailureKind;
use crate::domain::text::clean;
use crate::proto::{MemberListRequest, StatusRequest, StatusResponse};
use futures::FutureExt as _;
use futures::stream::{FuturesUnordered, StreamExt as _};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::{Instant, MissedTickBehavior, interval, timeout_at};
use tokio_util::sync::CancellationToken;

/// Timeout for a single status, member list or read request.
pub(super) const DEADLINE: Duration = Duration::from_secs(2);
/// How long to wait for the remaining members after the first one responds.
const LATE: Duration = Duration::from_secs(3);

impl Etcd {
    /// Fetches `Status` and the member list from every member concurrently, with a 2s timeout per request.
    ///
    /// Neither request needs a quorum or adds a log entry, since alarms are taken from `Status`. A member that does not
    /// respond stays in the view with its last known status. Fails only if no member has ever responded or there is no
    /// route to etcd.
    pub async fn look(&self) -> Result<EtcdView, Error> {
        let (own, others) = futures::join!(self.look_here(), async {
            let others = self.others();
            let looks = others.iter().map(|other| async move { (other, other.look_here().await) });
            let views = futures::future::join_all(looks).await;
            views.into_iter().map(|(other, view)| other.named(view)).collect::<Vec<_>>()
        });
        let mut view = own?;
        view.name = self.name();
        view.others = others;
        Ok(view)
    }

    /// Labels the view of an additional cluster with its name. An error becomes an empty view that records the reason.
    fn named(&self, view: Result<EtcdView, Error>) -> EtcdView {
        let blind = |error: Error| EtcdView {
            at: clock::now(),
            unseen: Some(format!("etcd {} cannot be looked at: {error}", self.name())),
            ..EtcdView::default()
        };
        EtcdView { name: self.name(), ..view.unwrap_or_else(blind) }
    }

    /// Returns the discovered name of this etcd cluster, or an empty string.
    pub(super) fn name(&self) -> String {
        self.found().map(|place| place.name).unwrap_or_default()
    }

    /// Fetches the view of this cluster only, falling back to the health ports if no certificate is available.
    pub(super) async fn look_here(&self) -> Result<EtcdView, Error> {
        let routes = self.routes()?;
        let slots = self.slots();
        if slots.is_empty() {
            let why = "no control-plane node is known yet";
            return Err(Error::new(FailureKind::NotFound, "find etcd members", "", why)
                .hint("name the members in etcd.endpoints if they are not on control-plane nodes"));
        }
        // An open connection no longer needs the certificate.
        let is_closed = |slot: &Arc<MemberSlot>| slot.link.lock().is_none();
        if slots.iter().all(is_closed)
            && slots.iter().any(|slot| !slot.is_plain())
            && let Err(error) = self.tls().await
        {
            return match error.kind {
                // Invalid configured files must be fixed, not worked around.
                _ if self.inner.options.files().is_some() => Err(error),
                // No host responds, so the health ports would be unreachable too.
                _ if error.code.is_none() && routes == [EtcdRoute::Ssh] => Err(error),
                _ => self.look_at_health(&error).await,
            };
        }
        let replies = ask_all(&slots, |slot| self.question(slot)).await;
        let places =
            slots.iter().map(|slot| (slot.node.clone(), slot.row.clone(), slot.address().to_owned()));
        let replies: Vec<MemberView> = places
            .zip(replies)
            .map(|((node, row, address), answer)| MemberView { node, row, address, answer })
            .collect();
        let (access, tried) = ways_taken(&routes, &slots);
        let mut view = self.memory().assemble(&replies, &access, clock::now())?;
        view.tried = tried;
        if let Some(place) = self.found() {
            let statuses = view.members.iter_mut().filter_map(|member| member.status.as_mut());
            statuses.for_each(|status| status.quota = status.quota.or(place.quota));
        }
        Ok(view)
    }

    /// Fetches the view of this cluster, failing if it is only partial. For operations that need gRPC access to the
    /// members.
    pub(super) async fn look_whole(&self, op: &'static str) -> Result<EtcdView, Error> {
        let view = self.look_here().await?;
        match view.unseen {
            Some(unseen) => Err(Error::new(FailureKind::Local, op, "etcd", unseen)),
            None => Ok(view),
        }
    }

    async fn question(&self, slot: &Arc<MemberSlot>) -> Result<MemberResponse, Error> {
        let status = self.status(slot).await?;
        let list = self
            .ask(slot, "list the members of", DEADLINE, |link| async move {
                let request = MemberListRequest { linearizable: false };
                Ok(link.cluster().member_list(request).await?.into_inner())
            })
            .await;
        // Learners do not serve the member list.
        Ok(MemberResponse { members: list.ok().map(|list| list.members), ..status })
    }

    /// Fetches one member's status, without the member list.
    pub(super) async fn status(&self, slot: &Arc<MemberSlot>) -> Result<MemberResponse, Error> {
        let (response, latency) = self
            .ask(slot, "read the status of", DEADLINE, |link| async move {
                let begun = Instant::now();
                let response = link.maintenance().status(StatusRequest {}).await?.into_inner();
                Ok((response, begun.elapsed()))
            })
            .await?;
        let Some(header) = &response.header else {
            let why = "its answer has no header";
            return Err(Error::new(FailureKind::Unexpected, "read the status of", &slot.label, why));
        };
        Ok(MemberResponse {
            cluster_id: header.cluster_id,
            member_id: header.member_id,
            learner: response.is_learner,
            status: as_status(&response, latency),
            members: None,
        })
    }
}

/// Runs `query` on all slots concurrently and returns the results in slot order.
///
/// After the first success, the rest get `STRAGGLER_TIMEOUT` so that a host that is down does not hold up the others.
pub(super) async fn ask_all<'a, T, F>(
    slots: &'a [Arc<MemberSlot>],
    ask: impl Fn(&'a Arc<MemberSlot>) -> F,
) -> Vec<Result<T, Error>>
where
    F: Future<Output = Result<T, Error>>,
{
    let mut answers: Vec<Result<T, Error>> = slots.iter().map(|slot| Err(late(slot, LATE))).collect();
    let mut asked: FuturesUnordered<_> =
        slots.iter().map(&ask).enumerate().map(|(at, asked)| asked.map(move |answer| (at, answer))).collect();
    let mut end: Option<Instant> = None;
    while let Some((at, answer)) = match end {
        None => asked.next().await,
        Some(end) => timeout_at(end, asked.next()).await.ok().flatten(),
    } {
        if answer.is_ok() {
            end.get_or_insert_with(|| Instant::now() + LATE);
        }
        answers[at] = answer;
    }
    answers
}

/// Returns the routes in use and the failed connection attempts, for display.
fn ways_taken(routes: &[EtcdRoute], slots: &[Arc<MemberSlot>]) -> (String, Vec<String>) {
    let (mut taken, mut tried) = (BTreeSet::new(), Vec::new());
    for slot in slots {
        let Some(route) = slot.link.lock().as_ref().map(|link| link.route) else { continue };
        taken.insert(route);
        tried.extend(slot.tried.lock().iter().map(|words| format!("{}: {words}", slot.node)));
    }
    let words = |route: &EtcdRoute| route.word();
    let access: Vec<&str> =
        if taken.is_empty() { routes.iter().map(words).collect() } else { taken.iter().map(words).collect() };
    (access.join(", "), tried)
}

fn as_status(response: &StatusResponse, latency: Duration) -> MemberStatus {
    let size = |bytes: i64| u64::try_from(bytes).unwrap_or(0);
    let header = response.header.unwrap_or_default();
    MemberStatus {
        at: clock::now(),
        latency,
        version: clean(&response.version),
        leader: response.leader,
        term: response.raft_term.max(header.raft_term),
        index: response.raft_index,
        applied: response.raft_applied_index,
        db_size: size(response.db_size),
        db_in_use: size(response.db_size_in_use),
        quota: quota(&response.version, size(response.db_size_quota)),
        revision: header.revision,
        errors: response.errors.iter().map(|error| clean(error).trim().to_owned()).collect(),
        downgrading: response.downgrade_info.as_ref().is_some_and(|info| info.enabled),
    }
}

/// Returns the reported quota if it is reliable. etcd 3.6 reports a wrong value before 3.6.6.
fn quota(version: &str, told: u64) -> Option<u64> {
    let is_right = parse_version(version).is_some_and(|version| version >= (3, 6, 6));
    (is_right && told > 0).then_some(told)
}

/// Polls etcd in a background task until cancelled or the receiver is dropped.
///
/// Sends the view after each successful poll, the liveness after every poll, and the member hosts whenever they change.
pub fn observe_etcd(etcd: Etcd, every: Duration, cancel: CancellationToken) -> mpsc::Receiver<EtcdNews> {
    let (sender, receiver) = mpsc::channel(4);
    tokio::spawn(async move {
        let watching = async {
            let mut ticks = interval(every.max(Duration::from_millis(100)));
            ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
            let (mut last, mut hosts) = (None, BTreeSet::new());
            loop {
                ticks.tick().await;
                let looked = etcd.look().await;
                let now = etcd.hosts();
                if now != hosts {
                    hosts.clone_from(&now);
                    if sender.send(EtcdNews::Hosts(now)).await.is_err() {
                        return;
                    }
                }
                let liveness = liveness(&looked, &mut last);
                if let Ok(view) = looked
                    && sender.send(EtcdNews::View(view)).await.is_err()
                {
                    return;
                }
                if sender.send(EtcdNews::Liveness(liveness)).await.is_err() {
                    return;
                }
            }
        };
        tokio::select! {
            () = watching => {}
            () = cancel.cancelled() => {}
            () = sender.closed() => {}
        }
    });
    receiver
}

fn liveness(looked: &Result<EtcdView, Error>, last: &mut Option<crate::domain::time::Stamp>) -> Liveness {
    match looked {
        Err(error) if error.kind == FailureKind::Local => Liveness::Absent(error.report().line()),
        Err(error) if error.kind == FailureKind::NotFound && last.is_none() => Liveness::Connecting,
        Err(error) => Liveness::Failing { last: *last, report: error.report() },
        Ok(view) => {
            let newest = view
                .members
                .iter()
                .filter(|member| member.speaks())
                .filter_map(|member| Some(member.status.as_ref()?.at))
                .max();
            if let Some(at) = newest {
                *last = Some(at);
                return Liveness::Live(at);
            }
            let silent = view.members.iter().find_map(|member| match &member.health {
                crate::domain::etcd::MemberHealth::Silent(report) => Some(report.clone()),
                _ => None,
            });
            let report = silent.unwrap_or_else(|| {
                crate::domain::report::Report::new(FailureKind::Unreachable, "no etcd member answers")
            });
            Liveness::Failing { last: *last, report }
        }
    }
}
