//! Merges everything that the console shows about a cluster into one bounded stream of observations.
//!
//! A single task reads all watches and forwards their changes, batching those of pods. A slow receiver applies
//! backpressure to the watches. When the API recovers from an outage, all watches reconnect immediately.

use super::events::EventReader;
use super::rows::{
    Beat, BeatWire, BudgetWire, EventWire, JobWire, Lock, LockWire, NodeWire, SharedPodWire, SlotWire,
    VolumeWire,
};
use super::watch::{self, ListScope};
use super::{Cluster, lease, probe};
use crate::backend::clock;
use crate::backend::error::Error;
use crate::domain::feed::{Delta, KeptTable, Liveness, Observation};
use crate::domain::ids::{Generation, NodeName};
use crate::domain::log::{Level, LogLine, Origin};
use crate::domain::node::NodeRow;
use crate::domain::pod::PodRow;
use crate::domain::shared::Shared;
use crate::domain::time::Stamp;
use futures::StreamExt as _;
use std::collections::BTreeMap;
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

const QUEUE: usize = 64;
const BATCH: usize = 512;
const PART: usize = 1_000;
const BEATS: Duration = Duration::from_secs(10);
const ENDPOINTS: Duration = Duration::from_mins(1);

/// Spawns a task that watches nodes, pods, PDBs, heartbeats, the maintenance lease and Events, and sends their changes.
///
/// The task ends when `cancel` is cancelled or the receiver is dropped. `generation` is only used for tracing, so the
/// caller must tag the observations itself.
pub fn observe(
    cluster: &Cluster,
    generation: Generation,
    cancel: CancellationToken,
) -> mpsc::Receiver<Observation> {
    let (to, from) = mpsc::channel(QUEUE);
    let cluster = cluster.clone();
    tokio::spawn(async move {
        tracing::debug!(generation = generation.0, context = cluster.context(), "observing begins");
        let out = ObservationSender { to: to.clone() };
        tokio::select! {
            () = cancel.cancelled() => {}
            () = to.closed() => {}
            () = run(&cluster, out) => {}
        }
        tracing::debug!(generation = generation.0, "observing ends");
    });
    from
}

fn fields(of: &str) -> ListScope {
    let all = "/api/v1/events".to_owned();
    ListScope::long("list events", "watch events", all).fields(format!("involvedObject.kind={of}"))
}

/// Runs the observer until the future is dropped.
async fn run(cluster: &Cluster, out: ObservationSender) {
    let inner = &cluster.inner;
    let mut nodes = watch::feed::<NodeWire>(inner, super::scope_of_nodes(), None);
    let mut pods = watch::feed::<SharedPodWire>(inner, super::scope_of_pods(), None).ready_chunks(BATCH);
    let mut budgets = watch::feed::<BudgetWire>(inner, super::scope_of_budgets(), None);
    let mut volumes = watch::feed::<VolumeWire>(inner, super::scope_of_volumes(), None);
    let mut slots = watch::feed::<SlotWire>(inner, super::scope_of_slots(), None);
    let mut jobs = watch::feed::<JobWire>(inner, super::scope_of_jobs(), None);
    let mut beats = watch::feed::<BeatWire>(inner, super::scope_of_beats(), None);
    let lock = ListScope::long(
        "read the maintenance lease",
        "watch the maintenance lease",
        lease::leases(cluster.maintenance_namespace()),
    );
    let mut lock =
        watch::feed::<LockWire>(inner, lock.fields(format!("metadata.name={}", lease::NAME)), None);
    let mut of_nodes = watch::feed::<EventWire>(inner, fields("Node"), None);
    let mut of_pods = watch::feed::<EventWire>(inner, fields("Pod"), None);
    let mut answers = probe::start(inner);
    let mut beat = tokio::time::interval(BEATS);
    beat.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut endpoints = tokio::time::interval(ENDPOINTS);
    endpoints.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut state = ObserverState::new(out);
    state.out.send(Observation::Liveness(Liveness::Connecting)).await;
    loop {
        tokio::select! {
            Some(answer) = answers.recv() => state.answered(cluster, answer).await,
            Some(word) = nodes.next() => state.nodes(word).await,
            Some(words) = pods.next() => state.pods(words).await,
            Some(word) = budgets.next() => if let Some(delta) = state.sort("budgets", KeptTable::Budgets, word).await {
                state.out.send(Observation::Budgets(delta)).await;
            },
            Some(word) = volumes.next() => if let Some(delta) = state.sort("persistent volumes", KeptTable::Volumes, word).await {
                state.out.send(Observation::Volumes(delta)).await;
            },
            Some(word) = slots.next() => if let Some(delta) = state.sort("CSI nodes", KeptTable::Slots, word).await {
                state.out.send(Observation::Slots(delta)).await;
            },
            Some(word) = jobs.next() => if let Some(delta) = state.sort("jobs", KeptTable::Jobs, word).await {
                state.out.send(Observation::Jobs(delta)).await;
            },
            Some(word) = beats.next() => state.beats(word).await,
            Some(word) = lock.next() => state.lock(word).await,
            Some(word) = of_nodes.next() => if let Some(delta) = state.sort("events of nodes", KeptTable::Events, word).await {
                state.events(true, delta).await;
            },
            Some(word) = of_pods.next() => if let Some(delta) = state.sort("events of pods", KeptTable::Events, word).await {
                state.events(false, delta).await;
            },
            _ = beat.tick() => {
                state.flush().await;
                state.tell_silence(cluster).await;
            }
            _ = endpoints.tick() => state.learn_servers(cluster).await,
        }
    }
}

