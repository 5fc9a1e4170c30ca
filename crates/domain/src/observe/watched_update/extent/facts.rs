//! What is known about an update as a whole. The rules that change its nodes borrow this beside them.

use super::driver::Driver;
use super::fleet::Fleet;
use crate::base::selector::Selector;
use crate::cluster::node::NodeRow;
use crate::observe::watched_update::{NodeTracker, UpdateStage, UpdateTarget, WatchArgs};

#[derive(Clone, Copy)]
pub(crate) struct Facts<'a> {
    pub args: &'a WatchArgs,
    pub selector: Option<&'a Selector>,
    pub stage: UpdateStage,
    pub target: &'a UpdateTarget,
    pub driver: &'a Driver,
}

impl Facts<'_> {
    pub fn selects(self, row: &NodeRow) -> bool {
        self.selector.is_none_or(|selector| selector.matches(&row.labels))
    }

    /// Returns whether the activity in `fleet` amounts to a rolling update.
    pub fn is_recognized(self, fleet: &Fleet) -> bool {
        if self.stage == UpdateStage::Idle {
            return false;
        }
        if self.args.is_explicit() || self.driver.has_actor || fleet.has_surge_evidence {
            return true;
        }

        let totals = fleet.totals();
        let is_sole_target = totals.nodes() == 1 && self.selector.is_some();
        let is_several = totals.involved > 1 || fleet.was_mixed;
        totals.has_marked || totals.has_stuck || totals.is_evident && (is_several || is_sole_target)
    }

    pub fn is_incidental(self, fleet: &Fleet) -> bool {
        let is_bare_cordon = |track: &NodeTracker| track.is_only_cordoned() && !track.shows_update();
        !self.is_recognized(fleet)
            && fleet.touched().all(|track| track.is_single_node_run || is_bare_cordon(track))
    }
}
