//! Runs the background tasks of one cluster connection: watches, etcd polling and host probes.

use super::probe;
use crate::backend::etcd::observe_etcd;
use crate::backend::kube::{Cluster, observe};
use crate::console::msg::{Msg, UnfinishedRun};
use crate::domain::access;
use crate::domain::etcd::EtcdNews;
use crate::domain::feed::{Liveness, Observation, Source};
use crate::domain::ids::{Generation, NodeName, RunId};
use crate::domain::node::NodeRow;
use crate::domain::open_change::OpenState;
use crate::domain::table::Table;
use crate::engine::known::recall;
use crate::engine::leftovers::verify;
use crate::engine::{Backends, journal, locate};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

const ETCD_EVERY: Duration = Duration::from_secs(2);
const ACCESS_EVERY: Duration = Duration::from_mins(5);
const ACCESS_RETRY: Duration = Duration::from_secs(5);
const ACTORS_EVERY: Duration = Duration::from_secs(10);
/// The delay before retrying leftover changes that could not be verified.
const STANDING_RETRY: Duration = Duration::from_secs(5);
const PROBES: usize = 1024;

/// A connection to a cluster. Dropping it cancels its background tasks.
pub(super) struct Link {
    pub(super) backends: Backends,
    probes: Option<mpsc::Sender<NodeRow>>,
    generation: Generation,
    cancel: CancellationToken,
    /// Whether a task is currently locating the etcd members.
    is_locating: Arc<AtomicBool>,
    _ends: DropGuard,
}

impl Link {
    /// Starts the background tasks, which tag their messages with `generation` and send them to `tx`.
    pub(super) fn open(backends: Backends, generation: Generation, to: &mpsc::Sender<Msg>) -> Self {
        let cancel = CancellationToken::new();
        let seen = observe(&backends.cluster, generation, cancel.child_token());
        tokio::spawn(tell_seen(seen, generation, to.clone()));
        match &backends.etcd {
            Some(etcd) => {
                // Covers the case where the API server is unreachable from the start.
                recall(&backends);
                let news = observe_etcd(etcd.clone(), ETCD_EVERY, cancel.child_token());
                tokio::spawn(tell_etcd(news, generation, to.clone()));
            }
            None => absent(to, generation, Source::Etcd, "not to be reached, by the configuration"),
        }
        let until = cancel.child_token();
        let asking = tell_access(backends.cluster.clone(), generation, to.clone());
        tokio::spawn(async move { until.run_until_cancelled(asking).await });
        let until = cancel.child_token();
        let looking = tell_actors(backends.cluster.clone(), generation, to.clone());
        tokio::spawn(async move { until.run_until_cancelled(looking).await });
        let probes = if let Some(hosts) = &backends.hosts {
            let (ask, asked) = mpsc::channel(PROBES);
            probe::spawn(hosts.clone(), generation, asked, to.clone(), cancel.child_token());
            let telling = super::hosts::tell_questions(hosts.questions(), generation, to.clone());
            let until = cancel.child_token();
            tokio::spawn(async move {
                let _ = until.run_until_cancelled(telling).await;
            });
            Some(ask)
        } else {
            absent(to, generation, Source::Ssh, "not to be used, by the configuration");
            None
        };
        Self {
            backends,
            probes,
            generation,
            is_locating: Arc::default(),
            cancel: cancel.clone(),
            _ends: cancel.drop_guard(),
        }
    }

    /// Queries the power state of `node` in the background.
    pub(super) fn ask_power(&self, node: NodeName, to: &mpsc::Sender<Msg>) {
        let bmc = self.backends.settings.service.bmc.get(&node).cloned();
        super::hosts::ask_power(bmc, self.generation, node, to.clone());
    }

    /// Checks in the background which of the nodes need a reboot. Does nothing without SSH.
    pub(super) fn ask_need(&self, rows: Vec<NodeRow>, to: &mpsc::Sender<Msg>) {
        if let Some(hosts) = &self.backends.hosts {
            super::hosts::ask_need(
                hosts.clone(),
                self.generation,
                rows,
                to.clone(),
                self.cancel.child_token(),
            );
        }
    }

    /// Verifies in the background the leftover changes of the unfinished runs in this context.
    pub(super) fn look_at_unfinished(&self, unfinished: &[UnfinishedRun], to: &mpsc::Sender<Msg>) {
        let here =
            unfinished.iter().filter(|earlier_run| earlier_run.context == self.backends.settings.context);
        let runs: Vec<RunId> = here.map(|earlier_run| earlier_run.run.clone()).collect();
        let (backends, to, until) = (self.backends.clone(), to.clone(), self.cancel.child_token());
        tokio::spawn(async move { until.run_until_cancelled(tell_standing(backends, runs, to)).await });
    }

