//! Deletes the Node object of the lost node and waits until it is gone.

use super::{NO_UNDO, current_node, loss_checks_timeout, lost_node};
use crate::check::gate::verify_still_lost;
use crate::context::Limit;
use crate::context::{StepContext, StepResult};
use crate::setup::settings::Settings;
use pitstop_backend::Error;
use pitstop_domain::run::plan::SHORT_TIMEOUT;
use pitstop_domain::{Change, FailureKind, NodeName, Outcome, Step, StepKind, cmd};

/// Plans the deletion of the Node object.
pub(crate) fn plan(node: &NodeName, settings: &Settings) -> Step {
    let what = format!("delete Node {node}; its pods are deleted and recreated elsewhere if possible");
    Step {
        timeout: SHORT_TIMEOUT + loss_checks_timeout(settings),
        undo: Some(NO_UNDO.to_owned()),
        unchecked: vec!["data on its local volumes, which is lost with the machine".to_owned()],
        ..Step::for_node(StepKind::DeleteNode, node, what, cmd!("kubectl delete node {}", node))
    }
}

fn ensure_not_ready(row: &pitstop_domain::NodeRow) -> Result<(), pitstop_domain::Failure> {
    if row.is_ready() {
        return Err(failure!(Identity, "{} is Ready again, so it is not lost", row.name)
            .with_hint("abort; its etcd member may need to rejoin"));
    }
    Ok(())
}

/// Deletes the Node object unless it is already gone or has been replaced. Fails if the node is Ready again.
pub(crate) async fn delete_node_object(ctx: &StepContext) -> StepResult {
    let node = ctx.node()?;
    let lost = lost_node(ctx)?.row;
    let is_lost_uid = |uid: &str| uid == lost.uid;
    let current = current_node(ctx).await?;
    let Some(row) = current.filter(|row| is_lost_uid(&row.uid)) else {
        return Ok(Outcome::Done(format!("Node {node} (UID {}) was already deleted", lost.uid)));
    };
    ensure_not_ready(&row)?;
    crate::step::guard::recheck::recheck_if_stale(ctx).await?;

    let change = Change::DeleteNode(node.clone());
    let cluster = ctx.cluster();
    let attempt = || async {
        match cluster.fetch_node_object(node).await {
            Ok(row) if is_lost_uid(&row.uid) => {
                // The machine can return while the API server is being retried.
                ensure_not_ready(&row)?;
                verify_still_lost(ctx.backends(), &lost).await?;
                ctx.begin_irreversible(&change, |_| {}).await?;
                let answer = cluster.delete_node(node, &lost.uid, ctx.permit()).await;
                ctx.record_result(&change, &answer);
                answer
            }
            Ok(_) => Ok(()),
            Err(error) if error.kind == FailureKind::NotFound => Ok(()),
            Err(error) => Err::<(), Error>(error),
        }
    };

    ctx.retry("deleting the Node object", attempt).await?;
    let mut wait = ctx.wait(Limit::Step);
    while current_node(ctx).await?.is_some_and(|row| is_lost_uid(&row.uid)) {
        wait.pause(format!("{node} is terminating; waiting for its finalizers to be removed")).await?;
    }
    Ok(Outcome::Done(format!("deleted Node {node} (UID {}); its pods will be garbage-collected", lost.uid)))
}
