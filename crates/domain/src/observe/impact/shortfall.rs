//! The replicas that one application has lost, each followed from pod to pod until one is Ready.

use super::tracker::{Sample, workload_of};
use super::{AppOutage, AppQuery, AppReading, AppRecord, Loss, Prospect, reason};
use crate::base::ids::{NodeName, PodKey, Text};
use crate::base::table::Table;
use crate::base::time::Stamp;
use crate::cluster::apps::{AppPods, Application, required_ready};
use crate::cluster::pod::{PodPhase, PodRow, TEMPLATE_HASH_LABELS};
use crate::observe::timing::{BLIP, NODE_UPDATE, WATCH_LAG};
use std::time::Duration;

/// A successor that fails again this soon has not recovered. Without a probe, a crashing pod is briefly
/// Ready.
pub(super) const PROBATION: Duration = Duration::from_secs(45);
pub(super) const UNSTABLE_RELAPSES: u32 = 2;
const READ_INTERVAL: Duration = Duration::from_secs(15);
/// The interval while a replica has no pod, because a scale-down then changes none.
const VACANT_READ_INTERVAL: Duration = Duration::from_secs(2);
/// Kubernetes shortens a long name before it appends a pod's suffix.
const PREFIX_LENGTH: usize = 40;

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Blame {
    /// No maintenance is known to explain it. Nodes and pods are watched separately, so that can change.
    Unexplained,
    /// It was unhealthy when it was first seen.
    Earlier,
    Node(NodeName),
}

#[derive(Debug, Clone)]
pub(super) struct LostReplica {
    /// The pod that was lost, or `None` if an earlier process saw that.
    pub original: Option<PodRow>,
    pub loss: Loss,
    pub since: Stamp,
    /// When the loss was observed.
    pub seen: Stamp,
    pub blame: Blame,
    /// The pod that has to become Ready.
    pub pod: Option<PodKey>,
    pub has_had_successor: bool,
    /// Whether the application is known to want the replica.
    pub is_wanted: bool,
    /// How often its successor has failed again soon after becoming Ready.
    pub relapses: u32,
}

impl LostReplica {
    pub fn new(pod: &PodRow, loss: Loss, since: Stamp, blame: Blame) -> Self {
        let is_there = loss == Loss::Failed;
        Self {
            original: Some(pod.clone()),
            loss,
            since,
            seen: since,
            blame,
            pod: is_there.then(|| pod.key.clone()),
            has_had_successor: false,
            is_wanted: is_there,
            relapses: 0,
        }
    }

    pub fn node(&self) -> Option<&NodeName> {
        match &self.blame {
            Blame::Node(node) => Some(node),
            Blame::Unexplained | Blame::Earlier => None,
        }
    }

    fn succeed_with(&mut self, pod: &PodRow, sample: &Sample<'_>) {
        self.pod = Some(pod.key.clone());
        let is_first = !std::mem::replace(&mut self.has_had_successor, true);
        let Some(original) = self.original.as_ref().filter(|_| is_first && self.loss == Loss::Removed) else {
            return;
        };

        self.since = self.since.min(sample.date(pod.created));
        // After an eviction, the same ReplicaSet creates the next pod.
        if TEMPLATE_HASH_LABELS.iter().any(|label| original.labels.get(label) != pod.labels.get(label)) {
            self.loss = Loss::Superseded;
            self.blame = Blame::Unexplained;
        }
    }
}

/// A pod that has recently become Ready in place of a lost one.
#[derive(Debug, Clone)]
pub(super) struct Recovery {
    pub pod: PodKey,
    pub at: Stamp,
    pub blame: Blame,
    pub has_restarted: bool,
    pub relapses: u32,
}

impl Recovery {
    /// Returns the node that the pod was moved from, if it is probably only between two failures.
    pub fn unstable_after(&self) -> Option<&NodeName> {
        match &self.blame {
            Blame::Node(node) if self.relapses >= UNSTABLE_RELAPSES => Some(node),
            _ => None,
        }
    }
}

