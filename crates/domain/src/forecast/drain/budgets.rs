//! Models PDBs during a simulated drain: how the API server responds to evictions, and how allowed
//! disruptions are used and regained.

use super::facts::ClusterFacts;
use super::simulation::Assumption;
use crate::base::ids::BudgetKey;
use crate::base::memo::address;
use crate::cluster::budget::BudgetRow;
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::forecast::eviction::{self, BudgetCounts, Refusal, is_subject_to_budgets};
use foldhash::HashMap;

/// The reason why an eviction is currently refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum BlockReason {
    MultipleBudgets(Vec<BudgetKey>),
    /// The PDB never allows an eviction, for this reason.
    Never(BudgetKey, String),
    Stale(BudgetKey),
    /// The PDB allows no more disruptions. Holds its desired and current healthy counts.
    Exhausted(BudgetKey, i32, i32),
    /// An operator decides on the eviction in addition to the PDB, based on state that is not observed.
    Operator(Option<BudgetKey>, String),
    /// The drain keeps the last backend of a webhook while this one, of the same cycle, has none.
    Webhook(String),
}

impl BlockReason {
    /// Returns the PDB responsible, or the first one if there are several.
    pub(super) fn budget(&self) -> Option<&BudgetKey> {
        match self {
            Self::MultipleBudgets(keys) => keys.first(),
            Self::Never(key, _) | Self::Stale(key) | Self::Exhausted(key, ..) => Some(key),
            Self::Operator(key, _) => key.as_ref(),
            Self::Webhook(_) => None,
        }
    }
}

/// The simulated status of one PDB.
#[derive(Debug)]
struct BudgetState<'a> {
    row: &'a BudgetRow,
    counts: BudgetCounts,
    /// Whether a surge has added pods, so that a demand for all the observed ones is no longer a block.
    is_surged: bool,
}

/// The simulated status of the PDBs that cover the pods to be evicted.
pub(super) struct BudgetModel<'a, 's> {
    /// By the address of the PDB's row.
    states: HashMap<usize, BudgetState<'a>>,
    /// The number of pods that each PDB expects but that do not exist.
    pub missing: HashMap<&'a BudgetKey, i32>,
    facts: &'s ClusterFacts<'a>,
    assumptions: Assumption,
    /// Whether any result depended on the recovery assumption.
    pub is_uncertain: bool,
}

impl<'a, 's> BudgetModel<'a, 's> {
    /// Builds the model from the current status of the PDBs that cover `pods`.
    pub(super) fn new(facts: &'s ClusterFacts<'a>, pods: &[&'a PodRow], assumptions: Assumption) -> Self {
        let (states, missing) = Default::default();
        let mut model = Self { states, missing, facts, assumptions, is_uncertain: false };
        for pod in pods {
            model.include(pod);
        }
        model
    }

    /// Also models the PDBs that cover `pod`.
    pub(super) fn include(&mut self, pod: &'a PodRow) {
        for row in self.facts.budgets_covering(pod).iter().copied() {
            self.states.entry(address(row)).or_insert_with(|| BudgetState::new(row));
        }
    }

    pub(super) fn count_missing_pods(&mut self) {
        let counts = self.rows().map(|row| (&row.key, self.facts.gaps(row).missing));
        self.missing = counts.filter(|(_, count)| *count > 0).collect();
    }

    /// Returns the disruptions that `budget` allows at this point.
    pub(super) fn allowed(&self, budget: &BudgetRow) -> i32 {
        self.states.get(&address(budget)).map_or(budget.allowed, |state| state.counts.allowed)
    }

    /// Iterates over the modeled PDBs as they were observed, in no order.
    pub(super) fn rows(&self) -> impl Iterator<Item = &'a BudgetRow> {
        self.states.values().map(|state| state.row)
    }

    /// Returns the modeled PDBs that cover `pod`, sorted by name.
    fn covering(&self, pod: &'a PodRow) -> Vec<&'a BudgetRow> {
        let rows = self.facts.budgets_covering(pod);
        rows.iter().copied().filter(|row| self.states.contains_key(&address(*row))).collect()
    }

    fn update_covering(&mut self, pod: &'a PodRow, update: impl Fn(&mut BudgetState<'a>)) {
        for row in self.facts.budgets_covering(pod).iter().copied() {
            if let Some(state) = self.states.get_mut(&address(row)) {
                update(state);
            }
        }
    }

    /// Returns `true` if any modeled PDB covers `pod`.
    pub(super) fn covers(&self, pod: &'a PodRow) -> bool {
        !self.covering(pod).is_empty()
    }

