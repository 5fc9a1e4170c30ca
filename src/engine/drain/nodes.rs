//! The main loop of a drain. It feeds watch events to the per-node drains and sends the evictions that they select.

mod seen;

use super::feeds::Feeds;
use super::freshness::PodFreshness;
use super::ledger::Ledger;
use super::manifest;
use super::node_drain::{AfterEviction, Daemonsets, NodeDrain};
use super::pod_drain::PodDrain;
use super::show::{DrainSummary, open_places, progress};
use super::successor::Successors;
use super::{IN_FLIGHT, TICK, WAYS_OUT};
use crate::backend::error::Error;
use crate::backend::kube::Eviction;
use crate::domain::change::Change;
use crate::domain::config::DrainOptions;
use crate::domain::ids::{NodeName, PodKey};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress, RunChange, RunView};
use crate::domain::text::count;
use crate::domain::time::brief;
use crate::domain::undo::gone_for_good;
use crate::engine::job::{Job, StepEnding};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt, future::BoxFuture};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// Minimum interval between progress updates.
const SHOWN: Duration = Duration::from_millis(100);
/// How long a cancelled drain waits for outstanding responses. The driver allows only slightly more.
const LAST_ANSWERS: Duration = Duration::from_millis(900);

type PendingEviction = BoxFuture<'static, (usize, PodKey, Result<Eviction, Error>)>;

#[derive(Debug)]
enum NodeState {
    Queued,
    Active(Instant),
    Drained,
    Failed(Report),
}

/// A drain of one or more nodes.
pub(super) struct Drain<'a> {
    job: &'a Job,
    options: DrainOptions,
    nodes: Vec<NodeName>,
    drains: Vec<NodeDrain>,
    standing: Vec<NodeState>,
    /// The UID of each node, once it has been observed cordoned.
    cordoned: Vec<Option<String>>,
    ledger: Ledger,
    elsewhere: Successors,
    daemonsets: Daemonsets,
    /// The latest error of each source that is unavailable.
    trouble: BTreeMap<&'static str, String>,
    /// Sources that are polled because watching them is forbidden.
    listed: BTreeSet<&'static str>,
    /// No requests are sent until this time, because the API server is shedding load.
    quiet: Option<Instant>,
    has_begun: bool,
    shown: Option<(Instant, Progress)>,
    /// Whether a progress update was held back by rate limiting.
    is_behind: bool,
}

impl<'a> Drain<'a> {
    pub(super) fn new(job: &'a Job, nodes: Vec<NodeName>) -> Self {
        let checkpoint = job.checkpoint();
        // Pods that an earlier attempt evicted still count as evicted.
        let mut earlier = checkpoint.moved.get(&job.index).cloned().unwrap_or_default();
        let options = job.shared.plan.drain.clone();
        let mut drain = |node: &NodeName| {
            let mut drain = NodeDrain::new(node.clone(), options.clone(), std::mem::take(&mut earlier));
            checkpoint.excused.iter().for_each(|pod| drain.leave(pod));
            drain
        };
        Self {
            job,
            drains: nodes.iter().map(&mut drain).collect(),
            standing: nodes.iter().map(|_| NodeState::Queued).collect(),
            cordoned: vec![None; nodes.len()],
            options,
            elsewhere: Successors::new(nodes.clone()),
            nodes,
            ledger: Ledger::new(job.backends().reserved.clone()),
            daemonsets: BTreeMap::new(),
            trouble: BTreeMap::new(),
            listed: BTreeSet::new(),
            quiet: None,
            has_begun: false,
            shown: None,
            is_behind: false,
        }
    }

