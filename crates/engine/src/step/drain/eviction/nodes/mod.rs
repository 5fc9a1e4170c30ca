//! The main loop of a drain. It feeds watch events to the per-node drains and sends the evictions that they
//! select.

mod obstacles;
mod outcome;
mod selected;
mod watch;

use super::block_times::BlockTimes;
use super::feeds::Feeds;
use super::final_reads::Latency;
use super::freshness::{PodFreshness, measure_clock_offset};
use super::ledger::Ledger;
use super::node_drain::{Daemonsets, DrainAction, NodeDrain};
use super::pod_drain::PodDrain;
use super::progress::{DrainSummary, build_progress};
use super::replacement::Replacements;
use super::safeguards::Safeguards;
use super::selection::{Selection, is_retryable};
use super::surge::Surges;
use super::{MAX_IN_FLIGHT, REMEDY_HINT, TICK, manifest};
use crate::context::{StepContext, StepResult};
use crate::setup::since::Since;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pitstop_backend::Error;
use pitstop_backend::kube::Eviction;
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::{format_duration, millis};
use pitstop_domain::run::pod_holds::{Obstacle, Reliance};
use pitstop_domain::{Change, DrainOptions, Failure, GateId, Kind, NodeName, PodKey, Progress, RunChange};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between progress updates.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);
/// How long a cancelled drain waits for outstanding responses. The driver allows only slightly more.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_millis(900);

/// The index of a node, a pod on it, and the response to that pod's eviction.
type EvictionResponse = (usize, PodKey, Result<Eviction, Error>);
type PendingEvictions = FuturesUnordered<BoxFuture<'static, EvictionResponse>>;

#[derive(Debug)]
enum NodeState {
    Queued,
    Active(Instant),
    Drained,
    /// Only these pods remain, and none of them can be evicted.
    Obstructed(Vec<(PodKey, Obstacle)>),
    Failed(Failure),
}

impl NodeState {
    fn has_ended(&self) -> bool {
        !matches!(self, Self::Queued | Self::Active(_))
    }
}

/// A drain of one or more nodes.
pub(super) struct Drain<'a> {
    ctx: &'a StepContext,
    options: DrainOptions,
    selection: Option<Selection>,
    nodes: Vec<NodeName>,
    drains: Vec<NodeDrain>,
    states: Vec<NodeState>,
    /// The UID of each node, once it has been observed cordoned.
    cordoned_uids: Vec<Option<String>>,
    ledger: Ledger,
    replacements: Replacements,
    block_times: BlockTimes,
    daemonsets: Daemonsets,
    /// The latest error of each source that is unavailable.
    source_errors: BTreeMap<&'static str, String>,
    /// Sources that are polled because watching them is forbidden.
    polled_sources: BTreeSet<&'static str>,
    /// No requests are sent until this time, because the API server is shedding load.
    paused_until: Option<Instant>,
    has_started: bool,
    /// How long it takes from the decision for an eviction until its intent is stored.
    journal_latency: Latency,
    /// Describes the wait for a new node.
    node_wait: Option<String>,
    last_progress: Option<(Instant, Progress)>,
    /// Whether a progress update was held back by rate limiting.
    is_progress_stale: bool,
}

impl<'a> Drain<'a> {
    pub(super) fn new(ctx: &'a StepContext, nodes: Vec<NodeName>, options: DrainOptions) -> Self {
        let checkpoint = ctx.checkpoint();
        // Pods that an earlier attempt evicted still count as evicted.
        let mut previously_moved = checkpoint.drain.moved.get(&ctx.index).cloned().unwrap_or_default();
        let mut drain = |node: &NodeName| {
            let mut drain =
                NodeDrain::new(node.clone(), options.clone(), std::mem::take(&mut previously_moved));
            checkpoint.drain.excused.iter().for_each(|pod| drain.skip_pod(pod));
            drain.naming_node = checkpoint.forecast.naming_node.clone();
            drain.may_leave_pods = ctx.shared.plan.kind != Kind::Drain
                || ctx.shared.accepted.contains(&GateId::PodsLeft, ctx.step.kind);
            drain
        };

        Self {
            ctx,
            drains: nodes.iter().map(&mut drain).collect(),
            states: nodes.iter().map(|_| NodeState::Queued).collect(),
            cordoned_uids: vec![None; nodes.len()],
            options,
            selection: None,
            replacements: Replacements::new(nodes.clone())
                .with_successors(checkpoint.surge.successors.clone()),
            block_times: BlockTimes::default(),
            nodes,
            ledger: Ledger::new(ctx.backends().reserved.clone()),
            daemonsets: BTreeMap::new(),
            source_errors: BTreeMap::new(),
            polled_sources: BTreeSet::new(),
            paused_until: None,
            has_started: false,
            journal_latency: Latency::default(),
            node_wait: None,
            last_progress: None,
            is_progress_stale: false,
        }
    }

