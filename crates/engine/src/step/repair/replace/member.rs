//! Removes the lost node's member from each etcd cluster that it belonged to.

use super::{NO_UNDO, loss_checks_timeout, lost_node};
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use crate::step::guard::clearance::{self, Disruption};
use crate::store::checkpoint::MemberBefore;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, EtcdView, Failure, FailureKind, NodeName, Outcome, Step, StepKind};

/// Plans the removal of the etcd members of `node`.
pub(crate) fn plan(node: &NodeName, settings: &Settings) -> Step {
    let what = format!("permanently remove the etcd member on {node}, via another member");
    let command = "etcdctl member remove MEMBER-ID  # the lost node's member".to_owned();
    Step {
        timeout: SHORT_TIMEOUT + loss_checks_timeout(settings),
        undo: Some(NO_UNDO.to_owned()),
        ..Step::for_node(StepKind::RemoveMember, node, what, command)
    }
}

/// Removes the members by the IDs recorded at the start of the run. Fails if the node now has a different
/// member.
pub(crate) async fn remove_members(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let lost = lost_node(ctx)?;
    let etcd = ctx.backends().etcd.as_ref().ok_or_else(|| {
        failure!(Local, "etcd is not configured").with_hint("set [cluster.CONTEXT.etcd] in the configuration")
    })?;
    let rows = ctx.retry("listing nodes", || ctx.cluster().list_node_objects()).await?;
    crate::setup::locate::locate_etcd(ctx.backends(), &rows).await;

    let view = ctx.retry("querying etcd", || etcd.fetch_status()).await?;
    let is_known = |cluster: &EtcdView| {
        let id = cluster.member_on(node).map(|member| member.id);
        id.is_none_or(|id| {
            lost.members.iter().any(|recorded| recorded.cluster == cluster.name && recorded.id == id)
        })
    };

    if let Some(cluster) = view.clusters().find(|cluster| !is_known(cluster)) {
        let messages = format!("the {} member on {node} has changed since this run started", cluster.label());
        let hint = "another user or tool is already working on it; check etcdctl member list, then abort";
        return Err(Failure::new(FailureKind::Identity, messages).with_hint(hint));
    }
    if lost.members.is_empty() {
        return Ok(Outcome::not_needed(format!("{node} had no etcd member")));
    }

    let mut messages = Vec::new();
    for member in &lost.members {
        messages.push(remove_one_member(ctx, member).await?);
    }
    Ok(Outcome::Done(messages.join("; ")))
}

/// Removes one member unless it is already gone, and returns a log message.
async fn remove_one_member(ctx: &StepContext, member: &MemberBefore) -> Result<String, Failure> {
    let node = ctx.node()?;
    let id = member.id;
    let client = ctx.backends().etcd.as_ref().and_then(|etcd| etcd.cluster_by_name(&member.cluster));
    let etcd = client.ok_or_else(|| failure!(NotFound, "etcd {} is no longer monitored", member.cluster))?;
    let already_removed = format!("member {id:x} was already removed");
    let view = ctx.retry("querying etcd", || etcd.fetch_status()).await?;
    if view.unseen.is_none() && !view.members.iter().any(|row| row.id == id) {
        return Ok(already_removed);
    }

    let checked = clearance::check(ctx, Disruption::Removal).await?;
    let change = Change::RemoveMember { node: node.clone(), member: id };
    ctx.set_status(format!("removing member {id:x}"));

    let before_send = async { Ok(checked.confirm_after(ctx.begin_irreversible(&change, |_| {})).await?) };
    let result = etcd.remove_member(node, id, ctx.permit(), Box::pin(before_send)).await;
    ctx.record_result(&change, &result);
    Ok(match result? {
        Some(witness) => format!("member {id:x} removed (confirmed by {witness})"),
        None => already_removed,
    })
}