    /// Runs the drain until it finishes, fails or is cancelled.
    pub(super) async fn drive(mut self) -> StepEnding {
        let cluster = self.job.backends().cluster.clone();
        let mut holds = self.job.backends().reserved.changes();
        let mut feeds = Feeds::open(&cluster, &self.nodes);
        let mut flights: FuturesUnordered<PendingEviction> = FuturesUnordered::new();
        let mut freshness = PodFreshness::default();
        self.read_admission().await?;
        loop {
            let wake = self.wake(Instant::now());
            tokio::select! {
                biased;
                () = self.job.cancel.cancelled() => {
                    return self.stop(flights).await;
                }
                Some(answer) = flights.next(), if !flights.is_empty() => {
                    self.answered(answer)?;
                    while let Some(Some(answer)) = flights.next().now_or_never() {
                        self.answered(answer)?;
                    }
                    if flights.is_empty() {
                        self.job.copy_beside();
                    }
                }
                Some(words) = feeds.pods.next() => {
                    if words.iter().any(|(_, delta)| delta.is_ok()) {
                        freshness.note_data();
                    }
                    self.pods_changed(words).await?;
                }
                list = freshness.response() => freshness.apply(&mut self.drains, list),
                Some(words) = feeds.budgets.next() => for word in words {
                    if let Some(delta) = self.heard("budgets", word).await? {
                        self.ledger.apply(delta);
                    }
                },
                Some(words) = feeds.nodes.next() => self.nodes_changed(words).await?,
                Ok(()) = holds.changed() => {}
                () = tokio::time::sleep_until(wake) => {}
            }
            freshness.update(&cluster, &mut self.drains, self.trouble.contains_key("pods"));
            self.leave_excused()?;
            self.tell().await;
            if !self.is_known() {
                if !self.trouble.is_empty() {
                    self.show();
                }
                continue;
            }
            self.begin()?;
            self.check();
            self.launch(&mut flights).await?;
            self.check();
            self.tell().await;
            self.show();
            if let Some(ending) = self.ending() {
                self.keep_stops()?;
                return ending;
            }
        }
    }

    /// Stops sending evictions and waits briefly for the outstanding responses.
    async fn stop(mut self, mut flights: FuturesUnordered<PendingEviction>) -> StepEnding {
        let end = Instant::now() + LAST_ANSWERS;
        while let Ok(Some(answer)) = tokio::time::timeout_at(end, flights.next()).await {
            // The drain is ending, so the resulting action does not matter.
            let _ = self.answered(answer);
        }
        self.shown = None;
        self.show();
        let sent = self.drains.iter().flat_map(|drain| drain.unanswered().map(|key| change_of(drain, key)));
        let sent: Vec<String> = sent.map(|change| change.words()).collect();
        if !sent.is_empty() {
            self.job.warn(format!("asked for, answer not seen: {}", sent.join(", "))).await;
        }
        self.tell().await;
        Err(Report::new(FailureKind::Cancelled, "the drain was stopped; nothing more is evicted"))
    }

    /// Applies the user's requests to skip pods, saving each to the checkpoint before it takes effect.
    fn leave_excused(&mut self) -> Result<(), Report> {
        let reserved = &self.job.backends().reserved;
        for drain in &mut self.drains {
            for pod in drain.asked_to_leave(reserved) {
                self.job.save(|checkpoint| checkpoint.excused.extend([pod.clone()]))?;
                drain.leave(&pod);
                reserved.heed(&pod);
            }
        }
        Ok(())
    }

    fn keep_stops(&mut self) -> Result<(), Report> {
        let all: Vec<_> =
            self.drains.iter_mut().flat_map(|drain| std::mem::take(&mut drain.stops.by_owner)).collect();
        if all.is_empty() {
            return Ok(());
        }
        self.job.save(|checkpoint| {
            for (owner, spans) in all {
                let spans = spans.iter().map(|span| u64::try_from(span.as_millis()).unwrap_or(u64::MAX));
                checkpoint.stops.entry(owner).or_default().extend(spans);
            }
        })
    }

