//! Transfers etcd leadership off a node so that its reboot does not cause an election.

use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use pitstop_domain::{Change, EtcdView, Failure, FailureKind, NodeName, Outcome, Step, StepKind};

/// Plans the leadership transfer for `node`.
pub(crate) fn plan(node: &NodeName, input: &PlanInput) -> Step {
    let leader = input.cluster.etcd.as_ref().and_then(|etcd| etcd.leader()?.node.as_ref());
    let leader_note = leader.map(|current| format!(" (current leader: {current})")).unwrap_or_default();
    let what = format!("transfer etcd leadership if {node} is the leader{leader_note}");
    let command = "etcdctl move-leader MEMBER-ID  # on the leader".to_owned();
    Step {
        may_skip: true,
        undo: Some("not undone; leadership is not moved back".to_owned()),
        ..Step::for_node(StepKind::MoveLeader, node, what, command)
    }
}

/// Transfers leadership if the node's member is the leader, and records that it must not lead when the node
/// goes down.
pub(crate) async fn move_leader(ctx: &StepContext) -> StepResult {
    let outcome = transfer_if_leader(ctx).await?;
    if !ctx.checkpoint().etcd.leads_elsewhere {
        ctx.save(|checkpoint| checkpoint.etcd.leads_elsewhere = true)?;
    }
    Ok(outcome)
}

/// Transfers leadership again just before the reboot if an election returned it to the node during the drain.
///
/// If the user skipped the transfer step, this only returns a message.
pub(in crate::step) async fn ensure_not_leader(
    ctx: &StepContext,
    view: Option<&EtcdView>,
) -> Result<Option<String>, Failure> {
    let node = ctx.node()?;
    let clusters = view.into_iter().flat_map(EtcdView::clusters).filter(|view| view.members.len() > 1);
    let mut leaders = clusters.filter_map(EtcdView::leader);
    let is_leader = leaders.any(|leader| leader.node.as_ref() == Some(node));
    match (is_leader, ctx.checkpoint().etcd.leads_elsewhere) {
        (false, _) => Ok(None),
        (true, false) => Ok(Some(format!("{node} is the etcd leader; leadership was not transferred"))),
        (true, true) => {
            ctx.note(format!("{node} is the etcd leader again; transferring leadership")).await;
            match transfer_if_leader(ctx).await? {
                Outcome::Done(message) => Ok(Some(message)),
                _ => Ok(None),
            }
        }
    }
}

async fn transfer_if_leader(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let etcd = ctx.backends().etcd.as_ref().ok_or_else(|| failure!(Local, "etcd is not configured"))?;
    if let Some(reason) = ctx.backends().datastore().other() {
        return Ok(Outcome::not_needed(reason));
    }

    let view = ctx.retry("querying etcd", || etcd.fetch_status()).await?;
    let clusters: Vec<&EtcdView> =
        view.clusters().filter(|cluster| cluster.member_on(node).is_some()).collect();
    if clusters.is_empty() {
        return Ok(Outcome::not_needed(format!("{node} hosts no known etcd member")));
    }

    let voters = |cluster: &EtcdView| cluster.quorum().map_or(0, |quorum| quorum.voters);
    if clusters.iter().all(|cluster| voters(cluster) == 1) {
        return Ok(Outcome::not_needed(format!("{node} hosts the only etcd member")));
    }

    let mut other_leaders = Vec::new();
    for cluster in &clusters {
        match cluster.leader() {
            Some(leader) if leader.node.as_ref() != Some(node) => other_leaders.push(leader.label()),
            Some(_) => {}
            None => {
                let reason = || format!("{} has no leader recognized by a majority", cluster.label());
                let reason = cluster.unseen.clone().unwrap_or_else(reason);
                return Err(Failure::new(FailureKind::Denied, reason)
                    .with_hint("wait until etcd is healthy, then retry"));
            }
        }
    }

    if other_leaders.len() == clusters.len() {
        other_leaders.dedup();
        return Ok(Outcome::not_needed(format!("the leader is {}, not {node}", other_leaders.join(", "))));
    }

    let change = Change::MoveLeader(node.clone());
    let leader = ctx
        .retry("transferring leadership", || ctx.apply_change(&change, etcd.move_leader(node, ctx.permit())))
        .await?;
    Ok(Outcome::Done(format!("{leader} is now the leader")))
}
