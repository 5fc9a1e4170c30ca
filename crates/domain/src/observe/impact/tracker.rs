//! Finds the pods that were lost between two versions of the pod table. Only their applications are followed,
//! so the cost does not depend on the size of the cluster.

use super::daemons::DaemonOutages;
use super::replica::{Blame, LostReplica, PROBATION, Recovery};
use super::sample::{Sample, is_serving};
use super::shortfall::Shortfall;
use super::{AppQuery, AppReading, AppRecord, Loss, Maintenance};
use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::{PodPhase, PodRow};
use crate::cluster::workload::apps::{Application, unready_since};
use crate::cluster::workload::outlook::STARTUP_LIMIT;
use crate::observe::timing::BLIP;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Beyond this many applications, only those that the maintenance affects are followed.
const MAX_UNRELATED: usize = 200;
const MAX_QUERIES: usize = 8;
/// How often applications are evaluated although their pods have not changed.
const INTERVAL: Duration = Duration::from_millis(900);

/// Returns the application or the Job that would replace `pod`.
pub fn workload_of(pod: &PodRow) -> Option<Application> {
    match pod.owner.as_ref()? {
        // Longhorn runs one per node, and stops it while the node is cordoned.
        owner if owner.kind == "InstanceManager" || pod.is_pitstop() => None,
        owner if owner.kind == "Job" => Some(Application {
            namespace: pod.key.namespace.clone(),
            kind: owner.kind.clone(),
            name: owner.name.clone(),
        }),
        _ => Application::from_pod(pod),
    }
}

/// What a pod had been through when it was lost, which decides who is to blame.
enum History<'a> {
    /// It had only just recovered, so the earlier loss continues.
    Relapsed(&'a Recovery),
    /// It has failed, and dates from a time in which the maintenance was not observed.
    Unobserved,
    /// It was Ready only between two crashes.
    Flapping,
    Steady,
}

/// Keeps an [`AppRecord`] up to date.
#[derive(Debug, Clone, Default)]
pub struct ImpactTracker {
    /// The previous observation, which shares its rows with the caller's table.
    earlier: Option<(Stamp, Table<PodRow>)>,
    apps: BTreeMap<Application, Shortfall>,
    daemons: DaemonOutages,
    /// The node whose maintenance has moved or restarted each pod, by UID, for as long as the pod exists.
    moved: BTreeMap<Text, NodeName>,
    /// The applications whose pods were all in a crash loop at the first observation.
    crash_loops: BTreeSet<Application>,
    evaluated_at: Stamp,
    queried_at: Stamp,
    is_closed: bool,
    has_news: bool,
}

impl ImpactTracker {
    /// Records what has changed. The first call continues the current periods of `record`.
    pub fn observe(
        &mut self,
        pods: &Table<PodRow>,
        now: Stamp,
        maintenance: &dyn Maintenance,
        record: &mut AppRecord,
    ) {
        let previous = self.earlier.take();
        let (last, earlier) = previous.as_ref().map_or((now, pods), |(at, earlier)| (*at, earlier));
        let mut sample =
            Sample { pods, earlier, last, now, maintenance, preemptor: None, is_closed: self.is_closed };
        if previous.is_none() {
            self.start(&sample, record);
        }

        let changed = self.find_losses(&sample, record);
        let displaced = self.apps.values().flat_map(|shortfall| &shortfall.lost);
        sample.preemptor =
            displaced.filter_map(|it| Some((it.original.as_ref()?.priority, it.node()?.clone()))).max();

        let is_due = std::mem::take(&mut self.has_news)
            || previous.is_none()
            || now.since(self.evaluated_at) >= INTERVAL;
        if is_due {
            self.evaluated_at = now;
        }
        for (app, shortfall) in &mut self.apps {
            let has_stabilized = shortfall.end_probations(&sample);
            let may_have_changed = !shortfall.lost.is_empty() && (is_due || changed.contains(app));
            if has_stabilized || may_have_changed {
                shortfall.update(&sample, record);
                for recovery in shortfall.recoveries.iter().filter(|it| it.at == now) {
                    if let Blame::Node(node) = &recovery.blame {
                        self.moved.insert(recovery.pod.uid.clone(), node.clone());
                    }
                }
            }
        }

        self.apps.retain(|_, shortfall| !shortfall.lost.is_empty() || !shortfall.recoveries.is_empty());
        let apps = &self.apps;
        self.daemons.update(&sample, record, |app| apps.get(app).is_some_and(|it| !it.lost.is_empty()));
        record.extend(now);
        self.earlier = Some((now, pods.clone()));
    }