    fn count_moved(&mut self) {
        let moved: Vec<String> = self.drains.iter_mut().flat_map(NodeDrain::take_moved).collect();
        if !moved.is_empty() {
            self.job.shared.note_moved(self.job.index, moved);
        }
    }

    fn is_known(&self) -> bool {
        self.ledger.is_known()
            && self.drains.iter().all(NodeDrain::is_listed)
            && self
                .standing
                .iter()
                .zip(&self.cordoned)
                .all(|(standing, cordoned)| matches!(standing, NodeState::Failed(_)) || cordoned.is_some())
    }

    /// Fails if any node has pods that may not be evicted. Checks only once, before anything is sent.
    fn begin(&mut self) -> Result<(), Report> {
        if !std::mem::replace(&mut self.has_begun, true)
            && let Some(report) = self.drains.iter().find_map(NodeDrain::refusal)
        {
            return Err(report);
        }
        Ok(())
    }

    fn fail(&mut self, at: usize, report: Report) {
        if matches!(self.standing[at], NodeState::Queued | NodeState::Active(_)) {
            self.standing[at] = NodeState::Failed(report);
        }
    }

    /// Marks nodes as drained or timed out, then starts queued nodes unless one has failed.
    fn check(&mut self) {
        let now = Instant::now();
        for at in 0..self.drains.len() {
            self.drains[at].reclassify(&self.daemonsets);
            let NodeState::Active(since) = self.standing[at] else { continue };
            if self.drains[at].is_done() {
                self.standing[at] = NodeState::Drained;
            } else if self.is_late(since, now) {
                let left = self.drains[at].targets().map(|(key, _)| key.to_string()).collect::<Vec<_>>();
                let words =
                    format!("{} was not drained within {}", self.nodes[at], brief(self.options.timeout));
                let report = Report::new(FailureKind::Timeout, words).hint(WAYS_OUT);
                self.fail(at, report.because(format!("left: {}", left.join(", "))));
            }
        }
        if self.standing.iter().any(|standing| matches!(standing, NodeState::Failed(_))) {
            return;
        }
        let active = self.standing.iter().filter(|standing| matches!(standing, NodeState::Active(_))).count();
        let room = self.options.parallel.max(1).saturating_sub(active);
        for standing in
            self.standing.iter_mut().filter(|standing| matches!(standing, NodeState::Queued)).take(room)
        {
            *standing = NodeState::Active(now);
        }
    }

    /// Returns whether one of several nodes has timed out. A single node relies on the step's timeout instead.
    fn is_late(&self, since: Instant, now: Instant) -> bool {
        let limit = self.options.timeout;
        self.nodes.len() > 1 && !limit.is_zero() && now.saturating_duration_since(since) >= limit
    }

    fn answered(
        &mut self,
        (at, key, answer): (usize, PodKey, Result<Eviction, Error>),
    ) -> Result<(), Report> {
        let drain = &mut self.drains[at];
        self.job.answered_lightly(&change_of(drain, &key), &answer);
        let meant = drain.answered(&key, &answer, &mut self.ledger, Instant::now());
        self.count_moved();
        match meant {
            AfterEviction::GoOn => Ok(()),
            AfterEviction::Quiet(until) => {
                self.quiet = self.quiet.max(Some(until));
                Ok(())
            }
            AfterEviction::Stop(report) => Err(report),
        }
    }

