//! Probes hosts over SSH for their boot time.
//!
//! A host is probed when it is displayed and again after each boot. One host is also probed periodically to
//! verify that SSH still works.
//!
//! At most eight probes run at once. If the first few all fail, SSH is assumed not to be set up and the other
//! hosts are skipped, which avoids a flood of failed logins.

use crate::backend::clock::now;
use crate::backend::{Cluster, Error, Hosts};
use crate::console::Msg;
use crate::domain::LoginFailure;
use crate::domain::{Generation, HostFacts, Liveness, NodeName, NodeRow, Source, Stamp};
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;
use tokio::sync::mpsc;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at};
use tokio_util::sync::CancellationToken;

const MAX_CONCURRENT_PROBES: usize = 8;
const MAX_INITIAL_FAILURES: usize = 3;
/// The interval between SSH health checks, and between retries of a failed host.
const PROBE_INTERVAL: Duration = Duration::from_secs(10);
const MAX_ATTEMPTS: u8 = 6;

/// The probed node, the number of attempts so far and the outcome.
type ProbeResult = (NodeRow, u8, Result<HostFacts, Error>);

/// Schedules and retries host probes.
pub(super) struct Prober {
    cluster: Cluster,
    hosts: Hosts,
    generation: Generation,
    tx: mpsc::Sender<Msg>,
    /// Nodes waiting to be probed, with the number of attempts so far.
    queue: VecDeque<(NodeRow, u8)>,
    retries: Vec<(NodeRow, u8)>,
    nodes: BTreeMap<NodeName, NodeRow>,
    last_success: Option<Stamp>,
    failures: usize,
    round_robin_index: usize,
    in_flight: JoinSet<ProbeResult>,
    cancel: CancellationToken,
}

/// Spawns a task that probes the nodes received on `requests` until it is canceled.
pub(super) fn spawn(
    cluster: Cluster,
    hosts: Hosts,
    generation: Generation,
    requests: mpsc::Receiver<NodeRow>,
    tx: mpsc::Sender<Msg>,
    cancel: CancellationToken,
) {
    let prober = Prober {
        cluster,
        hosts,
        generation,
        tx,
        queue: VecDeque::new(),
        retries: Vec::new(),
        nodes: BTreeMap::new(),
        last_success: None,
        failures: 0,
        round_robin_index: 0,
        in_flight: JoinSet::new(),
        cancel: cancel.clone(),
    };

    tokio::spawn(async move {
        let _ = cancel.run_until_cancelled(prober.run(requests)).await;
    });
}

impl Prober {
    async fn run(mut self, mut requests: mpsc::Receiver<NodeRow>) {
        let mut ticker = interval_at(Instant::now() + PROBE_INTERVAL, PROBE_INTERVAL);
        loop {
            while self.in_flight.len() < MAX_CONCURRENT_PROBES && self.can_probe() {
                let Some((row, attempts)) = self.queue.pop_front() else { break };
                let hosts = self.hosts.clone();
                self.in_flight.spawn(async move {
                    let facts = Box::pin(hosts.fetch_facts(&row)).await;
                    (row, attempts + 1, facts)
                });
            }

            tokio::select! {
                row = requests.recv() => match row {
                    Some(row) => self.enqueue(row),
                    None => return,
                },
                Some(result) = self.in_flight.join_next() => {
                    if let Ok(result) = result && !self.handle_result(result).await {
                        return;
                    }
                }
                _ = ticker.tick() => self.handle_tick(),
            }
        }
    }

    fn can_probe(&self) -> bool {
        self.last_success.is_some() || self.failures < MAX_INITIAL_FAILURES
    }

    /// Queues a probe. Control-plane nodes go first because they matter most and are few.
    fn enqueue(&mut self, row: NodeRow) {
        if self.nodes.insert(row.name.clone(), row.clone()).is_some() {
            // A repeated request comes from the user or follows a reboot, so SSH is worth trying again.
            self.failures = 0;
        }
        self.queue.retain(|(queued, _)| queued.name != row.name);
        self.retries.retain(|(queued, _)| queued.name != row.name);
        if row.is_control_plane() {
            self.queue.push_front((row, 0));
        } else {
            self.queue.push_back((row, 0));
        }
    }

    /// Requeues failed probes and, if idle, probes one known host to keep the SSH status fresh.
    ///
    /// That probe is also how probing recovers after `MAX_INITIAL_FAILURES`.
    fn handle_tick(&mut self) {
        self.queue.extend(self.retries.drain(..));
        let control_planes: Vec<&NodeRow> =
            self.nodes.values().filter(|row| row.is_control_plane()).collect();
        let candidates =
            if control_planes.is_empty() { self.nodes.values().collect() } else { control_planes };
        if candidates.is_empty() {
            return;
        }

        let row = candidates.get(self.round_robin_index % candidates.len()).map(|row| (*row).clone());
        self.round_robin_index += 1;
        if let Some(row) = row
            && self.in_flight.is_empty()
        {
            let hosts = self.hosts.clone();
            self.in_flight.spawn(async move {
                let facts = Box::pin(hosts.fetch_facts(&row)).await;
                (row, MAX_ATTEMPTS, facts)
            });
        }
    }

    /// Reports the result of a probe. Returns `false` if the event loop has stopped.
    async fn handle_result(&mut self, (row, attempts, result): ProbeResult) -> bool {
        match result {
            Ok(facts) => {
                let at = now();
                self.last_success = Some(at);
                if attempts < MAX_ATTEMPTS && self.hosts.auto_check_reboot() {
                    let hosts = self.hosts.clone();
                    let tx = self.tx.clone();
                    super::hosts::spawn_reboot_need_query(
                        self.cluster.clone(),
                        hosts,
                        self.generation,
                        vec![row.clone()],
                        tx,
                        self.cancel.clone(),
                    );
                } else if !row.is_control_plane() {
                    self.hosts.mark_displayed(&row.name);
                }

                let host = Msg::Host(self.generation, row.name.clone(), facts);
                self.send(host).await && self.send_liveness(Liveness::Live(at)).await
            }
            Err(error) => {
                tracing::debug!(node = %row.name, error = %error.to_failure(), "host is unreachable");
                self.failures += 1;

                let unreachable = Msg::HostUnreachable(self.generation, row.name.clone(), error.to_failure());
                if !self.send(unreachable).await {
                    return false;
                }

                // A host that says that it is booting will accept the login, however long that takes.
                if error.no_login == Some(LoginFailure::Booting) {
                    self.retries.push((row, 0));
                } else if attempts < MAX_ATTEMPTS {
                    self.retries.push((row, attempts));
                }

                // One unreachable host does not mean that SSH is down.
                match self.last_success {
                    Some(last) => self.send_liveness(Liveness::Live(last)).await,
                    None => {
                        self.send_liveness(Liveness::Failing { last: None, report: error.to_failure() }).await
                    }
                }
            }
        }
    }

    async fn send_liveness(&self, liveness: Liveness) -> bool {
        self.send(Msg::Source(self.generation, Source::Ssh, liveness)).await
    }

    async fn send(&self, msg: Msg) -> bool {
        self.tx.send(msg).await.is_ok()
    }
}