#[derive(Debug, Clone)]
pub(super) struct Shortfall {
    app: Application,
    api_version: Option<Text>,
    /// What the names of all its pods start with.
    prefix: Text,
    pub lost: Vec<LostReplica>,
    pub recoveries: Vec<Recovery>,
    /// Its Ready and lost replicas at the latest loss, or `None` until they are counted.
    pub before: Option<usize>,
    pub startup_time: Duration,
    pub prospect: Prospect,
    /// When a replica was last lost or recovered.
    changed_at: Stamp,
    /// When a replica last lost its pod. An older reading of the size is outdated.
    vacated_at: Stamp,
    queried_at: Option<Stamp>,
    pub reading: Option<AppReading>,
    /// The pod whose Events may explain why it does not start.
    suspect: Option<PodKey>,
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
            vacated_at: Stamp::default(),
            queried_at: None,
            reading: None,
            suspect: None,
        }
    }

    pub fn add(&mut self, replica: LostReplica, now: Stamp) {
        if let Some(pod) = replica.original.as_ref().filter(|pod| pod.ready) {
            let took = AppPods { ready: vec![pod], unready: Vec::new() }.startup_time();
            self.startup_time = self.startup_time.max(took);
        }
        self.changed_at = self.changed_at.max(replica.since);
        self.vacated_at = now;
        self.recoveries.retain(|recovery| replica.pod.as_ref() != Some(&recovery.pod));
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
        self.lost.iter().find(|replica| replica.pod.as_ref() == Some(pod))
    }

    /// Returns whether one pod cannot substitute for another.
    fn has_identities(&self) -> bool {
        matches!(self.app.kind.as_str(), "StatefulSet" | "DaemonSet")
    }

    fn pods<'p>(&self, all: &'p Table<PodRow>) -> Vec<&'p PodRow> {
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
        self.find_successors(&pods, sample);
        for replica in self.lost.iter_mut().filter(|replica| replica.blame == Blame::Unexplained) {
            if let Some(node) = sample.cause_of(replica) {
                replica.blame = Blame::Node(node);
            }
        }

        let mut recovered = pods.clone();
        recovered.retain(|pod| is_serving(pod) && self.replica_of(&pod.key).is_some());
        recovered.sort_by_key(|pod| pod.ready_changed);
        let mut ready = pods.iter().filter(|pod| is_serving(pod)).count() - recovered.len();
        if self.before.is_none() {
            self.before = Some(ready + self.lost.len() - self.count_exchanged(&pods, sample));
        }

        self.drop_surplus(&pods, ready, sample.now, record);
        self.confirm(ready, sample.now);
        record.set(&self.app.clone(), self.state(ready, &pods, sample), self.changed_at);

        // One at a time, because after a gap in the observations each has its own time.
        for pod in recovered {
            self.recover(pod, sample.now);
            self.changed_at = sample.date(pod.ready_changed);
            ready += 1;
            record.set(&self.app.clone(), self.state(ready, &pods, sample), self.changed_at);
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

    pub fn find_successors_in(&mut self, sample: &Sample<'_>) {
        self.find_successors(&self.pods(sample.pods), sample);
    }

    fn find_successors(&mut self, pods: &[&PodRow], sample: &Sample<'_>) {
        for replica in &mut self.lost {
            let is_gone = |key: &mut PodKey| {
                sample.pods.get(key).is_none_or(|pod| !pod.is_active() && !is_serving(pod))
            };
            if replica.pod.take_if(is_gone).is_some() {
                self.vacated_at = sample.now;
            }
        }

        // A controller replaces a pod at once, so the newest pod belongs to the newest loss.
        for index in (0..self.lost.len()).rev() {
            let replica = &self.lost[index];
            if replica.pod.is_some() {
                continue;
            }

            let is_successor = |pod: &&&PodRow| match &replica.original {
                None => !pod.ready,
                Some(original) if original.is_daemon() => pod.node == original.node,
                Some(original) if self.has_identities() => pod.key.name == original.key.name,
                Some(_) if sample.is_new(pod) => true,
                Some(_) => !pod.ready && pod.created.is_some_and(|at| replica.since.since(at) <= WATCH_LAG),
            };

            let free = pods.iter().filter(|pod| pod.is_active() && self.replica_of(&pod.key).is_none());
            if let Some(pod) = free.filter(is_successor).max_by_key(|pod| pod.created) {
                self.lost[index].succeed_with(pod, sample);
            }
        }
    }

    fn current_reading(&self) -> Option<&AppReading> {
        self.reading.as_ref().filter(|reading| reading.query.at >= self.vacated_at)
    }

    fn desired(&self) -> Option<usize> {
        self.current_reading()?.desired
    }

    /// Forgets the replicas that the application no longer wants, or that other pods have made up for.
    fn drop_surplus(&mut self, pods: &[&PodRow], ready: usize, now: Stamp, record: &mut AppRecord) {
        let is_counted = !self.has_identities()
            || self.lost.iter().any(|replica| replica.original.is_none() && replica.pod.is_none());
        let before = self.before.filter(|_| is_counted).unwrap_or(usize::MAX);
        let max_lost = required_ready(before, self.desired()).saturating_sub(ready);
        let existing = pods.iter().filter(|pod| pod.is_active()).count();
        let max_vacant = self.desired().unwrap_or(usize::MAX).saturating_sub(existing);

        self.lost.retain(|replica| replica.is_wanted || now.since(replica.since) < NODE_UPDATE);
        while self.lost.len() > max_lost
            || self.lost.iter().filter(|it| it.pod.is_none()).count() > max_vacant
        {
            let weakest = self
                .lost
                .iter()
                .enumerate()
                .min_by_key(|(_, it)| (it.pod.is_some(), it.is_wanted, it.node().is_some()));
            let Some((index, _)) = weakest else { break };
            let replica = self.lost.remove(index);

            match replica.original {
                // It has recovered while no process was watching.
                None => {
                    let last_ready =
                        pods.iter().filter(|pod| pod.ready).filter_map(|pod| pod.ready_changed).max();
                    self.changed_at =
                        last_ready.filter(|at| *at > self.changed_at).map_or(now, |at| at.min(now));
                }
                Some(original) => {
                    // The deletion of a namespace can remove the pods before their owner.
                    let is_teardown = self.desired() == Some(0)
                        && replica.blame == Blame::Unexplained
                        && replica.loss == Loss::Removed
                        && !replica.has_had_successor
                        && now.since(replica.since) < PROBATION;
                    if replica.is_wanted && !is_teardown {
                        self.changed_at = now;
                    }
                    if matches!(replica.blame, Blame::Node(_)) {
                        record.surplus.insert(original.key);
                    }
                }
            }
        }
    }

    /// Decides which losses count. A deleted pod alone proves nothing, because scaling and rollouts delete
    /// pods.
    fn confirm(&mut self, ready: usize, now: Stamp) {
        let is_size_known = self.desired().is_some();
        let is_size_unavailable = self.current_reading().is_some() || now.since(self.vacated_at) >= BLIP;
        // An operator may have started the successor first, as in a live migration.
        let is_always_replaced = self.api_version.is_none() || ready == 0;

        for replica in &mut self.lost {
            let is_blamed = replica.node().is_some();
            replica.is_wanted |= match replica.pod {
                _ if is_size_known => true,
                Some(_) => is_blamed || is_size_unavailable,
                None => is_blamed && is_size_unavailable && is_always_replaced,
            };
        }
    }

    fn recover(&mut self, pod: &PodRow, at: Stamp) {
        let Some(index) = self.lost.iter().position(|replica| replica.pod.as_ref() == Some(&pod.key)) else {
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

    /// Keeps an application degraded while a moved pod that keeps failing happens to be Ready.
    fn unstable_state(&self, ready: usize, now: Stamp) -> Option<AppOutage> {
        let (recovery, node) = self.recoveries.iter().find_map(|it| Some((it, it.unstable_after()?)))?;
        let event = self.reading.as_ref().and_then(|it| it.event.as_ref()).map(|event| format!(" ({event})"));
        Some(AppOutage {
            app: self.app.clone(),
            from: recovery.at,
            until: now,
            is_over: false,
            ready,
            desired: ready + self.lost.len(),
            displaced: 1,
            node: Some(node.clone()),
            is_earlier: false,
            is_overdue: true,
            prospect: Prospect::Failing,
            why: Some(format!("a moved pod keeps failing{}", event.unwrap_or_default())),
            pod: Some(recovery.pod.clone()),
        })
    }

    fn state(&mut self, ready: usize, pods: &[&PodRow], sample: &Sample<'_>) -> Option<AppOutage> {
        let wanted: Vec<&LostReplica> = self.lost.iter().filter(|replica| replica.is_wanted).collect();
        let displaced: Vec<&LostReplica> =
            wanted.iter().copied().filter(|replica| replica.node().is_some()).collect();
        if displaced.is_empty()
            && let Some(unstable) = self.unstable_state(ready, sample.now)
        {
            return Some(unstable);
        }

        // Of several pods that a drain evicts together, the last may not be confirmed yet.
        let evicted =
            self.lost.iter().filter(|it| !it.is_wanted && it.node().is_some() && !displaced.is_empty());
        let relevant = if displaced.is_empty() { &wanted } else { &displaced };

        // An application is degraded by its first loss, and down by its last.
        let decisive = if ready == 0 {
            relevant.iter().copied().chain(evicted.clone()).max_by_key(|replica| replica.since)?
        } else {
            relevant.iter().copied().min_by_key(|replica| replica.since)?
        };
        let reasons =
            relevant.iter().rev().map(|replica| (self.explain(replica, pods, sample), &replica.pod));
        let ((prospect, why), pod) = reasons.max_by_key(|((prospect, _), pod)| (*prospect, pod.is_some()))?;

        let terminating =
            decisive.original.as_ref().map(|pod| &pod.key).filter(|key| sample.pods.contains_key(key));
        let outage = AppOutage {
            app: self.app.clone(),
            from: decisive.since,
            until: sample.now,
            is_over: false,
            ready,
            desired: self.desired().unwrap_or(ready + wanted.len() + evicted.count()),
            displaced: displaced.len(),
            node: decisive.node().cloned(),
            is_earlier: wanted.iter().all(|replica| replica.blame == Blame::Earlier),
            is_overdue: false,
            prospect,
            why: Some(why),
            pod: pod.as_ref().or(terminating).cloned(),
        };

        self.prospect = prospect;
        self.suspect =
            outage.pod.clone().filter(|key| sample.pods.get(key).is_some_and(|pod| pod.node.is_some()));
        Some(outage)
    }

    fn explain(&self, replica: &LostReplica, pods: &[&PodRow], sample: &Sample<'_>) -> (Prospect, String) {
        let reading = self.current_reading();
        let Some(pod) = replica.pod.as_ref().and_then(|key| sample.pods.get(key)) else {
            if let Some(failure) = reading.and_then(|reading| reading.failure.clone()) {
                return (Prospect::Failing, failure);
            }

            let original = replica.original.as_ref().and_then(|pod| sample.pods.get(&pod.key));
            let unready = pods.iter().find(|pod| !pod.ready && self.app.kind == "StatefulSet");
            let text = match (original, unready) {
                (Some(pod), _) => {
                    format!("{} is still terminating", pod.key.name)
                        + &crate::base::text::prefixed(
                            ", with the finalizer ",
                            pod.custom_finalizers().first(),
                        )
                }
                (None, Some(pod)) => {
                    format!("no replacement has been created, and {} is not Ready", pod.key.name)
                }
                (None, None) => "no replacement has been created".to_owned(),
            };
            return (Prospect::Starting, text);
        };

        let event =
            self.reading.as_ref().filter(|it| it.query.pod == replica.pod).and_then(|it| it.event.as_deref());
        let (prospect, why) = reason::explain(pod, sample.maintenance.cluster(), event);
        if replica.loss == Loss::Preempted {
            return (prospect, format!("preempted by a pod with a higher priority; {why}"));
        }
        (prospect, why)
    }

    /// Returns when the application should be read next, if at all. An ordinary move needs no request.
    pub fn query_due(&self, now: Stamp) -> Option<Stamp> {
        let is_vacant = self.lost.iter().any(|replica| replica.pod.is_none() || !replica.is_wanted);
        if !is_vacant && self.lost.iter().all(|replica| replica.node().is_none()) {
            return None;
        }

        let is_urgent = is_vacant && now.since(self.vacated_at) < PROBATION;
        let may_be_scaled_down =
            self.lost.iter().any(|replica| !replica.is_wanted && replica.node().is_none());
        Some(match self.queried_at.filter(|at| *at >= self.vacated_at) {
            // A scale-down that is soon reversed leaves no trace, so this cannot wait for a successor.
            None if may_be_scaled_down => self.vacated_at,
            None if is_urgent || self.prospect == Prospect::Failing => {
                self.vacated_at.plus(Duration::from_millis(300))
            }
            None => self.vacated_at.plus(READ_INTERVAL),
            Some(at) => at.plus(if is_urgent { VACANT_READ_INTERVAL } else { READ_INTERVAL }),
        })
    }

    pub fn query(&mut self, now: Stamp) -> AppQuery {
        self.queried_at = Some(now);
        let pod = self
            .suspect
            .clone()
            .filter(|_| now.since(self.vacated_at) >= READ_INTERVAL || self.prospect == Prospect::Failing);
        AppQuery { app: self.app.clone(), api_version: self.api_version.clone(), pod, at: now }
    }
}

/// Returns whether the pod does its work or, for a Job, has done it.
pub(super) fn is_serving(pod: &PodRow) -> bool {
    let is_complete = pod.phase == PodPhase::Succeeded && pod.owner_kind() == "Job";
    pod.deleting.is_none() && (pod.ready && !pod.is_finished() || is_complete)
}
