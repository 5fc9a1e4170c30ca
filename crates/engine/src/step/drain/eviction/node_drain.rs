//! The state machine for draining one node: which pods must leave, what each is waiting for, and how
//! responses affect them. It does no I/O.

use super::ledger::{EvictionDecision, Ledger, Wait};
use super::log_message::LogMessage;
use super::pod_drain::{EvictionState, PodDrain, PodHost};
use super::replacement::{RemovedPod, Replacements};
use super::response::{
    RefusalAction, decide_eviction, format_refusal, handle_budget_refusal, is_fatal, refusal_action,
    release_budget, settle_budget,
};
use super::stop_times::StopTimes;
use crate::setup::reservations::Reservations;
use crate::step::drain::local_data::Cleared;
use pitstop_backend::Error;
use pitstop_backend::clock::now as wall;
use pitstop_backend::kube::{Eviction, RefusalClass};
use pitstop_domain::base::text::pluralize;
use pitstop_domain::forecast::pod_class::classify;
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::run::pod_holds::Obstacle;
use pitstop_domain::{
    BudgetKey, Delta, DrainOptions, Failure, GateId, NodeName, PodClass, PodKey, PodRow, Text,
    WebhookBackends,
};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long pods that are merely waiting may delay the next wave.
const WAVE_TIMEOUT: Duration = Duration::from_mins(1);

/// Whether each DaemonSet exists, keyed by namespace and name.
pub(super) type Daemonsets = BTreeMap<(Text, Text), bool>;

/// The action that the drain takes after an eviction response.
#[derive(Debug)]
pub(super) enum DrainAction {
    Continue,
    PauseUntil(Instant),
    Stop(Failure),
}

/// The drain state of one node.
#[derive(Debug)]
pub(super) struct NodeDrain {
    pub(super) node: NodeName,
    options: DrainOptions,
    /// The pod to which the drain is limited, if any.
    pub(super) only: Option<PodKey>,
    pub(super) host: PodHost,
    pub(super) pods: BTreeMap<PodKey, PodDrain>,
    /// Whether the initial pod list has arrived.
    pub(super) is_listed: bool,
    /// Names of pods seen on the node, used with `owners` to recognize a pod that comes back.
    names: BTreeSet<(Text, Text)>,
    owners: BTreeSet<Text>,
    /// The owners whose template sets `nodeName`.
    pub(super) naming_node: BTreeSet<Text>,
    /// Whether their pods may stay, because they restart with the node or the user has accepted that.
    pub(super) may_leave_pods: bool,
    pub(super) cleared: Cleared,
    /// Pods that arrived after the drain began and are left alone, each with the reason and whether its
    /// arrival is expected.
    late_arrivals: BTreeMap<PodKey, (String, bool)>,
    skipped: BTreeSet<PodKey>,
    /// In-flight evictions and the PDB that each counts against. The response settles the entry even if the
    /// pod has already disappeared.
    in_flight: BTreeMap<PodKey, BudgetKey>,
    /// UIDs of pods that an earlier attempt evicted and that are no longer on the node.
    previously_moved: BTreeSet<String>,
    /// UIDs of pods that were evicted or disappeared since the main loop last collected them.
    pub(super) newly_moved: Vec<String>,
    /// Removed unmanaged pods that have not been reported yet. Nothing will recreate them.
    pub(super) lost: Vec<PodKey>,
    pub(super) removed: Vec<RemovedPod>,
    pub(super) stop_times: StopTimes,
    wave: Option<(Wave, Instant)>,
    /// Identifies pods that serve admission webhooks. Must be set before the first pod is observed.
    pub(super) admission: WebhookBackends,
    /// Messages that have not been emitted yet.
    pub(super) log: Vec<LogMessage>,
}

fn daemonset_exists(row: &PodRow, daemonsets: &Daemonsets) -> bool {
    if !row.is_daemon() {
        return true;
    }
    let Some(owner) = row.owner.as_ref() else { return true };
    daemonsets.get(&(row.key.namespace.clone(), owner.name.clone())).copied().unwrap_or(true)
}

fn skipped_class() -> PodClass {
    PodClass::Skip(vec!["skipped by user".to_owned()])
}