struct ObservationSender {
    to: mpsc::Sender<Observation>,
}

impl ObservationSender {
    async fn send(&self, observation: Observation) {
        // If the receiver was dropped, `closed` ends the task.
        let _ = self.to.send(observation).await;
    }
}

/// The observer's state between observations.
struct ObserverState {
    out: ObservationSender,
    /// The latest heartbeat of each node.
    beats: BTreeMap<NodeName, Stamp>,
    /// The heartbeats that have not been sent yet.
    fresh: BTreeMap<NodeName, Stamp>,
    /// Each node's boot ID, and when it was seen to change.
    boots: BTreeMap<NodeName, (String, Option<Stamp>)>,
    of_nodes: EventReader,
    of_pods: EventReader,
    /// The current error message of each failing watch, and whether it was logged.
    complaints: BTreeMap<&'static str, (String, bool)>,
    last: Option<Stamp>,
    has_failed: bool,
    version: Option<String>,
    silence: Option<String>,
}

impl ObserverState {
    fn new(out: ObservationSender) -> Self {
        Self {
            out,
            beats: BTreeMap::new(),
            fresh: BTreeMap::new(),
            boots: BTreeMap::new(),
            of_nodes: EventReader::default(),
            of_pods: EventReader::default(),
            complaints: BTreeMap::new(),
            last: None,
            has_failed: false,
            version: None,
            silence: None,
        }
    }

    async fn answered(&mut self, cluster: &Cluster, answer: Result<(), Error>) {
        let now = clock::now();
        let liveness = match answer {
            Ok(()) => {
                self.last = Some(now);
                if std::mem::take(&mut self.has_failed) {
                    cluster.inner.routes.call();
                    self.version = None;
                }
                Liveness::Live(now)
            }
            Err(error) => {
                self.has_failed = true;
                Liveness::Failing { last: self.last, report: error.report() }
            }
        };
        self.out.send(Observation::Liveness(liveness)).await;
        if !self.has_failed && self.version.is_none() {
            self.learn_version(cluster).await;
        }
    }

    async fn learn_servers(&mut self, cluster: &Cluster) {
        // Without permission to list endpoints, there is simply no failover.
        if let Ok(addresses) = cluster.learn_endpoints().await {
            self.out.send(Observation::ApiServers(addresses)).await;
        }
        // An upgrade changes the version without an outage, because other API servers keep responding.
        if !self.has_failed {
            self.learn_version(cluster).await;
        }
    }

    async fn learn_version(&mut self, cluster: &Cluster) {
        let Ok(version) = cluster.version().await else { return };
        if self.version.as_ref() != Some(&version) {
            self.version = Some(version.clone());
            self.out.send(Observation::Version(version)).await;
        }
    }

    /// Returns the change in `item`, or reports its error and returns `None`.
    ///
    /// Each distinct error is reported once, as is the recovery. Transient errors are not logged, so that an API outage
    /// appears once rather than once per watch.
    async fn sort<R>(
        &mut self,
        source: &'static str,
        kept: KeptTable,
        word: Result<Delta<R>, Error>,
    ) -> Option<Delta<R>> {
        match word {
            Ok(delta) => {
                if let Some((_, is_told)) = self.complaints.remove(source) {
                    self.out.send(Observation::Trouble(kept, None)).await;
                    if is_told {
                        self.tell(Level::Info, format!("{source} can be read again")).await;
                    }
                }
                Some(delta)
            }
            Err(error) => {
                let words = error.to_string();
                let report = error.report();
                let is_told = !report.kind.is_passing();
                if self.complaints.get(source).is_none_or(|(known, _)| *known != words) {
                    self.complaints.insert(source, (words.clone(), is_told));
                    self.out.send(Observation::Trouble(kept, Some(report))).await;
                    if is_told {
                        self.tell(Level::Warn, words).await;
                    }
                }
                None
            }
        }
    }

