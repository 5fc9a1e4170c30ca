//! Sums up the counted nodes in one pass. A frame of the console asks for these figures dozens of times.

use crate::base::time::Stamp;
use crate::observe::watched_update::{NodePhase, NodeTracker, Role, RoleCount};

/// The state outside the trackers on which their totals depend.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Basis {
    pub is_listed: bool,
    pub was_mixed: bool,
}

/// The figures of the nodes that are part of the update.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Totals {
    /// In the order of `Role::ALL`.
    roles: [RoleTotals; Role::ALL.len()],
    pub(crate) touched: usize,
    /// The touched nodes whose activity could belong to a rolling update.
    pub(crate) involved: usize,
    /// Whether one of those was serviced, rather than only cordoned.
    pub(crate) is_evident: bool,
    /// Whether a tool has marked a node for an update.
    pub(crate) has_marked: bool,
    pub(crate) has_stuck: bool,
    /// Whether a touched node was cordoned.
    pub(crate) has_cordon: bool,
    /// When a node last made progress.
    pub(crate) moved: Option<Stamp>,
    /// When a node last made progress or changed its phase.
    pub(crate) changed: Option<Stamp>,
    pub(crate) last_completion: Option<Stamp>,
}

#[derive(Debug, Clone, Copy, Default)]
struct RoleTotals {
    total: usize,
    done: usize,
    pending: usize,
}

impl Totals {
    pub(crate) fn add(&mut self, track: &NodeTracker, was_mixed: bool) {
        let role = &mut self.roles[track.role as usize];
        role.total += 1;
        role.done += usize::from(track.phase == NodePhase::Done);
        role.pending += usize::from(track.is_pending());
        self.has_marked |= track.is_marked();
        self.has_stuck |= track.was_stuck;
        self.moved = self.moved.max(Some(track.moved));
        self.changed = self.changed.max(Some(track.moved.max(track.since)));

        if track.updates > 0 {
            self.last_completion = self.last_completion.max(track.done_at);
        }
        if !track.is_touched() {
            return;
        }

        self.touched += 1;
        self.has_cordon |= track.had_cordon;

        // Single-node pitstop runs and crashes do not count, however many there are.
        if !track.is_single_node_run && !track.has_crashed() {
            let is_evident = track.is_evidence(was_mixed);
            self.is_evident |= is_evident;
            self.involved += usize::from(is_evident || !track.may_be_scaled_down());
        }
    }

    pub(crate) fn nodes(&self) -> usize {
        self.roles.iter().map(|role| role.total).sum()
    }

    pub(crate) fn done(&self) -> usize {
        self.roles.iter().map(|role| role.done).sum()
    }

    /// Returns the completed and total node counts for each role that has nodes.
    pub(crate) fn by_role(&self) -> Vec<RoleCount> {
        let roles = Role::ALL.into_iter().zip(self.roles).filter(|(_, nodes)| nodes.total > 0);
        roles.map(|(role, RoleTotals { done, total, .. })| RoleCount { role, done, total }).collect()
    }

    pub(crate) fn pending(&self) -> usize {
        self.roles.iter().map(|role| role.pending).sum()
    }

    pub(crate) fn pending_with(&self, role: Role) -> usize {
        self.roles[role as usize].pending
    }
}
