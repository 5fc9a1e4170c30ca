//! The state machine for draining one node: which pods must leave, what each is waiting for, and how responses affect
//! them. It does no I/O.

use super::answer::{AfterRefusal, ask, at_budget, clear, complaint, is_final, next, settle};
use super::ledger::{EvictionTurn, Ledger, Wait};
use super::pod_drain::{EvictionState, PodDrain, PodHost};
use super::stops::Stops;
use super::successor::{RemovedPod, Successors};
use crate::backend::clock::now as wall;
use crate::backend::error::Error;
use crate::backend::kube::Eviction;
use crate::domain::config::DrainOptions;
use crate::domain::drain::{PodClass, classify};
use crate::domain::feed::Delta;
use crate::domain::ids::{BudgetKey, NodeName, PodKey, Text};
use crate::domain::pod::PodRow;
use crate::domain::report::{FailureKind, Report};
use crate::domain::text::count;
use crate::domain::wave::{Admission, Wave};
use crate::engine::reserved::Reserved;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long pods that are merely waiting may delay the next wave.
const PATIENCE: Duration = Duration::from_mins(1);

/// Whether each DaemonSet exists, keyed by namespace and name.
pub(super) type Daemonsets = BTreeMap<(Text, Text), bool>;

/// The action that the drain takes after an eviction response.
#[derive(Debug)]
pub(super) enum AfterEviction {
    GoOn,
    Quiet(Instant),
    Stop(Report),
}

/// A log message and whether it is a warning.
pub(super) type LogNews = (String, bool);

/// The drain state of one node.
#[derive(Debug)]
pub(super) struct NodeDrain {
    pub(super) node: NodeName,
    options: DrainOptions,
    pub(super) host: PodHost,
    pub(super) pods: BTreeMap<PodKey, PodDrain>,
    is_listed: bool,
    /// Names of pods seen on the node, used with `owners` to recognize a pod that comes back.
    names: BTreeSet<(Text, Text)>,
    owners: BTreeSet<Text>,
    /// Pods that arrived after the drain began and are left alone, each with the reason and whether its arrival is
    /// expected.
    strangers: BTreeMap<PodKey, (String, bool)>,
    excused: BTreeSet<PodKey>,
    /// In-flight evictions and the PDB that each counts against. The response settles the entry even if the pod has
    /// already disappeared.
    sent: BTreeMap<PodKey, BudgetKey>,
    /// UIDs of pods that an earlier attempt evicted and that are no longer on the node.
    earlier: BTreeSet<String>,
    /// UIDs of pods that were evicted or disappeared since the last call to `take_moved`.
    fresh: Vec<String>,
    lost: Vec<PodKey>,
    pub(super) gone: Vec<RemovedPod>,
    pub(super) stops: Stops,
    wave: Option<(Wave, Instant)>,
    /// Identifies pods that serve admission webhooks. Must be set before the first pod is observed.
    pub(super) admission: Admission,
    news: Vec<LogNews>,
}

fn exists(row: &PodRow, daemonsets: &Daemonsets) -> bool {
    let Some(owner) = row.owner.as_ref().filter(|_| row.is_daemon()) else { return true };
    daemonsets.get(&(row.key.namespace.clone(), owner.name.clone())).copied().unwrap_or(true)
}

fn excused() -> PodClass {
    PodClass::Skip(vec!["skipped, as you chose".to_owned()])
}

impl NodeDrain {
    /// Creates an empty drain. `previously_moved` holds the UIDs of pods that an earlier attempt evicted.
    pub(super) fn new(node: NodeName, options: DrainOptions, earlier: BTreeSet<String>) -> Self {
        Self {
            host: PodHost { name: node.0.clone().into(), ..PodHost::default() },
            node,
            options,
            pods: BTreeMap::new(),
            is_listed: false,
            names: BTreeSet::new(),
            owners: BTreeSet::new(),
            strangers: BTreeMap::new(),
            excused: BTreeSet::new(),
            sent: BTreeMap::new(),
            earlier,
            fresh: Vec::new(),
            lost: Vec::new(),
            gone: Vec::new(),
            stops: Stops::default(),
            wave: None,
            admission: Admission::default(),
            news: Vec::new(),
        }
    }

