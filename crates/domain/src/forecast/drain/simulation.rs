//! Simulates a drain in rounds until nothing changes.

use super::blocked::bound_replacement;
use super::budgets::{BlockReason, BudgetModel};
use super::facts::ClusterFacts;
use super::health::Health;
use super::local_data::has_own_directory;
use super::preemption::Surveys;
use super::quota::QuotaModel;
use super::scheduling::{ParkedPods, PendingPod, UnschedulableCache, Unscheduled};
use super::starting::StartingPod;
use super::successors::Successors;
use super::{ForecastInput, Forecaster, Replacement, Victim};
use crate::base::ids::{NodeName, Text};
use crate::base::selector::Selector;
use crate::cluster::autoscaler::Growth;
use crate::cluster::inspection::Scaling;
use crate::cluster::pod::PodRow;
use crate::cluster::webhook_cycle::CycleMember;
use crate::cluster::workload::job::JobDisruption;
use crate::forecast::last_pod::LastPodForecast;
use crate::forecast::options::DrainOptions;
use crate::forecast::placement::{PlacedPod, Preference, SchedulingModel};
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::{Surge, SurgeDetail};
use crate::forecast::wave::Wave;
use foldhash::HashMap;
use std::collections::{BTreeMap, BTreeSet};

/// The assumed outcomes of things that cannot be predicted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Assumption {
    /// Whether uncertain conditions resolve favorably.
    pub recovers: bool,
    pub preference: Preference,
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
    pub victims: BTreeSet<Victim>,
    pub surge: Option<Surge>,
    pub last_pod: Option<LastPodForecast>,
    pub has_staying_replica: bool,
}

/// The simulation result for one node.
pub(super) type SimulatedDrain<'a> = Vec<SimulatedPod<'a>>;

/// The state of a drain simulation. Pods and nodes are identified by their index in `space`.
pub(super) struct DrainSimulation<'a, 's> {
    pub(super) input: &'a ForecastInput<'a>,
    pub(super) facts: &'s ClusterFacts<'a>,
    pub(super) assumed_scaling: &'s BTreeMap<&'a Text, Scaling>,
    pub(super) options: &'s DrainOptions,
    pub(super) assumptions: Assumption,
    pub(super) space: &'s mut SchedulingModel<'a>,
    pub(super) budgets: BudgetModel<'a, 's>,
    pub(super) quotas: QuotaModel<'a>,
    /// The readiness of the pods that the simulation has created or changed.
    pub(super) ready: HashMap<usize, bool>,
    /// The reason why each stuck pod will not become Ready, by pod ID.
    pub(super) stuck: BTreeMap<usize, String>,
    /// The IDs of the replacements that have returned to a node that is down.
    pub(super) stranded: Vec<usize>,
    pub(super) pending: Vec<PendingPod<'a>>,
    /// The IDs of the pods whose replacements are scheduled before the others.
    pub(super) first_in_line: BTreeSet<usize>,
    /// The IDs of the pods whose replacements a PDB needs before it lets another pod of their node go.
    awaited: BTreeSet<usize>,
    pub(super) starting: Vec<StartingPod<'a>>,
    pub(super) successors: Successors<'a>,
    /// The Ready replacements that got a new node of their own.
    pub(super) on_new_nodes: Vec<&'a PodRow>,
    /// The pods that could be preempted, by the ID of the pod whose eviction leads to that.
    pub(super) victims: BTreeMap<usize, BTreeSet<Victim>>,
    pub(super) surveys: Surveys<'a>,
    pub(super) parked: ParkedPods<'a>,
    pub(super) replacement_outcomes: BTreeMap<usize, Replacement>,
    /// The nodes of the current wave.
    pub(super) targets: BTreeSet<usize>,
    /// Evicted pods that will not run again.
    pub(super) lost: Vec<&'a PodRow>,
    /// The IDs of the pods created by the simulation, each with that of the pod that it replaces.
    pub(super) replacements: BTreeMap<usize, usize>,
    /// The number of pods stopped so far, by Job UID and by the UID of the original pod.
    stopped: BTreeMap<&'a Text, u32>,
    has_settled: bool,
    /// Whether a remedy has added pods before it removes any.
    pub(super) has_extra_pods: bool,
    /// Whether any result depended on the recovery assumption.
    pub(super) is_uncertain: bool,
    pub(super) unschedulable: UnschedulableCache<'a>,
    /// Set if a pod that lacks room gets a new node.
    pub(super) growth: Option<&'s Growth>,
}

