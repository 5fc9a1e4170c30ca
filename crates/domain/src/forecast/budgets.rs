//! Models PDBs during a simulated drain: how the API server responds to evictions, and how allowed disruptions are used
//! and regained.

use super::play::Assumption;
use crate::budget::BudgetRow;
use crate::cluster::ClusterState;
use crate::eviction::{self, BudgetRoom, Refusal, asks_budgets};
use crate::ids::BudgetKey;
use crate::operators::Operator;
use crate::pod::PodRow;
use std::collections::BTreeMap;

/// The reason why an eviction is currently refused.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Hold {
    Several(Vec<BudgetKey>),
    /// The PDB never allows an eviction, for this reason.
    Never(BudgetKey, String),
    Stale(BudgetKey),
    /// The PDB allows no more disruptions. Holds its desired and current healthy counts.
    Full(BudgetKey, i32, i32),
    /// An operator decides on the eviction in addition to the PDB, based on state that is not observed.
    Operator(Option<BudgetKey>, String),
}

impl Hold {
    /// Returns the PDB responsible, or the first one if there are several.
    pub(super) fn budget(&self) -> Option<&BudgetKey> {
        match self {
            Self::Several(keys) => keys.first(),
            Self::Never(key, _) | Self::Stale(key) | Self::Full(key, ..) => Some(key),
            Self::Operator(key, _) => key.as_ref(),
        }
    }
}

/// The simulated status of one PDB.
#[derive(Debug)]
struct BudgetState<'a> {
    row: &'a BudgetRow,
    room: BudgetRoom,
}

/// The simulated status of the PDBs that cover the pods to be evicted.
#[derive(Debug)]
pub(super) struct BudgetModel<'a> {
    accounts: BTreeMap<&'a BudgetKey, BudgetState<'a>>,
    cluster: &'a ClusterState,
    assumes: Assumption,
    /// Whether any result depended on the recovery assumption.
    pub is_unsure: bool,
}

impl<'a> BudgetModel<'a> {
    /// Builds the model from the current status of the PDBs that cover `pods`.
    pub(super) fn over(
        cluster: &'a ClusterState,
        pods: impl IntoIterator<Item = &'a PodRow>,
        assumes: Assumption,
    ) -> Self {
        let rows = pods.into_iter().flat_map(|pod| cluster.budgets_of(pod));
        let accounts = rows.map(|row| (&row.key, BudgetState { row, room: BudgetRoom::of(row) }));
        Self { accounts: accounts.collect(), cluster, assumes, is_unsure: false }
    }

    /// Iterates over the modeled PDBs as they were observed.
    pub(super) fn rows(&self) -> impl Iterator<Item = &'a BudgetRow> {
        self.accounts.values().map(|account| account.row)
    }

    fn covering(&mut self, pod: &PodRow) -> impl Iterator<Item = &mut BudgetState<'a>> {
        let first = BudgetKey { namespace: pod.key.namespace.clone(), name: String::new().into() };
        let here = self.accounts.range_mut::<BudgetKey, _>(&first..).map(|(_, account)| account);
        here.take_while(|account| account.row.key.namespace == pod.key.namespace)
            .filter(|account| account.row.covers(pod))
    }

    /// Returns `true` if any modeled PDB covers `pod`.
    pub(super) fn covers(&mut self, pod: &PodRow) -> bool {
        self.covering(pod).next().is_some()
    }

    /// Simulates an eviction request, and updates the PDB's counts if it is allowed.
    pub(super) fn ask(&mut self, pod: &PodRow, is_ready: bool) -> Result<(), Hold> {
        // A pod that became Ready during the simulation is no longer Pending.
        let has_started = is_ready && !pod.ready && !pod.is_finished() && pod.deleting.is_none();
        if !asks_budgets(pod) && !has_started {
            return Ok(());
        }
        let all = self.cluster.pods().rows().values();
        if let Some(operator) = Operator::of(&pod.labels).filter(|operator| operator.is_asked(all)) {
            self.is_unsure = true;
            let budget = self.covering(pod).next().map(|account| account.row.key.clone());
            return if self.assumes.recovers {
                Ok(())
            } else {
                Err(Hold::Operator(budget, operator.words()))
            };
        }
        let assumes = self.assumes;
        let mut covering: Vec<&mut BudgetState<'_>> = self.covering(pod).collect();
        let (answer, is_unsure) = match covering.as_mut_slice() {
            [] => (Ok(()), false),
            [account] => account.ask(is_ready, assumes),
            several => {
                let keys = several.iter().map(|account| account.row.key.clone()).collect();
                (Err(Hold::Several(keys)), false)
            }
        };
        self.is_unsure |= is_unsure;
        answer
    }

    /// Records that a healthy pod was removed without an eviction.
    pub(super) fn lost(&mut self, pod: &PodRow) {
        self.covering(pod).for_each(BudgetState::lose);
    }

    /// Simulates the controller recomputing inconsistent statuses. Returns whether any changed.
    pub(super) fn refresh(&mut self) -> bool {
        let mut has_changed = false;
        for account in self.accounts.values_mut().filter(|account| account.has() > account.room.allowed) {
            self.is_unsure = true;
            if self.assumes.recovers {
                account.room.allowed = account.has();
                has_changed = true;
            }
        }
        has_changed
    }

    /// Adds `count` healthy pods to a PDB.
    pub(super) fn awaited(&mut self, key: &BudgetKey, count: i32) {
        if let Some(account) = self.accounts.get_mut(key) {
            (0..count).for_each(|_| account.regain());
        }
    }

    /// Counts `pod` as healthy again in the PDBs that cover it.
    pub(super) fn regained(&mut self, pod: &PodRow) {
        self.covering(pod).for_each(BudgetState::regain);
    }
}

impl BudgetState<'_> {
    /// Simulates an eviction against this PDB. Also returns whether its status was stale.
    fn ask(&mut self, is_ready: bool, assumes: Assumption) -> (Result<(), Hold>, bool) {
        let (row, room) = (self.row, self.room);
        if let Some(why) =
            row.never_allows().filter(|_| is_ready || !eviction::may_go_unready(row, room.healthy))
        {
            return (Err(Hold::Never(row.key.clone(), why)), false);
        }
        let answer = eviction::ask_one(row, room, is_ready);
        let is_stale = answer == Err(Refusal::Stale);
        // Assume that the controller catches up and confirms the counts.
        let caught_up = if room.allowed > 0 { Ok(true) } else { Err(Refusal::Full) };
        let answer = if is_stale && assumes.recovers { caught_up } else { answer };
        let answer = match answer {
            Ok(is_spent) => {
                self.room.allowed -= i32::from(is_spent);
                self.room.healthy -= i32::from(is_spent && is_ready);
                Ok(())
            }
            Err(Refusal::Stale) => Err(Hold::Stale(row.key.clone())),
            Err(_) => Err(Hold::Full(row.key.clone(), row.desired, room.healthy)),
        };
        (answer, is_stale)
    }

    fn lose(&mut self) {
        self.room.healthy -= 1;
        self.room.allowed = self.has().min(self.room.allowed);
    }

    fn regain(&mut self) {
        self.room.healthy += 1;
        self.room.allowed = self.has();
    }

    /// Returns the allowed disruptions that the controller would compute from the current counts.
    fn has(&self) -> i32 {
        let is_counted = self.row.expected > 0 && self.row.sync_failed.is_none();
        if is_counted { (self.room.healthy - self.row.desired).max(0) } else { 0 }
    }
}
