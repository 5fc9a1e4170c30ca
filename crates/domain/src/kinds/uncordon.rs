//! The `uncordon` run, which marks nodes schedulable.

use super::{KindRules, OnNodes, PLAIN};
use crate::access;
use crate::change::Change;

/// The rules for `uncordon`.
pub(super) static RULES: KindRules = KindRules {
    name: "uncordon",
    about: "Make nodes schedulable",
    asks: "Uncordon",
    does: "uncordon",
    done: "uncordoned",
    consequence: "New pods may start here immediately",
    command: "kubectl uncordon",
    result: |on| {
        let state = if on.has(Some(true)) { "cordoned again" } else { "schedulable" };
        format!("{} {} {state}", on.nodes, on.is())
    },
    nodes: OnNodes::Several,
    rights: &[access::CORDON],
    permits: |change| matches!(change, Change::Uncordon(_)),
    heeds_windows: false,
    can_be_rehearsed: true,
    lifts_any_cordon: true,
    ..PLAIN
};