    /// Passes the current nodes to the etcd client, and locates the members first if necessary.
    pub(super) fn nodes_changed(&self, rows: &Table<NodeRow>) {
        let Some(etcd) = &self.backends.etcd else { return };
        let hosts = |row: &&NodeRow| row.hosts_control_plane_or_etcd() || etcd.may_host(&row.name);
        if etcd.wants_place() && !self.is_locating.swap(true, Ordering::AcqRel) {
            let (backends, rows, flag) = (self.backends.clone(), rows.clone(), Arc::clone(&self.is_locating));
            tokio::spawn(async move {
                let rows: Vec<NodeRow> = rows.values().cloned().collect();
                locate(&backends, &rows).await;
                flag.store(false, Ordering::Release);
            });
        } else {
            // Only nodes that may host etcd matter, so worker churn does not affect the client.
            etcd.set_nodes(&rows.values().filter(hosts).cloned().collect::<Vec<_>>());
        }
    }

    /// Queues a probe for the host's boot time. If the queue is full, the probe is dropped and the boot time stays
    /// unknown.
    pub(super) fn probe(&self, row: NodeRow) {
        if let Some(probes) = &self.probes {
            let _ = probes.try_send(row);
        }
    }
}

fn absent(to: &mpsc::Sender<Msg>, generation: Generation, source: Source, why: &str) {
    let to = to.clone();
    let msg = Msg::Source(generation, source, Liveness::Absent(why.to_owned()));
    tokio::spawn(async move {
        let _ = to.send(msg).await;
    });
}

/// Forwards watch observations to the event loop.
///
/// Table changes must not be lost, so they wait for channel capacity. Events are dropped and counted when the channel
/// is nearly full.
async fn tell_seen(mut seen: mpsc::Receiver<Observation>, generation: Generation, to: mpsc::Sender<Msg>) {
    let mut dropped = 0;
    while let Some(observation) = seen.recv().await {
        if matches!(observation, Observation::Event(_)) && to.capacity() < to.max_capacity() / 4 {
            dropped += 1;
            continue;
        }
        if dropped > 0 && to.send(Msg::LogDropped(std::mem::take(&mut dropped))).await.is_err() {
            return;
        }
        if to.send(Msg::Seen(generation, observation)).await.is_err() {
            return;
        }
    }
}

/// Polls the user's RBAC permissions, which can change while the console is open.
async fn tell_access(cluster: Cluster, generation: Generation, to: mpsc::Sender<Msg>) {
    loop {
        let answers = cluster.answers(access::all()).await;
        let wait = if answers.is_ok() { ACCESS_EVERY } else { ACCESS_RETRY };
        if let Ok(answers) = answers
            && to.send(Msg::Access(generation, answers)).await.is_err()
        {
            return;
        }
        tokio::time::sleep(wait).await;
    }
}

async fn tell_actors(cluster: Cluster, generation: Generation, to: mpsc::Sender<Msg>) {
    loop {
        let (actors, error) = cluster.rollers().await;
        let msg = Msg::Actors(generation, actors, error.map(|error| error.report()));
        if to.send(msg).await.is_err() {
            return;
        }
        tokio::time::sleep(ACTORS_EVERY).await;
    }
}

/// Verifies the leftover changes of `runs`, retrying those whose state is unknown.
async fn tell_standing(backends: Backends, mut runs: Vec<RunId>, to: mpsc::Sender<Msg>) {
    while !runs.is_empty() {
        let mut open = Vec::new();
        for run in runs {
            let Ok(record) = journal::find(&backends.settings.state_dir, Some(run.as_str())) else {
                continue;
            };
            let left = verify(&backends, &record).await;
            let is_open = left.iter().any(|one| matches!(one.now, Some(OpenState::Unknown(_))));
            if to.send(Msg::Stands(run.clone(), left)).await.is_err() {
                return;
            }
            if is_open {
                open.push(run);
            }
        }
        runs = open;
        tokio::time::sleep(STANDING_RETRY).await;
    }
}

async fn tell_etcd(mut news: mpsc::Receiver<EtcdNews>, generation: Generation, to: mpsc::Sender<Msg>) {
    while let Some(news) = news.recv().await {
        let msg = match news {
            EtcdNews::Hosts(hosts) => Msg::Seen(generation, Observation::EtcdHosts(hosts)),
            EtcdNews::View(view) => Msg::Etcd(generation, view),
            EtcdNews::Liveness(liveness) => Msg::Source(generation, Source::Etcd, liveness),
        };
        if to.send(msg).await.is_err() {
            return;
        }
    }
}