    /// Returns whether the initial pod list has arrived.
    pub(super) fn is_listed(&self) -> bool {
        self.is_listed
    }

    /// Returns whether pods are deleted, bypassing their PDBs, instead of evicted.
    pub(super) fn deletes(&self) -> bool {
        self.options.disable_eviction
    }

    /// Applies a pod watch event, ignoring pods on other nodes.
    pub(super) fn pods_changed(&mut self, delta: &Delta<PodRow>, daemonsets: &Daemonsets, now: Instant) {
        match delta {
            Delta::Reset(rows) => {
                let here: BTreeMap<&PodKey, &PodRow> = rows
                    .iter()
                    .filter(|row| row.node.as_ref() == Some(&self.node))
                    .map(|row| (&row.key, row))
                    .collect();
                let known = self.pods.keys().chain(self.strangers.keys());
                let missing: Vec<PodKey> = known.filter(|key| !here.contains_key(key)).cloned().collect();
                for key in &missing {
                    self.vanished(key, now);
                }
                for row in here.into_values() {
                    self.seen(row, daemonsets, now);
                }
                self.is_listed = true;
                self.host.listed_at = wall();
            }
            Delta::Upsert(row) if row.node.as_ref() == Some(&self.node) => self.seen(row, daemonsets, now),
            Delta::Upsert(_) => {}
            Delta::Remove(row) => self.vanished(&row.key, now),
        }
    }

    fn seen(&mut self, row: &PodRow, daemonsets: &Daemonsets, now: Instant) {
        let class = if self.excused.contains(&row.key) && row.deleting.is_none() {
            excused()
        } else {
            classify(row, &self.options, exists(row, daemonsets), wall())
        };
        if let Some(entry) = self.pods.get_mut(&row.key) {
            if row.deleting.is_some() && !matches!(entry.state, EvictionState::Sent | EvictionState::Going(_))
            {
                entry.state = EvictionState::Going(now);
            }
            entry.row = row.clone();
            entry.class = class;
            return;
        }
        if self.strangers.contains_key(&row.key) {
            return;
        }
        if self.is_listed && !matches!(class, PodClass::Skip(_)) {
            if let Some((why, is_usual)) = self.stranger(row, &class) {
                self.news.push((format!("{} {why}", row.key), !is_usual));
                self.strangers.insert(row.key.clone(), (why, is_usual));
                return;
            }
            self.news.push((format!("{} came to {} after the drain began", row.key, self.node), false));
        }
        if !matches!(class, PodClass::Skip(_)) {
            self.names.insert((row.key.namespace.clone(), row.key.name.clone()));
            self.owners.extend(row.owner.as_ref().map(|owner| owner.uid.clone()));
        }
        let wave = Wave::of(row, &self.admission);
        self.pods.insert(row.key.clone(), PodDrain::new(row.clone(), class, wave, now));
    }

    /// Returns why a pod that arrived after the drain began is left alone, and whether its arrival is expected.
    ///
    /// A pod that keeps coming back would be evicted forever, and one with a new UID is a different pod whose eviction
    /// was never confirmed.
    fn stranger(&self, row: &PodRow, class: &PodClass) -> Option<(String, bool)> {
        let node = &self.node;
        if row.tolerates_cordon && row.owner.as_ref().is_some_and(|owner| self.owners.contains(&owner.uid)) {
            let why =
                format!("came back on {node}, as its owner's pods tolerate the cordon: it is not touched");
            return Some((why, true));
        }
        if self.names.contains(&(row.key.namespace.clone(), row.key.name.clone())) {
            let why = format!("came back on {node} as another pod (new uid): it is not touched");
            return Some((why, false));
        }
        let PodClass::Refuse(why) = class else { return None };
        let why = format!("came to {node} after the drain began and is not touched: {}", why.join("; "));
        Some((why, false))
    }

