//! The `replace` run, which replaces a lost node with a new machine.

use super::{KindRules, LockUse, OnNodes, PLAIN, Serviced};
use crate::change::Change;
use crate::etcd::{EtcdView, MemberRow, RESTORE};
use crate::guard::{GuardInput, deny_while_another_is_away};
use crate::ids::NodeName;
use crate::node::NodeRow;
use crate::report::{FailureKind, Report};

/// The rules for `replace`.
pub(super) static RULES: KindRules = KindRules {
    name: "replace",
    about: "Replace a lost node with a new machine: its etcd member and its Node object are removed",
    asks: "Replace",
    done: "replaced",
    command: "pitstop run replace",
    result: Serviced::back,
    nodes: OnNodes::One("start the next run when the first node is back"),
    rights: &[&[
        ("get", "", "nodes"),
        ("delete", "", "nodes"),
        ("list", "", "pods"),
        ("list", "", "events"),
        ("list", "apps", "daemonsets"),
        ("list", "discovery.k8s.io", "endpointslices"),
    ]],
    permits: |change| {
        matches!(
            change,
            Change::RemoveMember { .. } | Change::DeleteNode(_) | Change::Provision { .. } | Change::File(_)
        )
    },
    denies: |request, world, permit_for| {
        request.nodes.iter().filter(|_| permit_for.begins()).try_for_each(|node| deny(node, world))
    },
    lock: LockUse::Takes,
    asks_name: true,
    goes_in_steps: true,
    uses_hosts: true,
    may_replace_nodes: true,
    ..PLAIN
};

/// Denies the replacement if the node is Ready, its etcd member is healthy, quorum is or would be lost, or another
/// control-plane node is down. Only known state is considered.
fn deny(node: &NodeName, world: GuardInput<'_>) -> Result<(), Report> {
    let denied = |why: &str| {
        Report::new(FailureKind::Denied, format!("replacing {node} is denied: {why}")).hint(format!(
            "if it has just died, the cluster sees that within a minute: retry then. If it answers, reboot {node}, or drain it"
        ))
    };
    // Without quorum, no member can be removed and the node table is stale.
    if let Some(lost) =
        world.etcd().into_iter().flat_map(EtcdView::clusters).find(|one| one.has_lost_quorum())
    {
        let why = format!("replacing {node} is denied: {}", lost.without_quorum());
        return Err(Report::new(FailureKind::Denied, why).hint(RESTORE));
    }
    if world.node(node).is_some_and(NodeRow::is_ready) {
        return Err(denied("it is Ready"));
    }
    for cluster in world.etcd().into_iter().flat_map(EtcdView::clusters) {
        let Some(member) = cluster.on_node(node) else { continue };
        if member.health.is_healthy() {
            return Err(denied(&format!("its {} member is healthy", cluster.label())));
        }
        deny_lost_quorum(node, cluster, member)?;
    }
    deny_while_another_is_away("replacing", node, world)
}

fn deny_lost_quorum(node: &NodeName, cluster: &EtcdView, member: &MemberRow) -> Result<(), Report> {
    let Some(quorum) = cluster.quorum() else { return Ok(()) };
    if quorum.may_remove(member) {
        return Ok(());
    }
    let words = quorum.words_without(member);
    Err(Report::new(
        FailureKind::Denied,
        format!("replacing {node} is denied: {} would have no quorum: {words}", cluster.label()),
    )
    .hint(RESTORE))
}
