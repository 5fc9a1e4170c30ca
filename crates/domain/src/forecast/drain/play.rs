//! Plays the steps of a remedy in the simulation that forecasts drains.

use super::scheduling::PendingPod;
use super::simulation::{Assumption, DrainSimulation};
use super::{ForecastInput, Forecaster, PREFERENCES, Replacement, Victim, verdict};
use crate::base::labels::Labels;
use crate::cluster::budget::BudgetRow;
use crate::cluster::pod::{PodRow, TEMPLATE_HASH_LABELS};
use crate::forecast::options::DrainOptions;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};

/// How many of the orders in which a rollout may remove its old pods are tried.
const MAX_ROLLOUT_ORDERS: usize = 6;

/// One step of a remedy. The node of each pod that a step names counts as cordoned.
#[derive(Debug, Clone)]
pub enum RemedyStep<'a> {
    /// Scales up the pod's owner by one.
    AddBeside(&'a PodRow),
    /// Removes pods, whatever their PDBs allow. Their owners replace them.
    Remove(Vec<&'a PodRow>),
    /// Waits until the PDB has this many more Ready pods than at the start.
    AwaitReady(i32),
    /// Replaces all pods of the pod's owner. Each leaves once a new one is Ready, with at most `surge` extra
    /// pods.
    Roll { pod: &'a PodRow, surge: usize },
}

/// The predicted result of a remedy. The counts are of the PDB's pods, in the worst case.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemedyForecast {
    pub ready_before: i32,
    pub lowest_ready: i32,
    /// The count for as long as the node stays cordoned.
    pub ready_after: i32,
    pub preempts: BTreeSet<Victim>,
    /// The worst outcome among the replacements of Ready pods.
    pub replacement: Replacement,
    /// Why a step would wait forever.
    pub stall: Option<String>,
    /// Why a step may wait forever, depending on something unknown.
    pub doubt: Option<String>,
}

/// Predicts the result of `steps` for the pods of `budget`.
pub fn play(input: &ForecastInput<'_>, budget: &BudgetRow, steps: &[RemedyStep<'_>]) -> RemedyForecast {
    let mut pods = Vec::new();
    let mut restarted = None;
    let mut orders = 1;
    for step in steps {
        match step {
            RemedyStep::AddBeside(pod) => pods.push(*pod),
            RemedyStep::Remove(removed) => pods.extend(removed),
            RemedyStep::AwaitReady(_) => {}
            RemedyStep::Roll { pod, .. } => {
                pods.push(*pod);
                restarted = Some(with_new_hash(input.inspection.successor(pod)));
                orders = input.cluster.pods_covered_by(budget).count().clamp(1, MAX_ROLLOUT_ORDERS);
            }
        }
    }

    let mut forecaster = Forecaster::new(input);
    let options = DrainOptions::default();
    let before = count(
        input.cluster.pods_covered_by(budget).filter(|pod| pod.has_ready_condition && pod.deleting.is_none()),
    );
    let mut worst = RemedyForecast {
        ready_before: before,
        lowest_ready: before,
        ready_after: before,
        preempts: BTreeSet::new(),
        replacement: Replacement::None,
        stall: None,
        doubt: None,
    };

    let mut replacements = Vec::new();
    let assumptions =
        PREFERENCES.map(|preference| [false, true].map(|recovers| Assumption { recovers, preference }));
    for assumption in assumptions.into_iter().flatten() {
        for order in 0..orders {
            let mut simulation = DrainSimulation::new(&mut forecaster, &pods, &options, assumption);
            pods.iter().filter_map(|pod| pod.node.as_ref()).for_each(|node| simulation.cordon(node));
            // A remedy that adds first can be undone if no node comes. One that removes first cannot.
            if !assumption.recovers && steps.iter().any(|step| matches!(step, RemedyStep::Remove(_))) {
                simulation.growth = None;
            }

            let mut play = Play {
                simulation,
                budget,
                restarted: restarted.as_ref(),
                order,
                before,
                lowest: before,
                created: Vec::new(),
            };

            if let Err(why) = steps.iter().try_for_each(|step| play.apply(step)) {
                let slot = if assumption.recovers { &mut worst.stall } else { &mut worst.doubt };
                slot.get_or_insert(why);
            }
            play.release_waiting_pods(&pods);
            worst.lowest_ready = worst.lowest_ready.min(play.lowest);
            worst.ready_after = worst.ready_after.min(play.ready());
            replacements.push(play.worst_replacement());
            worst.preempts.extend(play.simulation.victims.into_values().flatten());
        }
    }

    RemedyForecast {
        replacement: verdict::common_replacement(&replacements.iter().collect::<Vec<_>>()),
        ..worst
    }
}

/// One simulation of a remedy.
struct Play<'a, 's> {
    simulation: DrainSimulation<'a, 's>,
    budget: &'a BudgetRow,
    /// The pod that a rollout creates.
    restarted: Option<&'a PodRow>,
    /// Selects the old pod that a rollout removes first.
    order: usize,
    before: i32,
    lowest: i32,
    /// The origin and the model of each new pod that is expected to become Ready.
    created: Vec<(usize, &'a PodRow)>,
}

impl<'a> Play<'a, '_> {
    /// Plays one step, or returns why it would wait forever.
    fn apply(&mut self, step: &RemedyStep<'a>) -> Result<(), String> {
        match step {
            RemedyStep::AddBeside(pod) => self.add(self.simulation.input.inspection.successor(pod)),
            RemedyStep::Remove(pods) => pods.iter().for_each(|pod| self.remove(pod)),
            RemedyStep::AwaitReady(extra) => return self.await_ready(*extra),
            RemedyStep::Roll { pod, surge } => return self.roll(pod, *surge),
        }
        self.settle();
        Ok(())
    }

