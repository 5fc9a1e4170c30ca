//! The `replace` run, which replaces a lost node with a new machine.

use super::{DEFAULT_RULES, KindRules, LockUse, NodeScope, NodesOutcome};
use crate::base::failure::{Failure, FailureKind};
use crate::base::ids::NodeName;
use crate::cluster::etcd::{EtcdView, RESTORE_HINT};
use crate::cluster::node::NodeRow;
use crate::run::change::Change::{DeleteNode, File, Provision, RemoveMember};
use crate::run::guard::{GuardInput, deny_if_other_control_plane_down};

/// The rules for `replace`.
pub(super) static RULES: KindRules = KindRules {
    name: "replace",
    about: "Replace a lost node with a new machine, removing its etcd member and Node object",
    prompt: "Replace",
    done: "replaced",
    command: "pitstop replace",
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
        if !permit_for.is_before_request() {
            return Ok(());
        }
        request.nodes.iter().try_for_each(|node| deny_unsafe_replacement(node, world))
    },
    lock: LockUse::Takes,
    requires_typed_name: true,
    confirms_each_step: true,
    uses_hosts: true,
    may_replace_nodes: true,
    ..DEFAULT_RULES
};

/// Denies the replacement if etcd is full, the node is Ready, its etcd member is healthy, quorum is or would
/// be lost, or another control-plane node is down. Only known state is considered.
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

    // A full etcd cannot store the node's status, so the node may be down although it is Ready.
    let hosting = clusters().filter(|etcd| etcd.member_on(node).is_some());
    if let Some(full) = input.etcd().into_iter().chain(hosting).find(|etcd| etcd.has_nospace()) {
        let steps = full.member_on(node).and_then(|member| full.lost_member_hint(member));
        let hint = steps.unwrap_or_else(|| {
            format!("first run {}, then retry if {node} is still down", crate::cmd!("pitstop defrag"))
        });
        return denied(&format!("{} is full and rejects writes", full.label()), &hint);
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
            // A member with an alarm counts as unhealthy, although it still votes.
            if let Some(alarm) = cluster.alarms().first() {
                let description = alarm.describe(&cluster.member_name(alarm.member));
                let hint = "list the alarms with etcdctl alarm list, and retry after they are resolved";
                return denied(&format!("{} reports {description}", cluster.label()), hint);
            }

            let reason =
                format!("{} would have no quorum ({})", cluster.label(), quorum.describe_removal(member));
            let mut others = cluster.members.iter().filter(|other| other.id != member.id);
            let hint = others
                .find_map(|other| other.remedy())
                .unwrap_or_else(|| "recover the other members first".to_owned());
            return denied(&reason, &hint);
        }
    }

    deny_if_other_control_plane_down("replacing", node, input).map_err(|failure| {
        match second_loss_hint(node, input) {
            Some(hint) => failure.with_hint(hint),
            None => failure,
        }
    })
}

/// Returns the steps that remove another control-plane node if it may be lost too.
///
/// The usual advice, to replace that node, would be refused because of `node`.
fn second_loss_hint(node: &NodeName, input: GuardInput<'_>) -> Option<String> {
    let other = &input.cluster?.unready_control_plane(node)?.name;
    let mut steps = vec![crate::cmd!("pitstop snapshot")];
    for cluster in input.etcd()?.clusters() {
        // Without the complete member list, the steps could leave the node's member behind.
        if cluster.unseen.is_some() || cluster.members.is_empty() {
            return None;
        }
        if let Some(member) = cluster.member_on(other) {
            steps.push(cluster.removal_command(member)?);
        }
    }

    steps.push(crate::cmd!("kubectl delete node {}", other));
    Some(format!(
        "recover {other} first; if it is permanently lost too, keep it powered off and run, in this order: {}. Then \
         retry, and join the new {other} by hand",
        steps.join(", ")
    ))
}
