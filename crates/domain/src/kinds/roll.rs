//! The `roll` run, a rolling update in which each node gets its own child run.

use super::{KindRules, LockUse, OnNodes, PLAIN, Serviced, reboot};
use crate::access;
use crate::change::Change;

/// The rules for `roll`.
pub(super) static RULES: KindRules = KindRules {
    name: "roll",
    about: "Nodes one after the other, each in a run of its own: the control plane first, then workers, several at a time",
    done: "all nodes are done",
    result: Serviced::back,
    nodes: OnNodes::Several,
    rights: &[access::CORDON, access::DRAIN, access::REBOOT],
    permits: |change| {
        matches!(
            change,
            Change::Uncordon(_)
                | Change::Patch { .. }
                | Change::Mark(_)
                | Change::Unmark(_)
                | Change::Around(_)
                | Change::File(_)
        )
    },
    denies: reboot::unsafe_now,
    lock: LockUse::Takes,
    asks_name: true,
    goes_in_steps: true,
    drains: true,
    reboots: true,
    uses_hosts: true,
    can_be_rehearsed: true,
    may_replace_nodes: true,
    ..PLAIN
};
