//! Reads what the domain needs to decide which pods of a drain may leave, and applies that decision.

use super::final_reads::{FinalReads, Response};
use super::forecasts::{Forecasts, FreshForecast};
use super::inspections::{InspectionResult, Inspections};
use super::ledger::Ledger;
use super::namespace_pods::NamespacePods;
use super::new_nodes::NewNodes;
use super::node_drain::NodeDrain;
use super::parents::{NamespaceParents, Parents};
use super::pod_drain::PodDrain;
use super::surge::Surges;
use super::verification::UpdatedNodes;
use crate::check::autoscaling::{is_unschedulable, read_prospects};
use crate::context::StepContext;
use crate::setup::reservations::{BudgetReservation, ReservationPurpose};
use crate::setup::since::Since;
use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use pitstop_backend::Error;
use pitstop_backend::clock::now as wall;
use pitstop_domain::cluster::autoscaler::{Prospects, is_autoscaler};
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::forecast::last_pod::Harm;
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::run::planned_harm::PlannedHarm;
use pitstop_domain::run::pod_holds::{
    Decision, DrainView, Memory, Needs, PodHold, Progress, Successor, Target, decide, known_pods,
};
use pitstop_domain::{BudgetKey, Failure, FailureKind, GateId, NodeName, PodKey, PodRow, TableKind, Text};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The minimum time between two reads of an application's desired size.
const SIZE_INTERVAL: Duration = Duration::from_secs(5);
/// How long the roll's other drains may take to see an eviction.
const RESERVATION_TIME: Duration = Duration::from_secs(4);
/// The drain decides at least once a second, so after a longer gap than this it has been suspended or blocked.
const MAX_GAP: Duration = Duration::from_secs(5);

/// The response to a background request.
pub(super) enum Fetched {
    Inspection(Result<Box<InspectionResult>, Error>),
    FinalRead(Result<Response, Error>),
    /// The pods of the namespaces that were listed together.
    Pods(Vec<(Text, Result<Vec<PodRow>, Error>)>),
    /// The desired size of an application, if it could be read.
    Size(Application, Option<usize>),
    /// The owners of a namespace's workloads, if they could be read.
    Parents(Text, Option<NamespaceParents>),
    Prospects(Result<Prospects, Error>),
    Forecast(Result<FreshForecast, Error>),
    /// A surge has reached another stage.
    Surge,
    Verification(Result<(), Failure>),
}

/// The state of the drain at one moment.
#[derive(Clone, Copy)]
struct Moment<'m> {
    drains: &'m [NodeDrain],
    /// The indexes of the nodes that the drain is working on.
    active: &'m [usize],
    ledger: &'m Ledger,
    now: Instant,
}

pub(super) struct Safeguards<'a> {
    ctx: &'a StepContext,
    started: Instant,
    decided: Since,
    memory: Memory,
    baseline: Vec<AppBefore>,
    planned: BTreeMap<NodeName, PlannedHarm>,
    node_requesters: BTreeSet<Application>,
    /// Whether the plan or a later forecast counts on a new node.
    needs_node: bool,
    /// Keeps the roll's other drains from evicting an application's pods until they have seen this one's
    /// eviction.
    reserved: BTreeMap<Application, (BudgetReservation, Instant)>,

    requests: FuturesUnordered<BoxFuture<'static, Fetched>>,
    inspections: Inspections,
    final_reads: FinalReads,
    forecasts: Forecasts,
    pods: NamespacePods,
    parents: Parents,
    /// When each application's desired size was last requested.
    sized_at: BTreeMap<Application, Instant>,
    surges: Option<Surges<'a>>,
    updated_nodes: UpdatedNodes<'a>,
    pub(super) new_nodes: NewNodes,
}

impl<'a> Safeguards<'a> {
    pub(super) fn new(ctx: &'a StepContext, surges: Option<Surges<'a>>) -> Self {
        let checkpoint = ctx.checkpoint();
        Self {
            ctx,
            started: Instant::now(),
            decided: Since::now(),
            memory: Memory::new(&checkpoint.drain.node_requesters, checkpoint.forecast.unstartable),
            baseline: checkpoint.recovery.apps,
            needs_node: checkpoint.forecast.planned_harm.values().any(|planned| planned.needs_node),
            planned: checkpoint.forecast.planned_harm,
            node_requesters: checkpoint.drain.node_requesters,
            reserved: BTreeMap::new(),
            requests: FuturesUnordered::new(),
            inspections: Inspections::new(ctx.backends().reserved.webhook_turns.clone()),
            final_reads: FinalReads::default(),
            forecasts: Forecasts::default(),
            pods: NamespacePods::default(),
            parents: Parents::default(),
            sized_at: BTreeMap::new(),
            surges,
            updated_nodes: UpdatedNodes::new(ctx),
            new_nodes: NewNodes::default(),
        }
    }

