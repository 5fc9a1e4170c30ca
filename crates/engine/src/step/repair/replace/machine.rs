//! Provisions the replacement machine with the configured command, or instructs the user to do so.

use super::{current_node, lost_node};
use crate::check::gate::verify_still_lost;
use crate::context::{StepContext, StepResult};
use crate::setup::plan_input::PlanInput;
use crate::step::service::command::{ensure_no_interrupted_command, run_journaled};
use crate::store::checkpoint::{Checkpoint, LostNode};
use pitstop_domain::base::text::join;
use pitstop_domain::base::time::format_duration;
use pitstop_domain::cluster::etcd::discovery::Distribution;
use pitstop_domain::health::restore::{join_commands, join_credential_commands};
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Change, NodeName, NodeRow, Outcome, Step, StepKind, cmd};
use tokio::time::Instant;

/// Plans the provisioning step for `node`.
pub(crate) fn plan(node: &NodeName, input: &PlanInput) -> Step {
    let undo = Some("cannot be undone by pitstop".to_owned());
    let Some(command) = &input.settings.service.replace.command else {
        let description = format!("manually provision a new machine named {node} and join it to the cluster");
        let command = manual_join_command(node, input);
        return Step { undo, ..Step::for_node(StepKind::Provision, node, description, command) };
    };

    let program = command.argv.first().map_or("", String::as_str);
    let timeout = format_duration(command.timeout);
    let what = format!("provision a new machine named {node} using {program} (timeout {timeout})");
    Step {
        timeout: command.timeout + SHORT_TIMEOUT,
        may_skip: true,
        undo,
        ..Step::for_node(StepKind::Provision, node, what, input.format_command(&command.argv, node))
    }
}

/// Returns the commands that join the new machine. For distributions other than kubeadm, returns only a
/// generic hint.
fn manual_join_command(node: &NodeName, input: &PlanInput) -> String {
    let is_source = |row: &&NodeRow| row.is_control_plane() && row.name != *node && row.is_ready();
    let source_node = input.cluster.nodes.values().find(is_source).map(|row| row.name.as_str());
    match (source_node, input.distribution) {
        (Some(source_node), Some(Distribution::Kubeadm | Distribution::External)) => {
            let is_control_plane = input.cluster.hosts_control_plane_or_etcd(node);
            let credentials = join_credential_commands(source_node, is_control_plane);
            join(credentials.into_iter().chain(join_commands(node.as_str(), is_control_plane)), "; ")
        }
        _ => format!(
            "ssh-keygen -R {node}  # new SSH host key; then follow your distribution's join procedure"
        ),
    }
}

/// Runs the provisioning command once, unless the new node already exists. If no command is configured, logs
/// instructions instead.
pub(crate) async fn provision(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let lost = lost_node(ctx)?;
    if let Some(row) = current_node(ctx).await? {
        if row.uid == lost.row.uid {
            return Err(failure!(Conflict, "the old Node object for {node} still exists")
                .with_hint("abort, then start a new run"));
        }

        let is_same_id = |current: &str, previous: &str| !current.is_empty() && current == previous;
        if !lost.is_requested
            && (is_same_id(&row.machine_id, &lost.row.machine_id)
                || is_same_id(&row.boot_id, &lost.row.boot_id))
        {
            let command = cmd!("kubectl delete node {}", node);
            return Err(failure!(Identity, "the old machine is running and has re-registered {node}")
                .with_hint(format!("power it off permanently, run {command}, then retry")));
        }
        return Ok(Outcome::Done(format!("a new Node {node} already exists (UID {})", row.uid)));
    }

    if lost.is_made {
        return Ok(Outcome::Done("the new machine is already provisioned but has not joined yet".to_owned()));
    }

    let Some(command) = ctx.settings().service.replace.command.clone() else {
        ctx.mark_request_sent().await;
        let message = manual_instructions(node, &lost);
        ctx.warn(message.clone()).await;
        let text = format!("to join it, run: {}", ctx.step.command);
        ctx.shared.events.note_about(ctx.index, NoteTopic::Instruction, text).await;
        return Ok(Outcome::Done(message));
    };

    ensure_no_interrupted_command(ctx, "the provisioning command")?;
    if !lost.is_requested {
        // Once a command may have created the new machine, a response could come from that machine.
        verify_still_lost(ctx.backends(), &lost.row).await?;
    }

    let provision = ctx.backends().command(&command.argv, node, lost.row.address.as_deref())?;
    let program = provision.program();
    let started = Instant::now();
    let change = Change::Provision { node: node.clone(), program: program.clone() };
    ctx.permit().check(&change)?;

    let on_exit = |checkpoint: &mut Checkpoint, status| {
        checkpoint.lost.iter_mut().for_each(|lost| lost.is_made = status == 0);
    };
    let status = run_journaled(ctx, &change, None, &provision, command.timeout, on_exit).await?;
    if status != 0 {
        ctx.save(|checkpoint| checkpoint.lost.iter_mut().for_each(|lost| lost.is_requested = true))?;
        return Err(failure!(Refused, "{program} exited with status {status}")
            .with_hint("see the log for its output; a retry reruns it unless the new node has registered"));
    }
    Ok(Outcome::Done(format!("{program} succeeded after {}", format_duration(started.elapsed()))))
}

fn manual_instructions(node: &NodeName, lost: &LostNode) -> String {
    let join = match (lost.members.is_empty(), lost.row.is_control_plane()) {
        (false, _) => "as a control-plane node with a new etcd member",
        // Its member was removed by hand, or etcd runs elsewhere.
        (true, true) => "as a control-plane node",
        (true, false) => "as a worker",
    };
    format!(
        "provision a new machine named {node} with an empty disk, and join it to the cluster {join}; keep the old \
         one powered off"
    )
}