    /// Limits the pods that may leave their volumes.
    pub(super) fn with_cleared(mut self, cleared: &crate::step::drain::local_data::Cleared) -> Self {
        self.drains.iter_mut().for_each(|drain| drain.cleared = cleared.clone());
        self
    }

    pub(super) fn nodes(&self) -> &[NodeName] {
        &self.nodes
    }

    /// Runs the drain until it finishes, fails or is cancelled. `feeds` are those of its nodes.
    pub(super) async fn run(mut self, feeds: Feeds, surges: Option<Surges<'a>>) -> StepResult {
        let mut in_flight = PendingEvictions::new();
        let result = self.evict(feeds, surges, &mut in_flight).await;
        // However the drain fails, its journal must show which of its last requests have removed a pod.
        if result.is_err() && (self.ctx.cancel.is_cancelled() || !in_flight.is_empty()) {
            self.await_responses(in_flight).await;
        }
        result
    }

    async fn evict(
        &mut self,
        mut feeds: Feeds,
        surges: Option<Surges<'a>>,
        in_flight: &mut PendingEvictions,
    ) -> StepResult {
        let cluster = self.ctx.cluster().clone();
        let mut reservations = self.ctx.backends().reserved.subscribe();
        let mut freshness = PodFreshness::default();
        let mut safeguards = Safeguards::new(self.ctx, surges);

        // One pod needs no order, and its termination is not awaited.
        if self.selection.is_none() {
            self.load_admission_webhooks().await?;
            measure_clock_offset(self.ctx, &mut self.drains).await;
        }

        loop {
            let wake = self.next_wake(Instant::now());
            tokio::select! {
                biased;
                () = self.ctx.cancel.cancelled() => {
                    return Err(failure!(Cancelled, "drain stopped; no more pods will be evicted"));
                }
                Some(response) = in_flight.next(), if !in_flight.is_empty() => {
                    self.handle_response(response)?;
                    while let Some(Some(response)) = in_flight.next().now_or_never() {
                        self.handle_response(response)?;
                    }
                    if in_flight.is_empty() {
                        self.ctx.spawn_journal_sync();
                    }
                }
                Some(events) = feeds.pods.next() => {
                    if events.iter().any(|(_, delta)| delta.is_ok()) {
                        freshness.note_data();
                    }
                    self.apply_pods(events).await?;
                }
                fetched = safeguards.response() => safeguards.apply(fetched)?,
                list = freshness.response() => freshness.apply(&mut self.drains, list),
                Some(events) = feeds.budgets.next() => for event in events {
                    if let Some(delta) = self.handle_event("PDBs", event).await? {
                        self.ledger.apply(delta);
                    }
                },
                Some(events) = feeds.nodes.next() => self.apply_nodes(events).await?,
                Ok(()) = reservations.changed() => {}
                () = tokio::time::sleep_until(wake) => {}
            }

            freshness.update(&cluster, &mut self.drains, self.source_errors.contains_key("pods"));
            self.apply_skips()?;
            self.flush_events().await;

            if !self.is_synced() {
                if !self.source_errors.is_empty() {
                    self.report_progress();
                }
                continue;
            }

            self.validate_once()?;
            self.update_node_states();
            self.send_evictions(in_flight, &mut safeguards).await?;
            self.update_node_states();
            self.flush_events().await;
            self.report_progress();

            if self.selection.is_some() && !in_flight.is_empty() {
                continue;
            }
            if let Some(outcome) = self.selection_outcome() {
                return Ok(outcome);
            }
            if let Some(result) = self.result()
                && (result.is_err() || !safeguards.awaits_place())
            {
                self.save_stop_times()?;
                let homeless = safeguards.homeless().cloned().collect();
                return self.conclude(result?, homeless).await;
            }
        }
    }

