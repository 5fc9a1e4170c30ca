//! Keeps an application's last Ready pod until it has somewhere to go.
//!
//! `outlook` gets the rulings on last pods from a fresh forecast, and `promise` limits them to what the plan has
//! shown. `pacing` spaces out the evictions of several replicas. If capacity is short, the applications that have no
//! Ready pod elsewhere get it first, and `placement` follows their replacements.

mod judge;
mod outlook;
mod placement;
mod promise;

pub(super) use outlook::Outlook;
pub(crate) use promise::record_planned_harm;

use super::new_nodes::NewNodes;
use super::node_drain::NodeDrain;
use super::pacing::{Pace, Replicas};
use super::pod_drain::{Hold, PodDrain};
use crate::context::StepContext;
use crate::setup::reservations::BudgetReservation;
use crate::store::checkpoint::PlannedHarm;
use futures::future::BoxFuture;
use outlook::Outlooks;
use pitstop_backend::Error;
use pitstop_backend::clock::now as wall;
use pitstop_domain::base::text::{abbreviate, prefixed};
use pitstop_domain::cluster::autoscaler::is_autoscaler;
use pitstop_domain::cluster::workload::apps::{AppBefore, Application};
use pitstop_domain::forecast::last_pod::{Harm, is_left_to_budget, protected_app};
use pitstop_domain::forecast::wave::Wave;
use pitstop_domain::{ClusterState, Failure, GateId, NodeName, PodKey, PodRow, Text, cmd};
use placement::Placements;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// How long a replacement may be unschedulable, with nothing in progress that would change that, before the drain
/// stops.
pub(super) const UNSCHEDULABLE_TIMEOUT: Duration = Duration::from_secs(15);

const MAX_NAMED: usize = 3;

/// What the drain sees at one moment.
pub(super) struct Sight<'s> {
    pub drains: &'s [NodeDrain],
    pub cluster: &'s ClusterState,
    pub new_nodes: &'s NewNodes,
    /// Returns the pods of a namespace, if they are known.
    pub pods_in: &'s dyn Fn(&Text) -> Option<Vec<&'s PodRow>>,
    pub evicted: BTreeSet<&'s PodKey>,
    /// The nodes of this drain, and those that the roll's other drains have.
    pub drained: BTreeSet<NodeName>,
    pub now: Instant,
}

impl Sight<'_> {
    fn count(&self, app: &Application) -> Option<Replicas> {
        let mut pods = (self.pods_in)(&app.namespace)?;
        pods.retain(|pod| {
            pod.workload() == Some(app.name.as_str()) && Application::from_pod(pod).as_ref() == Some(app)
        });

        let mut replicas = Replicas::count(pods.iter().copied(), &self.evicted, &self.drained, wall());
        let is_own = |node: &NodeName| self.drains.iter().any(|drain| drain.node == *node);
        let has_place =
            |pod: &PodRow| pod.is_nominated || pod.node.as_ref().is_some_and(|node| !is_own(node));
        replicas.placed = pods.iter().filter(|pod| pod.is_active() && has_place(pod)).count();
        replicas.node_wait = self.new_nodes.state(app).cloned();
        Some(replicas)
    }
}

/// A pod that may leave now, and whose replacement has capacity or is to request it.
struct Release {
    app: Application,
    wave: Wave,
    is_last: bool,
}

pub(super) struct LastPods<'a> {
    ctx: &'a StepContext,
    baseline: Vec<AppBefore>,
    planned: BTreeMap<NodeName, PlannedHarm>,
    outlooks: Outlooks,
    paces: BTreeMap<Application, Pace>,
    /// Keeps the roll's other drains from evicting an application's pods until they have seen this one's
    /// eviction.
    turns: BTreeMap<Application, (BudgetReservation, Instant)>,
    /// Since when the last pod of each application has been kept without any progress.
    stalled_since: BTreeMap<Application, Instant>,
    /// The last pods that wait for another pod to request a node.
    passive: BTreeSet<PodKey>,
    released: BTreeMap<PodKey, Release>,
    /// The pods that the forecast has given capacity first.
    leaders: BTreeSet<PodKey>,
    placements: Placements,
    needs_node: bool,
    /// The applications whose desired size the caller must read, because they may have been scaled down.
    pub(super) unsized_apps: Vec<Application>,
}

impl<'a> LastPods<'a> {
    pub(super) fn new(ctx: &'a StepContext) -> Self {
        let checkpoint = ctx.checkpoint();
        let mut placements = Placements::default();
        for app in checkpoint.node_requesters {
            placements.add(app, Wave::Priority(0), true, Instant::now());
        }
        Self {
            ctx,
            baseline: checkpoint.apps,
            needs_node: checkpoint.planned_harm.values().any(|planned| planned.needs_node),
            planned: checkpoint.planned_harm,
            outlooks: Outlooks::default(),
            paces: BTreeMap::new(),
            turns: BTreeMap::new(),
            stalled_since: BTreeMap::new(),
            passive: BTreeSet::new(),
            released: BTreeMap::new(),
            leaders: BTreeSet::new(),
            placements,
            unsized_apps: Vec::new(),
        }
    }

