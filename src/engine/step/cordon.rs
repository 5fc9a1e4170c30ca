//! Cordons a node, and uncordons it again if this run was the one that cordoned it.

use crate::backend::clock::now;
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::ids::{NodeName, RunId};
use crate::domain::node::annotation::GUARDS;
use crate::domain::node::{CordonNote, NodeRow};
use crate::domain::plan::{Kind, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, RunView};
use crate::engine::job::{Job, StepEnding};

/// Plans the step that cordons `node`.
pub(in crate::engine) fn plan(node: &NodeName) -> Step {
    Step {
        undo: Some(format!("uncordon {node}, if it was schedulable before")),
        ..Step::on(
            StepKind::Cordon,
            node,
            format!("cordon {node}, and note who did it"),
            crate::cmd!("kubectl cordon {}", node),
        )
    }
}

/// Plans a cordon that also annotates the node, so that autoscalers do not delete it while it is empty for the reboot.
pub(in crate::engine) fn plan_for_service(node: &NodeName) -> Step {
    let guards: Vec<String> = GUARDS.iter().map(|key| format!("{key}=true")).collect();
    Step {
        what: format!("cordon {node}, note who did it, and tell autoscalers not to touch it"),
        command: crate::cmd!("kubectl cordon {}; kubectl annotate node {} {}", node, node, ..guards),
        ..plan(node)
    }
}

/// Plans the step that reverts this run's cordon.
pub(in crate::engine) fn plan_return(node: &NodeName) -> Step {
    Step {
        may_skip: true,
        undo: None,
        ..Step::on(
            StepKind::Uncordon,
            node,
            format!("uncordon {node}, if this run cordoned it"),
            crate::cmd!("kubectl uncordon {}", node),
        )
    }
}

/// Plans a standalone uncordon, which applies regardless of who cordoned the node.
pub(in crate::engine) fn plan_uncordon(node: &NodeName) -> Step {
    Step {
        may_skip: false,
        undo: None,
        ..Step::on(
            StepKind::Uncordon,
            node,
            format!("uncordon {node}, whoever cordoned it"),
            crate::cmd!("kubectl uncordon {}", node),
        )
    }
}

/// Returns whether this run cordoned this Node object and has not requested an uncordon since.
pub(super) fn has_cordoned(job: &Job, row: &NodeRow) -> bool {
    job.changes().is_sure(&Change::Cordon(row.name.clone())) && !job.checkpoint().is_new(row)
}

/// Returns whether the node's annotation shows that this run or one of its node runs cordoned it while it was
/// schedulable.
pub(super) fn is_ours(job: &Job, row: &NodeRow) -> bool {
    let is_of_run = |run: &RunId| *run == job.shared.run || is_of_turn(job, run);
    row.cordon
        .as_ref()
        .is_some_and(|note| note.run.as_ref().is_some_and(is_of_run) && note.prior_cordoned != Some(true))
}

fn is_of_turn(job: &Job, run: &RunId) -> bool {
    let turns = |view: &RunView| {
        view.roll.as_ref().is_some_and(|roll| roll.turns.iter().any(|turn| turn.run.as_ref() == Some(run)))
    };
    job.shared.events.look(turns).unwrap_or(false)
}

/// Returns whether a schedulable node was cordoned by the run whose lock this run took over. If so, this run must
/// uncordon it.
fn is_inherited(job: &Job, row: &NodeRow) -> bool {
    let from = job.checkpoint().took_over;
    let is_of = |note: &CordonNote| note.run.is_some() && note.run == from;
    row.cordon.as_ref().is_some_and(|note| is_of(note) && note.prior_cordoned == Some(false))
}

/// Describes who cordoned the node and why, as a phrase starting with "by".
pub(super) fn by_whom(row: &NodeRow) -> String {
    match &row.cordon {
        Some(note) => {
            let reason = note.reason.as_deref().map_or_else(String::new, |why| format!(" ({why})"));
            format!("by {}{reason}", note.holder)
        }
        None => "by somebody unknown".to_owned(),
    }
}

/// Cordons the node. An existing cordon by another user or tool is left in place and is not claimed.
pub(super) async fn cordon(job: &Job) -> StepEnding {
    let node = job.node()?;
    let read = job.patiently("reading the node", || job.backends().cluster.node_object(node)).await;
    let row = read.map_err(|report| super::node_check::explain(report, node))?;
    same_node(job, &row)?;
    if has_cordoned(job, &row) && !row.cordoned {
        // A conflict marks the cordon as unconfirmed, so a retry applies it again.
        let words = format!("{node} is schedulable: somebody uncordoned it after this run had cordoned it");
        return Err(Report::new(FailureKind::Conflict, words)
            .hint("find out who; then abort, or retry, which cordons it again"));
    }
    if job.shared.plan.drain.skip {
        // With no drain there was no forecast to record the applications, and their pods will stop with the node.
        let pods = job.patiently("reading the pods", || job.backends().cluster.pods()).await?;
        super::aftermath::remember(job, node, pods.all()).await?;
    }
    let is_inherited = is_inherited(job, &row);
    if row.cordoned && !is_ours(job, &row) && !is_inherited {
        return Ok(Outcome::needless(format!(
            "{node} is cordoned already, {}; it stays so at the end",
            by_whom(&row)
        )));
    }
    let mut fresh = Some(row.clone());
    let row = job.patiently("cordoning", || attempt(job, &row, fresh.take())).await.map_err(explain)?;
    if row.cordoned && !is_ours(job, &row) {
        return Ok(Outcome::needless(format!(
            "{node} was cordoned meanwhile, {}; it stays so at the end",
            by_whom(&row)
        )));
    }
    if !row.cordoned {
        return Err(Report::new(
            FailureKind::Unexpected,
            format!("{node} is still schedulable after the cordon"),
        ));
    }
    let how = if is_inherited {
        "stays unschedulable, taken over from the earlier run"
    } else {
        "is unschedulable"
    };
    let kept = if job.shared.plan.kind == Kind::Reboot { ", and autoscalers do not touch it" } else { "" };
    Ok(Outcome::Done(format!("{node} {how}{kept}; it was schedulable before")))
}

