//! The `uncordon` run, which marks nodes schedulable.

use super::{DEFAULT_RULES, KindRules, NodeScope};
use crate::run::access;
use crate::run::change::Change;

/// The rules for `uncordon`.
pub(super) static RULES: KindRules = KindRules {
    name: "uncordon",
    about: "Mark nodes as schedulable",
    prompt: "Uncordon",
    verb: "uncordon",
    done: "uncordoned",
    consequence: "New pods can be scheduled immediately",
    command: "kubectl uncordon",
    result: |on| {
        let state = if on.has_cordon_state(Some(true)) {
            "cordoned again"
        } else if on.is_tainted {
            "uncordoned"
        } else {
            "schedulable"
        };
        format!("{} {} {state}", on.nodes, on.is_or_are())
    },
    nodes: NodeScope::Several,
    access_rules: &[access::CORDON],
    permits: |change| matches!(change, Change::Uncordon(_)),
    respects_windows: false,
    can_be_rehearsed: true,
    lifts_any_cordon: true,
    only_schedulability: true,
    ..DEFAULT_RULES
};