    fn vanished(&mut self, key: &PodKey, now: Instant) {
        self.strangers.remove(key);
        let Some(entry) = self.pods.remove(key) else { return };
        if !entry.is_target() {
            return;
        }
        if let EvictionState::Going(since) = entry.state {
            self.stops.add(&entry.row, now.saturating_duration_since(since));
        }
        let done = if self.options.disable_eviction { "deleted" } else { "evicted" };
        self.news.push((format!("pod/{} {done} (namespace {})", key.name, key.namespace), false));
        self.moved_on(now);
        self.fresh.push(key.uid.clone().into());
        self.lost.extend(entry.is_last().then(|| key.clone()));
        let is_for_good = entry.class == PodClass::Finished;
        self.gone.push(RemovedPod { key: key.clone(), owner: entry.row.owner, is_for_good });
    }

    /// Returns the pods that the user has just chosen to skip, except those whose eviction is already in progress.
    pub(super) fn asked_to_leave(&self, reserved: &Reserved) -> Vec<PodKey> {
        let waiting = self.targets().filter(|(_, entry)| entry.wait().is_some());
        waiting.map(|(key, _)| key).filter(|key| reserved.is_excused(key)).cloned().collect()
    }

    /// Leaves the pod on the node at the user's request.
    pub(super) fn leave(&mut self, key: &PodKey) {
        if let Some(entry) = self.pods.get_mut(key) {
            entry.class = excused();
            self.news.push((format!("{key} is skipped, as you chose"), true));
        }
        self.excused.insert(key.clone());
    }

    /// Restarts the current wave's timeout after it made progress.
    fn moved_on(&mut self, now: Instant) {
        if let Some((_, since)) = &mut self.wave {
            *since = now;
        }
    }

    /// Re-evaluates terminating pods as time passes. A pod that was deleted long ago may now be skipped, or reported as
    /// stuck.
    pub(super) fn reclassify(&mut self, daemonsets: &Daemonsets) {
        let now = wall();
        for (key, entry) in self.pods.iter_mut().filter(|(_, entry)| entry.is_target() && entry.is_going()) {
            if !self.options.skip_wait_for_delete.is_zero() {
                entry.class = classify(&entry.row, &self.options, exists(&entry.row, daemonsets), now);
            }
            if !entry.is_told
                && let Some(why) = entry.stuck(&self.host, now)
            {
                entry.is_told = true;
                self.news.push((format!("{key} is stuck: {why}"), true));
            }
        }
    }

    /// Returns a failure that lists the pods that may not be evicted, each with the flag that would allow it.
    pub(super) fn refusal(&self) -> Option<Report> {
        let refused: Vec<String> = self
            .pods
            .iter()
            .filter_map(|(key, entry)| match &entry.class {
                PodClass::Refuse(why) => Some(format!("{key} {}", why.join("; "))),
                _ => None,
            })
            .collect();
        let few = if refused.len() == 1 { "stands" } else { "stand" };
        let words = format!("{} {few} in the way of the drain of {}", count(refused.len(), "pod"), self.node);
        let report = Report::new(FailureKind::Denied, words);
        (!refused.is_empty()).then(|| {
            refused.into_iter().fold(report, Report::because).hint(
                "nothing was sent; start again with the flags that are named, or move these pods yourself",
            )
        })
    }

    /// Returns the pods that still have to leave the node.
    pub(super) fn targets(&self) -> impl Iterator<Item = (&PodKey, &PodDrain)> {
        self.pods.iter().filter(|(_, entry)| entry.is_target())
    }

    pub(super) fn is_done(&self) -> bool {
        self.targets().next().is_none()
    }

    /// Returns how many pods have left the node, including in earlier attempts.
    pub(super) fn gone(&self) -> usize {
        self.earlier.len() + self.gone.len()
    }

    /// Records that a pod is still on the node, even if an earlier attempt evicted it.
    pub(super) fn is_here(&mut self, uid: &str) {
        self.earlier.remove(uid);
    }

    /// Takes the UIDs of pods that were evicted or disappeared since the last call.
    pub(super) fn take_moved(&mut self) -> Vec<String> {
        std::mem::take(&mut self.fresh)
    }

    /// Takes the unmanaged pods removed since the last call. Nothing will recreate them.
    pub(super) fn take_lost(&mut self) -> Vec<PodKey> {
        std::mem::take(&mut self.lost)
    }

