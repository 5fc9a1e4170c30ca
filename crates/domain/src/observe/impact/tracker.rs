//! Finds the pods that were lost between two versions of the pod table. Only their applications are followed,
//! so the cost does not depend on the size of the cluster.

use super::shortfall::{Blame, LostReplica, PROBATION, Recovery, Shortfall, UNSTABLE_RELAPSES, is_serving};
use super::{AppOutage, AppQuery, AppReading, AppRecord, Loss, Maintenance, Prospect};
use crate::base::ids::{NodeName, PodKey};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::apps::{Application, recovery_timeout, unready_since};
use crate::cluster::pod::PodRow;
use crate::observe::timing::BLIP;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Beyond this many applications, only those that the maintenance affects are followed.
const MAX_UNRELATED: usize = 200;
const MAX_QUERIES: usize = 8;
/// How often applications are evaluated although their pods have not changed.
const INTERVAL: Duration = Duration::from_millis(900);
/// A pod's timestamps have whole seconds, so they are used only for a change that is seen later than this.
const MAX_SAMPLING_ERROR: Duration = Duration::from_secs(2);
/// How long a watch can hang unnoticed. An older timestamp comes from a wrong clock.
const MAX_WATCH_DELAY: Duration = Duration::from_mins(5);
/// A pod that shows no error may be pulling a large image, or waiting six minutes for its volume to detach.
const MIN_START_TIMEOUT: Duration = Duration::from_mins(7);

/// One observation of the pods.
pub(super) struct Sample<'a> {
    pub pods: &'a Table<PodRow>,
    earlier: &'a Table<PodRow>,
    last: Stamp,
    pub now: Stamp,
    pub maintenance: &'a dyn Maintenance,
    /// The highest priority among the displaced pods, and the node that such a pod came from.
    preemptor: Option<(i32, NodeName)>,
    is_closed: bool,
}

impl Sample<'_> {
    pub fn has_become_ready(&self, pod: &PodRow) -> bool {
        is_serving(pod) && !self.earlier.get(&pod.key).is_some_and(is_serving)
    }

    pub fn is_new(&self, pod: &PodRow) -> bool {
        !self.earlier.contains_key(&pod.key)
    }

    /// Returns the time of a change since the previous observation, for which the pod states `own`.
    pub fn date(&self, own: Option<Stamp>) -> Stamp {
        match own {
            Some(own)
                if self.now.since(own) > MAX_SAMPLING_ERROR && self.last.since(own) < MAX_WATCH_DELAY =>
            {
                own
            }
            _ => self.now,
        }
    }

    /// Returns the node whose maintenance has caused the loss.
    pub fn cause_of(&self, replica: &LostReplica) -> Option<NodeName> {
        let pod = replica.original.as_ref().filter(|_| !self.is_closed)?;
        if replica.loss == Loss::Preempted {
            let (priority, node) = self.preemptor.clone()?;
            return (priority > pod.priority && self.now.since(replica.seen) < BLIP).then_some(node);
        }

        // The cluster's clocks may differ from ours.
        let times = [replica.since, replica.seen];
        pod.node
            .clone()
            .filter(|node| times.iter().any(|at| self.maintenance.explains(node, replica.loss, *at)))
    }
}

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

/// Keeps an [`AppRecord`] up to date.
#[derive(Debug, Clone, Default)]
pub struct ImpactTracker {
    /// The previous observation, which shares its rows with the caller's table.
    earlier: Option<(Stamp, Table<PodRow>)>,
    apps: BTreeMap<Application, Shortfall>,
    evaluated_at: Stamp,
    queried_at: Stamp,
    is_closed: bool,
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

        let mut changed = BTreeSet::new();
        for (old, new) in pods.changes_since(earlier) {
            let was_serving =
                old.filter(|old| old.is_active() && old.ready && (!self.is_closed || self.is_unstable(old)));
            if let Some(old) = was_serving.filter(|_| !new.is_some_and(is_serving)) {
                self.lose(old, new, &sample, record);
            }
            changed.extend(old.or(new).and_then(workload_of));
        }

        let displaced = self.apps.values().flat_map(|shortfall| &shortfall.lost);
        sample.preemptor =
            displaced.filter_map(|it| Some((it.original.as_ref()?.priority, it.node()?.clone()))).max();
        let is_due = previous.is_none() || now.since(self.evaluated_at) >= INTERVAL;
        if is_due {
            self.evaluated_at = now;
        }
        for (app, shortfall) in &mut self.apps {
            if shortfall.end_probations(&sample)
                || !shortfall.lost.is_empty() && (is_due || changed.contains(app))
            {
                shortfall.update(&sample, record);
            }
        }