    async fn launch(&mut self, flights: &mut FuturesUnordered<PendingEviction>) -> Result<(), Report> {
        if let Err(error) = self.job.assure_lock().await {
            if !error.kind.is_passing() {
                return Err(error.into());
            }
            self.trouble.insert("the lock", error.to_string());
            return Ok(());
        }
        self.trouble.remove("the lock");
        let now = Instant::now();
        if self.quiet.is_some_and(|until| until > now) {
            return Ok(());
        }
        self.quiet = None;
        let mut ready: Vec<(usize, PodKey)> = Vec::new();
        for at in 0..self.drains.len() {
            if !matches!(self.standing[at], NodeState::Active(_)) {
                continue;
            }
            let room = IN_FLIGHT.saturating_sub(flights.len() + ready.len());
            let keys = self.drains[at].take_ready(room, &mut self.ledger, &self.elsewhere, now);
            ready.extend(keys.into_iter().map(|key| (at, key)));
        }
        for (at, key) in &ready {
            if self.drains[*at].pods.get(key).is_some_and(PodDrain::is_last) {
                manifest::keep(self.job, key).await;
            }
        }
        let changes: Vec<Change> = ready.iter().map(|(at, key)| change_of(&self.drains[*at], key)).collect();
        self.job.announce_all(&changes).await?;
        for (at, key) in ready {
            flights.push(self.flight(at, key));
        }
        Ok(())
    }

    fn flight(&self, at: usize, key: PodKey) -> PendingEviction {
        let cluster = self.job.backends().cluster.clone();
        let permit = self.job.permit().clone();
        let node = self.nodes[at].clone();
        let grace = (self.options.grace_period >= 0).then_some(self.options.grace_period);
        let bypasses = self.options.disable_eviction;
        async move {
            let answer = if bypasses {
                cluster.delete_pod(&key, &node, grace, &permit).await
            } else {
                cluster.evict(&key, &node, grace, &permit).await
            };
            (at, key, answer)
        }
        .boxed()
    }

    fn wake(&self, now: Instant) -> Instant {
        // Pods on a failed node are not retried.
        let active =
            self.drains.iter().zip(&self.standing).filter(|(_, s)| matches!(s, NodeState::Active(_)));
        let held = active.filter_map(|(drain, _)| drain.next_wake());
        let times = held.chain(self.ledger.next_wake()).chain(self.quiet);
        let next = times.min().unwrap_or(now + TICK);
        // Do not spin on retries that are due but blocked by the lock or by a pause.
        let soon =
            if self.quiet.is_some() || self.trouble.contains_key("the lock") { now + TICK } else { now };
        let shows = self.shown.as_ref().filter(|_| self.is_behind).map(|(at, _)| *at + SHOWN);
        let wake = next.max(soon).min(now + TICK);
        shows.map_or(wake, |shows| wake.min(shows))
    }

    /// Emits the log messages and permanently deleted pods accumulated since the last call.
    async fn tell(&mut self) {
        let pods: Vec<PodKey> = self.drains.iter_mut().flat_map(NodeDrain::take_lost).collect();
        if !pods.is_empty() {
            self.job.shared.events.emit(RunChange::Deleted { step: self.job.index, pods }).await;
        }
        let news: Vec<_> = self.drains.iter_mut().flat_map(NodeDrain::take_news).collect();
        for (text, is_warning) in news {
            if is_warning {
                self.job.warn(text).await;
            } else {
                self.job.note(text).await;
            }
        }
    }

    fn show(&mut self) {
        let now = Instant::now();
        let is_over = self.standing.iter().all(|s| matches!(s, NodeState::Drained | NodeState::Failed(_)));
        let is_early = self.shown.as_ref().is_some_and(|(at, _)| now.saturating_duration_since(*at) < SHOWN);
        self.is_behind = !is_over && is_early;
        if self.is_behind {
            return;
        }
        let trouble = self.trouble.values().next().map(String::as_str);
        let ended = self.standing.iter().filter(|s| matches!(s, NodeState::Drained | NodeState::Failed(_)));
        let over = DrainSummary {
            trouble,
            quiet: self.quiet,
            nodes: (self.nodes.len() > 1).then(|| (ended.count(), self.nodes.len())),
            is_listing: !self.is_known(),
        };
        let mut progress = progress(&self.drains, &self.ledger, &self.elsewhere, &over, now);
        let moved = self.job.checkpoint().moved.get(&self.job.index).map_or(0, BTreeSet::len);
        progress.moved = u64::try_from(moved).ok();
        if self.shown.as_ref().is_none_or(|(_, shown)| *shown != progress) {
            self.job.progress(progress.clone());
        }
        self.shown = Some((now, progress));
    }