    async fn tell(&self, level: Level, text: String) {
        let line = LogLine { at: clock::now(), level, origin: Origin::System, op: None, node: None, text };
        self.out.send(Observation::Event(line)).await;
    }

    async fn nodes(&mut self, word: Result<Delta<NodeRow>, Error>) {
        let Some(delta) = self.sort("nodes", KeptTable::Nodes, word).await else { return };
        let delta = match delta {
            Delta::Reset(rows) => {
                let known: Vec<NodeName> = rows.iter().map(|row| row.name.clone()).collect();
                self.beats.retain(|name, _| known.contains(name));
                self.boots.retain(|name, _| known.contains(name));
                Delta::Reset(rows.into_iter().map(|row| self.complete(row)).collect())
            }
            Delta::Upsert(row) => Delta::Upsert(self.complete(row)),
            Delta::Remove(row) => {
                self.beats.remove(&row.name);
                self.boots.remove(&row.name);
                Delta::Remove(row)
            }
        };
        self.out.send(Observation::Nodes(delta)).await;
    }

    /// Adds the Lease heartbeat and observed boot time, which the Node object lacks.
    fn complete(&mut self, mut row: NodeRow) -> NodeRow {
        row.heartbeat = row.heartbeat.max(self.beats.get(&row.name).copied());
        let boot = self.boots.entry(row.name.clone()).or_insert_with(|| (row.boot_id.clone(), None));
        if boot.0 != row.boot_id && !row.boot_id.is_empty() {
            // The first boot ID of a new node is not an observed reboot.
            let seen = (!boot.0.is_empty()).then(clock::now);
            *boot = (row.boot_id.clone(), seen);
        }
        row.booted = row.booted.or(boot.1);
        row
    }

    async fn pods(&mut self, words: Vec<Result<Delta<Shared<PodRow>>, Error>>) {
        let mut batch = Vec::with_capacity(words.len());
        for word in words {
            if let Some(delta) = self.sort("pods", KeptTable::Pods, word).await {
                let Delta::Reset(mut rows) = delta else {
                    batch.push(delta);
                    continue;
                };
                batch.clear();
                // Send a long list in chunks, so that the receiver can keep drawing.
                while rows.len() > PART {
                    let rest = rows.split_off(PART);
                    self.out.send(Observation::PodsArriving(std::mem::replace(&mut rows, rest))).await;
                }
                batch.push(Delta::Reset(rows));
            }
        }
        if !batch.is_empty() {
            self.out.send(Observation::Pods(batch)).await;
        }
    }

    async fn beats(&mut self, word: Result<Delta<Beat>, Error>) {
        let Some(delta) = self.sort("node leases", KeptTable::Heartbeats, word).await else { return };
        let is_reset = matches!(delta, Delta::Reset(_));
        let beats = match delta {
            Delta::Reset(beats) => beats,
            Delta::Upsert(beat) => vec![beat],
            Delta::Remove(_) => Vec::new(),
        };
        for Beat { node, at } in beats {
            self.beats.insert(node.clone(), at);
            self.fresh.insert(node, at);
        }
        if is_reset {
            self.flush().await;
        }
    }

    async fn tell_silence(&mut self, cluster: &Cluster) {
        let silence = cluster.silence();
        if let Some(words) = silence.clone().filter(|_| silence != self.silence) {
            self.tell(Level::Warn, words).await;
        }
        self.silence = silence;
    }

    async fn flush(&mut self) {
        if !self.fresh.is_empty() {
            let beats = std::mem::take(&mut self.fresh).into_iter().collect();
            self.out.send(Observation::Heartbeats(beats)).await;
        }
    }

    async fn lock(&mut self, word: Result<Delta<Lock>, Error>) {
        let Some(delta) = self.sort("the maintenance lease", KeptTable::Lock, word).await else { return };
        let lock = match delta {
            Delta::Reset(rows) => rows.into_iter().next().and_then(|lock| lock.0),
            Delta::Upsert(lock) => lock.0,
            Delta::Remove(_) => None,
        };
        let observed = Some(crate::backend::clock::now());
        let lock = lock.map(|row| crate::domain::lock::LeaseRow { observed, ..row });
        self.out.send(Observation::Lock(lock)).await;
    }

    async fn events(&mut self, of_nodes: bool, delta: Delta<super::rows::EventRow>) {
        let teller = if of_nodes { &mut self.of_nodes } else { &mut self.of_pods };
        for line in teller.lines(delta, clock::now()) {
            self.out.send(Observation::Event(line)).await;
        }
    }
}

#[cfg(test)]
#[path = "observe_tests.rs"]
mod tests;
