//! The `reboot` run, which drains, reboots, verifies and uncordons a node.

use super::{KindRules, LockUse, OnNodes, PLAIN, Serviced};
use crate::access;
use crate::change::Change;
use crate::guard::{GuardInput, PermitFor, Request, deny_unsafe_reboot};
use crate::ids::NodeName;
use crate::report::Report;
use crate::roll::{left_alone, up_to_date};

/// The rules for `reboot`.
pub(super) static RULES: KindRules = KindRules {
    name: "reboot",
    about: "The whole way: gates, lock, backup, drain, reboot, verification, uncordon",
    asks: "Reboot",
    done: "rebooted",
    consequence: "The host goes down, and everything on it stops. You confirm each step",
    command: "pitstop run reboot",
    result: Serviced::back,
    nodes: OnNodes::One(
        "start the next run when the first node is back, or reboot all of them with pitstop roll NODE...",
    ),
    rights: &[access::CORDON, access::DRAIN, access::REBOOT],
    permits: |change| {
        matches!(
            change,
            Change::Cordon(_)
                | Change::Uncordon(_)
                | Change::Evict { .. }
                | Change::Delete { .. }
                | Change::Patch { .. }
                | Change::Command { .. }
                | Change::MoveLeader(_)
                | Change::Reboot(_)
                | Change::Around(_)
                | Change::File(_)
        )
    },
    denies: unsafe_now,
    lock: LockUse::Takes,
    asks_name: true,
    goes_in_steps: true,
    drains: true,
    reboots: true,
    uses_hosts: true,
    can_be_rehearsed: true,
    ..PLAIN
};

/// Denies the request if any of its nodes cannot be rebooted safely, ignoring those that a rolling update skips.
///
/// A reboot that was already requested may finish, because stopping halfway is no safer.
pub(super) fn unsafe_now(
    request: &Request,
    world: GuardInput<'_>,
    permit_for: PermitFor,
) -> Result<(), Report> {
    let alone = request.roll.as_ref().zip(world.listed());
    let alone = alone.map(|(roll, cluster)| left_alone(&roll.action, &request.nodes, cluster));
    let alone = alone.filter(|alone| alone.len() < request.nodes.len()).unwrap_or_default();
    let skipped = request.roll.as_ref().zip(world.listed());
    let skipped = skipped.map(|(roll, cluster)| up_to_date(&roll.action, &request.nodes, cluster));
    let skipped = skipped.unwrap_or_default();
    let has_turn = |node: &&NodeName| !alone.iter().any(|one| one.node == **node) && !skipped.contains(*node);
    request
        .nodes
        .iter()
        .filter(|node| permit_for.begins() && has_turn(node))
        .try_for_each(|node| deny_unsafe_reboot(node, world, request.outage))
}
