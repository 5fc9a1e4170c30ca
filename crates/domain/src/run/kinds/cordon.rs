//! The `cordon` run, which marks nodes unschedulable.

use super::{DEFAULT_RULES, KindRules, NodeScope};
use crate::run::access;
use crate::run::change::Change;

/// The rules for `cordon`.
pub(super) static RULES: KindRules = KindRules {
    name: crate::cluster::node::CordonNote::PLAIN_CORDON,
    about: "Mark nodes as unschedulable",
    prompt: "Cordon",
    verb: "cordon",
    done: "cordoned",
    consequence: "Blocks new pods; evicts none, but some operators then move theirs",
    command: "kubectl cordon",
    result: |on| {
        let is_open = on.has_cordon_state(Some(false));
        let state = if is_open { "no longer cordoned" } else { "cordoned (unschedulable)" };
        format!("{} {} {state}", on.nodes, on.is_or_are())
    },
    nodes: NodeScope::Several,
    access_rules: &[access::CORDON],
    permits: |change| matches!(change, Change::Cordon(_) | Change::Uncordon(_)),
    respects_windows: false,
    leaves_cordoned: true,
    can_be_rehearsed: true,
    only_schedulability: true,
    ..DEFAULT_RULES
};
