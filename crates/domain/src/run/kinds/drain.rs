//! The `drain` run, which cordons nodes and evicts their pods.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope};
use crate::run::access;
use crate::run::change::Change::{
    Cordon, Delete, Evict, Exclude, Guard, GuardVolumes, Include, Uncordon, Unguard,
};
use crate::run::guard::{PermitPurpose, deny_if_other_control_plane_down};

/// The rules for `drain`.
pub(super) static RULES: KindRules = KindRules {
    name: "drain",
    about: "Cordon nodes and evict their pods, one node at a time",
    prompt: "Drain",
    verb: "drain",
    done: "drained",
    command: "kubectl drain",
    result: |on| {
        let state = match (on.has_cordon_state(Some(false)), on.is_single) {
            (true, _) => " and no longer cordoned",
            (false, true) => " and remains cordoned",
            (false, false) => " and remain cordoned",
        };
        format!("{} {} drained{state}", on.nodes, on.is_or_are())
    },
    nodes: NodeScope::Several,
    access_rules: &[access::CORDON, access::DRAIN],
    permits: |change| {
        matches!(change, Cordon(_) | Uncordon(_) | Exclude(_) | Include(_) | Evict { .. } | Delete { .. })
            || matches!(change, Guard(_) | Unguard(_) | GuardVolumes(_))
    },
    denies: |request, world, permit_for| {
        if permit_for == PermitPurpose::Undo {
            return Ok(());
        }
        request.nodes.iter().try_for_each(|node| deny_if_other_control_plane_down("draining", node, world))
    },
    lock: LockUse::Respects,
    drains: true,
    leaves_cordoned: true,
    can_be_rehearsed: true,
    ..DEFAULT_RULES
};