/// A pod on the node being drained.
pub(super) struct DrainedPod<'a> {
    pub id: usize,
    pub row: &'a PodRow,
    pub class: PodClass,
    blocked_by: Option<BlockReason>,
    pub is_done: bool,
    pub surge: Option<Surge>,
    /// Whether it writes to a `hostPath`, and another replica had its own outside the wave when the drain began.
    has_staying_replica: bool,
}

impl<'a, 's> DrainSimulation<'a, 's> {
    /// Starts from the observed state. `leaving` are the pods that may be removed.
    pub(super) fn new(
        forecaster: &'s mut Forecaster<'a>,
        leaving: &[&'a PodRow],
        options: &'s DrainOptions,
        assumptions: Assumption,
    ) -> Self {
        let Forecaster { input, space, facts, assumed_scaling } = forecaster;
        let input = *input;
        space.start(leaving.iter().map(|pod| input.inspection.successor(pod)));
        // A webhook's backends matter to the others of its cycle, wherever they run.
        for member in input.inspection.webhook_cycles.iter().flat_map(|cycle| &cycle.members) {
            space.track_namespace(&member.namespace);
        }

        let mut budgets = BudgetModel::new(facts, leaving, assumptions);
        budgets.count_missing_pods();
        Self {
            ready: HashMap::default(),
            budgets,
            facts,
            assumed_scaling,
            quotas: QuotaModel::new(&input.inspection),
            input,
            options,
            assumptions,
            space,
            stuck: BTreeMap::new(),
            stranded: Vec::new(),
            pending: Vec::new(),
            first_in_line: BTreeSet::new(),
            awaited: BTreeSet::new(),
            starting: Vec::new(),
            successors: Successors::default(),
            on_new_nodes: Vec::new(),
            victims: BTreeMap::new(),
            surveys: Surveys::default(),
            parked: ParkedPods::default(),
            replacement_outcomes: BTreeMap::new(),
            targets: BTreeSet::new(),
            lost: Vec::new(),
            replacements: BTreeMap::new(),
            stopped: BTreeMap::new(),
            has_settled: false,
            has_extra_pods: false,
            is_uncertain: false,
            unschedulable: UnschedulableCache::default(),
            growth: facts.growth(),
        }
    }

    /// Simulates draining nodes wave by wave.
    ///
    /// The nodes of a wave are cordoned together, drained one at a time and uncordoned before the next wave,
    /// which starts from the resulting placement. Also returns whether the result depended on the recovery
    /// assumption.
    pub(super) fn run(mut self, waves: &[Vec<NodeName>]) -> (Vec<SimulatedDrain<'a>>, bool) {
        let mut drains = Vec::new();
        for (index, wave) in waves.iter().enumerate() {
            if index > 0 {
                self.uncordon_wave();
            }
            for node in wave {
                self.cordon(node);
            }
            if let (0, Some(evicted)) = (index, &self.input.just_evicted) {
                self.reserve_capacity(evicted);
            }
            drains.extend(wave.iter().map(|node| self.drain(node)));
        }
        (drains, self.is_uncertain || self.budgets.is_uncertain)
    }

    pub(super) fn cordon(&mut self, node: &NodeName) {
        if let Some(index) = self.space.node_index(node) {
            self.space.cordon(index);
            self.targets.insert(index);
        }
    }

    /// Returns `true` if the pod is Ready in the simulation.
    pub(super) fn is_ready(&self, id: usize) -> bool {
        let Some(pod) = self.space.pod(id) else { return false };
        self.ready.get(&id).copied().unwrap_or(pod.row.has_ready_condition && pod.row.deleting.is_none())
    }

    /// Returns whether the pod is Ready in the simulation, and not only between two crashes.
    pub(super) fn is_spare(&self, id: usize) -> bool {
        let Some(pod) = self.space.pod(id) else { return false };
        self.ready.get(&id).copied().unwrap_or_else(|| pod.row.is_spare(self.input.now))
    }

    fn drain(&mut self, node: &NodeName) -> SimulatedDrain<'a> {
        let Some(node_index) = self.space.node_index(node) else { return Vec::new() };
        let mut targets = self.targets_on(node_index);
        let exposed = self.find_exposed_apps(&targets);
        self.put_first_in_line(&exposed, &targets);
        self.awaited = self.find_awaited(&targets);
        loop {
            // The extra pods of a surge race the other pods' replacements, and win in the favorable case.
            let mut has_changed = self.assumptions.recovers && self.start_surges(&mut targets);
            has_changed |= self.evict_targets(&mut targets);
            has_changed |= self.settle();
            has_changed |= !self.assumptions.recovers && self.start_surges(&mut targets);
            if !has_changed {
                break;
            }
        }

        let mut pods: SimulatedDrain<'a> =
            targets.into_iter().map(|target| self.finish_pod(target)).collect();
        if self.input.is_paced {
            self.rule_on_last_pods(exposed, &mut pods);
        }
        pods
    }

