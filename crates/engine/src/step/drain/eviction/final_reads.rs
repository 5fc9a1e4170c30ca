//! Reads directly what an eviction relies on, and which nodes other runs are draining.
//!
//! The read goes out with the pod's inspection, or alone if the pod has waited since. It counts only until the pod
//! waits for something else, and only for a moment, so that it never predates a suspension or a reconnect.

use super::node_drain::NodeDrain;
use super::other_runs::{self, CordonedNodes, OtherRuns};
use super::pod_drain::PodDrain;
use crate::context::StepContext;
use crate::setup::since::Since;
use futures::FutureExt as _;
use futures::future::{BoxFuture, try_join_all};
use pitstop_backend::clock::now;
use pitstop_backend::{Cluster, Error};
use pitstop_domain::base::text::prefixed;
use pitstop_domain::run::pod_holds::{Evidence, PodHold, Reliance};
use pitstop_domain::{FailureKind, PodKey, PodRow};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// How long after it was requested a read counts. A request on a dead connection is repeated only later than this.
const VALIDITY: Duration = Duration::from_secs(2);
/// The most by which a slow link or disk extends that.
const MAX_LATENCY: Duration = Duration::from_secs(15);
/// The time between two reads, after an error, while the watch is behind or while a pod waits for its turn.
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The minimum time between two restarts of the watches.
const RESTART_INTERVAL: Duration = Duration::from_secs(5);
const MAX_OBJECTS: usize = 32;

/// Tells an operation that is always slow from one that was interrupted.
#[derive(Default)]
pub(super) struct Latency {
    previous: Duration,
}

impl Latency {
    /// Records that the operation `took` this long, and returns the age up to which its evidence counts.
    pub(super) fn observe(&mut self, took: Duration) -> Duration {
        let previous = std::mem::replace(&mut self.previous, took);
        VALIDITY + took.min(previous).min(MAX_LATENCY)
    }
}

pub(super) struct Response {
    evidence: BTreeMap<Reliance, Evidence>,
    nodes: CordonedNodes,
}

struct Request {
    sent: Since,
    /// The pods that it counts for, each with what it relies on.
    pods: BTreeMap<PodKey, (PodRow, Reliance)>,
    /// The spares as the watch showed them.
    spares: Vec<PodRow>,
}

struct Read {
    reliance: Reliance,
    sent: Since,
    validity: Duration,
    is_confirmed: bool,
}

#[derive(Default)]
pub(super) struct FinalReads {
    reads: BTreeMap<PodKey, Read>,
    in_flight: Option<Request>,
    latency: Latency,
    failure: Option<(Since, String)>,
    restarted: Option<Since>,
    /// The rows of the watch that show a spare which a read has not found.
    pub(super) refuted: BTreeMap<PodKey, PodRow>,
    pub(super) other_runs: OtherRuns,
}

impl FinalReads {
    /// Returns what `pod` waits for, unless a read that still counts has confirmed `reliance`.
    pub(super) fn describe_wait(&self, pod: &PodKey, reliance: &Reliance) -> Option<String> {
        if self.current_read(pod, reliance).is_some_and(|read| read.is_confirmed) {
            return None;
        }
        let error = self.failure.as_ref().map(|(_, error)| error);
        Some(format!("checking that {}{}", reliance.describe(), prefixed(": ", error)))
    }

    fn current_read(&self, pod: &PodKey, reliance: &Reliance) -> Option<&Read> {
        self.reads.get(pod).filter(|read| read.reliance == *reliance && read.sent.age() < read.validity)
    }

