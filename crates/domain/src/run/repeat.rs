//! Decides whether a request repeats that of an unfinished run.

use super::guard::Request;
use super::kinds::Kind;
use crate::base::ids::NodeName;
use crate::cluster::lock::LockChoice;
use crate::cluster::node::NodeRow;
use std::collections::BTreeSet;
use std::fmt;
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

/// Why a request is not the work of an unfinished run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Difference {
    Nodes,
    Options,
    /// Holds the names of the commands, safeguards and other settings that have changed.
    Settings(Vec<String>),
    /// Describes the result of a finished step that the cluster no longer shows.
    Undone(String),
    /// The run was a reboot of this node, which is back in service.
    Over(NodeName),
}

impl fmt::Display for Difference {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Nodes => f.write_str("the nodes differ"),
            Self::Options => f.write_str("the options differ"),
            Self::Settings(names) => write!(f, "the settings have changed ({})", names.join(", ")),
            Self::Undone(text) => f.write_str(text),
            Self::Over(node) => write!(f, "{node} is back in service"),
        }
    }
}

/// Returns whether the unfinished reboot of a single node is over, so that the next request is for another one.
/// `has_begun` is whether the reboot was requested or has happened.
pub fn is_reboot_over(row: &NodeRow, has_begun: bool) -> bool {
    has_begun && !row.cordoned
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

    /// Compares the whole requests, except for free text and for what derives from the cluster or the time.
    fn has_options_of(&self, earlier: &Self) -> bool {
        let mut request = Self {
            nodes: earlier.nodes.clone(),
            blocked: earlier.blocked,
            keep_until: earlier.keep_until,
            ..self.clone()
        };
        request.drain.reason = earlier.drain.reason.clone();
        for (name, reason) in &mut request.accept {
            *reason = earlier.accept.get(name).cloned().unwrap_or_default();
        }

        if request.drain.skip_wait_for_delete.is_zero() {
            request.drain.skip_wait_for_delete = earlier.drain.skip_wait_for_delete;
        }
        if let (Some(roll), Some(earlier)) = (&mut request.roll, &earlier.roll) {
            roll.is_selected = earlier.is_selected;
            roll.adopt_default_pause(earlier);
        }
        // A repeated command adopts the lock of a killed run without the flag.
        if request.lock == LockChoice::Take && earlier.lock == LockChoice::Adopt {
            request.lock = LockChoice::Adopt;
        }
        // A plan records an accepted outage only if it causes one.
        request.outage &= earlier.outage;
        request == *earlier
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::run::roll::RollOptions;

    #[test]
    fn unset_pause_matches_only_a_planned_default() {
        let roll = |seconds: Option<u64>| {
            let control_plane_interval = seconds.map(std::time::Duration::from_secs);
            let options = RollOptions { control_plane_interval, ..RollOptions::default() };
            Request { roll: Some(Box::new(options)), ..Request::new(Kind::Roll, vec!["cp-1".into()]) }
        };
        for (asked, planned, is_identical) in
            [(None, 0, true), (None, 15, true), (None, 60, false), (Some(15), 0, false)]
        {
            let likeness = roll(asked).likeness_to(&roll(Some(planned)));
            assert_eq!(likeness == Likeness::Identical, is_identical, "{asked:?} {planned}");
        }
    }
}