    fn find_awaited(&self, targets: &[DrainedPod<'a>]) -> BTreeSet<usize> {
        let mut by_budget: BTreeMap<_, Vec<usize>> = BTreeMap::new();
        for target in targets.iter().filter(|target| !target.is_done && self.budgets.covers(target.row)) {
            for budget in self.input.cluster.budgets_covering(target.row) {
                by_budget.entry(&budget.key).or_default().push(target.id);
            }
        }
        by_budget.into_values().filter(|ids| ids.len() > 1).flatten().collect()
    }

    /// Evicts the pods that can leave now. Returns whether there were any.
    fn evict_targets(&mut self, targets: &mut [DrainedPod<'a>]) -> bool {
        let mut has_moved = false;
        for index in 0..targets.len() {
            let target = &mut targets[index];
            if target.is_done {
                continue;
            }
            if self.awaits_surge(target) {
                // The next round decides, also if the need has arisen only in this one.
                has_moved = true;
                continue;
            }
            if target.surge.as_ref().is_some_and(|surge| surge.has(SurgeDetail::Restart)) {
                target.is_done = true;
                has_moved = true;
                self.remove_restarted_pod(target.id, target.row);
                continue;
            }
            if let Err(block) = self.try_evict(target) {
                target.blocked_by = Some(block);
                continue;
            }

            target.is_done = true;
            has_moved = true;
            let (id, row) = (target.id, target.row);
            if matches!(target.surge, Some(Surge::Planned { .. })) {
                let is_last = targets.iter().all(|other| other.is_done || other.row.owner != row.owner);
                if is_last
                    && self.play_third_pod(id, row)
                    && let Some(surge) = &mut targets[index].surge
                {
                    surge.add(SurgeDetail::ThirdPod);
                }
                self.remove_surged_pod(id, row, is_last);
            } else {
                self.remove_pod(id, row);
            }
        }
        has_moved
    }

    /// Uncordons the nodes of the finished wave and retries unscheduled replacements.
    fn uncordon_wave(&mut self) {
        for node_index in std::mem::take(&mut self.targets) {
            self.space.restore_cordon(node_index);
        }
        self.settle_fully();
    }

    fn targets_on(&self, node_index: usize) -> Vec<DrainedPod<'a>> {
        let to_target = |(id, PlacedPod { row, .. })| {
            let class = super::blocked::class_with_flags(self.input, self.options, row);
            let is_done = matches!(class, PodClass::Skip(_) | PodClass::Refuse(_));
            let has_staying_replica = self.has_staying_replica(row);
            DrainedPod { id, row, class, blocked_by: None, is_done, surge: None, has_staying_replica }
        };
        let mut targets: Vec<DrainedPod<'a>> = self.space.pods_on(node_index).map(to_target).collect();
        targets.sort_by_cached_key(|pod| {
            // Only pitstop keeps the pods that cannot move for last, which matters if they share a PDB with others.
            let is_pinned = self.input.is_paced
                && !pod.is_done
                && pod.row.may_hold_data()
                && (pod.row.is_node_agent() || self.space.pinned_node(pod.row).is_some());
            (is_pinned, Wave::of(pod.row, &self.input.admission), pod.row.key.clone())
        });
        targets
    }

    fn has_staying_replica(&self, row: &'a PodRow) -> bool {
        let stays = |other: PlacedPod<'_>| {
            !self.targets.contains(&other.node_index) && has_own_directory(other.row, row)
        };
        !row.host_volumes([]).is_empty() && self.space.pods_of_workload(row).any(|(_, other)| stays(other))
    }

