//! The `drain` run, which cordons nodes and evicts their pods.

use super::{KindRules, LockUse, OnNodes, PLAIN};
use crate::access;
use crate::change::Change;
use crate::guard::{PermitFor, deny_while_another_is_away};

/// The rules for `drain`.
pub(super) static RULES: KindRules = KindRules {
    name: "drain",
    about: "Cordon nodes and move their pods away, one node after the other",
    asks: "Drain",
    does: "drain",
    done: "drained",
    command: "kubectl drain",
    result: |on| {
        let state = match (on.has(Some(false)), on.is_one) {
            (true, _) => ", and not cordoned any more",
            (false, true) => " and stays cordoned",
            (false, false) => " and stay cordoned",
        };
        format!("{} {} drained{state}", on.nodes, on.is())
    },
    nodes: OnNodes::Several,
    rights: &[access::CORDON, access::DRAIN],
    permits: |change| {
        matches!(
            change,
            Change::Cordon(_) | Change::Uncordon(_) | Change::Evict { .. } | Change::Delete { .. }
        )
    },
    denies: |request, world, permit_for| {
        request
            .nodes
            .iter()
            .filter(|_| permit_for != PermitFor::PutBack)
            .try_for_each(|node| deny_while_another_is_away("draining", node, world))
    },
    lock: LockUse::Heeds,
    drains: true,
    leaves_cordoned: true,
    can_be_rehearsed: true,
    ..PLAIN
};
