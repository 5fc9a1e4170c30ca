//! The `replace` run, which replaces a lost node with a new machine.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope, NodesOutcome};
use crate::Change::{DeleteNode, File, Provision, RemoveMember};
use crate::etcd::RESTORE_HINT;
use crate::guard::deny_if_other_control_plane_down;
use crate::{EtcdView, Failure, FailureKind, GuardInput, NodeName, NodeRow};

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
    permits: |change| matches!(change, RemoveMember { .. } | DeleteNode(_) | Provision { .. } | File(_)),
    denies: |request, world, permit_for| {
        let mut nodes = request.nodes.iter().filter(|_| permit_for.is_before_request());
        nodes.try_for_each(|node| deny_unsafe_replacement(node, world))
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
    let denied = |reason: &str, hint: &str| {
        Err(Failure::new(FailureKind::Denied, format!("replacing {node} is denied: {reason}"))
            .with_hint(hint))
    };
    let alive_hint = format!(
        "if the node just failed, wait a minute for the cluster to detect it and retry. If {node} responds, \
         reboot or drain it"
    );
    let clusters = || input.etcd().into_iter().flat_map(EtcdView::clusters);
    // Without quorum, no member can be removed and the node table is stale.
    if let Some(lost) = clusters().find(|etcd| etcd.has_lost_quorum()) {
        return denied(&lost.describe_quorum_loss(), &RESTORE_HINT.to_string());
    }
    if input.node(node).is_some_and(NodeRow::is_ready) {
        return denied("it is Ready", &alive_hint);
    }
    for cluster in clusters() {
        let Some(member) = cluster.member_on(node) else { continue };
        if member.health.is_healthy() {
            return denied(&format!("its {} member is healthy", cluster.label()), &alive_hint);
        }
        if let Some(quorum) = cluster.quorum().filter(|quorum| !quorum.can_remove(member)) {
            let reason =
                format!("{} would have no quorum ({})", cluster.label(), quorum.describe_removal(member));
            return denied(&reason, &RESTORE_HINT.to_string());
        }
    }
    deny_if_other_control_plane_down("replacing", node, input)
}
