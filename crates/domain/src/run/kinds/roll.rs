//! The `roll` run, a rolling update in which each node gets its own child run.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope, NodesOutcome, reboot};
use crate::run::access;
use crate::run::change::Change::{Around, File, Mark, Patch, Uncordon, Unmark};

/// The rules for `roll`.
pub(super) static RULES: KindRules = KindRules {
    name: "roll",
    about: "Update nodes in separate node runs: control-plane nodes one at a time, then workers, several at a time",
    done: "all nodes are done",
    result: NodesOutcome::ready_message,
    nodes: NodeScope::Several,
    access_rules: &[access::CORDON, access::DRAIN, access::REBOOT],
    permits: |change| {
        matches!(change, Uncordon(_) | Patch { .. } | Mark(_) | Unmark(_) | Around(_) | File(_))
    },
    denies: reboot::deny_unsafe_reboots,
    lock: LockUse::Takes,
    requires_typed_name: true,
    confirms_each_step: true,
    drains: true,
    reboots: true,
    uses_hosts: true,
    can_be_rehearsed: true,
    may_replace_nodes: true,
    ..DEFAULT_RULES
};
