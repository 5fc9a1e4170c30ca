//! The `reboot` run, which drains, reboots, verifies and uncordons a node.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope, NodesOutcome};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::cluster::node::NodeRow;
use crate::run::access;
use crate::run::change::Change::{
    Annotate, Around, Command, Cordon, Delete, Evict, Exclude, File, Guard, GuardVolumes, Include,
    MoveLeader, Patch, Reboot, Uncordon, Unguard,
};
use crate::run::guard::{GuardInput, PermitPurpose, Request, deny_unsafe_reboot};
use crate::run::roll::{RollAction, excluded_nodes, up_to_date};
use std::collections::BTreeSet;

/// The rules for `reboot`.
pub(super) static RULES: KindRules = KindRules {
    name: "reboot",
    about: "Reboot a node: check, lock, back up, drain, reboot, verify, uncordon",
    prompt: "Reboot",
    done: "rebooted",
    command: "pitstop reboot",
    result: NodesOutcome::ready_message,
    nodes: NodeScope::One(
        "start the next run after the first node is back, or reboot them all with pitstop roll NODE...",
    ),
    access_rules: &[access::CORDON, access::DRAIN, access::REBOOT],
    permits: |change| {
        matches!(change, Cordon(_) | Uncordon(_) | Exclude(_) | Include(_) | Evict { .. } | Delete { .. })
            || matches!(
                change,
                Patch { .. } | Command { .. } | MoveLeader(_) | Reboot(_) | Around(_) | File(_)
            )
            || matches!(change, Annotate(_) | Guard(_) | Unguard(_) | GuardVolumes(_))
    },
    denies: deny_unsafe_reboots,
    lock: LockUse::Takes,
    requires_typed_name: true,
    confirms_each_step: true,
    drains: true,
    reboots: true,
    uses_hosts: true,
    can_be_rehearsed: true,
    ..DEFAULT_RULES
};

/// Denies the request if any of its nodes cannot be rebooted safely, ignoring those that a rolling update
/// skips.
///
/// A reboot that was already requested may finish, because stopping halfway is no safer.
pub(super) fn deny_unsafe_reboots(
    request: &Request,
    input: GuardInput<'_>,
    purpose: PermitPurpose,
) -> Result<(), Failure> {
    // The nodes that turn out to need a reboot are checked by `Permit::for_selection`.
    if request.roll.as_ref().is_some_and(|roll| roll.awaits_selection()) {
        return Ok(());
    }

    let mut skipped = BTreeSet::new();
    if let Some((roll, cluster)) = request.roll.as_ref().zip(input.listed_cluster()) {
        skipped = up_to_date(&roll.action, &request.nodes, cluster);
        let excluded = excluded_nodes(&roll.action, &request.nodes, cluster);
        if excluded.len() < request.nodes.len() {
            skipped.extend(excluded.into_iter().map(|entry| entry.node));
        }
    }

    let mut nodes =
        request.nodes.iter().filter(|node| purpose.is_before_request() && !skipped.contains(*node));
    let only_drains = request.roll.as_ref().is_some_and(|roll| roll.action == RollAction::DrainOnly);
    nodes.try_for_each(|node| {
        if !only_drains {
            deny_without_machine(node, input)?;
        }
        deny_unsafe_reboot(node, input, request.outage)?;
        if !only_drains && !request.outage {
            crate::run::guard::deny_api_endpoint(node, input, purpose)?;
        }
        Ok(())
    })
}

/// Denies servicing a Fargate or virtual node. What other platforms allow depends on the settings of the run.
pub(super) fn deny_without_machine(node: &NodeName, input: GuardInput<'_>) -> Result<(), Failure> {
    let platform = input.node(node).and_then(NodeRow::platform);
    let Some(platform) = platform.filter(|platform| !platform.has_machine()) else { return Ok(()) };
    Err(Failure::new(FailureKind::Denied, format!("cannot service {node}: {}", platform.limit()))
        .with_hint(platform.alternative(node.as_str())))
}