    /// Discards the reads of the pods that wait for anything but a read, and returns the read for the others. Its
    /// result belongs in [`Self::store`]. `watched` returns a pod as the rules see it.
    pub(super) fn request<'p>(
        &mut self,
        ctx: &StepContext,
        drains: &[NodeDrain],
        watched: impl Fn(&PodKey) -> Option<&'p PodRow>,
    ) -> Option<BoxFuture<'static, Result<Response, Error>>> {
        let next: BTreeMap<&PodKey, &PodDrain> = drains.iter().flat_map(NodeDrain::next_to_leave).collect();
        self.reads.retain(|pod, _| next.contains_key(pod));
        self.refuted.retain(|pod, row| watched(pod) == Some(row));
        if let Some(request) = &mut self.in_flight {
            request.pods.retain(|pod, _| next.contains_key(pod));
            return None;
        }
        if self.failure.as_ref().is_some_and(|(at, _)| at.age() < RETRY_DELAY) {
            return None;
        }

        let mut objects = BTreeSet::new();
        let mut pods = BTreeMap::new();
        for (key, entry) in next {
            let Some(reliance) = &entry.reliance else { continue };
            let has_room = objects.len() < MAX_OBJECTS || objects.contains(reliance);
            if has_room && self.current_read(key, reliance).is_none() {
                objects.insert(reliance.clone());
                pods.insert(key.clone(), (entry.row.clone(), reliance.clone()));
            }
        }
        let mut holds =
            drains.iter().flat_map(NodeDrain::targets).filter_map(|(_, entry)| entry.hold.as_ref());
        let polls_runs =
            holds.any(PodHold::awaits_other_runs) && self.other_runs.read_at.elapsed() >= RETRY_DELAY;
        if pods.is_empty() && !polls_runs {
            return None;
        }

        let spares = objects.iter().filter_map(|object| match object {
            Reliance::Spare(pod) => watched(pod).cloned(),
            Reliance::Budget(_) | Reliance::Unready(_) => None,
        });
        self.in_flight = Some(Request { sent: Since::now(), pods, spares: spares.collect() });

        let shared = ctx.shared.clone();
        let request = async move {
            let reads = objects.iter().map(|object| read(&shared.backends.cluster, object).boxed());
            let (evidence, nodes) =
                futures::try_join!(try_join_all(reads), other_runs::read(&shared).boxed())?;
            Ok(Response { evidence: objects.into_iter().zip(evidence).collect(), nodes })
        };
        Some(request.boxed())
    }

    pub(super) fn store(&mut self, cluster: &Cluster, result: Result<Response, Error>) {
        let Some(Request { sent, pods, spares }) = self.in_flight.take() else { return };
        self.failure = result.as_ref().err().map(|error| (Since::now(), error.to_string()));
        let Ok(Response { evidence, nodes }) = result else { return };
        let took = sent.age();
        let validity = self.latency.observe(took);

        let mut is_watch_behind = false;
        for (key, (pod, reliance)) in pods {
            let is_true = evidence.get(&reliance).is_some_and(|it| reliance.is_confirmed_by(it, &pod, now()));
            let is_confirmed = is_true && nodes.may_drain(&pod);
            is_watch_behind |= !is_confirmed;
            let validity = if is_confirmed { validity } else { took + RETRY_DELAY };
            self.reads.insert(key, Read { reliance, sent, validity, is_confirmed });
        }
        self.other_runs.update(&nodes);

        for spare in spares {
            let reliance = Reliance::Spare(spare.key.clone());
            if evidence.get(&reliance).is_some_and(|it| !reliance.is_confirmed_by(it, &spare, now())) {
                self.refuted.insert(spare.key.clone(), spare);
            }
        }

        // A reopened watch delivers what it has missed.
        if is_watch_behind && self.restarted.is_none_or(|at| at.age() >= RESTART_INTERVAL) {
            self.restarted = Some(Since::now());
            cluster.reopen_watches();
        }
    }
}

/// Reads the object of `reliance`. A role may allow only lists.
async fn read(cluster: &Cluster, reliance: &Reliance) -> Result<Evidence, Error> {
    match reliance {
        Reliance::Spare(key) | Reliance::Unready(key) => {
            let pod = match cluster.fetch_pod_by_uid(key).await {
                Err(error) if error.kind == FailureKind::Forbidden => cluster
                    .list_pods_in_namespace(&key.namespace)
                    .await?
                    .into_iter()
                    .find(|pod| pod.key == *key),
                found => found?.map(|(pod, _)| pod),
            };
            Ok(pod.map_or(Evidence::Gone, |pod| Evidence::Pod(Box::new(pod))))
        }
        Reliance::Budget(key) => {
            let budgets = cluster.list_budgets_in_namespace(&key.namespace).await?;
            let budget = budgets.into_iter().find(|budget| budget.key == *key);
            Ok(budget.map_or(Evidence::Gone, |budget| Evidence::Budget(Box::new(budget))))
        }
    }
}
