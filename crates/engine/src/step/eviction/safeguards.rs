//! Holds back the evictions that a PDB would allow but that would destroy data or take an application down.
//!
//! Each pod is inspected shortly before its eviction, because the forecast may be minutes or hours old.

use super::growth_trial::{GrowthTrial, Outlook};
use super::ledger::{Ledger, Wait};
use super::new_nodes::{NewNodes, no_node_hold};
use super::node_drain::NodeDrain;
use super::pacing::{Allowance, Pace, Replicas};
use super::pod_drain::{Hold, PodDrain};
use super::surge::Surges;
use crate::check::autoscaling::{is_unschedulable, read_prospects};
use crate::context::StepContext;
use crate::setup::reservations::{BudgetReservation, ReservationPurpose};
use crate::setup::webhook_turns::Round;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pitstop_backend::Error;
use pitstop_backend::clock::now as wall;
use pitstop_backend::kube::MAX_INSPECTED_OWNERS;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::apps::{AppBefore, Application};
use pitstop_domain::cluster::autoscaler::Prospects;
use pitstop_domain::cluster::inspection::{Hazard, Inspection};
use pitstop_domain::cluster::webhook_cycle::{AwaitedWebhook, describe_wait};
use pitstop_domain::forecast::drain::{is_protected, needs_inspection, replicated_app};
use pitstop_domain::{BudgetKey, Failure, GateId, NodeName, PodKey, PodRow, TableKind, Text};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long the result of an inspection is valid.
const INSPECTION_TTL: Duration = Duration::from_secs(5);
/// The delay before a failed read is retried, and between two lists of a namespace's pods.
const POLL_INTERVAL: Duration = Duration::from_secs(2);
const INSPECTING: &str = "checking that its replacement can start";

/// The response to a background request.
pub(super) enum Fetched {
    /// The pods, the round in which their inspection began, and its result.
    Inspection(Vec<PodRow>, Round, Result<Inspection, Error>),
    Pods(Text, Result<Vec<PodRow>, Error>),
    /// The desired size of an application, if it could be read.
    Size(Application, Option<usize>),
    Prospects(Result<Prospects, Error>),
    Outlook(Result<Outlook, Error>),
    /// A surge has reached another stage.
    Surge,
}

/// The pods of a namespace, for a cluster that is too large to watch all pods.
#[derive(Default)]
struct PolledPods {
    rows: Option<Vec<PodRow>>,
    /// When to list them again, or `None` while a list is in flight.
    due: Option<Instant>,
}

/// What the inspection of a backend in a cycle of webhooks has found.
struct CycleBackend {
    round: Round,
    awaited: Option<AwaitedWebhook>,
}

/// Decides which pods of a drain must not be evicted yet.
pub(super) struct Safeguards<'a> {
    ctx: &'a StepContext,
    requests: FuturesUnordered<BoxFuture<'static, Fetched>>,
    /// The time and result of each pod's last inspection.
    inspected: BTreeMap<PodKey, (Instant, Option<Hazard>)>,
    cycle_backends: BTreeMap<PodKey, CycleBackend>,
    /// The earliest time of the next inspection, or `None` while one is in flight.
    inspection_due: Option<Instant>,
    inspection_error: Option<String>,
    /// The owners whose pods cannot start again and are evicted anyway, as the operator has decided.
    unstartable: BTreeSet<Text>,
    /// The owners whose replacements the forecast has ruled out, so that there is nothing to wait for.
    pinned: BTreeSet<Text>,
    baseline: Vec<AppBefore>,
    /// Whether the run had evicted nothing before this step, so that `baseline` is still accurate.
    is_baseline_current: bool,
    /// `None` for an application that is known to keep Ready pods elsewhere.
    paces: BTreeMap<Application, Option<Pace>>,
    /// Keeps the roll's other drains from evicting an application's pods until they have seen this one's
    /// eviction.
    turns: BTreeMap<Application, (BudgetReservation, Instant)>,
    polled: BTreeMap<Text, PolledPods>,
    /// When each application's desired size was last requested.
    sized_at: BTreeMap<Application, Instant>,
    surges: Option<Surges<'a>>,
    pub(super) new_nodes: NewNodes,
    /// Whether a pod was waiting for a node before the drain, so that a single Ready replica may have a sibling.
    has_awaited_pods: bool,
    trial: Option<GrowthTrial>,
}

