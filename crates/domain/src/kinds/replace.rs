//! The `replace` run, which replaces a lost node with a new machine.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope, NodesOutcome};
use crate::etcd::RESTORE_HINT;
use crate::guard::deny_if_other_control_plane_down;
use crate::{Change, EtcdView, Failure, FailureKind, GuardInput, MemberRow, NodeName, NodeRow};

/// The rules for `replace`.
pub(super) static RULES: KindRules = KindRules {
    name: "replace",
    about: "Replace a lost node with a new machine, removing its etcd member and Node object",
    prompt: "Replace",
    done: "replaced",
    command: "pitstop run replace",
    result: NodesOutcome::ready_message,
    nodes: NodeScope::One("start the next run after the first node is back"),
    access_rules: &[&[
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
        request
            .nodes
            .iter()
            .filter(|_| permit_for.is_before_request())
            .try_for_each(|node| deny_unsafe_replacement(node, world))
    },
    lock: LockUse::Takes,
    requires_typed_name: true,
    confirms_each_step: true,
    uses_hosts: true,
    may_replace_nodes: true,
    ..DEFAULT_RULES
};

/// Denies the replacement if the node is Ready, its etcd member is healthy, quorum is or would be lost, or another
/// control-plane node is down. Only known state is considered.
fn deny_unsafe_replacement(node: &NodeName, input: GuardInput<'_>) -> Result<(), Failure> {
    let denied = |reason: &str| {
        Failure::new(FailureKind::Denied, format!("replacing {node} is denied: {reason}")).with_hint(format!(
            "if the node just failed, wait a minute for the cluster to detect it and retry. If {node} responds, \
             reboot or drain it"
        ))
    };
    // Without quorum, no member can be removed and the node table is stale.
    if let Some(lost) =
        input.etcd().into_iter().flat_map(EtcdView::clusters).find(|etcd| etcd.has_lost_quorum())
    {
        let reason = format!("replacing {node} is denied: {}", lost.describe_quorum_loss());
        return Err(Failure::new(FailureKind::Denied, reason).with_hint(RESTORE_HINT));
    }
    if input.node(node).is_some_and(NodeRow::is_ready) {
        return Err(denied("it is Ready"));
    }
    for cluster in input.etcd().into_iter().flat_map(EtcdView::clusters) {
        let Some(member) = cluster.member_on(node) else { continue };
        if member.health.is_healthy() {
            return Err(denied(&format!("its {} member is healthy", cluster.label())));
        }
        deny_lost_quorum(node, cluster, member)?;
    }
    deny_if_other_control_plane_down("replacing", node, input)
}

fn deny_lost_quorum(node: &NodeName, cluster: &EtcdView, member: &MemberRow) -> Result<(), Failure> {
    let Some(quorum) = cluster.quorum() else { return Ok(()) };
    if quorum.can_remove(member) {
        return Ok(());
    }
    let details = quorum.describe_removal(member);
    Err(Failure::new(
        FailureKind::Denied,
        format!("replacing {node} is denied: {} would have no quorum ({details})", cluster.label()),
    )
    .with_hint(RESTORE_HINT))
}
