//! Simulates a drain in rounds until nothing changes.

use super::budgets::{BudgetModel, Hold};
use super::health::{Health, health};
use super::places::{Explained, NoPlace, Pending, WaitingPods};
use super::{ForecastInput, Replacement, has_daemonset};
use crate::budget::{Amount, Demand};
use crate::cluster::ClusterState;
use crate::config::DrainOptions;
use crate::drain::{PodClass, classify};
use crate::ids::{BudgetKey, NodeName, Text};
use crate::placement::Space;
use crate::pod::PodRow;
use crate::wave::Wave;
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
    Went(Option<Hold>),
    /// The eviction was refused. Also lists the pods that the PDB is waiting for.
    Held(Hold, Vec<String>),
    /// The drain skips or refuses the pod.
    Stays,
}

/// The simulation result for one pod on a drained node.
#[derive(Debug, Clone)]
pub(super) struct Ended<'a> {
    pub row: &'a PodRow,
    pub class: PodClass,
    pub outcome: PodOutcome,
    pub replacement: Replacement,
    /// Whether the pod is itself a replacement that was scheduled during the simulation.
    pub is_replacement: bool,
}

/// The simulation result for one node.
#[derive(Debug, Clone)]
pub(super) struct SimulatedDrain<'a> {
    pub pods: Vec<Ended<'a>>,
}

/// The state of a drain simulation. Pods and nodes are identified by their index in `space`.
pub(super) struct DrainSimulation<'a, 's> {
    pub(super) scene: &'s ForecastInput<'a>,
    options: &'s DrainOptions,
    pub(super) assumes: Assumption,
    pub(super) space: Space<'a>,
    budgets: BudgetModel<'a>,
    ready: Vec<bool>,
    /// The reason why each stuck pod will not become Ready, by pod ID.
    stuck: BTreeMap<usize, String>,
    pub(super) pending: Vec<Pending<'a>>,
    pub(super) parked: WaitingPods<'a>,
    pub(super) after: BTreeMap<usize, Replacement>,
    /// The nodes of the current wave.
    pub(super) targets: BTreeSet<usize>,
    /// Evicted pods that will not run again.
    pub(super) lost: Vec<&'a PodRow>,
    /// The IDs of the pods created by the simulation.
    pub(super) replacements: BTreeSet<usize>,
    /// The number of pods stopped so far, by Job UID.
    stopped: BTreeMap<&'a Text, u32>,
    /// The number of pods that each PDB expects but that do not exist.
    missing: BTreeMap<&'a BudgetKey, i32>,
    has_settled: bool,
    /// Whether any result depended on the recovery assumption.
    pub(super) is_unsure: bool,
    pub(super) explained: Explained<'a>,
}

/// Simulates draining nodes wave by wave.
///
/// The nodes of a wave are cordoned together, drained one at a time and uncordoned before the next wave, which starts
/// from the resulting placement. Also returns whether the result depended on the recovery assumption.
pub(super) fn play<'a>(
    scene: &ForecastInput<'a>,
    waves: &[Vec<NodeName>],
    options: &DrainOptions,
    assumes: Assumption,
) -> (Vec<SimulatedDrain<'a>>, bool) {
    let cluster = scene.cluster;
    let leaving = || waves.iter().flatten().flat_map(|node| cluster.pods().on(node)).map(|pod| &**pod);
    let space = Space::around(cluster, leaving());
    let budgets = BudgetModel::over(cluster, leaving(), assumes);
    let mut play = DrainSimulation {
        ready: Vec::new(),
        missing: missing(cluster, &budgets),
        budgets,
        scene,
        options,
        assumes,
        space,
        stuck: BTreeMap::new(),
        pending: Vec::new(),
        parked: WaitingPods::default(),
        after: BTreeMap::new(),
        targets: BTreeSet::new(),
        lost: Vec::new(),
        replacements: BTreeSet::new(),
        stopped: BTreeMap::new(),
        has_settled: false,
        is_unsure: false,
        explained: Explained::default(),
    };
    for (id, pod) in play.space.residents().collect::<Vec<_>>() {
        play.set_ready(id, pod.row.ready && pod.row.deleting.is_none());
    }
    let mut played = Vec::new();
    for (at, wave) in waves.iter().enumerate() {
        if at > 0 {
            play.give_back();
        }
        for place in wave.iter().filter_map(|node| play.space.find(node)).collect::<Vec<_>>() {
            play.space.close(place);
            play.targets.insert(place);
        }
        played.extend(wave.iter().map(|node| play.drain(node)).collect::<Vec<_>>());
    }
    let is_unsure = play.is_unsure || play.budgets.is_unsure;
    (played, is_unsure)
}