    /// Stops sending evictions and waits briefly for the outstanding responses.
    async fn await_responses(&mut self, mut in_flight: PendingEvictions) {
        let deadline = Instant::now() + SHUTDOWN_TIMEOUT;
        while let Ok(Some(response)) = tokio::time::timeout_at(deadline, in_flight.next()).await {
            // The drain is ending, so the resulting action does not matter.
            let _ = self.handle_response(response);
        }
        self.last_progress = None;
        self.report_progress();
        self.block_times.update(self.ctx, &[]);

        let sent = self.drains.iter().flat_map(|drain| drain.in_flight_pods().map(move |key| (drain, key)));
        let sent: Vec<String> =
            sent.map(|(drain, key)| self.eviction_change(drain, key).describe()).collect();
        if !sent.is_empty() {
            self.ctx.warn(format!("eviction requested, no response received: {}", sent.join(", "))).await;
        }
        self.flush_events().await;
    }

    /// Applies the user's requests to skip pods, saving each to the checkpoint before it takes effect.
    fn apply_skips(&mut self) -> Result<(), Failure> {
        let reserved = &self.ctx.backends().reserved;
        for drain in &mut self.drains {
            for pod in drain.pending_skips(reserved) {
                self.ctx.save(|checkpoint| checkpoint.drain.excused.extend([pod.clone()]))?;
                drain.skip_pod(&pod);
                reserved.acknowledge_skip(&pod);
            }
        }
        Ok(())
    }

    fn save_stop_times(&mut self) -> Result<(), Failure> {
        let all: Vec<_> =
            self.drains.iter_mut().flat_map(|drain| std::mem::take(&mut drain.stop_times.by_owner)).collect();
        if all.is_empty() {
            return Ok(());
        }
        self.ctx.save(|checkpoint| {
            for (owner, durations) in all {
                checkpoint.drain.stops.entry(owner).or_default().extend(durations.into_iter().map(millis));
            }
        })
    }

    fn record_moved(&mut self) {
        let moved: Vec<String> =
            self.drains.iter_mut().flat_map(|drain| drain.newly_moved.drain(..)).collect();
        if !moved.is_empty() {
            self.ctx.shared.record_moved(self.ctx.index, moved);
        }
    }

    fn is_synced(&self) -> bool {
        let mut nodes = self.states.iter().zip(&self.cordoned_uids);
        self.ledger.is_synced()
            && self.drains.iter().all(|drain| drain.is_listed)
            && nodes.all(|(state, cordoned)| matches!(state, NodeState::Failed(_)) || cordoned.is_some())
    }

    /// Fails if any node has pods that may not be evicted. Checks only once, before anything is sent.
    fn validate_once(&mut self) -> Result<(), Failure> {
        if !std::mem::replace(&mut self.has_started, true)
            && let Some(failure) = self.drains.iter().find_map(NodeDrain::refusal)
        {
            return Err(failure);
        }
        Ok(())
    }

    fn fail(&mut self, index: usize, failure: Failure) {
        if matches!(self.states[index], NodeState::Queued | NodeState::Active(_)) {
            self.states[index] = NodeState::Failed(failure);
        }
    }

    /// Marks nodes as drained or timed out, then starts queued nodes unless one has failed.
    fn update_node_states(&mut self) {
        let now = Instant::now();
        for index in 0..self.drains.len() {
            self.drains[index].reclassify(&self.daemonsets);
            let NodeState::Active(since) = self.states[index] else { continue };
            if self.drains[index].is_done() {
                self.states[index] = NodeState::Drained;
            } else if let Some(obstacles) = self.drains[index].obstacles() {
                self.states[index] = NodeState::Obstructed(obstacles);
            } else if self.is_timed_out(since, now) {
                let remaining = join(self.drains[index].targets().map(|(key, _)| key), ", ");
                let node = &self.nodes[index];
                let timeout = format_duration(self.options.timeout);
                let failure =
                    failure!(Timeout, "{node} was not drained within {timeout}").with_hint(REMEDY_HINT);
                let failure = failure.with_cause(format!("remaining: {remaining}"));
                self.fail(index, self.ctx.explain_timeout(failure));
            }
        }

        if self.states.iter().any(|state| matches!(state, NodeState::Failed(_))) {
            return;
        }

        let active = self.states.iter().filter(|state| matches!(state, NodeState::Active(_))).count();
        let capacity = self.options.parallel.max(1).saturating_sub(active);
        for state in self.states.iter_mut().filter(|state| matches!(state, NodeState::Queued)).take(capacity)
        {
            *state = NodeState::Active(now);
        }
    }

