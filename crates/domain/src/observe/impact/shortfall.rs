//! The replicas that one application has lost. The module `replica` shows the states that each goes through.
//!
//! Kubernetes does not record which pod replaces which, or why a pod was deleted. [`Shortfall::update`]
//! therefore pairs the pods itself, and counts a loss only once the application is known to want the replica.

use super::inquiry::{Inquiry, Need, Size};
use super::period::Moment;
use super::replica::{Blame, LostReplica, PROBATION, Recovery, ReplicaState, UNSTABLE_RELAPSES};
use super::sample::{Sample, is_serving};
use super::tracker::workload_of;
use super::{AppOutage, AppQuery, AppRecord, Loss, Prospect};
use crate::base::ids::{PodKey, Text};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::pod::PodRow;
use crate::cluster::workload::apps::{AppPods, Application, recovery_timeout, required_ready};
use crate::observe::timing::{BLIP, NODE_UPDATE, POD_MOVE};
use std::time::Duration;

/// A pod that shows no error may be pulling a large image, or waiting six minutes for its volume to detach.
const MIN_START_TIMEOUT: Duration = Duration::from_mins(7);
/// Kubernetes shortens a long name before it appends a pod's suffix.
const PREFIX_LENGTH: usize = 40;
/// Bounds a count that comes from a file.
const MAX_INHERITED: usize = 200;

#[derive(Debug, Clone)]
pub(super) struct Shortfall {
    pub app: Application,
    api_version: Option<Text>,
    /// What the names of all its pods start with.
    prefix: Text,
    pub lost: Vec<LostReplica>,
    pub recoveries: Vec<Recovery>,
    pub inquiry: Inquiry,
    /// Its Ready and lost replicas at the latest loss, or `None` until they are counted.
    before: Option<usize>,
    startup_time: Duration,
    prospect: Prospect,
    /// When a replica was last lost or recovered.
    changed_at: Stamp,
}

impl Shortfall {
    pub fn new(app: Application, pod: Option<&PodRow>) -> Self {
        let custom = pod.and_then(|pod| pod.owner.as_ref()).filter(|owner| !owner.is_builtin());
        let prefix = app.name.get(..PREFIX_LENGTH).unwrap_or(app.name.as_str());
        let has_prefix = custom.is_none() && pod.is_some_and(|pod| pod.key.name.starts_with(prefix));
        Self {
            api_version: custom.map(|owner| owner.api_version.clone()),
            prefix: if has_prefix { prefix.into() } else { Text::default() },
            app,
            lost: Vec::new(),
            recoveries: Vec::new(),
            before: None,
            startup_time: Duration::ZERO,
            prospect: Prospect::Starting,
            changed_at: Stamp::default(),
            inquiry: Inquiry::default(),
        }
    }

    /// Continues a period that an earlier process has left open.
    pub fn resume(outage: &AppOutage, sample: &Sample<'_>) -> Self {
        let missing = outage.desired.saturating_sub(outage.ready);
        let (blame, count) = match &outage.node {
            Some(node) => (Blame::Node(node.clone()), outage.displaced),
            None if outage.is_suspected => (Blame::Suspected, missing),
            None if outage.is_earlier => (Blame::Earlier, missing),
            None => (Blame::Unexplained, missing),
        };
        let count = count.clamp(1, MAX_INHERITED);

        let mut shortfall =
            Self::new(outage.app.clone(), outage.pod.as_ref().and_then(|key| sample.pods.get(key)));
        for _ in 0..count {
            shortfall.add(LostReplica::inherited(outage.until, blame.clone()), sample.now);
        }
        shortfall.before = Some(outage.ready.saturating_add(count));
        shortfall.find_successors(&shortfall.pods(sample.pods), sample);
        shortfall
    }

    pub fn add(&mut self, replica: LostReplica, now: Stamp) {
        if let Some(pod) = replica.original.as_ref().filter(|pod| pod.has_ready_condition) {
            let took = AppPods { ready: vec![pod], unready: Vec::new() }.startup_time();
            self.startup_time = self.startup_time.max(took);
        }
        self.changed_at = self.changed_at.max(replica.since);
        self.inquiry.vacated_at = now;
        self.recoveries.retain(|recovery| replica.pod() != Some(&recovery.pod));
        self.before = None;
        self.lost.push(replica);
    }

    /// Forgets the pods that have stayed Ready or are gone. Returns whether one of them was unstable.
    pub fn end_probations(&mut self, sample: &Sample<'_>) -> bool {
        let is_over =
            |it: &mut Recovery| sample.now.since(it.at) >= PROBATION || !sample.pods.contains_key(&it.pod);
        let unstable =
            self.recoveries.extract_if(.., is_over).filter(|it| it.unstable_after().is_some()).count();
        if unstable > 0 {
            self.changed_at = sample.now;
        }
        unstable > 0
    }