/// Makes one cordon attempt and returns the resulting node. A concurrent cordon by another client is not claimed.
async fn attempt(job: &Job, first: &NodeRow, fresh: Option<NodeRow>) -> Result<NodeRow, Error> {
    let cluster = &job.backends().cluster;
    // Re-read on retries: the previous request may have succeeded even though its response was lost.
    let row = match fresh {
        Some(row) => row,
        None => cluster.node_object(&first.name).await?,
    };
    if row.uid != first.uid {
        return Err(another(&row).into());
    }
    if row.cordoned && !is_inherited(job, &row) {
        return Ok(row);
    }
    let note = CordonNote {
        run: Some(job.shared.run.clone()),
        holder: job.backends().settings.holder.clone(),
        since: Some(now()),
        reason: Some(job.shared.plan.kind.to_string()),
        prior_cordoned: Some(false),
    };
    job.change(&Change::Cordon(row.name.clone()), cluster.cordon(&row, &note, job.permit(), &job.cancel))
        .await
}

fn same_node(job: &Job, row: &NodeRow) -> Result<(), Report> {
    match job.checkpoint().node_uid {
        Some(uid) if uid != row.uid => Err(another(row)),
        _ => Ok(()),
    }
}

fn another(row: &NodeRow) -> Report {
    Report::new(FailureKind::Identity, format!("{} was replaced by another node of the same name", row.name))
}

fn explain(report: Report) -> Report {
    if report.kind == FailureKind::Forbidden && report.hint.is_none() {
        return report.hint("the role needs patch on nodes");
    }
    report
}

fn stays(row: &NodeRow) -> Outcome {
    let whose = by_whom(row);
    Outcome::needless(format!("{} stays cordoned: it is cordoned {whose}, not by this run", row.name))
}

/// Uncordons the node. A standalone uncordon removes any cordon, while other runs remove only their own.
pub(in crate::engine) async fn uncordon(job: &Job) -> StepEnding {
    let node = job.node()?;
    let is_own_action = job.shared.plan.kind.rules().lifts_any_cordon;
    let row = match job.patiently("reading the node", || job.backends().cluster.node_object(node)).await {
        Err(report) if report.kind == FailureKind::NotFound && !is_own_action => {
            return Ok(Outcome::needless(format!("{node} is gone: its object was deleted")));
        }
        row => row?,
    };
    let (uid, change) = (row.uid.clone(), Change::Uncordon(node.clone()));
    let cluster = &job.backends().cluster;
    if row.cordoned {
        super::patch::deny_uncordon_while_running(job)?;
    } else {
        let is_open = job.changes().stands(&Change::Cordon(node.clone())) && !job.checkpoint().is_new(&row);
        if is_own_action || is_open {
            // An external uncordon leaves this run's annotations behind, including those for autoscalers.
            let tidy = || async {
                match cluster.node_object(node).await? {
                    row if row.cordoned || row.uid != uid => Ok(row),
                    row => job.change(&change, cluster.uncordon(&row, job.permit(), &job.cancel)).await,
                }
            };
            job.patiently("taking our notes away", tidy).await.map_err(explain)?;
        }
        let already = if row.barriers().next().is_none() { " already" } else { "" };
        return Ok(Outcome::needless(format!("{node} is {}{already}", row.scheduling())));
    }
    if !is_own_action {
        same_node(job, &row)?;
        if !is_ours(job, &row) {
            return Ok(stays(&row));
        }
    }
    let before = by_whom(&row);
    let attempt = || async {
        let row = cluster.node_object(node).await?;
        if row.uid != uid {
            return Err(another(&row).into());
        }
        if !row.cordoned || !(is_own_action || is_ours(job, &row)) {
            return Ok(row);
        }
        job.change(&change, cluster.uncordon(&row, job.permit(), &job.cancel)).await
    };
    let row = job.patiently("uncordoning", attempt).await.map_err(explain)?;
    if row.cordoned && !is_own_action && !is_ours(job, &row) {
        return Ok(stays(&row));
    }
    if row.cordoned {
        return Err(Report::new(
            FailureKind::Unexpected,
            format!("{node} is still cordoned after the uncordon"),
        ));
    }
    let whose = if is_own_action { format!("; it was cordoned {before}") } else { String::new() };
    Ok(Outcome::Done(format!("{node} is {}{whose}", row.scheduling())))
}