    /// Returns whether one of several nodes has timed out. A single node relies on the step's timeout
    /// instead.
    fn is_timed_out(&self, since: Instant, now: Instant) -> bool {
        let limit = self.options.timeout;
        self.nodes.len() > 1 && !limit.is_zero() && now.saturating_duration_since(since) >= limit
    }

    fn handle_response(&mut self, (index, key, response): EvictionResponse) -> Result<(), Failure> {
        self.ctx.record_result_unsynced(&self.eviction_change(&self.drains[index], &key), &response);
        if let Err(error) = &response
            && self.selection.is_some()
            && !is_retryable(error)
        {
            return Err(error.to_failure());
        }

        let action = self.drains[index].handle_response(&key, &response, &mut self.ledger, Instant::now());
        self.record_moved();
        match action {
            DrainAction::Continue => {}
            DrainAction::PauseUntil(until) => self.paused_until = self.paused_until.max(Some(until)),
            DrainAction::Stop(failure) => return Err(failure),
        }
        Ok(())
    }

    async fn send_evictions(
        &mut self,
        in_flight: &mut PendingEvictions,
        safeguards: &mut Safeguards<'_>,
    ) -> Result<(), Failure> {
        if let Err(error) = self.ctx.ensure_lock().await {
            if !error.kind.is_transient() {
                return Err(error.into());
            }
            self.source_errors.insert("the lock", error.to_string());
            return Ok(());
        }

        self.source_errors.remove("the lock");
        let now = Instant::now();
        if self.paused_until.is_some_and(|until| until > now) {
            return Ok(());
        }

        self.paused_until = None;
        let mut ready: Vec<(usize, PodKey)> = Vec::new();
        let active: Vec<usize> = (0..self.drains.len())
            .filter(|index| matches!(self.states[*index], NodeState::Active(_)))
            .collect();
        let decided = Since::now();
        safeguards.update_holds(&mut self.drains, &active, &self.ledger, now);
        self.node_wait = safeguards.new_nodes.describe();

        for &index in &active {
            let capacity = MAX_IN_FLIGHT.saturating_sub(in_flight.len() + ready.len());
            let keys = self.drains[index].take_ready(capacity, &mut self.ledger, &self.replacements, now);
            ready.extend(keys.into_iter().map(|key| (index, key)));
        }

        safeguards.read_if_due(&self.drains, &self.ledger, now);
        if ready.is_empty() {
            return Ok(());
        }

        for (index, key) in &ready {
            if self.drains[*index].pods.get(key).is_some_and(PodDrain::is_unmanaged) {
                manifest::save(self.ctx, key).await;
            }
        }

        let changes: Vec<Change> =
            ready.iter().map(|(index, key)| self.eviction_change(&self.drains[*index], key)).collect();
        self.ctx.begin_changes(&changes, crate::context::Direction::Apply).await?;

        // A Job waits here until the cluster has stored its journal, and the decision does not outlast such a wait.
        let took = decided.age();
        let is_outdated = took > self.journal_latency.observe(took);
        for ((index, key), change) in ready.into_iter().zip(&changes) {
            if is_outdated {
                let unsent = failure!(Cancelled, "not sent, because the checks were outdated");
                self.ctx.record_result_unsynced::<()>(change, &Err(unsent.into()));
                self.drains[index].withdraw(&key, &mut self.ledger);
            } else {
                in_flight.push(self.eviction_request(index, key));
            }
        }
        Ok(())
    }