    /// Returns how many pods stay on the node, not counting those that the user skipped.
    pub(super) fn staying(&self) -> usize {
        self.pods.len() - self.targets().count() - self.left().count()
    }

    /// Returns the pods that the user chose to skip.
    pub(super) fn left(&self) -> impl Iterator<Item = &PodKey> {
        self.pods
            .iter()
            .filter(|(key, entry)| !entry.is_target() && self.excused.contains(key))
            .map(|(key, _)| key)
    }

    /// Returns the pods whose eviction request has had no response yet.
    pub(super) fn unanswered(&self) -> impl Iterator<Item = &PodKey> {
        self.pods.iter().filter(|(_, entry)| matches!(entry.state, EvictionState::Sent)).map(|(key, _)| key)
    }

    /// Describes either the expected or the unexpected late arrivals.
    pub(super) fn strangers(&self, is_usual: bool) -> impl Iterator<Item = String> {
        let chosen = self.strangers.iter().filter(move |(_, (_, usual))| *usual == is_usual);
        chosen.map(|(key, (why, _))| format!("{key} {why}"))
    }

    /// Selects up to `limit` pods that can be evicted now, by wave and then by name, and marks them as sent.
    pub(super) fn take_ready(
        &mut self,
        room: usize,
        ledger: &mut Ledger,
        elsewhere: &Successors,
        now: Instant,
    ) -> Vec<PodKey> {
        ledger.settle(now);
        self.ask_turns(ledger, now);
        self.open_wave(now);
        let open = self.wave.map(|(wave, _)| wave);
        // Webhook and DNS pods that also run elsewhere need not wait for earlier waves to terminate.
        let unsent = self.targets().filter(|(_, entry)| !entry.is_passed && !entry.is_going());
        let first_unsent = unsent.map(|(_, entry)| entry.wave).min();
        let mut ready = Vec::new();
        for (key, entry) in &mut self.pods {
            if !entry.is_sendable()
                || !matches!(&entry.state, EvictionState::Waiting(wait) if wait.why.is_empty())
            {
                continue;
            }
            let is_spare = entry.wave.may_be_spared()
                && first_unsent.is_none_or(|first| first >= entry.wave)
                && elsewhere.has_ready_sibling(&ledger.cluster, &entry.row);
            if let Some(open) = open.filter(|open| entry.wave > *open && !is_spare) {
                entry.state = EvictionState::Waiting(Wait::new(format!("waits for {}", open.words())));
                continue;
            }
            if ready.len() >= room {
                entry.state = EvictionState::Waiting(Wait::new("next in turn"));
                continue;
            }
            let budget = match ask(&self.options, ledger, &entry.row, now) {
                EvictionTurn::Now(budget) => budget,
                EvictionTurn::Wait(wait) => {
                    entry.state = EvictionState::Waiting(wait);
                    continue;
                }
            };
            if let Some(budget) = budget {
                if !ledger.sent(&budget, &key.name, now) {
                    entry.state = EvictionState::Waiting(Wait::new("next in turn"));
                    continue;
                }
                self.sent.insert(key.clone(), budget);
            }
            entry.state = EvictionState::Sent;
            ready.push(key.clone());
        }
        let verb = if self.options.disable_eviction { "deleting" } else { "evicting" };
        // Refused pods are retried repeatedly, so log only the first attempt.
        let first = ready.iter().filter(|key| self.pods.get(*key).is_some_and(|entry| entry.tries == 0));
        self.news.extend(first.map(|key| (format!("{verb} pod {key}"), false)));
        ready
    }

    /// Re-evaluates every unsent pod against the ledger. A pod that could be evicted now gets an empty wait reason.
    fn ask_turns(&mut self, ledger: &Ledger, now: Instant) {
        for entry in self.pods.values_mut().filter(|entry| entry.is_sendable()) {
            match &entry.state {
                EvictionState::Waiting(_) => {}
                EvictionState::Held(until, _) if *until <= now => {}
                EvictionState::Held(..) | EvictionState::Sent | EvictionState::Going(_) => continue,
            }
            entry.state = EvictionState::Waiting(match ask(&self.options, ledger, &entry.row, now) {
                EvictionTurn::Now(_) => Wait::default(),
                EvictionTurn::Wait(wait) => wait,
            });
        }
    }

