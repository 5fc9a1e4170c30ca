//! Predicts which pods the scheduler removes to make room for one of higher priority. It avoids violating a
//! PDB if it can, but does not have to.

use super::simulation::DrainSimulation;
use crate::base::ids::{BudgetKey, NodeName, PodKey};
use crate::base::memo::address;
use crate::base::text::prefixed;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::PodRow;
use crate::cluster::scheduling::ResourceAmounts;
use crate::forecast::placement::PlacedPod;
use foldhash::HashMap;
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::hash_map::Entry;
use std::rc::Rc;

/// The scheduler, too, examines only a sample of a large cluster.
const MAX_EXAMINED_NODES: usize = 200;
/// The search ends early once this many nodes need no violation of a PDB.
const ENOUGH_NODES: usize = 8;

/// A pod that a replacement could preempt.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Victim {
    pub pod: PodKey,
    pub node: NodeName,
    /// The PDB that the preemption would violate.
    pub violates: Option<BudgetKey>,
}

impl_display!(
    Victim,
    |victim| "{} on {}{}",
    victim.pod,
    victim.node,
    prefixed(" past PDB ", victim.violates.as_ref())
);

/// A pod of lower priority.
#[derive(Clone, Copy)]
struct Resident<'a> {
    id: usize,
    placed: PlacedPod<'a>,
    violates: Option<&'a BudgetKey>,
}

/// A node on which the pod fits after a preemption.
pub(super) struct Candidate<'a> {
    node_index: usize,
    victims: Vec<Resident<'a>>,
    /// The victims, and the pods that could be chosen instead because the scheduler breaks ties by start
    /// time.
    possible: Vec<Resident<'a>>,
    cost: Cost,
}

/// The scheduler's criteria, of which less is better.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Cost {
    violations: usize,
    highest_priority: Option<i32>,
    victims: usize,
}

/// The pods of one node below one priority, and what that list was derived from.
#[derive(Default)]
struct Survey<'a> {
    residents: Vec<Resident<'a>>,
    node_changes: u64,
    /// Whether each resident was Ready.
    readiness: Vec<bool>,
    /// The disruptions that each PDB of a Ready resident allowed.
    allowances: Vec<(&'a BudgetRow, i32)>,
    /// The result for each amount of requests, for pods that need nothing else.
    candidates: Vec<(&'a ResourceAmounts, Option<Rc<Candidate<'a>>>)>,
}

/// Each replacement examines much the same nodes as the last, and few of them have changed since.
#[derive(Default)]
pub(super) struct Surveys<'a>(HashMap<(usize, i32), Survey<'a>>);