        self.apps.retain(|_, shortfall| !shortfall.lost.is_empty() || !shortfall.recoveries.is_empty());
        record.extend(now);
        self.earlier = Some((now, pods.clone()));
    }

    /// Takes over what an earlier process has recorded, and notes the pods that are already unhealthy.
    fn start(&mut self, sample: &Sample<'_>, record: &mut AppRecord) {
        let open = record.caused().chain(&record.unrelated).filter(|outage| !outage.is_over);
        for outage in open {
            let mut shortfall = resume(outage, sample);
            shortfall.find_successors_in(sample);
            self.apps.insert(outage.app.clone(), shortfall);
        }
        if self.is_closed {
            return;
        }

        for pod in
            sample.pods.values().filter(|pod| !pod.is_finished() && !is_serving(pod) && !pod.is_daemon())
        {
            if self.replica_of(pod).is_some() {
                continue;
            }
            if pod.deleting.is_some() {
                // A StatefulSet creates the successor only after this pod is gone.
                if pod.owner_kind() == "StatefulSet" && pod.container_error().is_none() {
                    let since = deletion_time(pod).map_or(sample.now, |at| at.min(sample.now));
                    self.add(pod, LostReplica::new(pod, Loss::Removed, since, Blame::Unexplained), sample);
                }
                continue;
            }

            let since = unready_since(pod).map_or(sample.now, |at| at.min(sample.now));
            let mut replica = LostReplica::new(pod, Loss::Failed, since, Blame::Earlier);
            if let Some(node) = sample.cause_of(&replica).or_else(|| sample.maintenance.origin_of(pod)) {
                replica.blame = Blame::Node(node);
            }
            self.add(pod, replica, sample);
        }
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

        let recovery = self.recovery_of(old);
        let node = sample
            .maintenance
            .cluster()
            .zip(old.node.as_ref())
            .map(|(cluster, node)| cluster.nodes.get(node));

        let is_node_up = node.is_none_or(|row| row.is_some_and(|row| row.is_ready()));
        let is_flapping =
            old.restarts > 2 && old.ready_changed.is_some_and(|at| sample.now.since(at) < PROBATION);
        replica.blame = match recovery {
            Some(recovery) if is_flapping || loss == Loss::Failed && is_node_up => {
                replica.relapses = recovery.relapses + u32::from(loss == Loss::Failed);
                recovery.blame.clone()
            }
            // The pod of a DaemonSet is expected to go down with its node.
            _ if old.is_daemon() => return,
            _ if is_flapping => Blame::Earlier,
            _ => sample.cause_of(&replica).map_or(Blame::Unexplained, Blame::Node),
        };
        self.add(old, replica, sample);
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

    /// Records that the pod of a DaemonSet has not come back with its node, which returned at `since`.
    pub fn add_failed_daemon(&mut self, pod: &PodRow, since: Stamp) {
        if let (Some(app), Some(node), None) = (workload_of(pod), &pod.node, self.replica_of(pod)) {
            let replica = LostReplica::new(pod, Loss::Failed, since, Blame::Node(node.clone()));
            self.apps
                .entry(app.clone())
                .or_insert_with(|| Shortfall::new(app, Some(pod)))
                .add(replica, since);
        }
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
        lost.filter(|replica| replica.node().is_some()).map(|replica| replica.pod.as_ref())
    }

    /// Returns whether it is too early to judge work that ended at `ended`: a moved pod may still recover, or
    /// has only just become Ready.
    pub fn is_settling(&self, ended: Stamp, now: Stamp) -> bool {
        self.apps.values().any(|shortfall| {
            let usual = recovery_timeout(shortfall.startup_time);
            let timeout = match shortfall.prospect {
                Prospect::Starting => usual.max(MIN_START_TIMEOUT),
                Prospect::Failing => recovery_timeout(Duration::ZERO),
                Prospect::Stranded => BLIP,
            };
            let is_awaited = shortfall.lost.iter().any(|replica| {
                replica.node().is_some()
                    && now.since(ended) < if replica.is_wanted { timeout } else { PROBATION }
            });

            let is_unproven = shortfall.recoveries.iter().any(|recovery| {
                let is_recent = recovery.has_restarted || now.since(recovery.at) < BLIP;
                let is_hopeless = recovery.relapses > UNSTABLE_RELAPSES
                    && now.since(ended) >= recovery_timeout(Duration::ZERO);
                (is_recent || recovery.relapses > 0)
                    && !is_hopeless
                    && matches!(recovery.blame, Blame::Node(_))
            });
            is_awaited || is_unproven && now.since(ended) < usual.max(MIN_START_TIMEOUT) + PROBATION
        })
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
            && shortfall.reading.as_ref().is_none_or(|known| known.query.at <= reading.query.at)
        {
            shortfall.reading = Some(reading.clone());
            self.evaluated_at = Stamp::default();
        }
    }
}

/// Rebuilds the shortfall of a period that an earlier process has left open.
fn resume(outage: &AppOutage, sample: &Sample<'_>) -> Shortfall {
    let (blame, count) = match &outage.node {
        Some(node) => (Blame::Node(node.clone()), outage.displaced),
        None if outage.is_earlier => (Blame::Earlier, outage.desired.saturating_sub(outage.ready)),
        None => (Blame::Unexplained, outage.desired.saturating_sub(outage.ready)),
    };
    // The count comes from a file, so it is bounded.
    let count = count.clamp(1, MAX_UNRELATED);

    let replica = LostReplica {
        original: None,
        loss: Loss::Removed,
        since: outage.until,
        seen: outage.until,
        blame,
        pod: None,
        has_had_successor: true,
        is_wanted: true,
        relapses: 0,
    };

    let mut shortfall =
        Shortfall::new(outage.app.clone(), outage.pod.as_ref().and_then(|key| sample.pods.get(key)));
    for _ in 0..count {
        shortfall.add(replica.clone(), sample.now);
    }
    shortfall.before = Some(outage.ready.saturating_add(count));
    shortfall
}

/// Returns when the deletion of a terminating pod was requested.
fn deletion_time(pod: &PodRow) -> Option<Stamp> {
    Some(Stamp(pod.deleting?.0.saturating_sub(pod.grace_secs.saturating_mul(1000))))
}
