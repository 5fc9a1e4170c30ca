//! The `power-off` and `power-cycle` runs, which control a machine's power out of band.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::cluster::etcd::EtcdView;
use crate::cluster::node::annotation::REBOOT_REQUESTED;
use crate::cmd;
use crate::run::access;
use crate::run::change::Change;
use crate::run::guard::{GuardInput, deny_unsafe_reboot};

/// The rules for `power-cycle`.
pub(super) static CYCLE: KindRules = KindRules {
    name: "power-cycle",
    about: "Power-cycle a machine through its management controller (BMC)",
    prompt: "Power-cycle",
    done: "power-cycled",
    command: "pitstop power-cycle",
    result: |on| {
        if on.has_cordon_state(None) { format!("{} was power-cycled", on.nodes) } else { on.ready_message() }
    },
    permits: |change| matches!(change, Change::PowerCycle(_)),
    ..OFF
};

/// The rules for `power-off`.
pub(super) const OFF: KindRules = KindRules {
    name: "power-off",
    about: "Power off a machine so that a lost node cannot rejoin",
    prompt: "Power off",
    verb: "cut power",
    done: "powered off",
    consequence: "Cuts power without a clean shutdown; unwritten data is lost",
    command: "pitstop power-off",
    result: |on| format!("{} is powered off; power-cycle it to start it", on.nodes),
    nodes: NodeScope::One("start the next run after the first node is back"),
    access_rules: &[access::NODE],
    permits: |change| matches!(change, Change::PowerOff(_)),
    denies: |request, world, _| request.nodes.iter().try_for_each(|node| deny_unsafe_power_cut(node, world)),
    lock: LockUse::Takes,
    requires_typed_name: true,
    cuts_power: true,
    ..DEFAULT_RULES
};

/// Applies the reboot rules to a working node. A node that is known to be down has nothing to lose, and is
/// the intended target of a power cycle.
fn deny_unsafe_power_cut(node: &NodeName, input: GuardInput<'_>) -> Result<(), Failure> {
    super::reboot::deny_without_machine(node, input)?;
    let is_down = input.node(node).is_some_and(|row| !row.is_ready());
    let clusters = || input.etcd().into_iter().flat_map(EtcdView::clusters);
    let mut members = clusters().filter_map(|cluster| cluster.member_on(node));
    if is_down && members.all(|member| !member.health.is_healthy()) {
        return Ok(());
    }

    deny_unsafe_reboot(node, input, false)?;
    let Some(cluster) = input.listed_cluster().filter(|cluster| cluster.hosts_control_plane_or_etcd(node))
    else {
        return Ok(());
    };
    let Some(other) = cluster.rebooting_control_plane(node) else { return Ok(()) };

    let message = format!("cutting the power of {node} is denied: {other} has a pending reboot");
    let clear = cmd!("kubectl annotate node {} {}-", other, REBOOT_REQUESTED);
    Err(Failure::new(FailureKind::Denied, message)
        .with_hint(format!("wait until {other} is back; if it will not reboot, run {clear}")))
}