    /// Waits for the next response. Never completes if no request is in flight.
    pub(super) async fn response(&mut self) -> Fetched {
        let changed = self.surges.as_ref().map(|surges| surges.changed.notified());
        tokio::select! {
            biased;
            Some(fetched) = self.requests.next() => fetched,
            Some(()) = OptionFuture::from(changed) => Fetched::Surge,
            result = self.updated_nodes.verified() => Fetched::Verification(result),
        }
    }

    /// Stores a response. Fails if the request failed permanently.
    pub(super) fn apply(&mut self, fetched: Fetched) -> Result<(), Failure> {
        let now = Instant::now();
        match fetched {
            Fetched::Inspection(Err(error)) | Fetched::Forecast(Err(error)) if !error.kind.is_transient() => {
                return Err(error.into());
            }
            Fetched::Inspection(result) => self.inspections.store(result.map(|found| *found), now),
            Fetched::FinalRead(Err(error)) if is_denial(&error) => return Err(error.into()),
            Fetched::FinalRead(result) => self.final_reads.store(self.ctx.cluster(), result),
            Fetched::Verification(result) => result?,
            Fetched::Prospects(prospects) => self.new_nodes.store(prospects, now),
            Fetched::Forecast(forecast) => {
                self.needs_node |= forecast.as_ref().is_ok_and(|forecast| forecast.needs_node);
                self.forecasts.store(forecast, now);
            }
            Fetched::Size(app, Some(desired)) => self.memory.store_size(&app, desired),
            Fetched::Parents(namespace, Some(parents)) => {
                self.parents.by_namespace.insert(namespace, parents);
            }
            Fetched::Surge | Fetched::Size(_, None) | Fetched::Parents(_, None) => {}
            Fetched::Pods(lists) => {
                for (namespace, rows) in lists {
                    match rows {
                        Err(error) if !error.kind.is_transient() => return Err(error.into()),
                        rows => self.pods.store(namespace, rows.ok(), now),
                    }
                }
            }
        }
        Ok(())
    }

    /// Returns whether the drain must not end yet, because it has taken an application down for a place that is
    /// still to come.
    pub(super) fn awaits_place(&self) -> bool {
        self.memory.awaits_place()
    }

    /// Returns the applications that the drain has taken down for a place that has not come.
    pub(super) fn homeless(&self) -> impl Iterator<Item = &Harm> {
        self.memory.homeless().filter(|harm| !self.is_accepted(&GateId::LastReplica.for_app(&harm.app)))
    }

    /// Updates the hold of every pod on the `active` nodes.
    pub(super) fn update_holds(
        &mut self,
        drains: &mut [NodeDrain],
        active: &[usize],
        ledger: &Ledger,
        now: Instant,
    ) {
        if std::mem::replace(&mut self.decided, Since::now()).age() > MAX_GAP {
            self.inspections.forget_all();
            self.forecasts.expire();
            self.ctx.cluster().reopen_watches();
        }
        self.inspections.forget_outdated_backends();
        self.forecasts.observe(drains, now);
        self.reserved.retain(|_, (_, until)| now < *until);
        self.follow_new_nodes(drains, ledger, now);

        let moment = Moment { drains, active, ledger, now };
        let successors = self.follow_surges(moment);
        let mut decision = self.decide(moment, &successors);
        while self.arrange(&decision.needs, now) {
            decision = self.decide(moment, &successors);
        }

        let Decision { mut holds, mut needs, timeout_finding, memory } = decision;
        self.memory = memory;
        *self.ctx.timeout_finding.lock() = timeout_finding;
        let is_contested = holds.values().any(PodHold::awaits_other_runs);
        let active_nodes = || active.iter().map(|index| drains[*index].node.clone()).collect();
        self.ctx.shared.presence.set_contest(is_contested.then(active_nodes));
        self.updated_nodes.verify_if(needs.verification);
        self.poll_pods(needs.namespaces.iter(), moment);
        for namespace in needs.parents {
            self.read_parents(namespace, now);
        }
        for app in needs.sizes {
            self.poll_size(app, now);
        }

        for (key, entry) in drains.iter_mut().flat_map(|drain| &mut drain.pods) {
            entry.hold = holds.remove(key);
            entry.reliance = needs.reliances.remove(key);
            entry.unconfirmed =
                entry.reliance.as_ref().and_then(|it| self.final_reads.describe_wait(key, it));
            entry.needs_turn = self.inspections.turn_of(key);
        }
    }

