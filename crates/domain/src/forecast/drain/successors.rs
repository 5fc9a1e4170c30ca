//! Simulates `--surge`: the extra pods of all workloads on a node compete for capacity and quotas together.
//!
//! The simulation tracks each new pod by its *origin*: the ID of the pod that it replaces. An extra pod
//! replaces none, so [`Successors`] gives it an origin that no pod has. A surge then has three stages:
//!
//! 1. [`DrainSimulation::start_surges`] adds the extra pods and lets the scheduler place them.
//! 2. If one does not become Ready on another node, all are removed, and the surge has failed.
//! 3. Otherwise [`DrainSimulation::remove_surged_pod`] removes the old pods, and then restores the count.

use super::Replacement;
use super::health::{Health, predict_health};
use super::scheduling::PendingPod;
use super::simulation::{DrainSimulation, DrainedPod};
use crate::base::ids::Text;
use crate::cluster::inspection::Scaling;
use crate::cluster::pod::PodRow;
use crate::forecast::pod_class::PodClass;
use crate::forecast::surge::{Decision, Need, Neighbor, Surge, SurgeDetail};
use std::collections::{BTreeMap, BTreeSet};

/// The extra pods of the workloads that are scaled up.
#[derive(Default)]
pub(super) struct Successors<'a> {
    /// The origins of the extra pods, by the UID of their owner.
    by_owner: BTreeMap<&'a Text, Vec<usize>>,
    added: usize,
}

impl<'a> Successors<'a> {
    /// Records an extra pod of `owner`, and returns its origin.
    fn add(&mut self, owner: &'a Text) -> usize {
        // The IDs of pods count up from 0.
        let origin = usize::MAX - self.added;
        self.added += 1;
        self.by_owner.entry(owner).or_default().push(origin);
        origin
    }

    fn origins(&self, owner: &Text) -> &[usize] {
        self.by_owner.get(owner).map_or(&[], Vec::as_slice)
    }

    /// Ends the surge of the workload of `row`, and returns the origins of its extra pods.
    fn take(&mut self, row: &PodRow) -> Vec<usize> {
        owner_of(row).and_then(|owner| self.by_owner.remove(owner)).unwrap_or_default()
    }
}

fn owner_of(row: &PodRow) -> Option<&Text> {
    row.owner.as_ref().map(|owner| &owner.uid)
}