    fn settle(&mut self) {
        loop {
            self.lowest = self.lowest.min(self.ready());
            if !self.simulation.settle() {
                return;
            }
        }
    }

    /// Retries the unschedulable pods whose affinity rules refer to the `moved` ones. They can preempt others.
    fn release_waiting_pods(&mut self, moved: &[&PodRow]) {
        let cluster = self.simulation.input.cluster;
        let depends_on_moved = |pod: &PodRow| {
            let mut terms = pod.rules.iter().flat_map(|rules| rules.apart.iter().chain(&rules.near));
            terms.any(|term| {
                moved
                    .iter()
                    .any(|other| other.owner != pod.owner && term.selects(&pod.key.namespace, other, None))
            })
        };

        for pod in cluster.pods().unbound() {
            if pod.unschedulable_reason().is_none() || !depends_on_moved(pod) {
                continue;
            }
            let free = self.simulation.space.feasible_nodes(pod).0.first().copied();
            if let Some(node_index) = free.or_else(|| self.simulation.preempt(pod, usize::MAX)) {
                self.simulation.space.add(pod, node_index);
                self.settle();
            }
        }
    }

    fn ready(&self) -> i32 {
        let simulation = &self.simulation;
        let placed = simulation
            .space
            .pods_selected(&self.budget.key.namespace, &self.budget.selector)
            .filter(|(id, _)| simulation.is_ready(*id));
        count(
            placed
                .map(|(_, pod)| pod.row)
                .chain(simulation.on_new_nodes.iter().copied())
                .filter(|row| self.budget.covers(row)),
        )
    }

    fn await_ready(&mut self, extra: i32) -> Result<(), String> {
        self.settle();
        let replacement = self.worst_replacement();
        // A pod that returns to the cordoned node leaves the drain blocked.
        if self.ready() >= self.before + extra && !matches!(replacement, Replacement::Returns { .. }) {
            return Ok(());
        }
        Err(replacement.why().unwrap_or("a new pod may not become Ready").to_owned())
    }

    fn add(&mut self, row: &'a PodRow) {
        // An extra pod replaces none, so its origin is an ID that no pod has.
        let origin = usize::MAX - self.created.len();
        self.created.push((origin, row));
        let simulation = &mut self.simulation;
        simulation.has_extra_pods = true;
        if let Some(why) = simulation.input.inspection.start_failure(&row.key) {
            simulation.replacement_outcomes.insert(origin, Replacement::CannotStart { why: why.clone() });
        } else {
            simulation.pending.push(PendingPod::extra(origin, row));
        }
    }

    fn remove(&mut self, row: &'a PodRow) {
        let simulation = &mut self.simulation;
        if row.is_finished() {
            return;
        }
        let Some(id) = simulation.space.find(row) else { return };

        let is_ready = simulation.is_ready(id);
        if is_ready {
            simulation.budgets.record_lost(row);
        }

        // A pod that is not Ready has nothing to lose, unless it cannot simply be started again.
        if self.budget.covers(row) && (is_ready || row.owner.is_none() || row.runs_to_completion()) {
            self.created.push((id, row));
        }
        simulation.remove_pod(id, row);
    }

    fn roll(&mut self, pod: &'a PodRow, surge: usize) -> Result<(), String> {
        let new = self.restarted.unwrap_or(pod);
        let neighbors = self.simulation.space.pods_of_workload(pod);
        let mut old: VecDeque<_> =
            neighbors.filter(|(_, other)| other.row.owner == pod.owner && other.row.is_active()).collect();
        // Starting with the cordoned node is the worst order for capacity, because it frees none.
        old.make_contiguous().sort_by_key(|(_, other)| other.row.node != pod.node);
        old.rotate_left(self.order.min(old.len()));

        let replicas = old.len();
        (0..surge.min(replicas)).for_each(|_| self.add(new));
        for (id, placed) in old {
            self.await_ready(1)?;
            if self.created.len() < replicas {
                // The next pod is created while the old one still holds its place.
                if self.simulation.space.feasible_nodes(new).0.is_empty() {
                    self.simulation.record_possible_victims(new, id);
                }
                self.add(new);
            }
            self.simulation.delete(id, placed.row);
        }
        self.await_ready(0)
    }

    fn worst_replacement(&mut self) -> Replacement {
        let all = self.created.iter().map(|(origin, row)| self.simulation.replacement_of(*origin, row));
        all.max_by_key(|replacement| (replacement.is_lasting_loss(), replacement.why().is_some()))
            .unwrap_or(Replacement::None)
    }
}

fn count<T>(items: impl Iterator<Item = T>) -> i32 {
    i32::try_from(items.count()).unwrap_or(i32::MAX)
}

/// Returns the pod of a new ReplicaSet. Rules with `matchLabelKeys` then no longer select the old pods.
fn with_new_hash(pod: &PodRow) -> PodRow {
    const HASH: &str = "restarted";

    let replace = |labels: &mut Labels| {
        for key in TEMPLATE_HASH_LABELS {
            if labels.contains_key(key) {
                labels.extend([(key, HASH)]);
            }
        }
    };

    let mut new = pod.clone();
    replace(&mut new.labels);
    if let Some(rules) = new.rules.as_deref_mut() {
        let terms = rules.apart.iter_mut().chain(&mut rules.near).map(|term| &mut term.selector);
        for selector in terms.chain(rules.spread.iter_mut().map(|spread| &mut spread.selector)) {
            replace(&mut selector.labels);
            for requirement in &mut selector.expressions {
                if TEMPLATE_HASH_LABELS.contains(&requirement.key.as_str()) {
                    requirement.values = vec![HASH.to_owned()];
                }
            }
        }
    }
    new
}