    fn try_evict(&mut self, target: &DrainedPod<'a>) -> Result<(), BlockReason> {
        if let Some(webhook) = self.awaited_webhook(target) {
            return Err(BlockReason::Webhook(webhook));
        }

        let is_ready = self.is_ready(target.id);
        match target.class {
            PodClass::Evict if !self.options.disable_eviction => {
                return self.budgets.try_evict(
                    target.row,
                    is_ready,
                    self.input.inspection.evictions.admit(&target.row.key),
                );
            }
            PodClass::Evict if is_ready => self.budgets.record_lost(target.row),
            _ => {}
        }
        Ok(())
    }

    /// Returns the name of the webhook that must get a backend before `target` leaves.
    fn awaited_webhook(&self, target: &DrainedPod<'a>) -> Option<String> {
        if target.class != PodClass::Evict || !self.is_ready(target.id) {
            return None;
        }

        let other_backends = |member: &CycleMember| {
            let backends = Selector { labels: member.backends.clone(), ..Selector::default() };
            let placed = self.space.pods_selected(&member.namespace, &backends);
            let ready =
                placed.filter(|(id, _)| *id != target.id && self.is_ready(*id)).map(|(_, pod)| pod.row);
            ready.chain(self.on_new_nodes.iter().copied()).filter(|row| member.is_served_by(row)).count()
        };
        let mut cycles = self.input.inspection.webhook_cycles.iter();
        Some(cycles.find_map(|cycle| cycle.awaited_by(target.row, other_backends))?.name.clone())
    }

    /// Removes a pod that is not replaced.
    pub(super) fn delete(&mut self, id: usize, row: &'a PodRow) {
        self.stuck.remove(&id);
        self.space.remove(id);
        self.quotas.release(row);
    }

    /// Removes a pod and queues its replacement if a controller would create one.
    pub(super) fn remove_pod(&mut self, id: usize, row: &'a PodRow) {
        self.replace_pod(id, row, self.has_extra_pods);
    }