    /// Takes over what an earlier process has recorded, and notes the pods that are already unhealthy.
    fn start(&mut self, sample: &Sample<'_>, record: &AppRecord) {
        for outage in record.caused().chain(&record.unrelated).filter(|outage| !outage.is_over) {
            self.apps.insert(outage.app.clone(), Shortfall::resume(outage, sample));
        }
        if self.is_closed {
            return;
        }

        self.crash_loops = find_crash_loops(sample);
        for pod in sample.pods.values().filter(|pod| !pod.is_finished() && !is_serving(pod)) {
            if let (None, Some(replica)) = (self.replica_of(pod), already_lost(pod, sample)) {
                self.add(pod, replica, sample);
            }
        }
    }

    /// Records each pod that has stopped being Ready, and returns the applications whose pods have changed.
    fn find_losses(&mut self, sample: &Sample<'_>, record: &mut AppRecord) -> BTreeSet<Application> {
        let mut changed = BTreeSet::new();
        let mut started = Vec::new();
        for (old, new) in sample.pods.changes_since(sample.earlier) {
            changed.extend(old.or(new).and_then(workload_of));
            if old.is_none_or(|pod| pod.phase == PodPhase::Pending) {
                started.extend(new.filter(|pod| pod.phase != PodPhase::Pending && pod.deleting.is_none()));
            }

            let Some(old) = old else { continue };
            let is_lost = old.is_active() && old.has_ready_condition && !new.is_some_and(is_serving);
            if is_lost && (!self.is_closed || self.is_unstable(old)) {
                self.lose(old, new, sample, record);
            }
            if new.is_none() {
                self.moved.remove(&old.key.uid);
            }
        }

        if let Some(cluster) = sample.maintenance.cluster() {
            record.follow_jobs(&started, cluster);
        }
        changed
    }

    fn lose(&mut self, old: &PodRow, new: Option<&PodRow>, sample: &Sample<'_>, record: &mut AppRecord) {
        let (loss, own_time) = match new {
            Some(pod) if pod.is_active() => (Loss::Failed, pod.ready_changed),
            Some(pod) if pod.is_preempted => (Loss::Preempted, deletion_time(pod)),
            _ if old.is_preempted => (Loss::Preempted, None),
            _ => (Loss::Removed, new.and_then(deletion_time)),
        };
        let mut replica = LostReplica::new(old, loss, sample.date(own_time), Blame::Unexplained);
        replica.seen = sample.now;

        if old.owner.is_none() {
            let is_deleted = new.is_none_or(|pod| pod.deleting.is_some());
            if is_deleted && old.needs_eviction() && !old.is_guard() && sample.cause_of(&replica).is_some() {
                record.unmanaged.push(old.key.clone());
            }
            return;
        }

        // A pod that ends without a deletion has failed independently, unless its node was going down.
        if old.owner_kind() == "Job" && sample.maintenance.cluster().is_some() {
            let is_deleted = new.is_none_or(|pod| pod.deleting.is_some());
            let stopped =
                LostReplica { loss: if is_deleted { loss } else { Loss::Failed }, ..replica.clone() };
            if let Some(node) = sample.cause_of(&stopped) {
                record.note_stopped_job(old, node);
            }
        }

        replica.blame = match self.history_of(old, new, loss, sample) {
            History::Relapsed(recovery) => {
                replica.relapses = recovery.relapses + u32::from(loss == Loss::Failed);
                recovery.blame.clone()
            }
            // The agent of a node is expected to go down with its node, and to be replaced in a release.
            History::Unobserved | History::Flapping | History::Steady
                if old.is_node_agent() && (loss != Loss::Failed || is_out_of_service(&replica, sample)) =>
            {
                if old.is_exposed_daemon(sample.maintenance.services())
                    && let Some(node) = sample.cause_of(&replica)
                {
                    self.daemons.note_loss(old, node, replica.since, sample);
                }
                return;
            }
            History::Unobserved => sample.cause_of(&replica).map_or(Blame::Suspected, Blame::Node),
            History::Flapping => Blame::Earlier,
            History::Steady => sample.cause_of(&replica).map_or(Blame::Unexplained, Blame::Node),
        };
        self.add(old, replica, sample);
    }

    fn history_of(
        &self,
        pod: &PodRow,
        later: Option<&PodRow>,
        loss: Loss,
        sample: &Sample<'_>,
    ) -> History<'_> {
        let is_node_up = match (sample.maintenance.cluster(), &pod.node) {
            (Some(cluster), Some(node)) => cluster.nodes.get(node).is_some_and(|row| row.is_ready()),
            _ => true,
        };
        let fails_by_itself = loss == Loss::Failed && is_node_up;
        let was_briefly_ready =
            pod.restarts > 2 && pod.ready_changed.is_some_and(|at| sample.now.since(at) < PROBATION);
        // The lengths of its runs show a crash loop even if the watch has stalled in between.
        let crashes_again = pod.has_crashed_repeatedly() && later.is_some_and(PodRow::has_crashed_repeatedly);
        let is_flapping = was_briefly_ready || crashes_again;

