//! The `power-off` and `power-cycle` runs, which control a machine's power out of band.

use super::{KindRules, LockUse, OnNodes, PLAIN};
use crate::access;
use crate::change::Change;
use crate::etcd::EtcdView;
use crate::guard::{GuardInput, deny_unsafe_reboot};
use crate::ids::NodeName;
use crate::report::Report;

/// The rules for `power-cycle`.
pub(super) static CYCLE: KindRules = KindRules {
    name: "power-cycle",
    about: "Switch a machine off and on, through its management controller (BMC)",
    asks: "Cut the power of",
    done: "switched off and on",
    command: "pitstop run power-cycle",
    result: |on| {
        if on.has(None) { format!("{} was switched off and on", on.nodes) } else { on.back() }
    },
    permits: |change| matches!(change, Change::PowerCycle(_)),
    ..OFF
};

/// The rules for `power-off`.
pub(super) const OFF: KindRules = KindRules {
    name: "power-off",
    about: "Switch a machine off, so that a lost node cannot come back",
    asks: "Switch off",
    does: "cut the power",
    done: "its power is off",
    consequence: "The machine stops without a shutdown; unwritten data is lost",
    command: "pitstop run power-off",
    result: |on| format!("{} is off until its power is cycled", on.nodes),
    nodes: OnNodes::One("start the next run when the first node is back"),
    rights: &[access::NODE],
    permits: |change| matches!(change, Change::PowerOff(_)),
    denies: |request, world, _| request.nodes.iter().try_for_each(|node| deny(node, world)),
    lock: LockUse::Takes,
    asks_name: true,
    cuts_power: true,
    ..PLAIN
};

/// Applies the reboot rules to a working node. A node that is known to be down has nothing to lose, and is the intended
/// target of a power cycle.
fn deny(node: &NodeName, world: GuardInput<'_>) -> Result<(), Report> {
    let is_away = world.node(node).is_some_and(|row| !row.is_ready());
    let clusters = || world.etcd().into_iter().flat_map(EtcdView::clusters);
    let mut members = clusters().filter_map(|cluster| cluster.on_node(node));
    if is_away && members.all(|member| !member.health.is_healthy()) {
        return Ok(());
    }
    deny_unsafe_reboot(node, world, false)
}
