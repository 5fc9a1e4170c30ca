//! Evaluates the checks of `pitstop check` in the background, so that keys do not wait for them.

use crate::console::{Model, Msg};
use crate::domain::health::finding::Finding;
use crate::domain::{ClusterState, GateId, Generation, TableKind, Verdict};
use crate::engine::gate::{PolledChecks, current_findings};
use crate::engine::{Backends, check_version_skew};
use parking_lot::Mutex;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use tokio::time::Instant;
use tokio_util::task::AbortOnDropHandle;

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// How often the objects of the whole cluster are listed. A large cluster waits that long per 500 nodes.
const THOROUGH_INTERVAL: Duration = Duration::from_mins(1);
const SMALL_CLUSTER: usize = 500;

#[derive(Default)]
struct Exchange {
    results: Arc<PolledChecks>,
    /// The poll waits for the watched state here. Holding one during its requests would double the memory.
    waiting: Option<oneshot::Sender<ClusterState>>,
}

pub(super) struct Checks {
    exchange: Arc<Mutex<Exchange>>,
    evaluation: Option<AbortOnDropHandle<()>>,
    _poll: AbortOnDropHandle<()>,
}

impl Checks {
    pub(super) fn start(backends: &Backends) -> Self {
        let exchange = Arc::default();
        let poll = tokio::spawn(poll(backends.clone(), Arc::clone(&exchange)));
        Self { exchange, evaluation: None, _poll: AbortOnDropHandle::new(poll) }
    }

    /// Evaluates the checks on the model's state, and sends the results that have changed.
    pub(super) fn evaluate(
        &mut self,
        backends: &Backends,
        model: &Model,
        alerts: Vec<Finding>,
        generation: Generation,
        tx: mpsc::Sender<Msg>,
    ) {
        let known = &model.known;
        let has_pods =
            known.cluster.is_available(TableKind::Pods) || known.cluster.failure(TableKind::Pods).is_some();
        if known.cluster.is_available(TableKind::Nodes)
            && has_pods
            && let Some(poll) = self.exchange.lock().waiting.take()
        {
            drop(poll.send(known.cluster.clone()));
        }
        if self.evaluation.as_ref().is_some_and(|task| !task.is_finished()) {
            return;
        }

        let cluster = known.cluster.clone();
        let previous_findings = known.findings.clone();
        let previous_unchecked = known.unchecked.clone();
        let settings = backends.settings.clone();
        let exchange = self.exchange.clone();
        let now = model.now;
        self.evaluation = Some(AbortOnDropHandle::new(tokio::spawn(async move {
            let polled = exchange.lock().results.clone();
            let (mut findings, unchecked) = {
                let _target = crate::domain::CommandTarget::current().for_console().enter();
                current_findings(&cluster, &polled, &settings, now)
            };
            findings.extend(alerts);
            if findings != previous_findings {
                let _ = tx.send(Msg::Findings(generation, findings)).await;
            }
            if unchecked != previous_unchecked {
                let _ = tx.send(Msg::Unchecked(generation, unchecked)).await;
            }
        })));
    }
}

async fn watched_state(exchange: &Mutex<Exchange>) -> ClusterState {
    let (sender, receiver) = oneshot::channel();
    exchange.lock().waiting = Some(sender);
    receiver.await.unwrap_or_default()
}

async fn poll(backends: Backends, exchange: Arc<Mutex<Exchange>>) {
    let mut results = PolledChecks::default();
    let mut last_thorough: Option<Instant> = None;
    loop {
        // This also keeps the requests from competing with the first lists.
        let nodes = watched_state(&exchange).await.nodes.len();
        let interval = if results.needs_follow_up() { POLL_INTERVAL * 2 } else { THOROUGH_INTERVAL };
        let interval = interval * u32::try_from(nodes / SMALL_CLUSTER + 1).unwrap_or(1);
        let is_thorough = last_thorough.is_none_or(|last| last.elapsed() >= interval);

        if is_thorough {
            last_thorough = Some(Instant::now());
            if nodes <= SMALL_CLUSTER {
                results.store(Box::pin(check_version_skew(&backends)).await);
            } else {
                let reason = "it lists all nodes again, so it runs only in :check";
                results.store([GateId::VersionSkew.gate(
                    Verdict::Unknown,
                    reason,
                    crate::backend::clock::now(),
                )]);
            }
        }
        Box::pin(results.refresh(&backends, is_thorough, watched_state(&exchange))).await;
        exchange.lock().results = Arc::new(results.clone());
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