    /// Advances to the first wave that still has a pod to wait for.
    ///
    /// Pods that are blocked, stuck or waiting for too long stop delaying later waves, which is logged as a warning.
    fn open_wave(&mut self, now: Instant) {
        let began = self.wave.map_or(now, |(_, at)| at);
        let is_late = now.saturating_duration_since(began) > PATIENCE;
        let last = self.targets().map(|(_, entry)| entry.wave).max();
        let open = self.wave.map(|(wave, _)| wave);
        let at = wall();
        let mut passed = Vec::new();
        for (key, entry) in self.pods.iter_mut().filter(|(_, entry)| entry.is_target() && !entry.is_passed) {
            let is_open = open.is_some_and(|open| entry.wave <= open);
            let why = match entry.wait() {
                Some(wait) if wait.is_blocked() => wait.why.clone(),
                Some(wait) if is_late && is_open => wait.why.clone(),
                Some(_) => continue,
                None => match entry.stuck(&self.host, at) {
                    Some(why) => why,
                    None => continue,
                },
            };
            entry.is_passed = true;
            if Some(entry.wave) < last {
                passed.push(format!("{key} ({why})"));
            }
        }
        let next = self.targets().filter(|(_, entry)| !entry.is_passed).map(|(_, entry)| entry.wave).min();
        if next != open {
            self.wave = next.map(|wave| (wave, now));
        }
        for words in passed {
            self.news.push((format!("the pods after it do not wait for {words}"), true));
        }
    }

    /// Updates the pod and the ledger with an eviction response, and returns how the drain should proceed.
    pub(super) fn answered(
        &mut self,
        key: &PodKey,
        answer: &Result<Eviction, Error>,
        ledger: &mut Ledger,
        now: Instant,
    ) -> AfterEviction {
        let budget = self.sent.remove(key);
        let Some(entry) = self.pods.get_mut(key) else {
            // The pod disappeared before the response arrived, but its PDB reservation must still be settled.
            settle(ledger, budget.as_ref(), answer, now);
            return AfterEviction::GoOn;
        };
        let Err(error) = answer else {
            entry.state = EvictionState::Going(now);
            self.fresh.push(key.uid.clone().into());
            self.lost.extend(entry.is_last().then(|| key.clone()));
            self.wave = self.wave.map(|(wave, _)| (wave, now));
            settle(ledger, budget.as_ref(), answer, now);
            return AfterEviction::GoOn;
        };
        if is_final(error) {
            return AfterEviction::Stop(error.report());
        }
        if entry.row.deleting.is_some() {
            // The pod is terminating, whatever happened to the request.
            entry.state = EvictionState::Going(now);
            clear(ledger, budget.as_ref());
            return AfterEviction::GoOn;
        }
        let tries = entry.tries;
        entry.tries += 1;
        let mut answer = AfterEviction::GoOn;
        entry.state = match next(error, tries, now) {
            AfterRefusal::AtBudget => at_budget(&entry.row, error, budget.as_ref(), ledger, now),
            AfterRefusal::Going => {
                clear(ledger, budget.as_ref());
                EvictionState::Going(now)
            }
            AfterRefusal::Later(until, wait) => {
                clear(ledger, budget.as_ref());
                EvictionState::Held(until, wait)
            }
            AfterRefusal::Quiet(until, wait) => {
                clear(ledger, budget.as_ref());
                answer = AfterEviction::Quiet(until);
                EvictionState::Held(until, wait)
            }
        };
        if tries == 0 {
            let verb = if self.options.disable_eviction { "deleting" } else { "evicting" };
            self.news.push((complaint(verb, key, error, &entry.state, now), true));
        }
        answer
    }

    /// Takes the log messages produced since the last call.
    pub(super) fn take_news(&mut self) -> Vec<LogNews> {
        std::mem::take(&mut self.news)
    }

    /// Returns the earliest time at which a refused pod is due for a retry.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        let held = self.pods.values().filter_map(|entry| match &entry.state {
            EvictionState::Held(until, _) if entry.is_sendable() => Some(*until),
            _ => None,
        });
        held.min()
    }
}