impl<'a: 's, 's> DrainSimulation<'a, 's> {
    fn scaling_of(&self, owner: &Text) -> Option<&'s Scaling> {
        self.input.inspection.scaling.get(owner).or_else(|| self.assumed_scaling.get(owner))
    }

    /// Returns what the drain does before it evicts `target`, or `None` if there is nothing to decide.
    fn decide_surge(&self, target: &DrainedPod<'a>) -> Option<Decision> {
        // An exclusion can end, as when the workload's other replicas become Ready.
        let is_undecided = matches!(target.surge, None | Some(Surge::Excluded { is_foreseen: false, .. }));
        let is_serving_until_evicted =
            !target.is_done && target.class == PodClass::Evict && self.is_spare(target.id);
        if !(self.options.surge && is_undecided && is_serving_until_evicted) {
            return None;
        }

        let row = target.row;
        let budgets = self.facts.budgets_covering(row);
        let covered = budgets.iter().flat_map(|it| self.space.pods_selected(&it.key.namespace, &it.selector));
        let others = covered.filter(|(_, other)| !other.row.shares_workload(row));
        let placed = self.space.pods_of_workload(row).chain(others).filter(|(_, pod)| pod.row.is_active());
        let neighbors: Vec<Neighbor<'_>> = placed
            .map(|(id, pod)| Neighbor {
                row: pod.row,
                is_ready: self.is_spare(id),
                is_leaving: self.targets.contains(&pod.node_index),
            })
            .collect();

        let inspection = &self.input.inspection;
        let need =
            Need::of(row, inspection.names_node(&row.key), &neighbors, self.input.cluster, self.options)?;
        match (self.scaling_of(owner_of(row)?), &need.extra) {
            (Some(scaling), _) => Some(need.decide(scaling)),
            (None, Err(why)) => Some(Decision::Exclude(why.clone())),
            // The workload was not read, so the forecast promises no successor.
            (None, Ok(_)) => None,
        }
    }

    /// Returns whether `target` must not be evicted before [`Self::start_surges`] has run.
    pub(super) fn awaits_surge(&self, target: &DrainedPod<'a>) -> bool {
        target.surge.is_none() && self.decide_surge(target).is_some()
    }

    /// Starts the surges that are due, and records how they end. Returns whether a pod's forecast changed.
    pub(super) fn start_surges(&mut self, targets: &mut [DrainedPod<'a>]) -> bool {
        if targets.iter().all(|target| self.decide_surge(target).is_none()) {
            return false;
        }

        // A replacement that becomes Ready can make a surge unnecessary.
        self.settle_fully();

        // The first pod of each workload decides for all of them.
        let mut intents: BTreeMap<&Text, (&'a PodRow, Decision)> = BTreeMap::new();
        for target in &*targets {
            let Some((owner, intent)) = owner_of(target.row).zip(self.decide_surge(target)) else {
                continue;
            };
            if intents.contains_key(owner) {
                continue;
            }
            if let Decision::Add(pods) | Decision::Restart(pods) = intent {
                self.add_successors(owner, target, pods);
            }
            intents.insert(owner, (target.row, intent));
        }
        self.settle_fully();

        let mut has_changed = false;
        let admitted = intents.iter().filter(|(owner, _)| self.is_admitted(owner));
        let surging: BTreeSet<&Text> = admitted.map(|(_, (row, _))| &row.key.namespace).collect();
        for (owner, (row, intent)) in intents {
            // Another surge returns its share of the quota when it ends, so the next round decides.
            if self.lacks_quota(owner) && surging.contains(&row.key.namespace) {
                self.undo_surge(row);
                continue;
            }

            let surge = self.judge(owner, row, intent);
            for target in targets.iter_mut().filter(|it| !it.is_done && owner_of(it.row) == Some(owner)) {
                has_changed |= target.surge.as_ref() != Some(&surge);
                target.surge = Some(surge.clone());
            }
        }
        has_changed
    }

    fn judge(&mut self, owner: &Text, row: &'a PodRow, intent: Decision) -> Surge {
        let scaling = self.scaling_of(owner);
        let mut surge = match intent {
            Decision::Exclude(why) => return Surge::Excluded { why, is_foreseen: false },
            Decision::Fail(why) => Surge::Fails { why },
            Decision::Await => self.judge_starting_replicas(row),
            Decision::Add(extra) => {
                let mut surge = self.judge_successors(owner, row, extra);
                if scaling.is_some_and(|scaling| scaling.is_helm_count) {
                    surge.add(SurgeDetail::HelmCount);
                }
                if matches!(surge, Surge::Planned { .. }) {
                    self.budgets.record_surge(row, extra);
                }
                surge
            }
            Decision::Restart(pods) => {
                let mut surge = self.judge_successors(owner, row, pods);
                surge.add(SurgeDetail::Restart);
                surge
            }
        };

        if scaling.is_some_and(|scaling| scaling.lacks_probe) {
            surge.add(SurgeDetail::NoProbe);
        }

        let Surge::Fails { why } = surge else { return surge };
        let pinned_to = self.space.pinned_node(self.input.inspection.successor(row));
        if pinned_to.is_some() && pinned_to == row.node.as_ref() {
            Surge::Excluded { why: "it is pinned to its node".to_owned(), is_foreseen: true }
        } else {
            Surge::Fails { why }
        }
    }

    fn add_successors(&mut self, owner: &'a Text, target: &DrainedPod<'a>, extra: i32) {
        // The drain evicts other pods meanwhile, so their replacements may come first.
        self.is_uncertain = true;

        // A restart on an earlier node has left its pods here. They are replicas now.
        self.successors.take(target.row);

        let inspection = &self.input.inspection;
        for _ in 0..extra {
            let origin = self.successors.add(owner);
            if let Some(why) = inspection.start_failure(&target.row.key) {
                self.replacement_outcomes.insert(origin, Replacement::CannotStart { why: why.clone() });
            } else {
                let pod = PendingPod::extra(origin, inspection.successor(target.row));
                self.pending.push(PendingPod { cause: target.id, ..pod });
            }
        }
    }

    /// Undoes the surge of `owner` unless all its extra pods are Ready on other nodes.
    fn judge_successors(&mut self, owner: &Text, row: &'a PodRow, extra: i32) -> Surge {
        let origins = self.successors.origins(owner).to_vec();
        let failure = origins.iter().find_map(|origin| self.why_not_serving(*origin, row));
        let Some(why) = failure else { return Surge::planned(extra) };

        self.undo_surge(row);
        Surge::Fails { why }
    }

    fn undo_surge(&mut self, row: &'a PodRow) {
        for origin in self.successors.take(row) {
            // A pod counts toward its PDBs as soon as it is Ready, so that must be undone too.
            if self.is_successor_ready(origin) {
                self.budgets.record_lost(row);
            }
            self.remove_successor(origin, row);
        }
    }

    /// Returns whether a quota rejects an extra pod of `owner`.
    fn lacks_quota(&self, owner: &Text) -> bool {
        let origins = self.successors.origins(owner);
        self.pending.iter().any(|pending| !pending.is_admitted && origins.contains(&pending.origin))
    }

    /// Returns whether `owner` has extra pods, and its quotas count all of them.
    fn is_admitted(&self, owner: &Text) -> bool {
        !self.successors.origins(owner).is_empty() && !self.lacks_quota(owner)
    }

    fn why_not_serving(&mut self, origin: usize, row: &'a PodRow) -> Option<String> {
        let replacement = self.replacement_of(origin, row);
        let will_be_ready = self.is_successor_ready(origin) || self.gets_fargate_node(row);
        if replacement.moves() && will_be_ready {
            return None;
        }
        Some(replacement.why().unwrap_or("it may not become Ready").to_owned())
    }

    /// Predicts whether a replica that the workload of `row` lacks becomes Ready. One on a drained node stands
    /// for its replacement, which is likely to behave the same.
    fn judge_starting_replicas(&mut self, row: &'a PodRow) -> Surge {
        let cluster = self.input.cluster;
        // During a rollout, it has another owner.
        let is_replica =
            |other: &PodRow| other.workload() == row.workload() && other.owner_kind() == row.owner_kind();
        let others = cluster.pods().of_workload(row);
        let unready =
            others.filter(|other| is_replica(other) && other.is_active() && !other.has_ready_condition);

        let mut why = "its other replicas do not become Ready".to_owned();
        for other in unready {
            let node = other.node.as_ref().and_then(|node| cluster.nodes.get(node));
            let health = if self.awaits_node(other) {
                Health::Ready
            } else {
                predict_health(other, node, self.input.now)
            };
            self.is_uncertain |= matches!(health, Health::Uncertain(_));
            match health {
                Health::Ready => return Surge::planned(0),
                Health::Uncertain(_) if self.assumptions.recovers => return Surge::planned(0),
                Health::Uncertain(state) | Health::Stuck(state) => {
                    why = format!("{} is {state}", other.key.name);
                }
            }
        }
        Surge::Fails { why }
    }

    /// Removes a pod that a restart has replaced. Its controller deletes it, whatever its PDB allows.
    pub(super) fn remove_restarted_pod(&mut self, id: usize, row: &'a PodRow) {
        self.budgets.record_lost(row);
        self.delete(id, row);
        let origins = owner_of(row).map_or(&[][..], |owner| self.successors.origins(owner));
        self.replacement_outcomes.insert(id, self.place_of(origins));
    }

    fn place_of(&self, origins: &[usize]) -> Replacement {
        let needs_node =
            origins.iter().any(|it| self.replacement_outcomes.get(it) == Some(&Replacement::NewNode));
        if needs_node { Replacement::NewNode } else { Replacement::Elsewhere }
    }

    /// Plays the pod that the controller creates in place of the pod `id`, just before the count is restored. It
    /// needs no lasting place, but its preemptions are not taken back. Returns whether it preempts.
    pub(super) fn play_third_pod(&mut self, id: usize, row: &'a PodRow) -> bool {
        let new = self.input.inspection.successor(row);
        let has_extra_pod = owner_of(row).is_some_and(|owner| !self.successors.origins(owner).is_empty());
        if !has_extra_pod || self.quotas.admit(new).is_err() {
            return false;
        }
        self.quotas.release(new);
        self.space.feasible_nodes(new).0.is_empty() && self.preempt(new, id).is_some()
    }

    /// Removes a pod that has a successor. After the last one of its workload, the count is restored.
    pub(super) fn remove_surged_pod(&mut self, id: usize, row: &'a PodRow, is_last_to_leave: bool) {
        let origins = if is_last_to_leave { self.successors.take(row) } else { Vec::new() };
        if origins.is_empty() {
            // The count is still raised, so the controller replaces this pod, while a successor serves.
            let has_stand_in = true;
            return self.replace_pod(id, row, has_stand_in);
        }

        // The first extra pod stays as this pod's replacement. Restoring the count deletes the others. That
        // changes no PDB, because `record_surge` has left only one extra pod counted there.
        self.delete(id, row);
        self.replacement_outcomes.insert(id, self.place_of(&origins));
        for origin in origins.into_iter().skip(1) {
            self.remove_successor(origin, row);
        }
    }

    /// Returns the ID of an extra pod, once it is scheduled.
    fn successor_id(&self, origin: usize) -> Option<usize> {
        self.replacements.iter().find(|(_, other)| **other == origin).map(|(id, _)| *id)
    }

    fn is_successor_ready(&self, origin: usize) -> bool {
        self.successor_id(origin).is_some_and(|id| self.is_ready(id))
    }

    /// Returns whether Fargate starts a node for any new copy of `row`. The model has no such node, so that pod
    /// has no ID, and a failed surge cannot remove it.
    fn gets_fargate_node(&self, row: &PodRow) -> bool {
        self.on_new_nodes.iter().any(|other| other.key == row.key)
    }

    /// Removes an extra pod, whether it is scheduled, waits in the queue, or is parked as unschedulable.
    fn remove_successor(&mut self, origin: usize, row: &'a PodRow) {
        let row = self.input.inspection.successor(row);
        let pending = self.pending.iter().position(|pending| pending.origin == origin);
        let uses_quota = match pending {
            Some(index) => self.pending.remove(index).is_admitted,
            None => self.parked.contains(origin),
        };
        self.parked.remove(origin);

        match self.successor_id(origin) {
            Some(id) => self.delete(id, row),
            None if uses_quota => self.quotas.release(row),
            None => {}
        }
    }
}

/// Merges the results of several scenarios. If they disagree on whether the successor starts, it is unclear.
pub(super) fn merge<'s>(scenarios: impl Iterator<Item = Option<&'s Surge>>) -> Option<Surge> {
    let all: Vec<Option<&Surge>> = scenarios.collect();
    let surges = || all.iter().copied().flatten();

    let failures: Vec<&Surge> = surges().filter(|surge| matches!(surge, Surge::Fails { .. })).collect();
    if let Some(Surge::Fails { why }) = failures.first() {
        let why = why.clone();
        return Some(if failures.len() == all.len() { Surge::Fails { why } } else { Surge::Unclear { why } });
    }

    // An exclusion in any scenario wins, because the pod is then unprotected.
    let exclusion = surges().find(|surge| !surge.protects_pod());
    let mut merged = exclusion.or_else(|| surges().next()).cloned()?;
    if surges().any(|surge| surge.has(SurgeDetail::ThirdPod)) {
        merged.add(SurgeDetail::ThirdPod);
    }
    Some(merged)
}