    /// Simulates an eviction request, and updates the PDB's counts if it is allowed. `is_admitted` means
    /// that a dry run has passed the webhooks.
    pub(super) fn try_evict(
        &mut self,
        pod: &'a PodRow,
        is_ready: bool,
        is_admitted: bool,
    ) -> Result<(), BlockReason> {
        // A pod that became Ready during the simulation is no longer Pending.
        let has_started = is_ready && !pod.has_ready_condition && pod.is_active();
        if !is_subject_to_budgets(pod) && !has_started {
            return Ok(());
        }

        let covering = self.covering(pod);
        if let Some(operator) = Operator::from_labels(&pod.labels)
            .filter(|operator| !is_admitted && self.facts.intercepts_evictions(operator))
        {
            self.is_uncertain = true;
            let budget = covering.first().map(|row| row.key.clone());
            let blocked = BlockReason::Operator(budget, operator.describe());
            return if self.assumptions.recovers { Ok(()) } else { Err(blocked) };
        }

        if covering.len() > 1 {
            return Err(BlockReason::MultipleBudgets(covering.iter().map(|row| row.key.clone()).collect()));
        }
        let Some(state) = covering.first().and_then(|row| self.states.get_mut(&address(*row))) else {
            return Ok(());
        };
        let (result, is_uncertain) = state.try_evict(is_ready, self.assumptions);
        self.is_uncertain |= is_uncertain;
        result
    }

    /// Records that a healthy pod was removed without an eviction.
    pub(super) fn record_lost(&mut self, pod: &'a PodRow) {
        self.update_covering(pod, BudgetState::lose);
    }

    /// Records that the workload of `pod` has `extra` more Ready pods. They allow one eviction together, because
    /// a PDB with a percentage demands more of a larger workload.
    pub(super) fn record_surge(&mut self, pod: &'a PodRow, extra: i32) {
        self.update_covering(pod, |state| {
            state.is_surged = true;
            (1..extra).for_each(|_| state.lose());
        });
    }

    /// Simulates the controller recomputing inconsistent statuses. Returns whether any changed.
    pub(super) fn refresh(&mut self) -> bool {
        let mut has_changed = false;
        let states = self.states.values_mut();
        for state in states.filter(|state| state.computed_allowance() > state.counts.allowed) {
            self.is_uncertain = true;
            if self.assumptions.recovers {
                state.counts.allowed = state.computed_allowance();
                has_changed = true;
            }
        }
        has_changed
    }

    /// Counts pods that do not exist yet as healthy if recovery is assumed. Returns whether there were any.
    pub(super) fn create_missing_pods(&mut self) -> bool {
        self.is_uncertain |= !self.missing.is_empty();
        if !self.assumptions.recovers || self.missing.is_empty() {
            return false;
        }
        for state in self.states.values_mut() {
            let count = self.missing.get(&state.row.key).copied().unwrap_or(0);
            (0..count).for_each(|_| state.regain());
        }
        true
    }

    /// Counts `pod` as healthy again in the PDBs that cover it.
    pub(super) fn record_ready(&mut self, pod: &'a PodRow) {
        self.update_covering(pod, BudgetState::regain);
    }
}

impl<'a> BudgetState<'a> {
    fn new(row: &'a BudgetRow) -> Self {
        Self { row, counts: BudgetCounts::from_status(row), is_surged: false }
    }

    /// Simulates an eviction against this PDB. Also returns whether its status was stale.
    fn try_evict(&mut self, is_ready: bool, assumptions: Assumption) -> (Result<(), BlockReason>, bool) {
        let row = self.row;
        let counts = self.counts;
        let needs_disruption = is_ready || !eviction::allows_unready_eviction(row, counts.healthy);
        let has_spare = self.is_surged && row.sync_failed.is_none();
        if needs_disruption
            && !has_spare
            && let Some(reason) = row.permanent_block_reason()
        {
            return (Err(BlockReason::Never(row.key.clone(), reason)), false);
        }

        let result = eviction::check_budget(row, counts, is_ready);
        let is_stale = result == Err(Refusal::Stale);
        // Assume that the controller catches up and confirms the counts.
        let caught_up = if counts.allowed > 0 { Ok(true) } else { Err(Refusal::Exhausted) };
        let result = if is_stale && assumptions.recovers { caught_up } else { result };
        let result = match result {
            Ok(is_spent) => {
                self.counts.allowed -= i32::from(is_spent);
                self.counts.healthy -= i32::from(is_spent && is_ready);
                Ok(())
            }
            Err(Refusal::Stale) => Err(BlockReason::Stale(row.key.clone())),
            Err(_) => Err(BlockReason::Exhausted(row.key.clone(), row.desired, counts.healthy)),
        };
        (result, is_stale)
    }

    fn lose(&mut self) {
        self.counts.healthy -= 1;
        self.counts.allowed = self.computed_allowance().min(self.counts.allowed);
    }

    fn regain(&mut self) {
        self.counts.healthy += 1;
        self.counts.allowed = self.computed_allowance();
    }

    /// Returns the allowed disruptions that the controller would compute from the current counts.
    fn computed_allowance(&self) -> i32 {
        let is_counted = self.row.expected > 0 && self.row.sync_failed.is_none();
        if is_counted { (self.counts.healthy - self.row.desired).max(0) } else { 0 }
    }
}
