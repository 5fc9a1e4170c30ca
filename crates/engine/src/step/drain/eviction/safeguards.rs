//! Holds back the evictions that a PDB would allow but that would destroy data or take an application down.
//!
//! Each pod is inspected shortly before its eviction, because the forecast may be minutes or hours old.

use super::last_pods::{LastPods, Outlook, Sight};
use super::ledger::{Ledger, Wait};
use super::new_nodes::NewNodes;
use super::node_drain::NodeDrain;
use super::pinned::PinnedPods;
use super::pod_drain::{Hold, PodDrain};
use super::surge::Surges;
use crate::check::autoscaling::{is_unschedulable, read_prospects};
use crate::context::StepContext;
use crate::setup::webhook_turns::Round;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pitstop_backend::Error;
use pitstop_backend::kube::MAX_INSPECTED_OWNERS;
use pitstop_domain::base::text::prefixed;
use pitstop_domain::cluster::autoscaler::{Prospects, is_autoscaler};
use pitstop_domain::cluster::inspection::{Hazard, Inspection};
use pitstop_domain::cluster::webhook_cycle::{AwaitedWebhook, describe_wait};
use pitstop_domain::cluster::workload::apps::Application;
use pitstop_domain::forecast::drain::needs_inspection;
use pitstop_domain::forecast::last_pod::protected_app;
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::{Failure, GateId, PodKey, PodRow, TableKind, Text};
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
    /// The wait of the pinned pods has ended.
    Proof(Result<(), Failure>),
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
    polled: BTreeMap<Text, PolledPods>,
    /// When each application's desired size was last requested.
    sized_at: BTreeMap<Application, Instant>,
    surges: Option<Surges<'a>>,
    pinned: PinnedPods<'a>,
    pub(super) new_nodes: NewNodes,
    pub(super) last_pods: LastPods<'a>,
}

impl<'a> Safeguards<'a> {
    pub(super) fn new(ctx: &'a StepContext, surges: Option<Surges<'a>>) -> Self {
        Self {
            ctx,
            requests: FuturesUnordered::new(),
            inspected: BTreeMap::new(),
            cycle_backends: BTreeMap::new(),
            inspection_due: Some(Instant::now()),
            inspection_error: None,
            unstartable: ctx.checkpoint().unstartable,
            polled: BTreeMap::new(),
            sized_at: BTreeMap::new(),
            surges,
            pinned: PinnedPods::new(ctx),
            new_nodes: NewNodes::default(),
            last_pods: LastPods::new(ctx),
        }
    }

