//! Provisions the replacement machine with the configured command, or instructs the user to do so.

use super::{lost, present};
use crate::backend::local;
use crate::domain::change::Change;
use crate::domain::etcd::place::Distribution;
use crate::domain::ids::NodeName;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::restore::{join_keys, join_on};
use crate::domain::run::Outcome;
use crate::domain::time::brief;
use crate::engine::checkpoint::Checkpoint;
use crate::engine::facts::PlanInput;
use crate::engine::gate::still_silent;
use crate::engine::job::{Job, StepEnding};
use crate::engine::step::command::{deny_unknown_end, run_once};
use tokio::time::Instant;

/// Plans the provisioning step for `node`.
pub(in crate::engine) fn plan(node: &NodeName, facts: &PlanInput) -> Step {
    let undo = Some("cannot be undone by pitstop".to_owned());
    let Some(command) = &facts.settings.service.replace.command else {
        let what = format!("make a new machine named {node} by hand: it has to join the cluster");
        return Step { undo, ..Step::on(StepKind::Provision, node, what, joining(node, facts)) };
    };
    let program = command.argv.first().map_or("", String::as_str);
    Step {
        timeout: command.limit + SHORT,
        may_skip: true,
        undo,
        ..Step::on(
            StepKind::Provision,
            node,
            format!("have a new machine named {node} made by {program}, within {}", brief(command.limit)),
            facts.typed(&command.argv, node),
        )
    }
}

/// Returns the commands that join the new machine. For distributions other than kubeadm, returns only a generic hint.
fn joining(node: &NodeName, facts: &PlanInput) -> String {
    let masters = facts.cluster.nodes.values().filter(|row| row.is_control_plane() && row.name != *node);
    let from = masters.into_iter().find(|row| row.is_ready()).map(|row| row.name.as_str());
    match (from, facts.distribution) {
        (Some(from), Some(Distribution::Kubeadm | Distribution::External)) => {
            let is_master = facts.cluster.hosts_control_plane_or_etcd(node);
            join_keys(from, is_master)
                .into_iter()
                .chain(join_on(node.as_str(), is_master))
                .collect::<Vec<_>>()
                .join("; ")
        }
        _ => format!(
            "ssh-keygen -R {node}  # its SSH host key is new; let it join as your distribution does it"
        ),
    }
}

/// Runs the provisioning command once, unless the new node already exists. If no command is configured, logs
/// instructions instead.
pub(in crate::engine::step) async fn provision(job: &Job) -> StepEnding {
    let (node, lost) = (job.node()?, lost(job)?);
    if let Some(row) = present(job).await? {
        if row.uid == lost.row.uid {
            let words = format!("the Node object of the lost {node} is still there");
            return Err(Report::new(FailureKind::Conflict, words).hint("abort, then start again"));
        }
        let is_old = |now: &str, then: &str| !now.is_empty() && now == then;
        if !lost.is_asked
            && (is_old(&row.machine_id, &lost.row.machine_id) || is_old(&row.boot_id, &lost.row.boot_id))
        {
            let words = format!("the old machine runs again, and has registered {node} again");
            return Err(Report::new(FailureKind::Identity, words).hint(format!(
                "switch it off for good, {}, then retry",
                crate::cmd!("kubectl delete node {}", node)
            )));
        }
        return Ok(Outcome::Done(format!("a new Node {node} is there already, with uid {}", row.uid)));
    }
    if lost.is_made {
        return Ok(Outcome::Done("the new machine was made before, and has to join yet".to_owned()));
    }
    let Some(command) = job.backends().settings.service.replace.command.clone() else {
        job.asks().await;
        let words = by_hand(node, !lost.members.is_empty());
        job.warn(words.clone()).await;
        job.note(format!("to let it join: {}", job.step.command)).await;
        return Ok(Outcome::Done(words));
    };
    deny_unknown_end(job, "the command that makes a new machine")?;
    if !lost.is_asked {
        // Once a command may have created the new machine, a response could come from that machine.
        still_silent(job.backends(), &lost.row).await?;
    }
    let argv = local::fill(&command.argv, node.as_str(), lost.row.address.as_deref())?;
    let program = argv.first().cloned().unwrap_or_default();
    let began = Instant::now();
    let change = Change::Provision { node: node.clone(), program: program.clone() };
    job.permit().check(&change)?;
    let keep = |checkpoint: &mut Checkpoint, status| {
        checkpoint.lost.iter_mut().for_each(|lost| lost.is_made = status == 0);
    };
    let status = run_once(job, &change, &argv, command.limit, keep).await?;
    if status != 0 {
        job.save(|checkpoint| checkpoint.lost.iter_mut().for_each(|lost| lost.is_asked = true))?;
        return Err(Report::new(FailureKind::Refused, format!("{program} ended with exit code {status}"))
            .hint("its output is in the log; a retry runs it again, unless the new node is there then"));
    }
    Ok(Outcome::Done(format!("{program} ended well after {}", brief(began.elapsed()))))
}

fn by_hand(node: &NodeName, had_member: bool) -> String {
    let join = if had_member { "as a control-plane node, with a new etcd member" } else { "as a worker" };
    format!(
        "make a new machine now, with an empty disk and the name {node}, and let it join the cluster {join}; the old one stays off"
    )
}