impl<'a> DrainSimulation<'a, '_> {
    /// Removes the pods that `pod` would preempt, and returns their node. `cause` is the ID of the evicted
    /// pod to blame.
    pub(super) fn preempt(&mut self, pod: &'a PodRow, cause: usize) -> Option<usize> {
        let best = self.record_possible_victims(pod, cause)?;
        for Resident { id, placed, .. } in best.victims.iter().copied() {
            if self.is_ready(id) {
                self.budgets.record_lost(placed.row);
            }
            let queued = self.pending.len();
            self.remove_pod(id, placed.row);
            if let Some(pending) = self.pending.get_mut(queued) {
                pending.cause = cause;
                // The victim may itself have replaced an evicted pod.
                pending.origin = self.replacements.get(&id).copied().unwrap_or(id);
            }
        }
        Some(best.node_index)
    }

    /// Records every pod that `pod` could preempt, and returns the most likely choice.
    pub(super) fn record_possible_victims(
        &mut self,
        pod: &'a PodRow,
        cause: usize,
    ) -> Option<Rc<Candidate<'a>>> {
        let candidates = self.find_candidates(pod);
        let must_violate = candidates.iter().all(|candidate| candidate.cost.violations > 0);
        let likely = candidates.iter().filter(|candidate| must_violate || candidate.cost.violations == 0);
        for resident in likely.take(ENOUGH_NODES).flat_map(|candidate| &candidate.possible) {
            let row = resident.placed.row;
            // It exists to be preempted.
            if row.is_placeholder() && resident.violates.is_none() {
                continue;
            }
            // What happens to a replacement is part of the forecast for the pod that it replaces.
            if let Some(node) = row.node.clone().filter(|_| !self.replacements.contains_key(&resident.id)) {
                let violates = resident.violates.filter(|_| must_violate).cloned();
                self.victims.entry(cause).or_default().insert(Victim {
                    pod: row.key.clone(),
                    node,
                    violates,
                });
            }
        }
        candidates.into_iter().min_by_key(|candidate| candidate.cost)
    }

    fn find_candidates(&mut self, pod: &'a PodRow) -> Vec<Rc<Candidate<'a>>> {
        if pod.never_preempts || pod.priority <= self.facts.lowest_priority() {
            return Vec::new();
        }

        let nodes = self.space.crowded_nodes(pod);
        let is_reusable = self.space.needs_only_resources(pod);
        let mut surveys = std::mem::take(&mut self.surveys);
        let mut candidates = Vec::new();
        let (mut examined, mut harmless) = (0, 0);
        for node_index in nodes.ones() {
            if self.targets.contains(&node_index) {
                continue;
            }
            let survey = match surveys.0.entry((node_index, pod.priority)) {
                Entry::Occupied(known) if self.is_current(known.get(), node_index) => known.into_mut(),
                entry => entry.insert_entry(self.survey(pod.priority, node_index)).into_mut(),
            };
            if survey.residents.is_empty() {
                continue;
            }

            let known =
                survey.candidates.iter().find(|(requests, _)| is_reusable && **requests == pod.requests);
            let candidate = if let Some((_, candidate)) = known {
                candidate.clone()
            } else {
                let candidate = self.examine(pod, node_index, survey.residents.clone()).map(Rc::new);
                survey.candidates.extend(is_reusable.then(|| (&pod.requests, candidate.clone())));
                candidate
            };

            examined += 1;
            harmless += usize::from(candidate.as_ref().is_some_and(|it| it.cost.violations == 0));
            candidates.extend(candidate);
            if examined == MAX_EXAMINED_NODES || harmless == ENOUGH_NODES {
                break;
            }
        }
        self.surveys = surveys;
        candidates
    }

    fn is_current(&self, survey: &Survey<'a>, node_index: usize) -> bool {
        let mut readiness = survey.residents.iter().zip(&survey.readiness);
        survey.node_changes == self.space.changes_on(node_index)
            && survey.allowances.iter().all(|(budget, allowed)| self.budgets.allowed(budget) == *allowed)
            && readiness.all(|(resident, was_ready)| self.is_ready(resident.id) == *was_ready)
    }

    fn survey(&mut self, priority: i32, node_index: usize) -> Survey<'a> {
        let Some(node) = self.space.node(node_index) else { return Survey::default() };
        for row in self.input.cluster.pods().on_node(&node.name).iter().filter(|row| row.priority < priority)
        {
            self.space.track_namespace(&row.key.namespace);
            self.budgets.include(row);
        }

        let mut survey = Survey { node_changes: self.space.changes_on(node_index), ..Survey::default() };
        let mut remaining: HashMap<usize, i32> = HashMap::default();
        let mut lower: Vec<_> = self.space.pods_on(node_index).collect();
        lower.retain(|(_, placed)| placed.row.priority < priority && !placed.row.is_finished());
        lower.sort_by_cached_key(|(id, placed)| self.space.rank(*id, placed.row));
        for (id, placed) in lower {
            let is_ready = self.is_ready(id);
            let budgets = if is_ready { self.facts.budgets_covering(placed.row) } else { Rc::default() };
            let mut violates = None;
            for budget in budgets.iter() {
                let left = remaining.entry(address(*budget)).or_insert_with(|| {
                    let allowed = self.budgets.allowed(budget);
                    survey.allowances.push((budget, allowed));
                    allowed
                });
                *left -= 1;
                if *left < 0 {
                    violates = Some(&budget.key);
                }
            }
            survey.residents.push(Resident { id, placed, violates });
            survey.readiness.push(is_ready);
        }
        survey
    }

    fn examine(
        &mut self,
        pod: &'a PodRow,
        node_index: usize,
        mut residents: Vec<Resident<'a>>,
    ) -> Option<Candidate<'a>> {
        let victims = self.select_victims(pod, node_index, &mut residents)?;
        residents.reverse();
        let others = self.select_victims(pod, node_index, &mut residents)?;
        residents.retain(|resident| {
            victims.iter().chain(&others).any(|victim| victim.placed.row.owner == resident.placed.row.owner)
        });
        let cost = Cost {
            violations: victims.iter().filter(|victim| victim.violates.is_some()).count(),
            highest_priority: victims.iter().map(|victim| victim.placed.row.priority).max(),
            victims: victims.len(),
        };
        Some(Candidate { node_index, victims, possible: residents, cost })
    }

    /// Takes all `residents` away, then spares as many as possible: protected ones first, then by priority.
    fn select_victims(
        &mut self,
        pod: &'a PodRow,
        node_index: usize,
        residents: &mut [Resident<'a>],
    ) -> Option<Vec<Resident<'a>>> {
        residents
            .sort_by_key(|resident| (resident.violates.is_none(), Reverse(resident.placed.row.priority)));

        let ids: Vec<usize> = residents.iter().map(|resident| resident.id).collect();
        let positions = self.space.find_victims(pod, node_index, &ids)?;
        Some(positions.into_iter().map(|position| residents[position]).collect())
    }
}