impl<'a> Safeguards<'a> {
    pub(super) fn new(ctx: &'a StepContext, surges: Option<Surges<'a>>) -> Self {
        let checkpoint = ctx.checkpoint();
        Self {
            ctx,
            requests: FuturesUnordered::new(),
            inspected: BTreeMap::new(),
            cycle_backends: BTreeMap::new(),
            inspection_due: Some(Instant::now()),
            inspection_error: None,
            unstartable: checkpoint.unstartable,
            pinned: checkpoint.pinned,
            baseline: checkpoint.apps,
            is_baseline_current: checkpoint.moved.is_empty(),
            paces: BTreeMap::new(),
            turns: BTreeMap::new(),
            polled: BTreeMap::new(),
            sized_at: BTreeMap::new(),
            surges,
            new_nodes: NewNodes::new(checkpoint.needs_node_after.is_some()),
            trial: checkpoint.needs_node_after.map(GrowthTrial::new),
            has_awaited_pods: checkpoint.has_awaited_pods,
        }
    }

    /// Waits for the next response. Never completes if no request is in flight.
    pub(super) async fn response(&mut self) -> Fetched {
        let changed = self.surges.as_ref().map(|surges| surges.changed.notified());
        tokio::select! {
            biased;
            Some(fetched) = self.requests.next() => fetched,
            Some(()) = OptionFuture::from(changed) => Fetched::Surge,
            else => std::future::pending().await,
        }
    }

    /// Stores a response. Fails if the request failed permanently.
    pub(super) fn apply(&mut self, fetched: Fetched) -> Result<(), Failure> {
        let now = Instant::now();
        match fetched {
            Fetched::Inspection(.., Err(error))
            | Fetched::Pods(_, Err(error))
            | Fetched::Outlook(Err(error))
                if !error.kind.is_transient() =>
            {
                return Err(error.into());
            }
            Fetched::Inspection(.., Err(error)) => {
                self.inspection_due = Some(now + POLL_INTERVAL);
                self.inspection_error = Some(error.to_string());
            }
            Fetched::Inspection(pods, round, Ok(mut inspection)) => {
                self.inspection_due = Some(now);
                self.inspection_error = None;
                for pod in pods {
                    self.cycle_backends.remove(&pod.key);
                    if inspection.webhook_cycles.iter().any(|cycle| cycle.includes(&pod)) {
                        let awaited = inspection.awaited_webhooks.remove(&pod.key);
                        self.cycle_backends.insert(pod.key.clone(), CycleBackend { round, awaited });
                    }
                    let hazard = inspection.hazards.remove(&pod.key);
                    self.inspected.insert(pod.key, (now, hazard));
                }
            }
            Fetched::Prospects(prospects) => self.new_nodes.store(prospects, now),
            Fetched::Outlook(outlook) => {
                if let Some(trial) = &mut self.trial {
                    trial.store(outlook.ok(), now);
                }
            }
            Fetched::Surge => {}
            Fetched::Size(app, desired) => {
                if let (Some(Some(pace)), Some(desired)) = (self.paces.get_mut(&app), desired) {
                    pace.limit_to(desired);
                }
            }
            Fetched::Pods(namespace, rows) => {
                self.polled.insert(namespace, PolledPods { rows: rows.ok(), due: Some(now + POLL_INTERVAL) });
            }
        }
        Ok(())
    }

