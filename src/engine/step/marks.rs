//! Taints the pending nodes of a roll and removes the taints again. They count as a temporary change until the last one
//! is removed.

use crate::backend::error::Error;
use crate::domain::change::{Change, MARK, TemporaryChange};
use crate::domain::ids::NodeName;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::{Outcome, StepState};
use crate::domain::text::count;
use crate::engine::job::{Job, StepEnding};
use std::collections::BTreeSet;

/// Plans the step that taints `nodes` so that evicted pods prefer finished nodes.
pub(in crate::engine) fn plan(nodes: &[NodeName]) -> Step {
    Step {
        timeout: SHORT * 5,
        may_skip: true,
        undo: Some("the taints are removed".to_owned()),
        ..Step::new(
            StepKind::Taint,
            format!(
                "taint {} with {MARK}, so that pods prefer nodes that are done; each node loses it when it is done",
                count(nodes.len(), "node")
            ),
            crate::cmd!("kubectl taint nodes {} {}:PreferNoSchedule", ..nodes, MARK),
        )
    }
}

/// Plans the step that removes any remaining taints.
pub(in crate::engine) fn plan_return(nodes: &[NodeName]) -> Step {
    Step {
        timeout: SHORT * 5,
        may_skip: true,
        ..Step::new(
            StepKind::Untaint,
            format!("remove the taint {MARK} from every node that still has it"),
            crate::cmd!("kubectl taint nodes {} {}:PreferNoSchedule-", ..nodes, MARK),
        )
    }
}

/// Taints every node of the roll whose step has not ended.
pub(super) async fn mark(job: &Job) -> StepEnding {
    let pending = || super::upgrade::pending_nodes(job.backends(), &job.shared.plan);
    let pending: BTreeSet<NodeName> =
        job.patiently("reading the nodes", pending).await?.into_iter().collect();
    let open: Vec<NodeName> = job
        .shared
        .events
        .look(|view| {
            let turns = view.roll.iter().flat_map(|roll| roll.turns.iter());
            let is_open = |step: usize| {
                view.steps.get(step).is_some_and(|step| !matches!(step.state, StepState::Ended(..)))
            };
            turns
                .filter(|turn| is_open(turn.step) && pending.contains(&turn.node))
                .map(|turn| turn.node.clone())
                .collect()
        })
        .unwrap_or_default();
    // Journal the change before the first node is tainted.
    borrow(job, open.clone()).await?;
    for (done, node) in open.iter().enumerate() {
        job.say(format!("{done} of {} tainted", count(open.len(), "node")));
        let change = Change::Mark(node.clone());
        let request = || job.change(&change, job.backends().cluster.mark(node, true, job.permit()));
        match job.patiently("tainting", request).await {
            Ok(_) => {}
            Err(report) if report.kind == FailureKind::NotFound => {}
            Err(report) => {
                return Err(report.hint(
                    "the role needs patch on nodes; without the taints (K skips them) pods may move twice",
                ));
            }
        }
    }
    Ok(Outcome::Done(format!("{} tainted", count(open.len(), "node"))))
}

/// Removes the taint from every node that still has it.
pub(super) async fn take_away(job: &Job) -> StepEnding {
    let marked: Vec<NodeName> = job
        .checkpoint()
        .borrowed
        .into_iter()
        .flat_map(|change| match change {
            TemporaryChange::NodesMarked { nodes } => nodes,
            _ => Vec::new(),
        })
        .collect();
    if marked.is_empty() {
        return Ok(Outcome::needless("no node has the taint any more"));
    }
    for node in &marked {
        job.patiently("removing taints", || unmark(job, node)).await?;
        returned(job, node).await?;
    }
    Ok(Outcome::Done(format!("the taints of {} are removed", count(marked.len(), "node"))))
}

/// Removes the taint from `node` and updates the checkpoint.
pub(in crate::engine) async fn take_mark(job: &Job, node: &NodeName) -> Result<(), Report> {
    unmark(job, node).await?;
    returned(job, node).await
}

/// Removes the taint from `nodes` during an abort and returns a summary. Does not update the checkpoint.
pub(in crate::engine) async fn take_marks(job: &Job, nodes: &[NodeName]) -> Result<String, Error> {
    for node in nodes {
        unmark(job, node).await?;
    }
    Ok(format!("the taints of {} are removed", count(nodes.len(), "node")))
}

async fn unmark(job: &Job, node: &NodeName) -> Result<(), Error> {
    let request = job.backends().cluster.mark(node, false, job.permit());
    match job.restore(&Change::Unmark(node.clone()), request).await {
        Err(error) if error.kind == FailureKind::NotFound => Ok(()),
        answer => answer.map(drop),
    }
}

async fn borrow(job: &Job, nodes: Vec<NodeName>) -> Result<(), Report> {
    job.save(|checkpoint| {
        checkpoint.borrowed.retain(|change| !matches!(change, TemporaryChange::NodesMarked { .. }));
        if !nodes.is_empty() {
            checkpoint.borrowed.push(TemporaryChange::NodesMarked { nodes });
        }
    })?;
    job.tell_borrowed().await;
    Ok(())
}

async fn returned(job: &Job, node: &NodeName) -> Result<(), Report> {
    job.save(|checkpoint| {
        for change in &mut checkpoint.borrowed {
            if let TemporaryChange::NodesMarked { nodes } = change {
                nodes.retain(|marked| marked != node);
            }
        }
        checkpoint
            .borrowed
            .retain(|change| !matches!(change, TemporaryChange::NodesMarked { nodes } if nodes.is_empty()));
    })?;
    job.tell_borrowed().await;
    Ok(())
}