    fn eviction_request(&self, index: usize, key: PodKey) -> BoxFuture<'static, EvictionResponse> {
        // A duplicate would reach the API server long after the final read, and only a PDB is checked again there.
        let cluster = match self.drains[index].pods.get(&key).and_then(|entry| entry.reliance.as_ref()) {
            Some(Reliance::Spare(_) | Reliance::Unready(_)) => self.ctx.cluster().removing_once(),
            Some(Reliance::Budget(_)) | None => self.ctx.cluster().clone(),
        };
        let permit = self.ctx.permit().clone();
        let node = self.nodes[index].clone();
        let grace = (self.options.grace_period >= 0).then_some(self.options.grace_period);

        let disable_eviction = self.options.disable_eviction;
        let deletion = self.selection.clone().filter(Selection::deletes);
        async move {
            let response = if let Some(selection) = deletion {
                selection.delete(&cluster, grace, &permit).await
            } else if disable_eviction {
                cluster.delete_pod(&key, &node, grace, &permit).await
            } else {
                cluster.evict(&key, &node, grace, &permit).await
            };
            (index, key, response)
        }
        .boxed()
    }

    fn next_wake(&self, now: Instant) -> Instant {
        // Pods on a failed node are not retried.
        let active = self.drains.iter().zip(&self.states).filter(|(_, s)| matches!(s, NodeState::Active(_)));
        let held = active.filter_map(|(drain, _)| drain.next_wake());
        let times = held.chain(self.ledger.next_wake()).chain(self.paused_until);
        let next = times.min().unwrap_or(now + TICK);
        // Do not spin on retries that are due but blocked by the lock or by a pause.
        let is_blocked = self.paused_until.is_some() || self.source_errors.contains_key("the lock");
        let earliest = if is_blocked { now + TICK } else { now };
        let held_back = if self.is_progress_stale { self.last_progress.as_ref() } else { None };
        let progress_due = held_back.map(|(reported_at, _)| *reported_at + PROGRESS_INTERVAL);
        let wake = next.max(earliest).min(now + TICK);
        progress_due.map_or(wake, |progress_due| wake.min(progress_due))
    }

    /// Emits the log messages and permanently deleted pods accumulated since the last call.
    async fn flush_events(&mut self) {
        let pods: Vec<PodKey> = self.drains.iter_mut().flat_map(|drain| drain.lost.drain(..)).collect();
        if !pods.is_empty() {
            self.ctx.shared.events.emit(RunChange::Deleted { step: self.ctx.index, pods }).await;
        }
        let messages: Vec<_> = self.drains.iter_mut().flat_map(|drain| drain.log.drain(..)).collect();
        for message in messages {
            self.ctx.shared.events.emit(message.into_change(self.ctx.index)).await;
        }
    }

    fn report_progress(&mut self) {
        let now = Instant::now();
        let is_finished = self.states.iter().all(NodeState::has_ended);
        let is_early = self.last_progress.as_ref().is_some_and(|(at, _)| now - *at < PROGRESS_INTERVAL);
        self.is_progress_stale = !is_finished && is_early;
        if self.is_progress_stale {
            return;
        }

        let source_error = self.source_errors.values().next().map(String::as_str);
        let ended = self.states.iter().filter(|state| state.has_ended());
        let summary = DrainSummary {
            source_error,
            paused_until: self.paused_until,
            nodes: (self.nodes.len() > 1).then(|| (ended.count(), self.nodes.len())),
            is_listing: !self.is_synced(),
            node_wait: self.node_wait.as_deref(),
        };

        self.replacements.surplus = self.ctx.shared.with_impact(|impact| impact.apps.surplus.0.clone());
        let mut progress = build_progress(&self.drains, &self.ledger, &self.replacements, &summary, now);
        let moved = self.ctx.checkpoint().drain.moved.get(&self.ctx.index).map_or(0, BTreeSet::len);
        progress.moved = u64::try_from(moved).ok();
        self.block_times.update(self.ctx, if is_finished { &[] } else { &progress.waits });

        if self.last_progress.as_ref().is_none_or(|(_, previous)| *previous != progress) {
            self.ctx.progress(progress.clone());
        }
        self.last_progress = Some((now, progress));
    }

    fn eviction_change(&self, drain: &NodeDrain, key: &PodKey) -> Change {
        if let Some(selection) = &self.selection {
            return selection.change();
        }
        let node = Some(drain.node.clone());
        let pod = key.clone();
        if self.options.disable_eviction {
            Change::Delete { node, pod, why: String::new() }
        } else {
            Change::Evict { node, pod }
        }
    }
}