    fn decide(&self, moment: Moment<'_>, successors: &BTreeMap<PodKey, Successor>) -> Decision {
        let Moment { drains, ledger, now, .. } = moment;
        let (plan, presence) = (&self.ctx.shared.plan, &self.ctx.shared.presence);
        let view = DrainView {
            targets: self.list_targets(moment, successors),
            evicted: drains.iter().flat_map(NodeDrain::evicted_pods).collect(),
            nodes: drains.iter().map(|drain| &drain.node).collect(),
            siblings: self.ctx.shared.siblings(),
            other_runs: &self.final_reads.other_runs.runs,
            renewed_for: presence.renewed_for(self.final_reads.other_runs.read_at),
            renewal_error: presence.error(),
            cluster: &ledger.cluster,
            polled: &self.pods.rows,
            refuted: &self.final_reads.refuted,
            parents: &self.parents.by_namespace,
            node_waits: self.new_nodes.states().collect(),
            forecast: self.forecasts.latest(now),
            forecast_error: self.forecasts.error.as_deref(),
            inspection_error: self.inspections.error.as_deref(),
            options: &plan.drain,
            is_accepted: &|finding| self.is_accepted(finding),
            is_downtime_confirmed: plan.resolve.as_ref().is_some_and(|remedy| remedy.causes_downtime),
            baseline: &self.baseline,
            planned: &self.planned,
            reserved: self.reserved.keys().collect(),
            node_requesters: &self.node_requesters,
            verification: self.updated_nodes.verification(),
            now: wall(),
            elapsed: now - self.started,
        };
        decide(&view, self.memory.clone())
    }