    /// Returns whether the plan or a later forecast counts on a new node.
    pub(super) fn needs_node(&self) -> bool {
        self.needs_node
    }

    /// Returns the applications whose pods have left, and whose replacements are followed.
    pub(super) fn followed_apps(&self) -> impl Iterator<Item = &Application> {
        self.placements.apps().chain(self.released.values().map(|release| &release.app))
    }

    /// Returns whether the drain must not end yet, because it has taken an application down for a place that is
    /// still to come.
    pub(super) fn is_waiting(&self) -> bool {
        self.placements.is_waiting()
    }

    /// Returns the applications that the drain has taken down for a place that has not come.
    pub(super) fn homeless(&self) -> impl Iterator<Item = &Harm> {
        self.placements.homeless().filter(|harm| !self.is_accepted(&GateId::LastReplica.for_app(&harm.app)))
    }

    pub(super) fn request_forecast(
        &mut self,
        drains: &[NodeDrain],
        now: Instant,
    ) -> Option<BoxFuture<'static, Result<Outlook, Error>>> {
        self.outlooks.observe(drains, now);
        self.outlooks.request(self.ctx, drains, now)
    }

    pub(super) fn store_forecast(&mut self, outlook: Result<Outlook, Error>, now: Instant) {
        self.needs_node |= outlook.as_ref().is_ok_and(|outlook| outlook.needs_node);
        self.outlooks.store(outlook, now);
    }

    pub(super) fn store_size(&mut self, app: &Application, desired: usize) {
        if let Some(pace) = self.paces.get_mut(app) {
            pace.limit_to(desired);
        }
    }

    /// Returns the holds of the `unsent` pods. `serving` are those of them whose eviction can cause an outage.
    /// `surged` are the pods that wait for a successor.
    pub(super) fn holds(
        &mut self,
        unsent: &[&PodDrain],
        serving: &[&PodDrain],
        surged: &[&PodDrain],
        sight: &Sight<'_>,
    ) -> BTreeMap<PodKey, Hold> {
        self.follow_evictions(sight);
        let mut apps: BTreeMap<Application, Vec<&PodDrain>> = BTreeMap::new();
        for entry in serving {
            if let Some(app) = protected_app(&entry.row) {
                apps.entry(app).or_default().push(entry);
            }
        }

        let mut holds = BTreeMap::new();
        let mut kept = Vec::new();
        // The pods that get capacity first, or may, by their wave.
        let mut first_in_line: BTreeMap<PodKey, (Wave, Application)> = BTreeMap::new();
        for entry in surged {
            let Some(app) = protected_app(&entry.row) else { continue };
            if sight.count(&app).is_none_or(|replicas| replicas.placed == 0 && !replicas.is_unschedulable()) {
                first_in_line.insert(entry.row.key.clone(), (entry.wave, app));
            }
        }
        for (app, mut pods) in apps {
            // Nothing is evicted while the number of replicas is unknown.
            let Some(replicas) = sight.count(&app) else {
                let hold = Hold::waiting(format!("counting the replicas of {app}"));
                holds.extend(pods.iter().map(|entry| (entry.row.key.clone(), hold.clone())));
                first_in_line.insert(pods[0].row.key.clone(), (pods[0].wave, app));
                continue;
            };

            // A pod whose eviction is refused must not keep the others waiting.
            let lacks_capacity =
                |key| self.outlooks.latest().is_some_and(|outlook| !outlook.has_capacity_for(key));
            pods.sort_by_key(|entry| (entry.tries, lacks_capacity(&entry.row.key), entry.wave));
            if !self.is_left_to_budget(&pods[0].row, sight) {
                let (allowed, hold) = self.judge(&app, &pods, &replicas, sight);
                kept.extend((allowed == 0 && replicas.safe == 0).then(|| app.path()));
                holds.extend(
                    pods.iter()
                        .skip(allowed)
                        .filter_map(|entry| Some((entry.row.key.clone(), hold.clone()?))),
                );
            }
            if replicas.placed == 0 && self.is_first_in_line(pods[0], holds.get(&pods[0].row.key)) {
                let release = Release { app: app.clone(), wave: pods[0].wave, is_last: false };
                self.released.entry(pods[0].row.key.clone()).or_insert(release);
                first_in_line.insert(pods[0].row.key.clone(), (pods[0].wave, app));
            }
        }

        *self.ctx.timeout_finding.lock() = self.describe_timeout(&kept, sight);

        for entry in unsent {
            let key = &entry.row.key;
            let hold = match self.autoscaler_hold(entry, sight) {
                Some(hold) => Some(hold),
                None if holds.contains_key(key) => None,
                None if first_in_line.contains_key(key) => {
                    self.outlooks.latest().is_none().then(|| self.forecast_hold())
                }
                None => self.order_hold(entry, &first_in_line),
            };
            holds.extend(hold.map(|hold| (key.clone(), hold)));
        }
        holds
    }

    /// Returns the finding that a timeout would be, while the applications `kept` wait with their last pods.
    fn describe_timeout(&self, kept: &[String], sight: &Sight<'_>) -> Option<Failure> {
        let check = GateId::LastReplica;
        if let Some(app) = self.placements.find_down() {
            let uncordon = cmd!("pitstop uncordon {}", ..sight.drains.iter().map(|drain| &drain.node));
            let failure =
                failure!(Denied, "{check}: {} is down, and its replacement has no node", app.path());
            return Some(failure.with_hint(format!("an uncordon restores it ({uncordon})")));
        }
        if kept.is_empty() {
            return None;
        }
        let failure =
            failure!(Denied, "{check}: keeping the last Ready pods of {}", abbreviate(kept, MAX_NAMED));
        Some(failure.with_hint("to wait longer for their replacements, raise --timeout"))
    }

    fn follow_evictions(&mut self, sight: &Sight<'_>) {
        self.outlooks.observe(sight.drains, sight.now);
        self.turns.retain(|_, (_, until)| sight.now < *until);
        for (pod, Release { app, wave, is_last }) in std::mem::take(&mut self.released) {
            if sight.evicted.contains(&pod) {
                self.leaders.insert(pod);
                self.placements.add(app, wave, is_last, sight.now);
            }
        }
        self.placements.update(sight);
    }

    fn is_left_to_budget(&self, pod: &PodRow, sight: &Sight<'_>) -> bool {
        if sight.cluster.budgets_covering(pod).next().is_none() {
            return false;
        }
        let neighbors = (sight.pods_in)(&pod.key.namespace).unwrap_or_default();
        let staying = || neighbors.iter().copied().filter(|pod| !sight.evicted.contains(&pod.key));
        is_left_to_budget(pod, staying, sight.cluster, &self.ctx.shared.plan.drain, |node| {
            sight.drained.contains(node)
        })
    }

    /// Returns whether the first pod of an application that has none elsewhere is about to take capacity.
    fn is_first_in_line(&self, entry: &PodDrain, hold: Option<&Hold>) -> bool {
        let is_delayed = entry.tries > 0
            || entry.is_bypassed
            || entry.wait().is_some_and(|wait| wait.budget.is_some())
            || hold.is_some_and(|hold| !hold.awaits_forecast);
        !is_delayed && self.outlooks.latest().is_none_or(|outlook| outlook.has_capacity_for(&entry.row.key))
    }

    /// Keeps a pod from taking the capacity of an application that has no other pod to serve it.
    fn order_hold(
        &self,
        entry: &PodDrain,
        first_in_line: &BTreeMap<PodKey, (Wave, Application)>,
    ) -> Option<Hold> {
        if !entry.row.is_active() || entry.row.owner.is_none() {
            return None;
        }
        let unsent = first_in_line.values().find(|(wave, _)| *wave <= entry.wave).map(|(_, app)| app);
        let first = unsent.or_else(|| self.placements.find_queued(entry.wave))?;
        match self.outlooks.latest() {
            None => Some(self.forecast_hold()),
            Some(outlook) if outlook.is_tight => {
                Some(Hold::waiting(format!("letting {first} be scheduled first")))
            }
            Some(_) => None,
        }
    }

    /// Keeps the autoscaler for as long as the drain may need it.
    fn autoscaler_hold(&self, entry: &PodDrain, sight: &Sight<'_>) -> Option<Hold> {
        if entry.wave != Wave::Autoscaler {
            return None;
        }
        let mut others = sight.drains.iter().flat_map(NodeDrain::targets).map(|(_, other)| other);
        let is_needed = sight.new_nodes.has_open_wait()
            || self.placements.is_waiting()
            || others.any(|other| !is_autoscaler(&other.row) && other.obstacle().is_none());
        is_needed.then(|| {
            Hold::waiting("the autoscaler leaves last, because the drain needs a new node".to_owned())
        })
    }

    fn forecast_hold(&self) -> Hold {
        let reason =
            format!("checking where the last pods can go{}", prefixed(": ", self.outlooks.error.as_ref()));
        Hold { awaits_forecast: true, ..Hold::waiting(reason) }
    }

    fn is_accepted(&self, finding: &GateId) -> bool {
        self.ctx.shared.accepted.contains(finding, self.ctx.step.kind)
    }
}
