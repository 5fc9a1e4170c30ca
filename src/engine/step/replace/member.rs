//! Removes the lost node's member from each etcd cluster that it belonged to.

use super::{NO_UNDO, lost, reading};
use crate::domain::change::Change;
use crate::domain::etcd::EtcdView;
use crate::domain::ids::NodeName;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::engine::checkpoint::MemberBefore;
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Settings;

/// Plans the removal of the etcd members of `node`.
pub(in crate::engine) fn plan(node: &NodeName, settings: &Settings) -> Step {
    Step {
        timeout: SHORT + reading(settings),
        undo: Some(NO_UNDO.to_owned()),
        ..Step::on(
            StepKind::RemoveMember,
            node,
            format!("remove the etcd member of {node} for good, through another member"),
            "etcdctl member remove MEMBER-ID  # of the lost node".to_owned(),
        )
    }
}

/// Removes the members by the IDs recorded at the start of the run. Fails if the node now has a different member.
pub(in crate::engine::step) async fn remove(job: &Job) -> StepEnding {
    let (node, lost) = (job.node()?, lost(job)?);
    let etcd = job.backends().etcd.as_ref().ok_or_else(|| {
        Report::new(FailureKind::Local, "etcd is not configured")
            .hint("see [cluster.X.etcd] in the configuration")
    })?;
    let rows = job.patiently("reading the nodes", || job.backends().cluster.node_objects()).await?;
    crate::engine::locate(job.backends(), &rows).await;
    let view = job.patiently("looking at etcd", || etcd.look()).await?;
    let is_known = |cluster: &EtcdView| {
        let id = cluster.on_node(node).map(|member| member.id);
        id.is_none_or(|id| lost.members.iter().any(|known| known.cluster == cluster.name && known.id == id))
    };
    if let Some(cluster) = view.clusters().find(|cluster| !is_known(cluster)) {
        let words = format!("the {} member on {node} is another one than at the beginning", cluster.label());
        return Err(Report::new(FailureKind::Identity, words)
            .hint("somebody works on it already: look at etcdctl member list, then abort"));
    }
    if lost.members.is_empty() {
        return Ok(Outcome::needless(format!("{node} had no etcd member")));
    }
    let mut words = Vec::new();
    for member in &lost.members {
        words.push(one(job, member).await?);
    }
    Ok(Outcome::Done(words.join("; ")))
}

/// Removes one member unless it is already gone, and returns a log message.
async fn one(job: &Job, member: &MemberBefore) -> Result<String, Report> {
    let (node, id) = (job.node()?, member.id);
    let named = job.backends().etcd.as_ref().and_then(|etcd| etcd.named_so(&member.cluster));
    let etcd = named.ok_or_else(|| {
        Report::new(FailureKind::NotFound, format!("etcd {} is not looked at any more", member.cluster))
    })?;
    let gone = format!("member {id:x} is on no list any more");
    let view = job.patiently("looking at etcd", || etcd.look()).await?;
    if view.unseen.is_none() && !view.members.iter().any(|row| row.id == id) {
        return Ok(gone);
    }
    crate::engine::step::recheck::still_open(job).await?;
    let change = Change::RemoveMember { node: node.clone(), member: id };
    let go = job.begin_irreversible(&change, |_| {});
    job.say(format!("removing member {id:x}"));
    let answer = etcd.remove_member(node, id, job.permit(), go).await;
    job.answered(&change, &answer);
    Ok(match answer? {
        Some(witness) => format!("member {id:x} removed: {witness} does not list it any more"),
        None => gone,
    })
}