    pub fn replica_of(&self, pod: &PodKey) -> Option<&LostReplica> {
        self.lost.iter().find(|replica| replica.pod() == Some(pod))
    }

    /// Returns whether one pod cannot substitute for another.
    fn has_identities(&self) -> bool {
        matches!(self.app.kind.as_str(), "StatefulSet" | "DaemonSet")
    }

    pub fn pods<'p>(&self, all: &'p Table<PodRow>) -> Vec<&'p PodRow> {
        let first =
            PodKey { namespace: self.app.namespace.clone(), name: self.prefix.clone(), uid: Text::default() };
        all.starting_at(&first)
            .map(|pod| &**pod)
            .take_while(|pod| {
                pod.key.namespace == first.namespace && pod.key.name.starts_with(first.name.as_str())
            })
            .filter(|pod| {
                pod.application() == self.app.name.as_str() && workload_of(pod).as_ref() == Some(&self.app)
            })
            .collect()
    }

    /// Follows the replicas to the current pods, and records the application's state.
    pub fn update(&mut self, sample: &Sample<'_>, record: &mut AppRecord) {
        let pods = self.pods(sample.pods);
        self.drop_handed_over(&pods, sample.now);
        self.drop_deleted_nodes(sample);
        self.find_successors(&pods, sample);
        self.find_causes(sample);

        // A pod that has just become Ready still counts as lost, so that its outage is recorded first.
        let (mut recovered, others): (Vec<&PodRow>, Vec<&PodRow>) =
            pods.iter().filter(|pod| is_serving(pod)).partition(|pod| self.replica_of(&pod.key).is_some());
        let mut ready = others.len();
        if self.before.is_none() {
            self.before = Some(ready + self.lost.len() - self.count_exchanged(&pods, sample));
        }

        self.drop_surplus(&pods, ready, sample.now, record);
        self.confirm(ready, sample.now);
        self.record(ready, &pods, sample, record);

        // One at a time, because after a gap in the observations each has its own time.
        recovered.sort_by_key(|pod| pod.ready_changed);
        for pod in recovered {
            self.changed_at = self.recovery_time(pod, sample);
            self.recover(pod, sample.now);
            ready += 1;
            self.record(ready, &pods, sample, record);
        }
    }

    fn recovery_time(&self, pod: &PodRow, sample: &Sample<'_>) -> Stamp {
        let at = sample.date(pod.ready_changed);
        // A kubelet that was cut off restores the condition that it had, with the time from before the loss.
        let is_restored = self.replica_of(&pod.key).is_some_and(|replica| {
            at < replica.since && replica.original.as_ref().is_some_and(|original| original.key == pod.key)
        });
        if is_restored { sample.now } else { at }
    }

    /// Forgets the pods whose operator started their successor first, so that no later pod is paired with them.
    fn drop_handed_over(&mut self, pods: &[&PodRow], now: Stamp) {
        if !matches!(self.inquiry.size(now), Size::Unavailable) {
            return;
        }

        let recoveries = &self.recoveries;
        self.lost.retain(|replica| {
            let Some(original) = &replica.original else { return true };
            let has_taken_over = |pod: &&PodRow| {
                pod.created > original.created
                    && pod.has_ready_condition
                    && pod
                        .ready_changed
                        .is_some_and(|at| at <= replica.seen && replica.seen.since(at) <= POD_MOVE)
                    && recoveries.iter().all(|recovery| recovery.pod != pod.key)
            };
            let may_return = replica.is_wanted
                || now.since(replica.seen) < BLIP
                || pods.iter().any(|pod| pod.key.name == original.key.name && !pod.is_finished());
            may_return || !pods.iter().any(has_taken_over)
        });
    }

    /// A DaemonSet needs no pod on a deleted Node, although its status counts that for another minute.
    fn drop_deleted_nodes(&mut self, sample: &Sample<'_>) {
        let Some(cluster) = sample.maintenance.cluster() else { return };
        let is_orphaned = |pod: &PodRow| pod.is_daemon() && cluster.node_of(pod).is_none();
        if self.lost.extract_if(.., |replica| replica.original.as_ref().is_some_and(is_orphaned)).count() > 0
        {
            self.changed_at = sample.now;
        }
    }

    /// Moves each replica between the states with and without a pod.
    fn find_successors(&mut self, pods: &[&PodRow], sample: &Sample<'_>) {
        let is_gone =
            |key: &PodKey| sample.pods.get(key).is_none_or(|pod| !pod.is_active() && !is_serving(pod));
        for replica in self.lost.iter_mut().filter(|it| it.pod().is_some_and(is_gone)) {
            replica.state = ReplicaState::Vacant;
            self.inquiry.vacated_at = sample.now;
        }

        // A controller replaces a pod at once, so the newest pod belongs to the newest loss.
        for index in (0..self.lost.len()).rev() {
            let replica = &self.lost[index];
            if let ReplicaState::Awaiting(_) = replica.state {
                continue;
            }

            let free = pods.iter().filter(|pod| pod.is_active() && self.replica_of(&pod.key).is_none());
            let successor =
                free.filter(|pod| replica.is_succeeded_by(pod, sample)).max_by_key(|pod| pod.created);
            match successor {
                Some(pod) if self.app.kind == "Deployment" && replica.was_scaled_away_before(pod) => {
                    self.lost.remove(index);
                }
                Some(pod) => self.lost[index].await_successor(pod, sample),
                None => {}
            }
        }
    }

    /// The watch of the nodes or volumes can deliver the cause after that of the pods has delivered the loss.
    fn find_causes(&mut self, sample: &Sample<'_>) {
        // The pod of a DaemonSet that has failed independently is not affected by a later reboot.
        let is_per_node = self.app.kind == "DaemonSet";
        for replica in &mut self.lost {
            let cause = match replica.blame {
                Blame::Unexplained if is_per_node => None,
                Blame::Unexplained => sample.cause_of(replica),
                Blame::Suspected => {
                    replica.original.as_ref().and_then(|pod| sample.maintenance.origin_of(pod))
                }
                Blame::Earlier | Blame::Node(_) => None,
            };
            if let Some(node) = cause {
                replica.blame = Blame::Node(node);
            }
        }
    }

    /// Counts the pods that were removed just as another became Ready, as in a rollout. They were no
    /// additional replicas, even if the application grows at that moment.
    fn count_exchanged(&self, pods: &[&PodRow], sample: &Sample<'_>) -> usize {
        let is_removed = |it: &&LostReplica| {
            it.blame == Blame::Unexplained && it.loss != Loss::Failed && it.seen == sample.now
        };
        let arrived =
            pods.iter().filter(|pod| sample.has_become_ready(pod) && self.replica_of(&pod.key).is_none());
        arrived.count().min(self.lost.iter().filter(is_removed).count())
    }

    /// Forgets the replicas that the application no longer wants, or that other pods have made up for.
    fn drop_surplus(&mut self, pods: &[&PodRow], ready: usize, now: Stamp, record: &mut AppRecord) {
        // No other pod makes up for a member, unless it is unknown which member was lost.
        let has_nameless = self.lost.iter().any(|it| it.original.is_none() && it.pod().is_none());
        let before = self.before.filter(|_| !self.has_identities() || has_nameless).unwrap_or(usize::MAX);
        let desired = self.inquiry.desired();
        let max_lost = required_ready(before, desired).saturating_sub(ready);
        let existing = pods.iter().filter(|pod| pod.is_active()).count();
        let max_vacant = desired.unwrap_or(usize::MAX).saturating_sub(existing);

        self.lost.retain(|it| it.is_wanted || now.since(it.since) < NODE_UPDATE);
        while self.lost.len() > max_lost
            || self.lost.iter().filter(|it| it.pod().is_none()).count() > max_vacant
        {
            let evidence = |it: &LostReplica| (it.pod().is_some(), it.is_wanted, it.node().is_some());
            let Some(weakest) = (0..self.lost.len()).min_by_key(|index| evidence(&self.lost[*index])) else {
                break;
            };
            let replica = self.lost.remove(weakest);

            self.changed_at = self.end_of_surplus(&replica, pods, now);
            if let (Blame::Node(_), Some(original)) = (replica.blame, replica.original) {
                record.surplus.insert(original.key);
            }
        }
    }

    /// Returns since when the application has not lacked a replica that turned out to be surplus.
    fn end_of_surplus(&self, replica: &LostReplica, pods: &[&PodRow], now: Stamp) -> Stamp {
        // It has recovered while no process was watching.
        if replica.original.is_none() {
            let last_ready =
                pods.iter().filter(|pod| pod.has_ready_condition).filter_map(|pod| pod.ready_changed).max();
            return last_ready.filter(|at| *at > self.changed_at).map_or(now, |at| at.min(now));
        }

        // The deletion of a namespace can remove the pods before their owner.
        let is_teardown = self.inquiry.desired() == Some(0)
            && matches!(
                (&replica.state, replica.loss, &replica.blame),
                (ReplicaState::Removed, Loss::Removed, Blame::Unexplained)
            )
            && now.since(replica.since) < PROBATION;
        if replica.is_wanted && !is_teardown { now } else { self.changed_at }
    }

    /// Decides which losses count. A deleted pod alone proves nothing, because scaling and rollouts delete
    /// pods.
    fn confirm(&mut self, ready: usize, now: Stamp) {
        use ReplicaState::{Awaiting, Removed, Vacant};

        // An operator may have started the successor first, as in a live migration.
        let is_always_replaced = self.api_version.is_none() || ready == 0;
        for replica in self.lost.iter_mut().filter(|replica| !replica.is_wanted) {
            let is_displaced = replica.node().is_some();
            replica.is_wanted = match (self.inquiry.size(now), &replica.state) {
                // With a known size, the surplus is already dropped.
                (Size::Known(_), _) | (Size::Unavailable, Awaiting(_)) => true,
                (Size::Unavailable, Removed | Vacant) => is_displaced && is_always_replaced,
                (Size::Awaited, Awaiting(_)) => is_displaced,
                (Size::Awaited, Removed | Vacant) => false,
            };
            replica.confirmed_at = replica.is_wanted.then_some(now);
        }
    }

    fn recover(&mut self, pod: &PodRow, at: Stamp) {
        let Some(index) = self.lost.iter().position(|replica| replica.pod() == Some(&pod.key)) else {
            return;
        };
        let LostReplica { mut blame, relapses, .. } = self.lost.remove(index);

        // If a pod that was already Pending takes the place of the evicted one, the application is as it was.
        if blame == Blame::Earlier
            && !self.has_identities()
            && let Some(displaced) = self.lost.iter_mut().find(|replica| replica.node().is_some())
        {
            std::mem::swap(&mut blame, &mut displaced.blame);
        }

        self.recoveries.push(Recovery {
            pod: pod.key.clone(),
            at,
            blame,
            has_restarted: pod.restarts > 1,
            relapses,
        });
    }

    fn record(&mut self, ready: usize, pods: &[&PodRow], sample: &Sample<'_>, record: &mut AppRecord) {
        // The last pods may have gone with their application, which the awaited size will show.
        let may_be_surplus =
            |it: &LostReplica| !it.is_wanted && it.node().is_none() && it.loss == Loss::Removed;
        if ready == 0
            && self.inquiry.size(sample.now) == Size::Awaited
            && self.lost.iter().any(may_be_surplus)
        {
            return;
        }

        let period = Moment { shortfall: self, pods, ready, sample }.period();
        if let Some(period) = &period {
            let is_scheduled = |key: &PodKey| sample.pods.get(key).is_some_and(|pod| pod.node.is_some());
            self.prospect = period.prospect;
            self.inquiry.is_failing = period.prospect == Prospect::Failing;
            self.inquiry.suspect = period.pod.clone().filter(is_scheduled);
        }
        record.set(&self.app, period, self.changed_at);
    }

    /// Returns whether it is too early to judge the application, `elapsed` after the end of the work.
    pub fn is_settling(&self, elapsed: Duration, now: Stamp) -> bool {
        let start_timeout = recovery_timeout(self.startup_time).max(MIN_START_TIMEOUT);
        let failure_timeout = recovery_timeout(Duration::ZERO);
        let timeout_of = |replica: &LostReplica| match self.prospect {
            _ if !replica.is_wanted => PROBATION,
            Prospect::Starting => start_timeout,
            Prospect::Failing => failure_timeout,
            Prospect::Stranded => BLIP,
        };
        if self.lost.iter().any(|it| it.is_at_stake() && elapsed < timeout_of(it)) {
            return true;
        }

        let is_unproven = |recovery: &Recovery| match recovery.relapses {
            0 => recovery.has_restarted || now.since(recovery.at) < BLIP,
            1..=UNSTABLE_RELAPSES => true,
            _ => elapsed < failure_timeout,
        };
        let mut moved = self.recoveries.iter().filter(|it| matches!(it.blame, Blame::Node(_)));
        elapsed < start_timeout + PROBATION && moved.any(is_unproven)
    }

    /// Returns when the application should be read next, if at all.
    pub fn query_due(&self, now: Stamp) -> Option<Stamp> {
        let need = if self.lost.iter().any(|it| !it.is_wanted && it.node().is_none()) {
            Need::PossibleScaleDown
        } else if self.lost.iter().any(|it| !it.is_wanted || it.pod().is_none()) {
            Need::Vacancy
        } else if self.lost.iter().any(LostReplica::is_at_stake) {
            Need::SlowMove
        } else {
            return None;
        };
        Some(self.inquiry.due(need, now))
    }

    pub fn query(&mut self, now: Stamp) -> AppQuery {
        let origin = self.lost.iter().find_map(LostReplica::node).cloned();
        AppQuery { origin, ..self.inquiry.query(self.app.clone(), self.api_version.clone(), now) }
    }
}
