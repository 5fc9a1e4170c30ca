//! Models PDBs during a simulated drain: how the API server responds to evictions, and how allowed
//! disruptions are used and regained.

use super::simulation::Assumption;
use crate::base::ids::BudgetKey;
use crate::cluster::budget::BudgetRow;
use crate::cluster::operators::Operator;
use crate::cluster::pod::PodRow;
use crate::cluster::state::ClusterState;
use crate::forecast::eviction::{self, BudgetCounts, Refusal, is_subject_to_budgets};
use std::collections::BTreeMap;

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
#[derive(Debug)]
pub(super) struct BudgetModel<'a> {
    states: BTreeMap<&'a BudgetKey, BudgetState<'a>>,
    cluster: &'a ClusterState,
    assumptions: Assumption,
    /// Whether any result depended on the recovery assumption.
    pub is_uncertain: bool,
}

impl<'a> BudgetModel<'a> {
    /// Builds the model from the current status of the PDBs that cover `pods`.
    pub(super) fn new(
        cluster: &'a ClusterState,
        pods: impl IntoIterator<Item = &'a PodRow>,
        assumptions: Assumption,
    ) -> Self {
        let rows = pods.into_iter().flat_map(|pod| cluster.budgets_covering(pod));
        let states = rows.map(|row| (&row.key, BudgetState::new(row)));
        Self { states: states.collect(), cluster, assumptions, is_uncertain: false }
    }

    /// Also models the PDBs that cover `pod`.
    pub(super) fn include(&mut self, pod: &PodRow) {
        for row in self.cluster.budgets_covering(pod) {
            self.states.entry(&row.key).or_insert_with(|| BudgetState::new(row));
        }
    }

    /// Returns the disruptions that `budget` allows at this point.
    pub(super) fn allowed(&self, budget: &BudgetRow) -> i32 {
        self.states.get(&budget.key).map_or(budget.allowed, |state| state.counts.allowed)
    }

    /// Iterates over the modeled PDBs as they were observed.
    pub(super) fn rows(&self) -> impl Iterator<Item = &'a BudgetRow> {
        self.states.values().map(|state| state.row)
    }

    fn covering(&mut self, pod: &PodRow) -> impl Iterator<Item = &mut BudgetState<'a>> {
        let first = BudgetKey { namespace: pod.key.namespace.clone(), name: String::new().into() };
        let candidates = self.states.range_mut::<BudgetKey, _>(&first..).map(|(_, state)| state);
        candidates
            .take_while(|state| state.row.key.namespace == pod.key.namespace)
            .filter(|state| state.row.covers(pod))
    }

    /// Returns `true` if any modeled PDB covers `pod`.
    pub(super) fn covers(&mut self, pod: &PodRow) -> bool {
        self.covering(pod).next().is_some()
    }

    /// Simulates an eviction request, and updates the PDB's counts if it is allowed. `is_admitted` means
    /// that a dry run has passed the webhooks.
    pub(super) fn try_evict(
        &mut self,
        pod: &PodRow,
        is_ready: bool,
        is_admitted: bool,
    ) -> Result<(), BlockReason> {
        // A pod that became Ready during the simulation is no longer Pending.
        let has_started = is_ready && !pod.ready && pod.is_active();
        if !is_subject_to_budgets(pod) && !has_started {
            return Ok(());
        }

        let all = self.cluster.pods().rows().values();
        if let Some(operator) = Operator::from_labels(&pod.labels)
            .filter(|operator| !is_admitted && operator.intercepts_evictions(all))
        {
            self.is_uncertain = true;
            let budget = self.covering(pod).next().map(|state| state.row.key.clone());
            let blocked = BlockReason::Operator(budget, operator.describe());
            return if self.assumptions.recovers { Ok(()) } else { Err(blocked) };
        }

        let assumptions = self.assumptions;
        let mut covering: Vec<&mut BudgetState<'_>> = self.covering(pod).collect();
        let (result, is_uncertain) = match covering.as_mut_slice() {
            [] => (Ok(()), false),
            [state] => state.try_evict(is_ready, assumptions),
            several => {
                let keys = several.iter().map(|state| state.row.key.clone()).collect();
                (Err(BlockReason::MultipleBudgets(keys)), false)
            }
        };
        self.is_uncertain |= is_uncertain;
        result
    }

    /// Records that a healthy pod was removed without an eviction.
    pub(super) fn record_lost(&mut self, pod: &PodRow) {
        self.covering(pod).for_each(BudgetState::lose);
    }

    /// Records that the workload of `pod` has `extra` more Ready pods. They allow one eviction together, because
    /// a PDB with a percentage demands more of a larger workload.
    pub(super) fn record_surge(&mut self, pod: &PodRow, extra: i32) {
        for state in self.covering(pod) {
            state.is_surged = true;
            (1..extra).for_each(|_| state.lose());
        }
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

    /// Adds `count` healthy pods to a PDB.
    pub(super) fn add_healthy(&mut self, key: &BudgetKey, count: i32) {
        if let Some(state) = self.states.get_mut(key) {
            (0..count).for_each(|_| state.regain());
        }
    }

    /// Counts `pod` as healthy again in the PDBs that cover it.
    pub(super) fn record_ready(&mut self, pod: &PodRow) {
        self.covering(pod).for_each(BudgetState::regain);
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
