//! Decides whether a request repeats that of an unfinished run.

use super::guard::Request;
use super::kinds::Kind;
use super::roll::RollOptions;
use crate::forecast::options::DrainOptions;
use std::collections::BTreeSet;
use std::time::Duration;

/// For how long after an interruption `--yes` resumes an identical request.
pub const RETRY_PERIOD: Duration = Duration::from_hours(1);

/// How closely a request resembles an earlier one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Likeness {
    Unrelated,
    /// It does the same to at least one of the same nodes.
    Overlapping,
    /// It does the same to the same nodes, with other options.
    SameWork,
    Identical,
}

impl Kind {
    /// Returns whether starting over can repeat a disruption, or lose track of a change.
    pub fn is_worth_resuming(self) -> bool {
        match self {
            Self::Drain
            | Self::Reboot
            | Self::Roll
            | Self::Replace
            | Self::Defrag
            | Self::PowerCycle
            | Self::PowerOff
            | Self::Move
            | Self::Resolve => true,
            Self::Cordon | Self::Uncordon | Self::Snapshot | Self::Unlock | Self::Query => false,
        }
    }
}

impl Request {
    pub fn likeness_to(&self, earlier: &Self) -> Likeness {
        let nodes: BTreeSet<_> = self.nodes.iter().collect();
        let earlier_nodes: BTreeSet<_> = earlier.nodes.iter().collect();
        if !self.kind.is_worth_resuming() || !self.has_action_of(earlier) {
            return Likeness::Unrelated;
        }

        if nodes != earlier_nodes {
            return if nodes.is_disjoint(&earlier_nodes) {
                Likeness::Unrelated
            } else {
                Likeness::Overlapping
            };
        }
        if self.has_options_of(earlier) { Likeness::Identical } else { Likeness::SameWork }
    }

    fn has_action_of(&self, earlier: &Self) -> bool {
        let action = |request: &Self| request.roll.as_ref().map(|roll| roll.action.clone());
        let remedy = |request: &Self| request.resolve.as_ref().map(|it| (it.budget.clone(), it.remedy));
        self.kind == earlier.kind
            && self.to == earlier.to
            && action(self) == action(earlier)
            && remedy(self) == remedy(earlier)
    }

    /// Ignores free text, and what the earlier run has derived from the state of the cluster.
    fn has_options_of(&self, earlier: &Self) -> bool {
        let mut drain = DrainOptions { reason: earlier.drain.reason.clone(), ..self.drain.clone() };
        if drain.skip_wait_for_delete.is_zero() {
            drain.skip_wait_for_delete = earlier.drain.skip_wait_for_delete;
        }
        let roll = |request: &Self| {
            request.roll.as_deref().map(|roll| RollOptions { is_selected: false, ..roll.clone() })
        };

        drain == earlier.drain
            && roll(self) == roll(earlier)
            && self.lock == earlier.lock
            && self.next_boot == earlier.next_boot
            && self.resolve == earlier.resolve
            && self.accept.keys().eq(earlier.accept.keys())
            // A plan records an accepted outage only if it causes one.
            && (self.outage || !earlier.outage)
    }
}