    fn list_targets<'t>(
        &'t self,
        Moment { drains, active, now, .. }: Moment<'t>,
        successors: &'t BTreeMap<PodKey, Successor>,
    ) -> Vec<Target<'t>> {
        let mut targets = Vec::new();
        for (index, drain) in drains.iter().enumerate() {
            targets.extend(drain.targets().map(|(key, entry)| Target {
                row: &entry.row,
                class: &entry.class,
                wave: entry.wave,
                progress: if active.contains(&index) { entry.progress() } else { Progress::Inactive },
                refusals: entry.tries,
                refusal: entry.refusal_before_retry(now).map(|wait| wait.reason.as_str()),
                is_bypassed: entry.is_bypassed,
                has_obstacle: entry.obstacle().is_some(),
                is_node_down: drain.host.is_not_ready,
                gets_own_node: drain.host.ends_with_pod,
                inspected: self.inspections.of(key, now),
                successor: successors.get(key),
                hold: entry.hold.as_ref(),
            }));
        }
        targets
    }

    /// Makes the reservations and journal entries that a decision needs. Returns whether any is new, so that more
    /// pods may be able to leave.
    fn arrange(&mut self, needs: &Needs, now: Instant) -> bool {
        let mut has_changed = false;
        for app in &needs.reservations {
            // A PDB's name cannot contain a slash.
            let name = format!("{}/{}", app.kind, app.name).into();
            let key = BudgetKey { namespace: app.namespace.clone(), name };
            if let Some((_, until)) = self.reserved.get_mut(app) {
                *until = now + RESERVATION_TIME;
            } else if let Some(held) =
                self.ctx.backends().reserved.try_reserve(&key, ReservationPurpose::Eviction)
            {
                self.reserved.insert(app.clone(), (held, now + RESERVATION_TIME));
                has_changed = true;
            }
        }

        for app in &needs.node_requesters {
            if self.ctx.save(|checkpoint| checkpoint.drain.node_requesters.extend([app.clone()])).is_ok() {
                has_changed |= self.node_requesters.insert(app.clone());
            }
        }
        has_changed
    }

    /// Starts the final read, the inspection and the forecast, for the pods that wait for nothing else.
    pub(super) fn read_if_due(&mut self, drains: &[NodeDrain], ledger: &Ledger, now: Instant) {
        let rows = &self.pods.rows;
        let polled = |key: &PodKey| rows.get(&key.namespace)?.iter().find(|pod| pod.key == *key);
        let watched = |key: &PodKey| ledger.cluster.pods().rows().get(key).or_else(|| polled(key));
        let read = self.final_reads.request(self.ctx, drains, watched);
        self.requests.extend(read.map(|read| read.map(Fetched::FinalRead).boxed()));

        let inspection = self.inspections.request(self.ctx, drains, now);
        let to_fetched = |result: Result<InspectionResult, Error>| Fetched::Inspection(result.map(Box::new));
        self.requests.extend(inspection.map(|inspection| inspection.map(to_fetched).boxed()));

        let awaits_forecast = |entry: &PodDrain| entry.sole_hold().is_some_and(PodHold::awaits_forecast);
        let is_due =
            |drain: &NodeDrain| drain.pods.values().any(|it| awaits_forecast(it) && drain.is_due(it.wave));
        if drains.iter().any(is_due) {
            let forecast = self.forecasts.request(self.ctx, drains, now);
            self.requests.extend(forecast.map(|forecast| forecast.map(Fetched::Forecast).boxed()));
        }
    }

    /// Judges the unschedulable pods of the drained applications, and reads the autoscalers if there are any.
    fn follow_new_nodes(&mut self, drains: &mut [NodeDrain], ledger: &Ledger, now: Instant) {
        if self.needs_node {
            let pods = drains.iter_mut().flat_map(|drain| drain.pods.values_mut());
            pods.filter(|entry| entry.row.has_ready_condition && is_autoscaler(&entry.row))
                .for_each(|entry| entry.wave = Wave::Autoscaler);
        }

        // A remedy removes the pods that the user has chosen, with the effect that it has announced.
        if self.ctx.shared.plan.resolve.is_some() {
            return;
        }

        let watched = ledger.cluster.pods().unbound().iter().map(|pod| &**pod);
        let pending: Vec<&PodRow> =
            watched.chain(self.pods.rows.values().flatten()).filter(|pod| is_unschedulable(pod)).collect();
        let has_claims = pending.iter().any(|pod| !pod.claims.is_empty());
        self.new_nodes.update(&pending, drains, &self.memory, self.needs_node);

        if self.new_nodes.begin_reading(now) {
            let cluster = self.ctx.cluster().clone();
            self.requests
                .push(async move { Fetched::Prospects(read_prospects(&cluster, has_claims).await) }.boxed());
        }
    }

    /// Updates the surges, and returns the pods that wait for one.
    fn follow_surges(&mut self, moment: Moment<'_>) -> BTreeMap<PodKey, Successor> {
        let Moment { drains, active, ledger, .. } = moment;
        if self.surges.is_some() {
            let targets = active.iter().flat_map(|index| drains[*index].targets());
            self.poll_pods(targets.map(|(key, _)| &key.namespace), moment);
        }

        let Some(surges) = &mut self.surges else { return BTreeMap::new() };
        let successors = surges.update(drains, active, ledger, &self.new_nodes, |namespace| {
            known_pods(&ledger.cluster, &self.pods.rows, namespace)
        });
        // A successor changes the result, as for the last backend of a webhook.
        for pod in successors.keys() {
            self.inspections.forget(pod);
        }
        successors
    }

    fn is_accepted(&self, finding: &GateId) -> bool {
        self.ctx.shared.accepted.contains(finding, self.ctx.step.kind)
    }

    /// Reads the desired size of `app` in the background, unless that was done recently.
    fn poll_size(&mut self, app: Application, now: Instant) {
        if self.sized_at.get(&app).is_some_and(|at| now - *at < SIZE_INTERVAL) {
            return;
        }
        self.sized_at.insert(app.clone(), now);
        let cluster = self.ctx.cluster().clone();
        let request = async move {
            let size = cluster.fetch_app_size(&app, None).await;
            Fetched::Size(app, size.ok().flatten().map(|size| size.desired))
        };
        self.requests.push(request.boxed());
    }

    fn read_parents(&mut self, namespace: Text, now: Instant) {
        if !self.parents.begin_read(&namespace, now) {
            return;
        }

        let cluster = self.ctx.cluster().clone();
        let request = async move {
            let parents = cluster.list_workload_parents(&namespace).await;
            Fetched::Parents(namespace, parents.ok())
        };
        self.requests.push(request.boxed());
    }

    /// Lists the pods of `namespaces` in the background, unless they are watched or were listed recently.
    fn poll_pods<'n>(&mut self, namespaces: impl Iterator<Item = &'n Text>, moment: Moment<'_>) {
        if moment.ledger.cluster.was_listed(TableKind::Pods) {
            return;
        }
        let mut lists = Vec::new();
        for namespace in namespaces {
            if self.pods.begin_list(namespace, moment.now) {
                let (cluster, namespace) = (self.ctx.cluster().clone(), namespace.clone());
                lists.push(async move {
                    let rows = cluster.list_pods_in_namespace(&namespace).await;
                    (namespace, rows)
                });
            }
        }
        // An application that is not counted yet may need capacity first. If the others were known earlier, they would
        // wait for a forecast of the whole cluster.
        if !lists.is_empty() {
            self.requests.push(futures::future::join_all(lists).map(Fetched::Pods).boxed());
        }
    }
}

impl Drop for Safeguards<'_> {
    fn drop(&mut self) {
        self.ctx.shared.presence.set_contest(None);
    }
}

/// Returns whether repeating a read cannot help. Like an eviction, it is repeated after an internal error.
fn is_denial(error: &Error) -> bool {
    matches!(error.kind, FailureKind::Forbidden | FailureKind::Unauthorized | FailureKind::Identity)
}
