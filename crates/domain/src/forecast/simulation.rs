//! Simulates a drain in rounds until nothing changes.

use super::budgets::{BlockReason, BudgetModel};
use super::health::{Health, predict_health};
use super::scheduling::{ParkedPods, PendingPod, UnschedulableCache, Unscheduled};
use super::{ForecastInput, Replacement, has_daemonset};
use crate::job::JobDisruption;
use crate::placement::{PlacedPod, SchedulingModel};
use crate::pod_wait::classify_before_wait;
use crate::wave::Wave;
use crate::{
    Amount, BudgetConstraint, BudgetKey, ClusterState, DrainOptions, NodeName, PodClass, PodRow, Text,
};
use std::collections::{BTreeMap, BTreeSet};

/// The assumed outcomes of things that cannot be predicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Assumption {
    /// Whether uncertain conditions resolve favorably.
    pub recovers: bool,
    /// Whether the scheduler spreads replacements across nodes instead of filling one node at a time.
    pub spreads: bool,
}

/// The simulated result of evicting one pod.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum PodOutcome {
    /// The pod was evicted. Holds the reason for the delay if an earlier attempt was refused.
    Evicted(Option<BlockReason>),
    /// The eviction was refused. Also lists the pods that the PDB is waiting for.
    Blocked(BlockReason, Vec<String>),
    /// The drain skips or refuses the pod.
    Stays,
}

/// The simulation result for one pod on a drained node.
#[derive(Debug, Clone)]
pub(super) struct SimulatedPod<'a> {
    pub row: &'a PodRow,
    pub class: PodClass,
    pub outcome: PodOutcome,
    pub replacement: Replacement,
    /// Whether the pod is itself a replacement that was scheduled during the simulation.
    pub is_replacement: bool,
}

/// The simulation result for one node.
pub(super) type SimulatedDrain<'a> = Vec<SimulatedPod<'a>>;

/// The state of a drain simulation. Pods and nodes are identified by their index in `space`.
pub(super) struct DrainSimulation<'a, 's> {
    pub(super) input: &'s ForecastInput<'a>,
    options: &'s DrainOptions,
    pub(super) assumptions: Assumption,
    pub(super) space: SchedulingModel<'a>,
    pub(super) budgets: BudgetModel<'a>,
    ready: Vec<bool>,
    /// The reason why each stuck pod will not become Ready, by pod ID.
    stuck: BTreeMap<usize, String>,
    pub(super) pending: Vec<PendingPod<'a>>,
    pub(super) parked: ParkedPods<'a>,
    pub(super) replacement_outcomes: BTreeMap<usize, Replacement>,
    /// The nodes of the current wave.
    pub(super) targets: BTreeSet<usize>,
    /// Evicted pods that will not run again.
    pub(super) lost: Vec<&'a PodRow>,
    /// The IDs of the pods created by the simulation.
    pub(super) replacements: BTreeSet<usize>,
    /// The number of pods stopped so far, by Job UID and by the UID of the original pod.
    stopped: BTreeMap<&'a Text, u32>,
    /// The number of pods that each PDB expects but that do not exist.
    missing: BTreeMap<&'a BudgetKey, i32>,
    has_settled: bool,
    /// Whether any result depended on the recovery assumption.
    pub(super) is_uncertain: bool,
    pub(super) unschedulable: UnschedulableCache<'a>,
}

/// Simulates draining nodes wave by wave.
///
/// The nodes of a wave are cordoned together, drained one at a time and uncordoned before the next wave, which starts
/// from the resulting placement. Also returns whether the result depended on the recovery assumption.
pub(super) fn simulate<'a>(
    input: &ForecastInput<'a>,
    space: SchedulingModel<'a>,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
    assumptions: Assumption,
) -> (Vec<SimulatedDrain<'a>>, bool) {
    let cluster = input.cluster;
    let budgets = BudgetModel::new(cluster, leaving_pods(cluster, waves), assumptions);
    let mut simulation = DrainSimulation {
        ready: Vec::new(),
        missing: count_missing_pods(cluster, &budgets),
        budgets,
        input,
        options,
        assumptions,
        space,
        stuck: BTreeMap::new(),
        pending: Vec::new(),
        parked: ParkedPods::default(),
        replacement_outcomes: BTreeMap::new(),
        targets: BTreeSet::new(),
        lost: Vec::new(),
        replacements: BTreeSet::new(),
        stopped: BTreeMap::new(),
        has_settled: false,
        is_uncertain: false,
        unschedulable: UnschedulableCache::default(),
    };
    for (id, pod) in simulation.space.pods().collect::<Vec<_>>() {
        simulation.set_ready(id, pod.row.ready && pod.row.deleting.is_none());
    }
    let mut drains = Vec::new();
    for (index, wave) in waves.iter().enumerate() {
        if index > 0 {
            simulation.uncordon_wave();
        }
        for node_index in wave.iter().filter_map(|node| simulation.space.node_index(node)).collect::<Vec<_>>()
        {
            simulation.space.cordon(node_index);
            simulation.targets.insert(node_index);
        }
        drains.extend(wave.iter().map(|node| simulation.drain(node)).collect::<Vec<_>>());
    }
    let is_uncertain = simulation.is_uncertain || simulation.budgets.is_uncertain;
    (drains, is_uncertain)
}