impl NodeDrain {
    /// Creates an empty drain. `previously_moved` holds the UIDs of pods that an earlier attempt evicted.
    pub(super) fn new(node: NodeName, options: DrainOptions, previously_moved: BTreeSet<String>) -> Self {
        Self {
            host: PodHost { name: node.0.clone().into(), ..PodHost::default() },
            node,
            options,
            only: None,
            cleared: Cleared::default(),
            pods: BTreeMap::new(),
            is_listed: false,
            names: BTreeSet::new(),
            owners: BTreeSet::new(),
            naming_node: BTreeSet::new(),
            may_leave_pods: false,
            late_arrivals: BTreeMap::new(),
            skipped: BTreeSet::new(),
            in_flight: BTreeMap::new(),
            previously_moved,
            newly_moved: Vec::new(),
            lost: Vec::new(),
            removed: Vec::new(),
            stop_times: StopTimes::default(),
            wave: None,
            admission: WebhookBackends::default(),
            log: Vec::new(),
        }
    }

    /// Applies a pod watch event, ignoring pods on other nodes.
    pub(super) fn apply_pod_delta(&mut self, delta: &Delta<PodRow>, daemonsets: &Daemonsets, now: Instant) {
        match delta {
            Delta::Reset(rows) => {
                let on_node = rows.iter().filter(|row| row.node.as_ref() == Some(&self.node));
                let on_node: BTreeMap<&PodKey, &PodRow> = on_node.map(|row| (&row.key, row)).collect();
                let tracked = self.pods.keys().chain(self.late_arrivals.keys());
                let missing: Vec<PodKey> =
                    tracked.filter(|key| !on_node.contains_key(key)).cloned().collect();
                for key in &missing {
                    self.remove_pod(key, now);
                }

                for row in on_node.into_values() {
                    self.observe_pod(row, daemonsets, now);
                }
                self.is_listed = true;
                self.host.listed_at = wall();
            }
            Delta::Upsert(row) if row.node.as_ref() == Some(&self.node) => {
                self.observe_pod(row, daemonsets, now);
            }
            Delta::Upsert(_) => {}
            Delta::Remove(row) => self.remove_pod(&row.key, now),
        }
    }

    fn observe_pod(&mut self, row: &PodRow, daemonsets: &Daemonsets, now: Instant) {
        if self.only.as_ref().is_some_and(|only| *only != row.key) {
            return;
        }

        let row = &self.host.to_local_time(row);
        let class = if self.skipped.contains(&row.key) && row.deleting.is_none() {
            skipped_class()
        } else {
            self.cleared
                .reclassify(row, classify(row, &self.options, daemonset_exists(row, daemonsets), wall()))
        };
        if let Some(entry) = self.pods.get_mut(&row.key) {
            if row.deleting.is_some()
                && !matches!(entry.state, EvictionState::Sent | EvictionState::Terminating(_))
            {
                entry.state = EvictionState::Terminating(now);
            }
            entry.row = row.clone();
            entry.had_finished |= class == PodClass::Finished;
            entry.class = class;
            return;
        }

        if self.late_arrivals.contains_key(&row.key) {
            return;
        }

        if self.is_listed && !matches!(class, PodClass::Skip(_)) {
            if let Some((reason, is_expected)) = self.late_arrival_reason(row, &class) {
                let text = format!("{} {reason}", row.key);
                self.log.push(LogMessage { text, is_warning: !is_expected, topic: None });
                self.late_arrivals.insert(row.key.clone(), (reason, is_expected));
                return;
            }
            self.log.push(LogMessage::info(format!(
                "{} appeared on {} after the drain started",
                row.key, self.node
            )));
        }

        if !matches!(class, PodClass::Skip(_)) {
            self.names.insert((row.key.namespace.clone(), row.key.name.clone()));
            self.owners.extend(row.owner.as_ref().map(|owner| owner.uid.clone()));
        }

        let wave = Wave::of(row, &self.admission);
        self.pods.insert(row.key.clone(), PodDrain::new(row.clone(), class, wave, now));
    }