    /// Updates the hold of every pod on the `active` nodes.
    pub(super) fn update_holds(
        &mut self,
        drains: &mut [NodeDrain],
        active: &[usize],
        ledger: &Ledger,
        now: Instant,
    ) {
        self.forget_outdated_backends();
        self.follow_new_nodes(drains, ledger, now);
        let mut holds = self.surge_holds(drains, active, ledger, now);
        let mut apps: BTreeMap<Application, Vec<&PodDrain>> = BTreeMap::new();
        let is_paced =
            !self.ctx.shared.plan.drain.disable_eviction && !self.is_accepted(&GateId::LastReplica);
        let mut candidates = Vec::new();
        let unsent = active.iter().flat_map(|index| drains[*index].pods.values());
        for entry in unsent.filter(|entry| entry.is_evictable() && entry.wait().is_some()) {
            let row = &entry.row;
            if holds.contains_key(&row.key) {
                // Its successor changes the result, as for the last backend of a webhook.
                self.inspected.remove(&row.key);
                continue;
            }
            candidates.push(row);
            if self.has_hazard(row) && self.is_accepted(&GateId::CannotStart) {
                self.unstartable.extend(row.owner.as_ref().map(|owner| owner.uid.clone()));
            }
            holds.extend(self.hazard_hold(entry, now).map(|hold| (row.key.clone(), hold)));

            if let Some(app) = replicated_app(row)
                && is_paced
                && row.ready
                && !self.has_hazard(row)
                && !self.is_unstartable(row)
                && !row.owner.as_ref().is_some_and(|owner| self.pinned.contains(&owner.uid))
                && !is_protected(&ledger.cluster, row)
            {
                apps.entry(app).or_default().push(entry);
            }
        }

        self.turns.retain(|_, (_, until)| now < *until);
        for (app, mut pods) in apps {
            let (allowed, hold) = match self.allowance(&app, pods.len(), drains, ledger, now) {
                Allowance::All => continue,
                Allowance::Limited(count) => {
                    let node =
                        prefixed("; ", self.new_nodes.state(&app).and_then(|wait| wait.describe("it")));
                    (count, Hold::waiting(format!("waiting for a Ready replacement in {app}{node}")))
                }
                Allowance::Exhausted(why) => (0, last_replica_hold(&app, &why)),
                Allowance::NoNode(denial) => {
                    (0, no_node_hold(&format!("{app} lacks a replica"), &denial, Some(GateId::LastReplica)))
                }
            };
            // A pod whose eviction is refused must not keep the others waiting.
            pods.sort_by_key(|entry| (entry.tries, entry.wave));
            holds.extend(pods.iter().skip(allowed).map(|entry| (entry.row.key.clone(), hold.clone())));
        }

        if let Some(trial) = self.trial.as_mut().filter(|_| is_paced) {
            let pods_in = |namespace: &Text| known_pods(&self.polled, ledger, namespace);
            for (pod, hold) in trial.holds(&candidates, drains, &ledger.cluster, &self.new_nodes, pods_in) {
                if holds.get(&pod).is_none_or(|other| other.awaits_inspection) {
                    holds.insert(pod, hold);
                }
            }
            let forecast = trial.begin_forecast(self.ctx, drains, now);
            self.requests.extend(forecast.map(|forecast| forecast.map(Fetched::Outlook).boxed()));
        }

        // Whoever has accepted a block is going to resolve it while the drain waits.
        if !self.ctx.shared.plan.drain.disable_eviction && !self.is_accepted(&GateId::DrainBlocked) {
            let pods_in = |namespace: &Text| known_pods(&self.polled, ledger, namespace);
            for (pod, hold) in self.new_nodes.budget_holds(drains, &ledger.cluster, pods_in) {
                // A surge reports its own failure, and must first be undone.
                if holds.get(&pod).is_none_or(|other| !other.precedes_budget) {
                    holds.insert(pod, hold);
                }
            }
        }

        let turns = &self.ctx.backends().reserved.webhook_turns;
        for drain in drains {
            for (key, entry) in &mut drain.pods {
                entry.hold = holds.remove(key);
                entry.needs_turn = self.cycle_backends.get(key).map(|backend| (turns.clone(), backend.round));
            }
        }
    }

    /// Has the backends in cycles of webhooks inspected again, if another one was evicted meanwhile.
    fn forget_outdated_backends(&mut self) {
        let round = self.ctx.backends().reserved.webhook_turns.round();
        for (pod, _) in self.cycle_backends.extract_if(.., |_, backend| backend.round != round) {
            self.inspected.remove(&pod);
        }
    }