/// Returns the pods on the nodes of all waves.
pub(super) fn leaving_pods<'a>(
    cluster: &'a ClusterState,
    waves: &[Vec<NodeName>],
) -> impl Iterator<Item = &'a PodRow> {
    waves.iter().flatten().flat_map(|node| cluster.pods().on_node(node)).map(|pod| &**pod)
}

/// A pod on the node being drained.
struct DrainedPod<'a> {
    id: usize,
    row: &'a PodRow,
    class: PodClass,
    blocked_by: Option<BlockReason>,
    is_done: bool,
}

impl<'a> DrainSimulation<'a, '_> {
    fn set_ready(&mut self, id: usize, is_ready: bool) {
        if self.ready.len() <= id {
            self.ready.resize(id + 1, false);
        }
        self.ready[id] = is_ready;
    }

    /// Returns `true` if the pod is Ready in the simulation.
    pub(super) fn is_ready(&self, id: usize) -> bool {
        self.ready.get(id).copied().unwrap_or(false)
    }

    fn drain(&mut self, node: &NodeName) -> SimulatedDrain<'a> {
        let Some(node_index) = self.space.node_index(node) else { return Vec::new() };
        let mut targets = self.targets_on(node_index);
        loop {
            let mut has_moved = false;
            for target in targets.iter_mut().filter(|target| !target.is_done) {
                match self.try_evict(target) {
                    Ok(()) => {
                        target.is_done = true;
                        has_moved = true;
                        self.remove_pod(target.id, target.row);
                    }
                    Err(block) => target.blocked_by = Some(block),
                }
            }
            if !self.settle() && !has_moved {
                break;
            }
        }
        let unscheduled: BTreeSet<usize> = self.pending.iter().map(|pending| pending.origin).collect();
        targets.into_iter().map(|target| self.finish_pod(target, &unscheduled)).collect()
    }

    /// Uncordons the nodes of the finished wave and retries unscheduled replacements.
    fn uncordon_wave(&mut self) {
        for node_index in std::mem::take(&mut self.targets) {
            self.space.restore_cordon(node_index);
        }
        while self.settle() {}
    }

    fn targets_on(&self, node_index: usize) -> Vec<DrainedPod<'a>> {
        let to_target = |(id, PlacedPod { row, .. })| {
            let class =
                classify_before_wait(row, self.options, has_daemonset(self.input, row), self.input.now);
            let class = self.input.inspection.reclassify(&row.key, class);
            let is_done = matches!(class, PodClass::Skip(_) | PodClass::Refuse(_));
            DrainedPod { id, row, class, blocked_by: None, is_done }
        };
        let mut targets: Vec<DrainedPod<'a>> = self.space.pods_on(node_index).map(to_target).collect();
        targets.sort_by_cached_key(|pod| (Wave::of(pod.row, &self.input.admission), pod.row.key.clone()));
        targets
    }

    fn try_evict(&mut self, target: &DrainedPod<'a>) -> Result<(), BlockReason> {
        let is_ready = self.is_ready(target.id);
        match target.class {
            PodClass::Evict if !self.options.disable_eviction => {
                return self.budgets.try_evict(target.row, is_ready);
            }
            PodClass::Evict if is_ready => self.budgets.record_lost(target.row),
            _ => {}
        }
        Ok(())
    }

    /// Removes a pod and queues its replacement if a controller would create one.
    fn remove_pod(&mut self, id: usize, row: &'a PodRow) {
        let was_ready = self.is_ready(id);
        self.set_ready(id, false);
        self.stuck.remove(&id);
        self.space.remove(id);
        let kind = row.owner.as_ref().map(|owner| owner.kind.as_str());
        let is_replaced = row.deleting.is_some() && kind != Some("StatefulSet");
        let replacement = match kind {
            _ if row.is_finished() => Replacement::None,
            // Its controller already replaced it when it was deleted.
            _ if is_replaced => Replacement::None,
            _ if self.options.expects_completion(row) => Replacement::None,
            None => Replacement::Lost,
            Some(_) if row.runs_once() => Replacement::Lost,
            Some("DaemonSet") if row.is_daemon() => Replacement::Lost,
            Some("DaemonSet") => Replacement::Returns {
                why: "its controller runs a pod on every node, even if cordoned".to_owned(),
            },
            Some(_) => {
                let job_failure = self.record_job_disruption(row).map(|why| Replacement::FailsJob { why });
                let start_failure = self.input.inspection.start_failure(&row.key).cloned();
                let Some(failure) = job_failure.or(start_failure.map(|why| Replacement::CannotStart { why }))
                else {
                    // A terminating pod is no longer Ready, even if it was before.
                    let was_ready = was_ready || (row.deleting.is_some() && row.waiting.is_none());
                    self.pending.push(PendingPod { origin: id, row, was_ready, reason: None });
                    return;
                };
                failure
            }
        };
        if matches!(
            replacement,
            Replacement::Lost | Replacement::FailsJob { .. } | Replacement::CannotStart { .. }
        ) {
            self.lost.push(row);
        }
        self.replacement_outcomes.insert(id, replacement);
    }

    /// Counts a stopped pod against its Job, and returns the reason if that makes the Job fail permanently.
    fn record_job_disruption(&mut self, row: &'a PodRow) -> Option<String> {
        let owner = row.owner.as_ref().filter(|owner| owner.kind == "Job")?;
        let job = self.input.cluster.jobs.get(&owner.uid)?;
        let by_eviction = !self.options.disable_eviction;
        let [stopped, repeats] = [&job.uid, &row.key.uid].map(|uid| {
            let count = self.stopped.entry(uid).or_default();
            *count += 1;
            *count
        });
        let index_failures = u32::from(row.index_failures.unwrap_or(0)) + repeats;
        let why = job.predict_failure(JobDisruption { stopped, index_failures, by_eviction })?;
        Some(format!("Job {} {why}", owner.name))
    }

    /// Simulates one round of controller and scheduler activity. Returns whether anything changed.
    fn settle(&mut self) -> bool {
        let mut has_changed = false;
        if !self.has_settled {
            self.has_settled = true;
            has_changed |= self.recover();
        }
        let released = self.parked.release(self.space.capacity_generation());
        for pending in released.into_iter().chain(std::mem::take(&mut self.pending)) {
            match self.schedule(&pending) {
                Ok(()) => has_changed = true,
                Err(Unscheduled::Retry(why)) => self.pending.push(PendingPod { reason: why, ..pending }),
                Err(Unscheduled::NoCapacity) => {
                    self.parked.park_until_capacity(pending, self.space.capacity_generation());
                }
                Err(Unscheduled::Unknown(why)) => self.parked.park_unknown(&pending, why),
            }
        }
        has_changed
    }

    /// Lets starting pods become Ready and recreates terminating StatefulSet pods. Returns whether anything changed.
    fn recover(&mut self) -> bool {
        let mut has_changed = self.create_missing_pods();
        has_changed |= self.budgets.refresh();
        let is_unsettled = |id: usize, row: &PodRow| row.deleting.is_some() || !self.is_ready(id);
        let unsettled: Vec<_> = self.space.pods().filter(|(id, pod)| is_unsettled(*id, pod.row)).collect();
        for (id, resident) in unsettled {
            let (row, node) = (resident.row, self.space.node(resident.node_index));
            let is_gone_soon = row.deleting.is_some() && !self.targets.contains(&resident.node_index);
            if is_gone_soon && node.is_some_and(|node| node.is_ready()) {
                if row.owner_kind() == "StatefulSet" && row.finalizers.is_empty() {
                    self.remove_pod(id, row);
                    has_changed = true;
                }
            } else if row.deleting.is_none() && self.budgets.covers(row) {
                has_changed |= self.apply_health(id, row, predict_health(row, node, self.input.now));
            }
        }
        let cluster = self.input.cluster;
        // Pods whose eviction was accepted but that are not deleted yet will soon be gone or counted again.
        for budget in self.budgets.rows().filter(|budget| !budget.disrupted.is_empty()).collect::<Vec<_>>() {
            let is_accepted = |pod: &&PodRow| {
                pod.deleting.is_none() && budget.disrupted.iter().any(|name| pod.key.name == *name)
            };
            let pods = cluster.pods().in_namespace(&budget.key.namespace);
            for row in pods.map(|pod| &**pod).filter(is_accepted) {
                self.budgets.record_ready(row);
                has_changed = true;
            }
        }
        for row in cluster.pods().unbound().iter().filter(|pod| pod.deleting.is_none()) {
            if self.budgets.covers(row) && predict_health(row, None, self.input.now) == Health::Ready {
                self.budgets.record_ready(row);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Counts pods that do not exist yet as healthy if recovery is assumed. Returns whether there were any.
    fn create_missing_pods(&mut self) -> bool {
        self.is_uncertain |= !self.missing.is_empty();
        if !self.assumptions.recovers {
            return false;
        }
        for (key, count) in &self.missing {
            self.budgets.add_healthy(key, *count);
        }
        !self.missing.is_empty()
    }

    /// Marks a pod as Ready or stuck according to `health`. Returns whether it became Ready.
    pub(super) fn apply_health(&mut self, id: usize, row: &PodRow, health: Health) -> bool {
        self.is_uncertain |= matches!(health, Health::Uncertain(_));
        match health {
            Health::Ready => {}
            Health::Uncertain(_) if self.assumptions.recovers => {}
            Health::Uncertain(why) | Health::Stuck(why) => {
                self.stuck.insert(id, why);
                return false;
            }
        }
        self.set_ready(id, true);
        self.budgets.record_ready(row);
        true
    }

    /// Places a replacement on a node and returns its ID.
    pub(super) fn add_replacement(&mut self, row: &'a PodRow, node_index: usize) -> usize {
        let id = self.space.add(row, node_index);
        self.replacements.insert(id);
        id
    }

    fn finish_pod(&mut self, target: DrainedPod<'a>, unscheduled: &BTreeSet<usize>) -> SimulatedPod<'a> {
        let outcome = match (&target.class, target.is_done, target.blocked_by) {
            (PodClass::Skip(_) | PodClass::Refuse(_), ..) => PodOutcome::Stays,
            (_, false, Some(block)) => {
                let awaited = self.awaited_pods(&block, target.row);
                PodOutcome::Blocked(block, awaited)
            }
            (_, _, block) => PodOutcome::Evicted(block),
        };
        let replacement = if unscheduled.contains(&target.id) || self.parked.contains(target.id) {
            let why = self.unschedulable_reason(target.id);
            let (tied_to, returns) =
                (self.space.pinned_node(target.row).cloned(), self.space.can_return_to_node(target.row));
            Replacement::Nowhere { why, tied_to, returns }
        } else {
            self.replacement_outcomes.get(&target.id).cloned().unwrap_or(Replacement::None)
        };
        let is_replacement = self.replacements.contains(&target.id);
        SimulatedPod { row: target.row, class: target.class, outcome, replacement, is_replacement }
    }

    /// Describes each pod that must become Ready before the blocking PDB allows another disruption.
    fn awaited_pods(&mut self, block: &BlockReason, blocked_pod: &PodRow) -> Vec<String> {
        let BlockReason::Exhausted(key, ..) = block else { return Vec::new() };
        let Some(budget) = self.input.cluster.budgets().get(key) else { return Vec::new() };
        let mut awaited = Vec::new();
        for (id, resident) in self.space.pods_in(&key.namespace) {
            if let Some(why) = self.stuck.get(&id)
                && resident.row.key != blocked_pod.key
                && budget.covers(resident.row)
            {
                awaited.push(format!("{} ({why})", resident.row.key));
            }
        }
        for pod in self.input.cluster.pods_covered_by(budget).filter(|pod| pod.node.is_none()) {
            if let Health::Stuck(why) | Health::Uncertain(why) = predict_health(pod, None, self.input.now) {
                awaited.push(format!("{} ({why})", pod.key));
            }
        }
        let pending = self.pending.iter().map(|pending| (pending.origin, pending.row));
        let unscheduled = pending.chain(self.parked.in_namespace(&key.namespace));
        let unscheduled =
            unscheduled.filter(|(_, row)| budget.covers(row)).map(|(origin, row)| (origin, &row.key));
        for (origin, key) in unscheduled.collect::<Vec<_>>() {
            awaited.push(format!("the replacement of {key} ({})", self.unschedulable_reason(origin)));
        }
        if let Some(count) = self.missing.get(key) {
            awaited.push(format!("{count} of the desired replicas (not created)"));
        }
        for row in self.lost.iter().filter(|row| budget.covers(row)) {
            awaited.push(format!("{} (will not be recreated)", row.key));
        }
        awaited
    }
}

/// Counts how many more pods each PDB expects than exist.
///
/// An integer `minAvailable` expects the existing pods, regardless of phase. Any other constraint expects the replica
/// count of their owners.
fn count_missing_pods<'a>(
    cluster: &'a ClusterState,
    budgets: &BudgetModel<'a>,
) -> BTreeMap<&'a BudgetKey, i32> {
    let mut missing = BTreeMap::new();
    for budget in budgets.rows() {
        let counts_all = matches!(budget.demand, BudgetConstraint::MinAvailable(Amount::Pods(_)));
        let is_alive =
            |pod: &PodRow| pod.is_active() || (!pod.is_finished() && pod.owner_kind() == "StatefulSet");
        let covered = cluster.pods().covered_by(&budget.key).iter().filter(|pod| counts_all || is_alive(pod));
        let alive = i32::try_from(covered.count()).unwrap_or(i32::MAX);
        if budget.expected > alive {
            missing.insert(&budget.key, budget.expected - alive);
        }
    }
    missing
}
