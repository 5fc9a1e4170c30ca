//! Transfers etcd leadership off a node so that its reboot does not cause an election.

use crate::domain::change::Change;
use crate::domain::etcd::EtcdView;
use crate::domain::ids::NodeName;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::engine::facts::PlanInput;
use crate::engine::job::{Job, StepEnding};

/// Plans the leadership transfer for `node`.
pub(in crate::engine) fn plan(node: &NodeName, facts: &PlanInput) -> Step {
    let leads = facts.cluster.etcd.as_ref().and_then(|etcd| etcd.leader()).map(|leader| leader.node.as_ref());
    let now = match leads {
        Some(Some(on)) if on == node => format!(" ({node} leads now)"),
        Some(Some(on)) => format!(" ({on} leads now)"),
        _ => String::new(),
    };
    Step {
        may_skip: true,
        undo: Some("not undone: the leadership stays where it goes".to_owned()),
        ..Step::on(
            StepKind::MoveLeader,
            node,
            format!("move the etcd leadership away from {node}, if it leads{now}"),
            "etcdctl move-leader MEMBER-ID  # asked of the leader".to_owned(),
        )
    }
}

/// Transfers leadership if the node's member is the leader, and records that it must not lead when the node goes down.
pub(super) async fn move_away(job: &Job) -> StepEnding {
    let outcome = look_and_move(job).await?;
    if !job.checkpoint().leads_elsewhere {
        job.save(|checkpoint| checkpoint.leads_elsewhere = true)?;
    }
    Ok(outcome)
}

/// Transfers leadership again just before the reboot if an election returned it to the node during the drain.
///
/// If the user skipped the transfer step, this only returns a message.
pub(super) async fn still_elsewhere(job: &Job, view: Option<&EtcdView>) -> Result<Option<String>, Report> {
    let node = job.node()?;
    let clusters = view.into_iter().flat_map(EtcdView::clusters).filter(|view| view.members.len() > 1);
    let mut leaders = clusters.filter_map(EtcdView::leader);
    let leads = leaders.any(|leader| leader.node.as_ref() == Some(node));
    match (leads, job.checkpoint().leads_elsewhere) {
        (false, _) => Ok(None),
        (true, false) => Ok(Some(format!("{node} leads etcd: its leadership was not moved away"))),
        (true, true) => {
            job.note(format!("the etcd leadership came back to {node}: moving it away once more")).await;
            match look_and_move(job).await? {
                Outcome::Done(words) => Ok(Some(words)),
                _ => Ok(None),
            }
        }
    }
}

async fn look_and_move(job: &Job) -> StepEnding {
    let node = job.node()?;
    let etcd = job
        .backends()
        .etcd
        .as_ref()
        .ok_or_else(|| Report::new(FailureKind::Local, "etcd is not configured"))?;
    if let Some((why, _)) = etcd.other_store() {
        return Ok(Outcome::needless(why));
    }
    let view = job.patiently("looking at etcd", || etcd.look()).await?;
    let clusters: Vec<&EtcdView> =
        view.clusters().filter(|cluster| cluster.on_node(node).is_some()).collect();
    if clusters.is_empty() {
        return Ok(Outcome::needless(format!("{node} hosts no etcd member that is known")));
    }
    let voters = |cluster: &EtcdView| cluster.quorum().map_or(0, |quorum| quorum.voters);
    if clusters.iter().all(|cluster| voters(cluster) == 1) {
        return Ok(Outcome::needless(format!(
            "{node} hosts the only etcd member: there is no other to lead"
        )));
    }
    let mut elsewhere = Vec::new();
    for cluster in &clusters {
        match cluster.leader() {
            Some(leader) if leader.node.as_ref() != Some(node) => elsewhere.push(leader.label()),
            Some(_) => {}
            None => {
                let why = || format!("{} has no leader that most voters agree on", cluster.label());
                let why = cluster.unseen.clone().unwrap_or_else(why);
                return Err(
                    Report::new(FailureKind::Denied, why).hint("wait until etcd is healthy, then retry")
                );
            }
        }
    }
    if elsewhere.len() == clusters.len() {
        elsewhere.dedup();
        return Ok(Outcome::needless(format!("{} leads, not {node}", elsewhere.join(", "))));
    }
    let change = Change::MoveLeader(node.clone());
    let leader = job
        .patiently("moving the leadership", || job.change(&change, etcd.move_leader(node, job.permit())))
        .await?;
    Ok(Outcome::Done(format!("{leader} leads now")))
}