    /// Judges the unschedulable pods of the drained applications, and reads the autoscalers if there are any.
    fn follow_new_nodes(&mut self, drains: &mut [NodeDrain], ledger: &Ledger, now: Instant) {
        // A remedy removes the pods that the user has chosen, with the effect that it has announced.
        if self.ctx.shared.plan.resolve.is_some() {
            return;
        }

        let watched = ledger.cluster.pods().unbound().iter().map(|pod| &**pod);
        let polled = self.polled.values().flat_map(|polled| polled.rows.iter().flatten());
        let pending: Vec<&PodRow> = watched.chain(polled).filter(|pod| is_unschedulable(pod)).collect();
        let has_claims = pending.iter().any(|pod| !pod.claims.is_empty());
        self.new_nodes.update(&pending, drains);

        if self.new_nodes.begin_reading(now) {
            let cluster = self.ctx.cluster().clone();
            self.requests
                .push(async move { Fetched::Prospects(read_prospects(&cluster, has_claims).await) }.boxed());
        }
    }

    /// Returns the holds of the pods that wait for a successor.
    fn surge_holds(
        &mut self,
        drains: &[NodeDrain],
        active: &[usize],
        ledger: &Ledger,
        now: Instant,
    ) -> BTreeMap<PodKey, Hold> {
        if (self.surges.is_some() || self.trial.is_some()) && !ledger.cluster.was_listed(TableKind::Pods) {
            for (key, _) in active.iter().flat_map(|index| drains[*index].targets()) {
                self.poll(&key.namespace, now);
            }
        }
        let Some(surges) = &mut self.surges else { return BTreeMap::new() };
        surges.update(drains, active, ledger, &self.new_nodes, |namespace| {
            known_pods(&self.polled, ledger, namespace)
        })
    }

    /// Starts an inspection of the pods that wait for nothing else, and of those whose hazard may have
    /// cleared.
    pub(super) fn inspect_due_pods(&mut self, drains: &[NodeDrain], now: Instant) {
        if self.inspection_due.is_none_or(|due| now < due) {
            return;
        }

        let is_due = |entry: &&PodDrain| {
            let is_held =
                entry.hold.as_ref().zip(entry.wait()).is_some_and(|(hold, wait)| hold.wait == *wait);
            let last = self.inspected.get(&entry.row.key);
            is_held
                && last.is_none_or(|(at, _)| now - *at >= INSPECTION_TTL)
                && (self.has_hazard(&entry.row)
                    || self.awaited_webhook(&entry.row).is_some()
                    || entry.hold.as_ref().is_some_and(|hold| hold.awaits_inspection))
        };

        let due = drains.iter().flat_map(|drain| drain.pods.values()).filter(is_due);
        let rows: Vec<PodRow> = due.take(MAX_INSPECTED_OWNERS).map(|entry| entry.row.clone()).collect();
        if rows.is_empty() {
            return;
        }

        self.inspection_due = None;
        let cluster = self.ctx.cluster().clone();
        let round = self.ctx.backends().reserved.webhook_turns.round();
        let request = async move {
            let inspection = cluster.inspect_pods(&rows).await;
            Fetched::Inspection(rows, round, inspection)
        };
        self.requests.push(request.boxed());
    }

    fn is_accepted(&self, finding: &GateId) -> bool {
        self.ctx.shared.accepted.contains(finding, self.ctx.step.kind)
    }

    fn has_hazard(&self, pod: &PodRow) -> bool {
        !matches!(
            self.inspected.get(&pod.key),
            None | Some((_, None | Some(Hazard::Inconclusive(_) | Hazard::BlocksOthers(_))))
        )
    }

    /// Returns the webhook that must get a backend before `pod` leaves. An acceptance ends only a wait that
    /// cannot help, because it may have been meant for another pod.
    fn awaited_webhook(&self, pod: &PodRow) -> Option<&AwaitedWebhook> {
        let awaited = self.cycle_backends.get(&pod.key)?.awaited.as_ref()?;
        (awaited.is_returning || !self.is_accepted(&GateId::CannotStart)).then_some(awaited)
    }

