//! Waits for the replacement machine to join: a new Node object that is Ready and, if the old node had an
//! etcd member, a new healthy voting member.

use super::{current_node, lost_node};
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use crate::step::guard::preflight::member_baseline;
use crate::store::checkpoint::{LostNode, MemberBefore};
use pitstop_domain::base::text::short_boot_id;
use pitstop_domain::base::time::{format_duration, format_timer};
use pitstop_domain::{EtcdView, Failure, FailureKind, NodeName, NodeRow, Outcome, Step, StepKind, cmd};
use std::time::Duration;

/// Plans the step that waits for the replacement of `node`.
pub(crate) fn plan(node: &NodeName, has_member: bool, settings: &Settings) -> Step {
    let timing = &settings.timing;
    let replace = &settings.service.replace;
    let manual_timeout = if replace.command.is_none() { replace.manual_timeout } else { Duration::ZERO };
    let timeout = timing.boot_timeout + timing.ready_timeout + manual_timeout;
    let member = if has_member { ", with a responsive voting etcd member" } else { "" };
    let what = format!(
        "wait up to {} for the new {node} to join and become Ready{member}",
        format_duration(timeout)
    );
    let command = cmd!("kubectl get node {} -w", node);
    Step { timeout: timeout + Duration::from_mins(1), ..Step::for_node(StepKind::Join, node, what, command) }
}

/// Waits for the new node and its etcd members, and records them as the run's node.
pub(crate) async fn wait_for_join(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let lost = lost_node(ctx)?;

    // Time out before the driver does, in order to report more detail.
    let mut wait = ctx.wait(Limit::Within(ctx.step.timeout.saturating_sub(Duration::from_mins(1))));
    loop {
        let text = match check_joined(ctx, &lost).await? {
            Ok((row, members)) => return adopt_node(ctx, &lost, &row, members),
            Err(text) => text,
        };
        if wait.is_over() {
            let timeout = format_timer(wait.timeout());
            let failure = failure!(Timeout, "the new {node} did not join within {timeout}").with_cause(text);
            return Err(failure.with_hint(
                "Check the machine's console (BMC) and kubelet, or provision it if it does not exist yet. Retry to \
                 keep waiting",
            ));
        }

        wait.pause(format!("{text}, {}", format_timer(wait.elapsed()))).await?;
    }
}

/// The new node and its etcd members.
type JoinedNode = (NodeRow, Vec<MemberBefore>);

/// Returns the joined node, or an inner error that describes what is still pending. Fails if the old machine
/// has registered again.
async fn check_joined(ctx: &StepContext, lost: &LostNode) -> Result<Result<JoinedNode, String>, Failure> {
    let node = ctx.node()?;
    let Some(row) = current_node(ctx).await?.filter(|row| row.uid != lost.row.uid) else {
        return Ok(Err(format!("waiting for the new {node} to register")));
    };

    if !row.boot_id.is_empty() && row.boot_id == lost.row.boot_id {
        let boot = short_boot_id(&row.boot_id);
        let message = format!("the old machine is running and has re-registered {node} (boot ID {boot})");
        return Err(Failure::new(FailureKind::Identity, message).with_hint(format!(
            "power it off permanently, run {}, provision the new machine, then retry",
            cmd!("kubectl delete node {}", node)
        )));
    }

    if !row.is_ready() {
        return Ok(Err(format!("{node} has registered but is not Ready yet")));
    }
    Ok(new_members(ctx, lost).await.map(|members| (row, members)))
}

/// Returns the node's new member in each etcd cluster that needs one, or a description of what is still
/// pending.
async fn new_members(ctx: &StepContext, lost: &LostNode) -> Result<Vec<MemberBefore>, String> {
    let needs_member = lost.row.is_control_plane() || !lost.members.is_empty();
    if !needs_member {
        return Ok(Vec::new());
    }
    let Some(etcd) = ctx.backends().etcd.as_ref() else { return Ok(Vec::new()) };
    let rows = ctx.cluster().list_node_objects().await.map_err(|error| error.to_string())?;
    crate::setup::locate::locate_etcd(ctx.backends(), &rows).await;
    let view = etcd.fetch_status().await.map_err(|error| error.to_string())?;
    let clusters = view.clusters().filter(|cluster| expects_member(cluster, lost, &rows));
    clusters.map(|cluster| new_member(&lost.row.name, cluster, lost)).collect()
}

/// Returns whether the new node must join `cluster`: either the lost node had a member in it, or all other
/// control-plane nodes have one and its own was removed manually.
fn expects_member(cluster: &EtcdView, lost: &LostNode, rows: &[NodeRow]) -> bool {
    let is_other = |row: &&NodeRow| row.is_control_plane() && row.name != lost.row.name;
    let mut others = rows.iter().filter(is_other).peekable();
    let all_have_members =
        others.peek().is_some() && others.all(|row| cluster.member_on(&row.name).is_some());
    lost.members.iter().any(|member| member.cluster == cluster.name)
        || (lost.row.is_control_plane() && all_have_members)
}

fn new_member(name: &NodeName, cluster: &EtcdView, lost: &LostNode) -> Result<MemberBefore, String> {
    let is_removed = |id| lost.members.iter().any(|member| member.id == id);
    let Some(row) = cluster.member_on(name).filter(|row| !is_removed(row.id)) else {
        return Err(format!("{name} is Ready; its new {} member has not joined yet", cluster.label()));
    };
    if row.learner || !row.health.is_healthy() {
        let concerns = row.concerns().join("; ");
        return Err(format!("the new {} member {:x} is not ready yet: {concerns}", cluster.label(), row.id));
    }
    member_baseline(cluster, name).ok_or_else(|| format!("{name} has no etcd member"))
}

/// Records the new node in the checkpoint. Warns if it has the old machine ID, which indicates the same
/// hardware, possibly not reinstalled.
fn adopt_node(ctx: &StepContext, lost: &LostNode, row: &NodeRow, members: Vec<MemberBefore>) -> StepResult {
    let ids: Vec<String> = members.iter().map(|member| format!("{:x}", member.id)).collect();
    ctx.save(|checkpoint| {
        let mut members = members.into_iter();
        checkpoint.node_uid = Some(row.uid.clone());
        checkpoint.etcd.member_before = members.next();
        checkpoint.etcd.other_members = members.collect();
        checkpoint.boot.returned = row.ready_since;
    })?;

    let mut message = format!("the new {} is Ready (UID {})", row.name, row.uid);
    if !ids.is_empty() {
        message.push_str(&format!("; its new etcd member is {}", ids.join(", ")));
    }
    if row.machine_id.is_empty() || row.machine_id != lost.row.machine_id {
        return Ok(Outcome::Done(message));
    }

    Ok(Outcome::Warned(format!(
        "{message}; it has the same machine ID as the lost node, so verify that it was reinstalled and that no \
         duplicate is running"
    )))
}