    /// Waits for the next response. Never completes if no request is in flight.
    pub(super) async fn response(&mut self) -> Fetched {
        let changed = self.surges.as_ref().map(|surges| surges.changed.notified());
        tokio::select! {
            biased;
            Some(fetched) = self.requests.next() => fetched,
            Some(()) = OptionFuture::from(changed) => Fetched::Surge,
            result = self.pinned.release() => Fetched::Proof(result),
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
            Fetched::Proof(result) => result?,
            Fetched::Prospects(prospects) => self.new_nodes.store(prospects, now),
            Fetched::Outlook(outlook) => self.last_pods.store_forecast(outlook, now),
            Fetched::Size(app, Some(desired)) => self.last_pods.store_size(&app, desired),
            Fetched::Surge | Fetched::Size(_, None) => {}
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
        if self.last_pods.needs_node() {
            let pods = drains.iter_mut().flat_map(|drain| drain.pods.values_mut());
            pods.filter(|entry| entry.row.ready && is_autoscaler(&entry.row))
                .for_each(|entry| entry.wave = Wave::Autoscaler);
        }

        let mut holds = self.surge_holds(drains, active, ledger, now);
        let deferred = self.pinned.holds(drains);
        let mut unsent = Vec::new();
        // The pods that a surge keeps for last, which wait for their own replicas to leave.
        let mut reserved = Vec::new();
        let mut surged = Vec::new();
        let entries = active.iter().flat_map(|index| drains[*index].pods.values());
        for entry in entries.filter(|entry| entry.is_evictable() && entry.wait().is_some()) {
            let row = &entry.row;
            if let Some(hold) = deferred.get(&row.key) {
                holds.entry(row.key.clone()).or_insert_with(|| hold.clone());
                continue;
            }
            if let Some(hold) = holds.get(&row.key) {
                if !hold.precedes_budget {
                    reserved.push(row);
                } else if hold.obstacle.is_none() {
                    surged.push(entry);
                }
                // Its successor changes the result, as for the last backend of a webhook.
                self.inspected.remove(&row.key);
                continue;
            }
            unsent.push(entry);
            if self.has_hazard(row) && self.is_accepted(&GateId::CannotStart) {
                self.unstartable.extend(row.owner.as_ref().map(|owner| owner.uid.clone()));
            }
            holds.extend(self.hazard_hold(entry, now).map(|hold| (row.key.clone(), hold)));
        }

        for (pod, mut hold) in self.last_pod_holds(&unsent, &surged, drains, ledger, now) {
            match holds.get(&pod) {
                Some(other) if !other.awaits_inspection => continue,
                // The inspection and the forecast run at the same time.
                Some(_) => hold.awaits_inspection = hold.awaits_forecast && !hold.keeps_last_pod,
                None => {}
            }
            holds.insert(pod, hold);
        }

        for row in reserved {
            let replicas = unsent.iter().filter(|entry| protected_app(&entry.row) == protected_app(row));
            let mut theirs = replicas.filter_map(|entry| holds.get(&entry.row.key));
            let stop = theirs.find(|hold| hold.keeps_last_pod && hold.obstacle.is_some()).cloned();
            holds.extend(stop.map(|stop| (row.key.clone(), stop)));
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

    /// Returns the holds with which no application loses its last Ready pod.
    fn last_pod_holds(
        &mut self,
        unsent: &[&PodDrain],
        surged: &[&PodDrain],
        drains: &[NodeDrain],
        ledger: &Ledger,
        now: Instant,
    ) -> BTreeMap<PodKey, Hold> {
        if self.ctx.shared.plan.resolve.as_ref().is_some_and(|remedy| remedy.causes_downtime) {
            return BTreeMap::new();
        }

        // A pod that cannot start again has a finding of its own.
        let can_go_down = |row: &PodRow| {
            row.ready && protected_app(row).is_some() && !self.has_hazard(row) && !self.is_unstartable(row)
        };
        let serving: Vec<&PodDrain> =
            unsent.iter().copied().filter(|entry| can_go_down(&entry.row)).collect();
        if !ledger.cluster.was_listed(TableKind::Pods) {
            let mut namespaces: BTreeSet<Text> =
                serving.iter().map(|entry| entry.row.key.namespace.clone()).collect();
            namespaces.extend(self.last_pods.followed_apps().map(|app| app.namespace.clone()));
            for namespace in namespaces {
                self.poll(&namespace, now);
            }
        }

        let sight = Sight {
            drains,
            cluster: &ledger.cluster,
            new_nodes: &self.new_nodes,
            pods_in: &|namespace| known_pods(&self.polled, ledger, namespace),
            evicted: drains.iter().flat_map(NodeDrain::evicted_pods).collect(),
            drained: drains
                .iter()
                .map(|drain| drain.node.clone())
                .chain(self.ctx.shared.siblings())
                .collect(),
            now,
        };
        let holds = self.last_pods.holds(unsent, &serving, surged, &sight);
        for app in std::mem::take(&mut self.last_pods.unsized_apps) {
            self.poll_size(&app, now);
        }
        holds
    }

    /// Starts a forecast, if a pod waits for nothing else.
    pub(super) fn forecast_if_due(&mut self, drains: &[NodeDrain], now: Instant) {
        let is_due = |drain: &NodeDrain| {
            drain.pods.values().any(|entry| {
                let hold = entry
                    .hold
                    .as_ref()
                    .filter(|hold| hold.awaits_forecast && entry.wait() == Some(&hold.wait));
                hold.is_some() && drain.is_due(entry.wave)
            })
        };
        if drains.iter().any(is_due) {
            let forecast = self.last_pods.request_forecast(drains, now);
            self.requests.extend(forecast.map(|forecast| forecast.map(Fetched::Outlook).boxed()));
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
        self.new_nodes.update(&pending, drains, &self.last_pods);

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
        if self.surges.is_some() && !ledger.cluster.was_listed(TableKind::Pods) {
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