        // An earlier fault is over once a pod without a history of crashes has served, even if that was seen late.
        let has_served = |it: &Recovery| sample.now.since(pod.ready_changed.unwrap_or(it.at)) >= BLIP;
        let is_repaired = |it: &Recovery| it.blame == Blame::Earlier && !it.has_restarted && has_served(it);

        // A successor has no restarts of its own that would show the loop.
        let continues_loop = fails_by_itself
            && later.is_some_and(|pod| pod.crash.is_some())
            && workload_of(pod).is_some_and(|app| self.crash_loops.contains(&app));

        if continues_loop {
            History::Flapping
        } else if let Some(recovery) = self.recovery_of(pod)
            && (fails_by_itself || is_flapping)
            && !is_repaired(recovery)
        {
            History::Relapsed(recovery)
        } else if fails_by_itself && sample.maintenance.may_have_moved(pod) {
            History::Unobserved
        } else if is_flapping {
            History::Flapping
        } else {
            History::Steady
        }
    }

    fn add(&mut self, pod: &PodRow, replica: LostReplica, sample: &Sample<'_>) {
        let Some(app) =
            workload_of(pod).filter(|app| sample.maintenance.follows(app) && !pod.is_placeholder())
        else {
            return;
        };
        if replica.node().is_some() || self.apps.len() < MAX_UNRELATED || self.apps.contains_key(&app) {
            self.apps
                .entry(app.clone())
                .or_insert_with(|| Shortfall::new(app, Some(pod)))
                .add(replica, sample.now);
        }
    }

    /// Records that `pod` has not been Ready since `since`, because of the maintenance of `node`.
    pub fn add_failure(&mut self, pod: &PodRow, node: &NodeName, since: Stamp) {
        let Some(app) = workload_of(pod) else { return };
        let shortfall = self.apps.entry(app.clone()).or_insert_with(|| Shortfall::new(app, Some(pod)));
        let blame = Blame::Node(node.clone());
        match shortfall.lost.iter_mut().find(|replica| replica.pod() == Some(&pod.key)) {
            Some(replica) if replica.node().is_some() => return,
            Some(replica) => replica.blame = blame,
            None => shortfall.add(LostReplica::new(pod, Loss::Failed, since, blame), since),
        }
        self.has_news = true;
    }

    /// Returns the applications that have lost a pod, or have only just recovered, each with its pods.
    pub fn followed<'p>(
        &self,
        pods: &'p Table<PodRow>,
    ) -> impl Iterator<Item = (Application, Vec<&'p PodRow>)> {
        self.apps.iter().map(|(app, shortfall)| (app.clone(), shortfall.pods(pods)))
    }

    /// Records that `app` lacks no more pods than it did before the maintenance.
    pub fn excuse(&mut self, app: &Application) {
        for replica in self.apps.get_mut(app).into_iter().flat_map(|shortfall| &mut shortfall.lost) {
            if replica.node().is_some() {
                replica.blame = Blame::Earlier;
                self.has_news = true;
            }
        }
    }

    /// Returns the node whose maintenance has moved or restarted `pod`.
    pub fn origin_of(&self, pod: &PodRow) -> Option<&NodeName> {
        self.moved.get(&pod.key.uid).or_else(|| self.replica_of(pod)?.node())
    }

    fn recovery_of(&self, pod: &PodRow) -> Option<&Recovery> {
        self.apps.get(&workload_of(pod)?)?.recoveries.iter().rfind(|recovery| recovery.pod == pod.key)
    }

    fn is_unstable(&self, pod: &PodRow) -> bool {
        self.recovery_of(pod).and_then(Recovery::unstable_after).is_some()
    }

    fn replica_of(&self, pod: &PodRow) -> Option<&LostReplica> {
        self.apps.get(&workload_of(pod)?)?.replica_of(&pod.key)
    }

    /// Sets whether the maintenance is over. From then on, its record can only improve.
    pub fn set_closed(&mut self, is_closed: bool) {
        self.is_closed = is_closed;
    }

    pub fn has_started(&self) -> bool {
        self.earlier.is_some()
    }

    /// Returns one entry per replica that the maintenance has displaced, with its unready pod if it has one.
    pub fn displaced(&self) -> impl Iterator<Item = Option<&PodKey>> {
        let lost = self.apps.values().flat_map(|shortfall| &shortfall.lost);
        lost.filter(|replica| replica.node().is_some()).map(|replica| replica.pod())
    }

    /// Returns whether it is too early to judge work that ended at `ended`: a moved pod may still recover, or
    /// has only just become Ready.
    pub fn is_settling(&self, ended: Stamp, now: Stamp) -> bool {
        let elapsed = now.since(ended);
        let awaits_daemon = self.daemons.is_any_down() && elapsed < STARTUP_LIMIT;
        awaits_daemon || self.apps.values().any(|shortfall| shortfall.is_settling(elapsed, now))
    }

    /// Returns what should be read now, at a limited rate. Pass each answer to [`Self::apply_reading`].
    pub fn take_queries(&mut self, now: Stamp) -> Vec<AppQuery> {
        if now.since(self.queried_at) < INTERVAL {
            return Vec::new();
        }

        let mut due: Vec<&mut Shortfall> =
            self.apps.values_mut().filter(|it| it.query_due(now).is_some_and(|at| at <= now)).collect();
        due.sort_by_key(|shortfall| (shortfall.lost.iter().all(|it| it.is_wanted), shortfall.query_due(now)));
        if !due.is_empty() {
            self.queried_at = now;
        }
        due.into_iter().take(MAX_QUERIES).map(|shortfall| shortfall.query(now)).collect()
    }

    pub fn apply_reading(&mut self, reading: &AppReading) {
        if let Some(shortfall) = self.apps.get_mut(&reading.query.app)
            && shortfall.inquiry.apply(reading)
        {
            self.evaluated_at = Stamp::default();
        }
    }
}