    /// Returns why a pod that arrived after the drain began is left alone, and whether its arrival is
    /// expected.
    ///
    /// A pod that keeps coming back would be evicted forever, and one with a new UID is a different pod whose
    /// eviction was never confirmed.
    fn late_arrival_reason(&self, row: &PodRow, class: &PodClass) -> Option<(String, bool)> {
        let node = &self.node;
        if row.tolerates_cordon && row.owner.as_ref().is_some_and(|owner| self.owners.contains(&owner.uid)) {
            let reason =
                format!("was recreated on {node} because its owner's pods tolerate the cordon; ignoring it");
            return Some((reason, true));
        }

        if row.owner.as_ref().is_some_and(|owner| self.naming_node.contains(&owner.uid)) {
            let mut reason = format!("was recreated on {node} because its template sets nodeName");
            if !self.may_leave_pods {
                reason += &format!("; to leave it there, add --accept {}=\"REASON\"", GateId::PodsLeft);
            }
            return Some((reason, self.may_leave_pods));
        }

        if self.names.contains(&(row.key.namespace.clone(), row.key.name.clone())) {
            let reason = format!("was recreated on {node} with a new UID; ignoring it");
            return Some((reason, false));
        }
        let PodClass::Refuse(reason) = class else { return None };
        let reason =
            format!("appeared on {node} after the drain started; ignoring it: {}", reason.join("; "));
        Some((reason, false))
    }

    fn remove_pod(&mut self, key: &PodKey, now: Instant) {
        self.late_arrivals.remove(key);
        let Some(entry) = self.pods.remove(key) else { return };
        if !entry.is_target() {
            return;
        }

        if let EvictionState::Terminating(since) = entry.state {
            self.stop_times.record(&entry.row, now.saturating_duration_since(since));
        }

        let verb = if self.options.disable_eviction { "deleted" } else { "evicted" };
        self.log.push(LogMessage::info(format!("pod/{} {verb} (namespace {})", key.name, key.namespace)));
        self.reset_wave_timer(now);
        self.newly_moved.push(key.uid.clone().into());
        self.lost.extend(entry.is_unmanaged().then(|| key.clone()));

        let is_permanent = entry.had_finished || entry.row.runs_once();
        self.removed.push(RemovedPod { row: entry.row, is_permanent });
    }

    /// Returns the pods that the user has just chosen to skip, except those whose eviction is already in
    /// progress.
    pub(super) fn pending_skips(&self, reserved: &Reservations) -> Vec<PodKey> {
        let waiting = self.targets().filter(|(_, entry)| entry.wait().is_some());
        waiting.map(|(key, _)| key).filter(|key| reserved.is_skip_requested(key)).cloned().collect()
    }

    /// Leaves the pod on the node at the user's request.
    pub(super) fn skip_pod(&mut self, key: &PodKey) {
        if let Some(entry) = self.pods.get_mut(key) {
            entry.class = skipped_class();
            self.log.push(LogMessage::warning(format!("{key} skipped by user")));
        }
        self.skipped.insert(key.clone());
    }

    /// Restarts the current wave's timeout after it made progress.
    fn reset_wave_timer(&mut self, now: Instant) {
        if let Some((_, since)) = &mut self.wave {
            *since = now;
        }
    }

    /// Re-evaluates terminating pods as time passes. A pod that was deleted long ago may now be skipped, or
    /// reported as stuck.
    pub(super) fn reclassify(&mut self, daemonsets: &Daemonsets) {
        let now = wall();
        for (key, entry) in self.pods.iter_mut().filter(|(_, pod)| pod.is_target() && pod.is_terminating()) {
            if !self.options.skip_wait_for_delete.is_zero() {
                entry.class =
                    classify(&entry.row, &self.options, daemonset_exists(&entry.row, daemonsets), now);
            }
            if !entry.is_stuck_reported
                && let Some(reason) = entry.stuck_reason(&self.host, now)
            {
                entry.is_stuck_reported = true;
                self.log.push(LogMessage::warning(format!("{key} is stuck: {reason}")));
            }
        }
    }

