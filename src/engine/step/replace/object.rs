//! Deletes the Node object of the lost node and waits until it is gone.

use super::{NO_UNDO, lost, present, reading};
use crate::backend::error::Error;
use crate::domain::change::Change;
use crate::domain::ids::NodeName;
use crate::domain::plan::{SHORT, Step, StepKind};
use crate::domain::report::{FailureKind, Report};
use crate::domain::run::Outcome;
use crate::engine::gate::still_silent;
use crate::engine::job::{Job, StepEnding};
use crate::engine::settings::Settings;

/// Plans the deletion of the Node object.
pub(in crate::engine) fn plan(node: &NodeName, settings: &Settings) -> Step {
    Step {
        timeout: SHORT + reading(settings),
        undo: Some(NO_UNDO.to_owned()),
        unchecked: vec!["data on its local volumes: it is lost with the machine".to_owned()],
        ..Step::on(
            StepKind::DeleteNode,
            node,
            format!(
                "delete the Node object of {node}: its pods are cleared, and start elsewhere where they can"
            ),
            crate::cmd!("kubectl delete node {}", node),
        )
    }
}

/// Deletes the Node object unless it is already gone or has been replaced. Fails if the node is Ready again.
pub(in crate::engine::step) async fn delete(job: &Job) -> StepEnding {
    let (node, lost) = (job.node()?, lost(job)?.row);
    let is_it = |uid: &str| uid == lost.uid;
    let found = present(job).await?;
    let Some(row) = found.filter(|row| is_it(&row.uid)) else {
        return Ok(Outcome::Done(format!("the Node object {node} with uid {} is gone already", lost.uid)));
    };
    if row.is_ready() {
        let words = format!("{node} is Ready again: it is not lost");
        return Err(
            Report::new(FailureKind::Identity, words).hint("abort; its etcd member may have to join again")
        );
    }
    crate::engine::step::recheck::still_open(job).await?;
    still_silent(job.backends(), &lost).await?;
    let change = Change::DeleteNode(node.clone());
    let cluster = &job.backends().cluster;
    let attempt = || async {
        match cluster.node_object(node).await {
            Ok(row) if is_it(&row.uid) => {
                job.begin_irreversible(&change, |_| {}).await?;
                let answer = cluster.delete_node(node, &lost.uid, job.permit()).await;
                job.answered(&change, &answer);
                answer
            }
            Ok(_) => Ok(()),
            Err(error) if error.kind == FailureKind::NotFound => Ok(()),
            Err(error) => Err::<(), Error>(error),
        }
    };
    job.patiently("deleting the Node object", attempt).await?;
    while present(job).await?.is_some_and(|row| is_it(&row.uid)) {
        job.say(format!("{node} is marked as deleted: whoever put finalizers on it has to clear them"));
        tokio::time::sleep(job.backends().settings.timing.poll).await;
    }
    Ok(Outcome::Done(format!("the Node object {node} with uid {} is deleted; its pods follow", lost.uid)))
}