    fn is_unstartable(&self, pod: &PodRow) -> bool {
        pod.owner.as_ref().is_some_and(|owner| self.unstartable.contains(&owner.uid))
    }

    fn hazard_hold(&self, entry: &PodDrain, now: Instant) -> Option<Hold> {
        if !needs_inspection(&entry.row, &entry.class) {
            return None;
        }

        let last = self.inspected.get(&entry.row.key);
        let is_accepted = self.is_accepted(&GateId::CannotStart) || self.is_unstartable(&entry.row);
        match last.and_then(|(_, hazard)| hazard.as_ref()) {
            Some(Hazard::DataLoss(why)) => Some(Hold::blocked(why.clone(), None)),
            Some(Hazard::CannotStart(why) | Hazard::LastBackend(why)) if !is_accepted => Some(Hold::blocked(
                format!("its replacement would not start: {why}"),
                Some(GateId::CannotStart),
            )),
            _ if let Some(webhook) = self.awaited_webhook(&entry.row) => {
                Some(uncertain_hold(&describe_wait(&webhook.name)))
            }
            Some(Hazard::Transient(why)) if !is_accepted => Some(uncertain_hold(why)),
            _ if last.is_some_and(|(at, _)| now - *at < INSPECTION_TTL) => None,
            _ => {
                // The inspection before a retry must not hide the refusal, which a timeout has to report.
                let reason = match (&self.inspection_error, entry.refusal_before_retry(now)) {
                    (None, Some(refusal)) => refusal.reason.clone(),
                    (error, _) => format!("{INSPECTING}{}", prefixed(": ", error.as_ref())),
                };
                Some(Hold { awaits_inspection: true, ..Hold::waiting(reason) })
            }
        }
    }

    /// Decides how many of the `local` Ready pods of `app` may be evicted now.
    fn allowance(
        &mut self,
        app: &Application,
        local: usize,
        drains: &[NodeDrain],
        ledger: &Ledger,
        now: Instant,
    ) -> Allowance {
        let siblings = self.ctx.shared.siblings();
        if !self.paces.contains_key(app) {
            let pace = self.initial_pace(app, local, drains, ledger, now);
            self.paces.insert(app.clone(), pace);
        }

        let is_paced = matches!(self.paces.get(app), Some(Some(pace)) if !pace.is_released);
        if !is_paced {
            return Allowance::All;
        }

        // Nothing is evicted while the number of replicas is unknown.
        let Some(replicas) = self.count_replicas(app, drains, ledger, now) else {
            return Allowance::Limited(0);
        };
        let Some(Some(pace)) = self.paces.get_mut(app) else { return Allowance::All };

        let allowance = pace.allowance(&replicas, now);
        if allowance == Allowance::Limited(0) && replicas.is_settled() {
            self.poll_size(app, now);
        }

        match allowance {
            Allowance::Limited(1..) if !siblings.is_empty() && !self.take_turn(app, now) => {
                Allowance::Limited(0)
            }
            Allowance::Exhausted(_) if self.is_accepted(&GateId::Applications) => Allowance::All,
            allowance => allowance,
        }
    }

    /// Returns how the evictions of `app` are paced, or `None` if the baseline proves that they need not be.
    fn initial_pace(
        &self,
        app: &Application,
        local: usize,
        drains: &[NodeDrain],
        ledger: &Ledger,
        now: Instant,
    ) -> Option<Pace> {
        let before = self.baseline.iter().find(|before| before.app == *app);
        let nodes: Vec<NodeName> = drains.iter().map(|drain| drain.node.clone()).collect();
        let displaced = match &self.ctx.shared.roll {
            Some(roll) => roll.displaced_pods(&nodes, app),
            None => 0,
        };

        // Either a replica stays Ready on another node, or there is no second one to protect.
        let is_single = |before: &AppBefore| before.ready < 2 && !self.has_awaited_pods;
        let is_safe = before.is_some_and(|before| before.ready > local + displaced || is_single(before));
        // The exemption only saves polling. With a watch, or the polls of surges, current counts cost nothing.
        let are_counts_free = ledger.cluster.was_listed(TableKind::Pods) || self.surges.is_some();
        if is_safe && !are_counts_free && self.is_baseline_current && drains.len() == 1 {
            return None;
        }
        Some(Pace::new(before, now))
    }