    /// Returns a failure that lists the pods that may not be evicted, each with the flag that would allow it.
    pub(super) fn refusal(&self) -> Option<Failure> {
        let describe = |(key, entry): (&PodKey, &PodDrain)| match &entry.class {
            PodClass::Refuse(reason) => Some(format!("{key} {}", reason.join("; "))),
            _ => None,
        };
        let refused: Vec<String> = self.pods.iter().filter_map(describe).collect();
        let verb = if refused.len() == 1 { "blocks" } else { "block" };
        let failure =
            failure!(Denied, "{} {verb} the drain of {}", pluralize(refused.len(), "pod"), self.node);
        let hint = "nothing was evicted; rerun with the listed flags, or move these pods manually";
        (!refused.is_empty()).then(|| failure.with_causes(refused).with_hint(hint))
    }

    /// Returns the pods that still have to leave the node.
    pub(super) fn targets(&self) -> impl Iterator<Item = (&PodKey, &PodDrain)> {
        self.pods.iter().filter(|(_, entry)| entry.is_target())
    }

    pub(super) fn is_done(&self) -> bool {
        self.targets().next().is_none()
    }

    /// Returns the pods that cannot be evicted until someone intervenes, if all others have left or wait for them.
    pub(super) fn obstacles(&self) -> Option<Vec<(PodKey, Obstacle)>> {
        let awaited = self.targets().filter(|(_, entry)| !entry.is_kept_for_last());
        let obstacles: Vec<_> = awaited
            .map(|(key, entry)| Some((key.clone(), entry.obstacle()?.clone())))
            .collect::<Option<_>>()?;
        (!obstacles.is_empty()).then_some(obstacles)
    }

    /// Returns whether no pod of an earlier wave delays the pods of `wave`.
    pub(super) fn is_due(&self, wave: Wave) -> bool {
        self.wave.is_none_or(|(current, _)| wave <= current)
    }

    /// Returns the pods that wait for nothing but reads.
    pub(super) fn next_to_leave(&self) -> impl Iterator<Item = (&PodKey, &PodDrain)> {
        let is_read = |entry: &PodDrain| {
            entry.sole_hold().is_some_and(|hold| hold.awaits_inspection() || hold.awaits_forecast())
        };
        self.targets().filter(move |(_, entry)| entry.is_next || (is_read(entry) && self.is_due(entry.wave)))
    }

    /// Returns the pods that are being evicted or have left the node.
    pub(super) fn evicted_pods(&self) -> impl Iterator<Item = &PodKey> {
        let leaving = self.targets().filter(|(_, entry)| entry.wait().is_none()).map(|(key, _)| key);
        leaving.chain(self.removed.iter().map(|pod| &pod.row.key))
    }

    /// Returns how many pods have left the node, including in earlier attempts.
    pub(super) fn removed_count(&self) -> usize {
        self.previously_moved.len() + self.removed.len()
    }

    /// Records that a pod is still on the node, even if an earlier attempt evicted it.
    pub(super) fn mark_present(&mut self, uid: &str) {
        self.previously_moved.remove(uid);
    }

    /// Returns how many pods stay on the node, not counting those that the user skipped.
    pub(super) fn staying_count(&self) -> usize {
        self.pods.len() - self.targets().count() - self.skipped_pods().count()
    }

    /// Returns the pods that the user chose to skip.
    pub(super) fn skipped_pods(&self) -> impl Iterator<Item = &PodKey> {
        self.skipped.iter().filter(|key| self.pods.get(*key).is_some_and(|entry| !entry.is_target()))
    }

    /// Returns the pods whose eviction request has had no response yet.
    pub(super) fn in_flight_pods(&self) -> impl Iterator<Item = &PodKey> {
        self.pods.iter().filter(|(_, entry)| matches!(entry.state, EvictionState::Sent)).map(|(key, _)| key)
    }

    /// Describes either the expected or the unexpected late arrivals.
    pub(super) fn describe_late_arrivals(&self, is_expected: bool) -> impl Iterator<Item = String> {
        let matching = self.late_arrivals.iter().filter(move |(_, (_, expected))| *expected == is_expected);
        matching.map(|(key, (reason, _))| format!("{key} {reason}"))
    }