/// A pod on the node being drained.
struct DrainedPod<'a> {
    id: usize,
    row: &'a PodRow,
    class: PodClass,
    hold: Option<Hold>,
    has_gone: bool,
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
        let Some(place) = self.space.find(node) else { return SimulatedDrain { pods: Vec::new() } };
        let mut targets = self.targets_on(place);
        loop {
            let mut has_moved = false;
            for target in targets.iter_mut().filter(|target| !target.has_gone) {
                match self.ask(target) {
                    Ok(()) => {
                        target.has_gone = true;
                        has_moved = true;
                        self.leave(target.id, target.row);
                    }
                    Err(hold) => target.hold = Some(hold),
                }
            }
            if !self.settle() && !has_moved {
                break;
            }
        }
        let homeless: BTreeSet<usize> = self.pending.iter().map(|pending| pending.of).collect();
        SimulatedDrain { pods: targets.into_iter().map(|target| self.end(target, &homeless)).collect() }
    }

    /// Uncordons the nodes of the finished wave and retries unscheduled replacements.
    fn give_back(&mut self) {
        for place in std::mem::take(&mut self.targets) {
            self.space.open(place);
        }
        while self.settle() {}
    }

    fn targets_on(&self, place: usize) -> Vec<DrainedPod<'a>> {
        let mut targets: Vec<DrainedPod<'_>> = self
            .space
            .residents_on(place)
            .map(|(id, resident)| {
                let row = resident.row;
                let class = classify(row, self.options, has_daemonset(self.scene, row), self.scene.now);
                let has_gone = matches!(class, PodClass::Skip(_) | PodClass::Refuse(_));
                DrainedPod { id, row, class, hold: None, has_gone }
            })
            .collect();
        targets.sort_by_cached_key(|target| {
            (Wave::of(target.row, &self.scene.admission), target.row.key.clone())
        });
        targets
    }

    fn ask(&mut self, target: &DrainedPod<'a>) -> Result<(), Hold> {
        match target.class {
            PodClass::Evict if !self.options.disable_eviction => {
                let is_ready = self.is_ready(target.id);
                self.budgets.ask(target.row, is_ready)
            }
            PodClass::Evict => {
                if self.is_ready(target.id) {
                    self.budgets.lost(target.row);
                }
                Ok(())
            }
            _ => Ok(()),
        }
    }

    /// Removes a pod and queues its replacement if a controller would create one.
    fn leave(&mut self, id: usize, row: &'a PodRow) {
        let was_ready = self.is_ready(id);
        self.set_ready(id, false);
        self.stuck.remove(&id);
        self.space.remove(id);
        let kind = row.owner.as_ref().map(|owner| owner.kind.as_str());
        if row.is_finished() {
            self.after.insert(id, Replacement::None);
            return;
        }
        let has_another = row.deleting.is_some() && kind != Some("StatefulSet");
        let replacement = match kind {
            // Its controller already replaced it when it was deleted.
            _ if has_another => Replacement::None,
            None => Replacement::Lost,
            Some("DaemonSet") if row.is_daemon() => Replacement::Lost,
            Some("DaemonSet") => Replacement::Returns {
                why: "its controller puts a pod on every node, cordoned or not".to_owned(),
            },
            Some(_) => {
                let Some(why) = self.ends_job(row) else {
                    // A terminating pod is no longer Ready, even if it was before.
                    let was_ready = was_ready || (row.deleting.is_some() && row.waiting.is_none());
                    self.pending.push(Pending { of: id, row, was_ready, why: None });
                    return;
                };
                Replacement::FailsJob { why }
            }
        };
        if matches!(replacement, Replacement::Lost | Replacement::FailsJob { .. }) {
            self.lost.push(row);
        }
        self.after.insert(id, replacement);
    }

    /// Counts a stopped pod against its Job, and returns the reason if that makes the Job fail permanently.
    fn ends_job(&mut self, row: &'a PodRow) -> Option<String> {
        let owner = row.owner.as_ref().filter(|owner| owner.kind == "Job")?;
        let job = self.scene.cluster.jobs.get(&owner.uid)?;
        let stopped = self.stopped.entry(&job.uid).or_default();
        *stopped += 1;
        let why = job.fails(*stopped, !self.options.disable_eviction)?;
        Some(format!("Job {} fails for good: {why}", owner.name))
    }

    /// Simulates one round of controller and scheduler activity. Returns whether anything changed.
    fn settle(&mut self) -> bool {
        let mut has_changed = false;
        if !self.has_settled {
            self.has_settled = true;
            has_changed |= self.recover();
        }
        let released = self.parked.release(self.space.rooms_made());
        for pending in released.into_iter().chain(std::mem::take(&mut self.pending)) {
            match self.place(&pending) {
                Ok(()) => has_changed = true,
                Err(NoPlace::Waits(why)) => self.pending.push(Pending { why, ..pending }),
                Err(NoPlace::Full) => self.parked.add_full(pending, self.space.rooms_made()),
                Err(NoPlace::Untold(why)) => self.parked.add_untold(&pending, why),
            }
        }
        has_changed
    }

    /// Lets starting pods become Ready and recreates terminating StatefulSet pods. Returns whether anything changed.
    fn recover(&mut self) -> bool {
        let mut has_changed = self.await_missing();
        has_changed |= self.budgets.refresh();
        let is_open = |id: usize, row: &PodRow| row.deleting.is_some() || !self.is_ready(id);
        let open: Vec<_> = self.space.residents().filter(|(id, pod)| is_open(*id, pod.row)).collect();
        for (id, resident) in open {
            let (row, node) = (resident.row, self.space.node(resident.place));
            let is_gone_soon = row.deleting.is_some() && !self.targets.contains(&resident.place);
            if is_gone_soon && node.is_some_and(|node| node.is_ready()) {
                let is_set = row.owner.as_ref().is_some_and(|owner| owner.kind == "StatefulSet");
                if is_set && row.finalizers.is_empty() {
                    self.leave(id, row);
                    has_changed = true;
                }
            } else if row.deleting.is_none() && self.budgets.covers(row) {
                has_changed |= self.judge(id, row, health(row, node, self.scene.now));
            }
        }
        let cluster = self.scene.cluster;
        // Pods whose eviction was accepted but that are not deleted yet will soon be gone or counted again.
        for budget in self.budgets.rows().filter(|budget| !budget.disrupted.is_empty()).collect::<Vec<_>>() {
            let is_accepted = |pod: &&PodRow| {
                pod.deleting.is_none() && budget.disrupted.iter().any(|name| pod.key.name == *name)
            };
            for row in cluster.pods().within(&budget.key.namespace).map(|pod| &**pod).filter(is_accepted) {
                self.budgets.regained(row);
                has_changed = true;
            }
        }
        for row in cluster.pods().unbound().iter().filter(|pod| pod.deleting.is_none()) {
            if self.budgets.covers(row) && health(row, None, self.scene.now) == Health::Ready {
                self.budgets.regained(row);
                has_changed = true;
            }
        }
        has_changed
    }

    /// Counts pods that do not exist yet as healthy if recovery is assumed. Returns whether there were any.
    fn await_missing(&mut self) -> bool {
        self.is_unsure |= !self.missing.is_empty();
        if !self.assumes.recovers {
            return false;
        }
        for (key, count) in &self.missing {
            self.budgets.awaited(key, *count);
        }
        !self.missing.is_empty()
    }

    /// Marks a pod as Ready or stuck according to `health`. Returns whether it became Ready.
    pub(super) fn judge(&mut self, id: usize, row: &PodRow, health: Health) -> bool {
        self.is_unsure |= matches!(health, Health::Unsure(_));
        let why = match health {
            Health::Ready => None,
            Health::Unsure(_) if self.assumes.recovers => None,
            Health::Unsure(why) | Health::Stuck(why) => Some(why),
        };
        if let Some(why) = why {
            self.stuck.insert(id, why);
            return false;
        }
        self.set_ready(id, true);
        self.budgets.regained(row);
        true
    }

    /// Places a replacement on a node and returns its ID.
    pub(super) fn started(&mut self, row: &'a PodRow, home: usize) -> usize {
        let id = self.space.add(row, home);
        self.replacements.insert(id);
        id
    }

    fn end(&mut self, target: DrainedPod<'a>, homeless: &BTreeSet<usize>) -> Ended<'a> {
        let outcome = match (&target.class, target.has_gone, target.hold) {
            (PodClass::Skip(_) | PodClass::Refuse(_), ..) => PodOutcome::Stays,
            (_, false, Some(hold)) => {
                let needs = self.needs(&hold, target.row);
                PodOutcome::Held(hold, needs)
            }
            (_, _, hold) => PodOutcome::Went(hold),
        };
        let replacement = if homeless.contains(&target.id) || self.parked.has(target.id) {
            let why = self.why_homeless(target.id);
            let (tied_to, returns) = (self.space.tied_to(target.row).cloned(), self.space.keeps(target.row));
            Replacement::Nowhere { why, tied_to, returns }
        } else {
            self.after.get(&target.id).cloned().unwrap_or(Replacement::None)
        };
        let is_replacement = self.replacements.contains(&target.id);
        Ended { row: target.row, class: target.class, outcome, replacement, is_replacement }
    }

    /// Describes each pod that must become Ready before the blocking PDB allows another disruption.
    fn needs(&mut self, hold: &Hold, held: &PodRow) -> Vec<String> {
        let Hold::Full(key, ..) = hold else { return Vec::new() };
        let Some(budget) = self.scene.cluster.budgets().get(key) else { return Vec::new() };
        let mut needs = Vec::new();
        for (id, resident) in self.space.residents_in(&key.namespace) {
            if let Some(why) = self.stuck.get(&id)
                && resident.row.key != held.key
                && budget.covers(resident.row)
            {
                needs.push(format!("{} ({why})", resident.row.key));
            }
        }
        for pod in self.scene.cluster.covered(budget).filter(|pod| pod.node.is_none()) {
            if let Health::Stuck(why) | Health::Unsure(why) = health(pod, None, self.scene.now) {
                needs.push(format!("{} ({why})", pod.key));
            }
        }
        let pending = self.pending.iter().map(|pending| (pending.of, pending.row));
        let homeless = pending.chain(self.parked.within(&key.namespace));
        let homeless = homeless.filter(|(_, row)| budget.covers(row)).map(|(of, row)| (of, &row.key));
        for (of, key) in homeless.collect::<Vec<_>>() {
            needs.push(format!("the replacement of {key} ({})", self.why_homeless(of)));
        }
        if let Some(count) = self.missing.get(key) {
            needs.push(format!("{count} that its size asks for (not created)"));
        }
        for row in self.lost.iter().filter(|row| budget.covers(row)) {
            needs.push(format!("{} (it will not come back)", row.key));
        }
        needs
    }
}

/// Counts how many more pods each PDB expects than exist.
///
/// An integer `minAvailable` expects the existing pods, regardless of phase. Any other constraint expects the replica
/// count of their owners.
fn missing<'a>(cluster: &'a ClusterState, budgets: &BudgetModel<'a>) -> BTreeMap<&'a BudgetKey, i32> {
    let mut missing = BTreeMap::new();
    for budget in budgets.rows() {
        let counts_all = matches!(budget.demand, Demand::MinAvailable(Amount::Pods(_)));
        let is_set = |pod: &PodRow| pod.owner.as_ref().is_some_and(|owner| owner.kind == "StatefulSet");
        let lives = |pod: &PodRow| !pod.is_finished() && (pod.deleting.is_none() || is_set(pod));
        let covered = cluster.pods().covered(&budget.key).iter().filter(|pod| counts_all || lives(pod));
        let living = i32::try_from(covered.count()).unwrap_or(i32::MAX);
        if budget.expected > living {
            missing.insert(&budget.key, budget.expected - living);
        }
    }
    missing
}