    /// Returns the step's result once no node is active and no other will start.
    fn ending(&self) -> Option<StepEnding> {
        let failed = self.standing.iter().position(|standing| matches!(standing, NodeState::Failed(_)));
        let is_open = self.standing.iter().any(|standing| match standing {
            NodeState::Active(_) => true,
            NodeState::Queued => failed.is_none(),
            NodeState::Drained | NodeState::Failed(_) => false,
        });
        if is_open {
            return None;
        }
        Some(match failed.map(|at| (at, &self.standing[at])) {
            Some((at, NodeState::Failed(report))) => Err(self.failure(at, report)),
            _ => Ok(self.outcome()),
        })
    }

    fn failure(&self, at: usize, report: &Report) -> Report {
        if self.nodes.len() == 1 {
            return report.clone();
        }
        let message = format!("unable to drain node \"{}\" due to error: {}", self.nodes[at], report.message);
        let others = self.standing.iter().zip(&self.nodes).enumerate();
        let pending: Vec<&str> = others
            .filter(|(other, (standing, _))| *other != at && !matches!(standing, NodeState::Drained))
            .map(|(_, (_, node))| node.as_str())
            .collect();
        let mut whole = Report { message, ..report.clone() };
        if !pending.is_empty() {
            whole = whole.because(format!("there are pending nodes to be drained: {}", pending.join(", ")));
        }
        whole
    }

    fn outcome(&self) -> Outcome {
        let of_step = |view: &RunView| view.steps.get(self.job.index).map(|step| step.deleted.clone());
        let deleted = self.job.shared.events.look(of_step).flatten().unwrap_or_default();
        let gone: usize = self.drains.iter().map(NodeDrain::gone).sum();
        let moved = gone.saturating_sub(deleted.len());
        let stay: usize = self.drains.iter().map(NodeDrain::staying).sum();
        let nodes: Vec<&str> = self.nodes.iter().map(NodeName::as_str).collect();
        let mut words = format!("node/{} drained: {} moved away", nodes.join(", node/"), count(moved, "pod"));
        if !deleted.is_empty() {
            words.push_str(&format!(", {}", gone_for_good(&deleted)));
        }
        match stay {
            0 => {}
            1 => words.push_str(", 1 pod stays on the node"),
            many => words.push_str(&format!(", {many} pods stay on the node")),
        }
        match open_places(&self.drains, &self.ledger, &self.elsewhere).as_slice() {
            [] => {}
            [one] => words.push_str(&format!("; without a Ready replacement yet: {one}")),
            [first, others @ ..] => words.push_str(&format!(
                "; {} without a Ready replacement yet: {first}, and {} more",
                count(others.len() + 1, "pod"),
                others.len()
            )),
        }
        for back in self.drains.iter().flat_map(|drain| drain.strangers(true)) {
            words.push_str(&format!("; {back}"));
        }
        let mut doubts: Vec<String> = self.drains.iter().flat_map(|drain| drain.strangers(false)).collect();
        let left: Vec<String> = self.drains.iter().flat_map(NodeDrain::left).map(PodKey::to_string).collect();
        if !left.is_empty() {
            doubts.push(format!("skipped, as you chose: {}", left.join(", ")));
        }
        if doubts.is_empty() {
            return Outcome::Done(words);
        }
        Outcome::Warned(format!("{words}; {}", doubts.join("; ")))
    }
}

fn change_of(drain: &NodeDrain, key: &PodKey) -> Change {
    let (node, pod) = (Some(drain.node.clone()), key.clone());
    if drain.deletes() {
        Change::Delete { node, pod, why: String::new() }
    } else {
        Change::Evict { node, pod }
    }
}