    /// Selects up to `limit` pods that can be evicted now, by wave and then by name, and marks them as sent.
    pub(super) fn take_ready(
        &mut self,
        limit: usize,
        ledger: &mut Ledger,
        replacements: &Replacements,
        now: Instant,
    ) -> Vec<PodKey> {
        ledger.expire_backoffs(now);
        self.refresh_waits(ledger, now);
        self.advance_wave(now);
        let current_wave = self.wave.map(|(wave, _)| wave);

        // Webhook and DNS pods that also run elsewhere need not wait for earlier waves to terminate.
        let unsent = self.targets().filter(|(_, entry)| entry.holds_its_wave() && !entry.is_terminating());
        let first_unsent = unsent.map(|(_, entry)| entry.wave).min();
        let mut ready = Vec::new();
        for (key, entry) in &mut self.pods {
            entry.is_next = false;
            if !entry.is_evictable()
                || !matches!(&entry.state, EvictionState::Waiting(wait) if wait.reason.is_empty())
            {
                continue;
            }

            let is_redundant = entry.wave.can_evict_early()
                && first_unsent.is_none_or(|first| first >= entry.wave)
                && replacements.has_ready_sibling(&ledger.cluster, &entry.row);
            if let Some(wave) = current_wave.filter(|wave| entry.wave > *wave && !is_redundant) {
                entry.state = EvictionState::Waiting(Wait::new(format!("waiting for {}", wave.describe())));
                continue;
            }
            if ready.len() >= limit {
                entry.is_next = true;
                entry.state = EvictionState::Waiting(Wait::new("queued"));
                continue;
            }

            let budget = match decide_eviction(&self.options, ledger, &entry.row, now) {
                EvictionDecision::Now(budget) => budget,
                EvictionDecision::Wait(wait) => {
                    entry.state = EvictionState::Waiting(wait);
                    continue;
                }
            };

            if entry.await_confirmation() {
                continue;
            }
            if !entry.take_turn() {
                entry.state = EvictionState::Waiting(Wait::new("queued"));
                continue;
            }
            if let Some(budget) = budget {
                if !ledger.try_reserve(&budget, &key.name, now) {
                    entry.turn = None;
                    entry.state = EvictionState::Waiting(Wait::new("queued"));
                    continue;
                }
                self.in_flight.insert(key.clone(), budget);
            }
            entry.state = EvictionState::Sent;
            ready.push(key.clone());
        }

        let verb = if self.options.disable_eviction { "deleting" } else { "evicting" };
        // Refused pods are retried repeatedly, so log only the first attempt.
        let first = ready.iter().filter(|key| self.pods.get(*key).is_some_and(|entry| entry.tries == 0));
        self.log.extend(first.map(|key| LogMessage::request(format!("{verb} pod {key}"))));
        ready
    }

    /// Takes back a pod that [`Self::take_ready`] has selected, and whose request was not sent.
    pub(super) fn withdraw(&mut self, key: &PodKey, ledger: &mut Ledger) {
        release_budget(ledger, self.in_flight.remove(key).as_ref());
        if let Some(entry) = self.pods.get_mut(key) {
            entry.turn = None;
            entry.state = EvictionState::Waiting(Wait::default());
        }
    }

    /// Re-evaluates every unsent pod against the ledger. A pod that could be evicted now gets an empty wait
    /// reason.
    fn refresh_waits(&mut self, ledger: &Ledger, now: Instant) {
        for entry in self.pods.values_mut().filter(|entry| entry.is_evictable()) {
            match &entry.state {
                EvictionState::Waiting(_) => {}
                EvictionState::Backoff(until, _) if *until <= now => {}
                EvictionState::Backoff(..) | EvictionState::Sent | EvictionState::Terminating(_) => continue,
            }
            if let Some(hold) = entry.hold.as_ref().filter(|hold| hold.precedes_pdb()) {
                entry.state = EvictionState::Waiting(Wait::of(hold));
                continue;
            }
            entry.state =
                EvictionState::Waiting(match decide_eviction(&self.options, ledger, &entry.row, now) {
                    EvictionDecision::Now(_) => entry.hold.as_ref().map(Wait::of).unwrap_or_default(),
                    EvictionDecision::Wait(wait) => wait,
                });
        }
    }