/// Returns the applications in which every pod keeps crashing, apart from any that the maintenance may have broken.
fn find_crash_loops(sample: &Sample<'_>) -> BTreeSet<Application> {
    let keeps_crashing = |pod: &PodRow| {
        pod.crash.as_ref().is_some_and(|crash| crash.restarts > 1)
            && pod.is_unstable(sample.now)
            && !sample.maintenance.may_have_moved(pod)
    };

    let mut verdicts = BTreeMap::new();
    for pod in sample.pods.values().filter(|pod| keeps_crashing(pod)) {
        let Some(app) = workload_of(pod) else { continue };
        verdicts.entry(app).or_insert_with(|| {
            pods_of(pod, sample.pods).into_iter().filter(|pod| pod.is_active()).all(keeps_crashing)
        });
    }
    verdicts.retain(|_, is_loop| *is_loop);
    verdicts.into_keys().collect()
}

/// Returns the replica of a pod that is not serving at the first observation.
fn already_lost(pod: &PodRow, sample: &Sample<'_>) -> Option<LostReplica> {
    let until_now = |at: Option<Stamp>| at.map_or(sample.now, |at| at.min(sample.now));
    if pod.deleting.is_some() {
        // Only a StatefulSet waits until this pod is gone. Any other owner has created the successor.
        let is_awaited = pod.owner_kind() == "StatefulSet" && pod.container_error().is_none();
        return is_awaited.then(|| {
            LostReplica::new(pod, Loss::Removed, until_now(deletion_time(pod)), Blame::Unexplained)
        });
    }

    let blame = if sample.maintenance.may_have_moved(pod) { Blame::Suspected } else { Blame::Earlier };
    if pod.is_daemon() && blame == Blame::Earlier {
        return None;
    }

    let mut replica = LostReplica::new(pod, Loss::Failed, until_now(unready_since(pod)), blame);
    if let Some(node) = sample.cause_of(&replica).or_else(|| sample.maintenance.origin_of(pod)) {
        replica.blame = Blame::Node(node);
    }
    Some(replica)
}

/// Returns whether the node of the lost pod is cordoned, down or being serviced.
fn is_out_of_service(replica: &LostReplica, sample: &Sample<'_>) -> bool {
    let node = replica.original.as_ref().and_then(|pod| pod.node.as_ref());
    let row = sample.maintenance.cluster().zip(node).and_then(|(cluster, node)| cluster.nodes.get(node));
    row.is_none_or(|row| row.cordoned || !row.is_ready()) || sample.cause_of(replica).is_some()
}

/// Returns all pods of the workload of `pod`.
pub fn pods_of<'p>(pod: &PodRow, all: &'p Table<PodRow>) -> Vec<&'p PodRow> {
    workload_of(pod).map(|app| Shortfall::new(app, Some(pod)).pods(all)).unwrap_or_default()
}

/// Returns when the deletion of a terminating pod was requested.
fn deletion_time(pod: &PodRow) -> Option<Stamp> {
    Some(Stamp(pod.deleting?.0.saturating_sub(pod.grace_secs.saturating_mul(1000))))
}
