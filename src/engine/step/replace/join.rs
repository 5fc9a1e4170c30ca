//! Waits for the replacement machine to join: a new Node object that is Ready and, if the old node had an etcd member,
//! a new healthy voting member.

use super::{lost, present};
use crate::backend::clock::now;
use crate::domain::etcd::EtcdView;
use crate::domain::ids::NodeName;
use crate::domain::node::NodeRow;
use crate::domain::plan::{Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, Progress};
use crate::domain::time::{brief, clock};
use crate::engine::checkpoint::{LostNode, MemberBefore};
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Settings;
use crate::engine::step::preflight::before_of;
use std::time::Duration;

/// Plans the step that waits for the replacement of `node`.
pub(in crate::engine) fn plan(node: &NodeName, has_member: bool, settings: &Settings) -> Step {
    let (timing, replace) = (&settings.timing, &settings.service.replace);
    let by_hand = if replace.command.is_none() { replace.by_hand } else { Duration::ZERO };
    let limit = timing.back + timing.ready + by_hand;
    let member = if has_member { ", and its new etcd member votes and answers" } else { "" };
    Step {
        timeout: limit + Duration::from_mins(1),
        ..Step::on(
            StepKind::Join,
            node,
            format!("another Node {node} is there and Ready within {}{member}", brief(limit)),
            crate::cmd!("kubectl get node {} -w", node),
        )
    }
}

/// Waits for the new node and its etcd members, and records them as the run's node.
pub(in crate::engine::step) async fn join(job: &Job) -> StepEnding {
    let (node, lost) = (job.node()?, lost(job)?);
    let timing = &job.backends().settings.timing;
    // Time out before the driver does, in order to report more detail.
    let limit = job.step.timeout.saturating_sub(Duration::from_mins(1));
    let began = now();
    loop {
        let deadline = began.plus(limit + job.extra());
        let text = match look(job, &lost).await? {
            Ok((row, members)) => return adopt(job, &lost, &row, members),
            Err(text) => text,
        };
        if now() >= deadline {
            let words = format!("the new {node} has not joined within {}", clock(limit + job.extra()));
            return Err(Report::new(FailureKind::Timeout, words).because(text).hint(
                "Look at the machine's own console (BMC) and its kubelet; if nobody has made it yet, make it now. A retry waits once more",
            ));
        }
        let text = format!("{text}, {}", clock(now().since(began)));
        job.progress(Progress { text, deadline: Some(deadline), ..Progress::default() });
        tokio::time::sleep(timing.poll).await;
    }
}

/// The new node and its etcd members.
type JoinFound = (NodeRow, Vec<MemberBefore>);

/// Returns the joined node, or an inner error that describes what is still pending. Fails if the old machine has
/// registered again.
async fn look(job: &Job, lost: &LostNode) -> Result<Result<JoinFound, String>, Report> {
    let node = job.node()?;
    let Some(row) = present(job).await?.filter(|row| row.uid != lost.row.uid) else {
        return Ok(Err(format!("waiting for a new Node {node}")));
    };
    if !row.boot_id.is_empty() && row.boot_id == lost.row.boot_id {
        let words = format!("the old machine has registered {node} again: it runs, in boot {}", row.boot_id);
        return Err(Report::new(FailureKind::Identity, words).hint(format!(
            "switch it off for good, {}, and make the new machine; then retry",
            crate::cmd!("kubectl delete node {}", node)
        )));
    }
    if !row.is_ready() {
        return Ok(Err(format!("{node} has registered and is not Ready yet")));
    }
    Ok(members(job, lost).await.map(|members| (row, members)))
}

/// Returns the node's new member in each etcd cluster that needs one, or a description of what is still pending.
async fn members(job: &Job, lost: &LostNode) -> Result<Vec<MemberBefore>, String> {
    let Some(etcd) =
        job.backends().etcd.as_ref().filter(|_| lost.row.is_control_plane() || !lost.members.is_empty())
    else {
        return Ok(Vec::new());
    };
    let rows = job.backends().cluster.node_objects().await.map_err(|error| error.to_string())?;
    crate::engine::locate(job.backends(), &rows).await;
    let view = etcd.look().await.map_err(|error| error.to_string())?;
    let clusters = view.clusters().filter(|cluster| wants_member(cluster, lost, &rows));
    clusters.map(|cluster| member(&lost.row.name, cluster, lost)).collect()
}

/// Returns whether the new node must join `cluster`: either the lost node had a member in it, or all other
/// control-plane nodes have one and its own was removed manually.
fn wants_member(cluster: &EtcdView, lost: &LostNode, rows: &[NodeRow]) -> bool {
    let is_other = |row: &&NodeRow| row.is_control_plane() && row.name != lost.row.name;
    let mut others = rows.iter().filter(is_other).peekable();
    let are_hosts = others.peek().is_some() && others.all(|row| cluster.on_node(&row.name).is_some());
    lost.members.iter().any(|member| member.cluster == cluster.name)
        || (lost.row.is_control_plane() && are_hosts)
}

fn member(name: &NodeName, cluster: &EtcdView, lost: &LostNode) -> Result<MemberBefore, String> {
    let is_removed = |id| lost.members.iter().any(|member| member.id == id);
    let Some(row) = cluster.on_node(name).filter(|row| !is_removed(row.id)) else {
        return Err(format!("{name} is Ready; its new {} member is not there yet", cluster.label()));
    };
    if row.learner || !row.health.is_healthy() {
        let concerns = row.concerns().join("; ");
        return Err(format!("the new {} member {:x} is not ready yet: {concerns}", cluster.label(), row.id));
    }
    before_of(cluster, name).ok_or_else(|| format!("{name} has no member"))
}

/// Records the new node in the checkpoint. Warns if it has the old machine ID, which indicates the same hardware,
/// possibly not reinstalled.
fn adopt(job: &Job, lost: &LostNode, row: &NodeRow, members: Vec<MemberBefore>) -> StepEnding {
    let ids: Vec<String> = members.iter().map(|member| format!("{:x}", member.id)).collect();
    job.save(|checkpoint| {
        let mut members = members.into_iter();
        checkpoint.node_uid = Some(row.uid.clone());
        checkpoint.member_before = members.next();
        checkpoint.members_beside = members.collect();
        checkpoint.returned = row.ready_since;
    })?;
    let mut words = format!("{} is another Node now, uid {}, Ready", row.name, row.uid);
    if !ids.is_empty() {
        words.push_str(&format!("; its new etcd member is {}", ids.join(", ")));
    }
    if row.machine_id.is_empty() || row.machine_id != lost.row.machine_id {
        return Ok(Outcome::Done(words));
    }
    Ok(Outcome::Warned(format!(
        "{words}; it has the machine id of the lost one: make sure that it was set up again, and that no second one runs"
    )))
}