    /// Advances to the first wave that still has a pod to wait for.
    ///
    /// Pods that are blocked, stuck or waiting for too long stop delaying later waves, which is logged as a
    /// warning.
    fn advance_wave(&mut self, now: Instant) {
        let began = self.wave.map_or(now, |(_, timestamp)| timestamp);
        let timed_out = now.saturating_duration_since(began) > WAVE_TIMEOUT;
        let last = self.targets().map(|(_, entry)| entry.wave).max();
        let current_wave = self.wave.map(|(wave, _)| wave);

        let timestamp = wall();
        let mut bypassed = Vec::new();
        for (key, entry) in self.pods.iter_mut().filter(|(_, pod)| pod.holds_its_wave()) {
            let is_active = current_wave.is_some_and(|current_wave| entry.wave <= current_wave);
            let reason = match entry.wait() {
                Some(wait) => (wait.is_blocked() || timed_out && is_active).then(|| wait.reason.clone()),
                None => entry.stuck_reason(&self.host, timestamp),
            };
            let Some(reason) = reason else { continue };
            entry.is_bypassed = true;
            if Some(entry.wave) < last {
                bypassed.push(format!("{key} ({reason})"));
            }
        }

        let next = self.pods.values().filter(|entry| entry.holds_its_wave()).map(|entry| entry.wave).min();
        if next != current_wave {
            self.wave = next.map(|wave| (wave, now));
        }
        for description in bypassed {
            self.log
                .push(LogMessage::warning(format!("evicting later pods without waiting for {description}")));
        }
    }

    /// Updates the pod and the ledger with an eviction response, and returns how the drain should proceed.
    pub(super) fn handle_response(
        &mut self,
        key: &PodKey,
        response: &Result<Eviction, Error>,
        ledger: &mut Ledger,
        now: Instant,
    ) -> DrainAction {
        let budget = self.in_flight.remove(key);
        let Some(entry) = self.pods.get_mut(key) else {
            // The pod disappeared before the response arrived, but its PDB reservation must still be settled.
            settle_budget(ledger, budget.as_ref(), response, now);
            return DrainAction::Continue;
        };

        entry.turn = None;
        let Err(error) = response else {
            entry.state = EvictionState::Terminating(now);
            self.newly_moved.push(key.uid.clone().into());
            self.lost.extend(entry.is_unmanaged().then(|| key.clone()));
            self.wave = self.wave.map(|(wave, _)| (wave, now));
            settle_budget(ledger, budget.as_ref(), response, now);
            return DrainAction::Continue;
        };

        // As in kubectl, a denied eviction holds only its own pod, but a denied deletion ends the drain.
        let is_forbidden = matches!(error.refusal, Some(RefusalClass::Forbidden(_)));
        if is_fatal(error) || (is_forbidden && self.options.disable_eviction) {
            return DrainAction::Stop(error.to_failure());
        }

        entry.denial = is_forbidden.then(|| Obstacle {
            failure: Failure { message: error.message.clone(), ..error.to_failure() },
            finding: None,
        });

        if entry.row.deleting.is_some() {
            // The pod is terminating, whatever happened to the request.
            entry.state = EvictionState::Terminating(now);
            release_budget(ledger, budget.as_ref());
            return DrainAction::Continue;
        }

        let tries = entry.tries;
        entry.tries += 1;

        let mut response = DrainAction::Continue;
        let action = refusal_action(error, tries, now);
        if action != RefusalAction::WaitForBudget {
            release_budget(ledger, budget.as_ref());
        }

        entry.state = match action {
            RefusalAction::WaitForBudget => {
                handle_budget_refusal(&entry.row, error, budget.as_ref(), ledger, now)
            }
            RefusalAction::AwaitRemoval => EvictionState::Terminating(now),
            RefusalAction::RetryAt(until, wait) => EvictionState::Backoff(until, wait),
            RefusalAction::PauseAll(until, wait) => {
                response = DrainAction::PauseUntil(until);
                EvictionState::Backoff(until, wait)
            }
        };

        entry.refusal = entry.wait().cloned();
        if tries == 0 {
            let verb = if self.options.disable_eviction { "deleting" } else { "evicting" };
            self.log.push(LogMessage::refusal(key, format_refusal(verb, key, error, &entry.state, now)));
        }
        response
    }

    /// Returns the earliest time at which a refused pod is due for a retry.
    pub(super) fn next_wake(&self) -> Option<Instant> {
        let held = self.pods.values().filter_map(|entry| match &entry.state {
            EvictionState::Backoff(until, _) if entry.is_evictable() => Some(*until),
            _ => None,
        });
        held.min()
    }
}