    /// Like [`Self::remove_pod`]. With `has_stand_in`, another pod takes over the webhooks that it serves.
    pub(super) fn replace_pod(&mut self, id: usize, row: &'a PodRow, has_stand_in: bool) {
        let was_ready = self.is_spare(id);
        self.delete(id, row);

        let kind = row.owner.as_ref().map(|owner| owner.kind.as_str());
        let is_replaced = row.deleting.is_some() && kind != Some("StatefulSet");
        let replacement = match kind {
            _ if row.is_finished() => Replacement::None,
            // Its controller already replaced it when it was deleted.
            _ if is_replaced => Replacement::None,
            // Nothing needs it to run, and it gives up its place to any other pod.
            _ if row.is_placeholder() && !self.budgets.covers(row) => Replacement::None,
            _ if self.options.expects_completion(row, self.input.now) => Replacement::None,
            _ if let Some(bound) = bound_replacement(row) => bound,
            None => Replacement::Lost,
            Some(_) if row.runs_once() => Replacement::Lost,
            Some("DaemonSet") if row.is_daemon() => Replacement::Lost,
            Some("DaemonSet") => Replacement::Returns {
                why: "its controller runs a pod on every node, even if cordoned".to_owned(),
                names_node: false,
            },
            Some(_) => {
                let job_failure = self.record_job_disruption(row).map(|why| Replacement::FailsJob { why });
                let inspection = &self.input.inspection;
                let lockout = if has_stand_in { None } else { inspection.lockout(&row.key) };
                let start_failure = inspection.start_failure(&row.key).or(lockout).cloned();
                let Some(failure) = job_failure.or(start_failure.map(|why| Replacement::CannotStart { why }))
                else {
                    // A terminating pod is no longer Ready, even if it was before.
                    let was_ready = was_ready || (row.deleting.is_some() && row.waiting.is_none());
                    self.pending.push(PendingPod::new(id, self.input.inspection.successor(row), was_ready));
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

    /// Lets the controllers and the scheduler work until nothing changes.
    pub(super) fn settle_fully(&mut self) {
        while self.settle() {}
    }

    /// Simulates one round of controller and scheduler activity. Returns whether anything changed.
    pub(super) fn settle(&mut self) -> bool {
        let mut has_changed = false;
        if !self.has_settled {
            self.has_settled = true;
            has_changed |= self.recover();
        }

        let mut queue = self.parked.release(self.space.capacity_generation());
        queue.append(&mut self.pending);
        // A StatefulSet waits until the old pod is gone, so other replacements get ahead of its pods.
        queue.sort_by_key(|pending| {
            let is_behind = !self.first_in_line.contains(&pending.origin);
            // Equals race for the last capacity. In the favorable case, those win that the drain waits for.
            let loses = self.awaited.contains(&pending.origin) != self.assumptions.recovers;
            (
                is_behind,
                pending.row.owner_kind() == "StatefulSet",
                std::cmp::Reverse(pending.row.priority),
                loses,
            )
        });

        for mut pending in queue {
            match self.schedule(&mut pending) {
                Ok(()) => has_changed = true,
                Err(Unscheduled::Retry(why)) => self.pending.push(PendingPod { reason: why, ..pending }),
                Err(Unscheduled::NoCapacity) => {
                    self.is_uncertain |= has_changed && self.awaited.contains(&pending.origin);
                    self.parked.park_until_capacity(pending, self.space.capacity_generation());
                }
                Err(Unscheduled::Unknown(why)) => self.parked.park_unknown(&pending, why),
            }
        }
        self.start_pods() || has_changed
    }

    /// Marks a pod as Ready or stuck according to `health`. Returns whether it became Ready.
    pub(super) fn apply_health(&mut self, id: usize, row: &'a PodRow, health: Health) -> bool {
        self.is_uncertain |= matches!(health, Health::Uncertain(_));
        match health {
            Health::Ready => {}
            Health::Uncertain(_) if self.assumptions.recovers => {}
            Health::Uncertain(why) | Health::Stuck(why) => {
                self.stuck.insert(id, why);
                return false;
            }
        }
        self.ready.insert(id, true);
        self.budgets.record_ready(row);
        true
    }

    fn finish_pod(&mut self, target: DrainedPod<'a>) -> SimulatedPod<'a> {
        let outcome = match (&target.class, target.is_done, target.blocked_by.clone()) {
            (PodClass::Skip(_) | PodClass::Refuse(_), ..) => PodOutcome::Stays,
            (_, false, Some(block)) => {
                let awaited = self.awaited_pods(&block, target.row);
                PodOutcome::Blocked(block, awaited)
            }
            (_, _, block) => PodOutcome::Evicted(block),
        };
        let replacement = match outcome {
            PodOutcome::Blocked(..) => self.replacement_once_allowed(target.row),
            PodOutcome::Evicted(_) | PodOutcome::Stays => self.replacement_of(target.id, target.row),
        };
        let is_replacement = self.replacements.contains_key(&target.id);
        let victims = self.victims.remove(&target.id).unwrap_or_default();
        let DrainedPod { row, class, surge, has_staying_replica, .. } = target;
        SimulatedPod {
            row,
            class,
            outcome,
            replacement,
            is_replacement,
            victims,
            surge,
            last_pod: None,
            has_staying_replica,
        }
    }

    /// Returns what has become of the replacement of a removed pod.
    pub(super) fn replacement_of(&mut self, id: usize, row: &'a PodRow) -> Replacement {
        let pending = self.pending.iter().find(|pending| pending.origin == id);
        if pending.is_none() && !self.parked.contains(id) {
            return self.replacement_outcomes.get(&id).cloned().unwrap_or(Replacement::None);
        }

        let is_denied = pending.is_some_and(|pending| !pending.is_admitted);
        let why = self.unschedulable_reason(id);
        let row = self.input.inspection.successor(row);
        if is_denied {
            return Replacement::CannotStart { why };
        }

        Replacement::Nowhere {
            why,
            tied_to: self.space.pinned_node(row).cloned(),
            returns: self.space.can_return_to_node(row) || self.unexplained_node(row).is_some(),
        }
    }
}