    /// Counts the replicas of `app` from the watch or, without one, from a poll. Returns `None` until a poll
    /// has a result.
    fn count_replicas(
        &mut self,
        app: &Application,
        drains: &[NodeDrain],
        ledger: &Ledger,
        now: Instant,
    ) -> Option<Replicas> {
        if !ledger.cluster.was_listed(TableKind::Pods) {
            self.poll(&app.namespace, now);
        }

        let mut pods = known_pods(&self.polled, ledger, &app.namespace)?;
        pods.retain(|pod| {
            pod.workload() == Some(app.name.as_str()) && replicated_app(pod).as_ref() == Some(app)
        });

        let evicted: BTreeSet<&PodKey> = drains.iter().flat_map(NodeDrain::evicted_pods).collect();
        let drained =
            drains.iter().map(|drain| drain.node.clone()).chain(self.ctx.shared.siblings()).collect();
        let mut replicas = Replicas::count(pods.into_iter(), &evicted, &drained, wall());
        replicas.node_wait = self.new_nodes.state(app).cloned();
        Some(replicas)
    }

    /// Reserves `app` among the drains of a roll. Returns `false` if another drain holds it.
    fn take_turn(&mut self, app: &Application, now: Instant) -> bool {
        // A PDB's name cannot contain a slash.
        let key =
            BudgetKey { namespace: app.namespace.clone(), name: format!("{}/{}", app.kind, app.name).into() };
        let held = self.turns.remove(app).map(|(turn, _)| turn);
        let turn =
            held.or_else(|| self.ctx.backends().reserved.try_reserve(&key, ReservationPurpose::Eviction));
        self.turns.extend(turn.map(|turn| (app.clone(), (turn, now + POLL_INTERVAL * 2))));
        self.turns.contains_key(app)
    }

    /// Reads the desired size of `app` in the background, unless that was done recently.
    fn poll_size(&mut self, app: &Application, now: Instant) {
        if self.sized_at.get(app).is_some_and(|at| now - *at < INSPECTION_TTL) {
            return;
        }
        self.sized_at.insert(app.clone(), now);
        let cluster = self.ctx.cluster().clone();
        let app = app.clone();
        let request = async move {
            let size = cluster.fetch_app_size(&app, None).await;
            Fetched::Size(app, size.ok().flatten().map(|size| size.desired))
        };
        self.requests.push(request.boxed());
    }

    /// Lists the pods of `namespace` in the background, unless that was done recently.
    fn poll(&mut self, namespace: &Text, now: Instant) {
        if self.polled.get(namespace).is_some_and(|polled| polled.due.is_none_or(|due| now < due)) {
            return;
        }
        self.polled.entry(namespace.clone()).or_default().due = None;
        let cluster = self.ctx.cluster().clone();
        let namespace = namespace.clone();
        let request = async move {
            let rows = cluster.list_pods_in_namespace(&namespace).await;
            Fetched::Pods(namespace, rows)
        };
        self.requests.push(request.boxed());
    }
}

/// Returns the pods of `namespace` from the watch or, without one, from the last poll.
fn known_pods<'p>(
    polled: &'p BTreeMap<Text, PolledPods>,
    ledger: &'p Ledger,
    namespace: &Text,
) -> Option<Vec<&'p PodRow>> {
    if ledger.cluster.was_listed(TableKind::Pods) {
        return Some(ledger.cluster.pods().in_namespace(namespace).map(|pod| &**pod).collect());
    }
    Some(polled.get(namespace)?.rows.as_ref()?.iter().collect())
}

fn uncertain_hold(why: &str) -> Hold {
    Hold { wait: Wait::new(format!("waiting because {why}")).uncertain(), ..Hold::waiting(String::new()) }
}

fn last_replica_hold(app: &Application, why: &str) -> Hold {
    Hold::blocked(format!("{app} has no Ready replica on another node: {why}"), Some(GateId::LastReplica))
}
