//! Adds what the cluster shows and an outdated journal lacks to a run that is about to be undone.

use super::leftovers::Leftovers;
use super::remaining::is_tainted;
use pitstop_domain::cluster::node::annotation::REBOOT_REQUESTED;
use pitstop_domain::{FailureKind, NodeName, RunChange, StepKind, StepView, TemporaryChange};
use std::time::Duration;

const RETRY_TIMEOUT: Duration = Duration::from_mins(1);
const READ_TIMEOUT: Duration = Duration::from_secs(5);

impl Leftovers<'_> {
    /// Records a reboot request that the Node shows and an outdated journal lacks, so that the undo keeps the
    /// cordon.
    ///
    /// Returns `false` if the Node cannot be read, in which case the undo must not begin.
    pub(super) async fn adopt_unrecorded_reboot(&self) -> bool {
        let shared = &self.shared;
        let is_untried = |step: &StepView| {
            step.step.kind == StepKind::Reboot && !step.request_sent && !step.state.is_done_or_skipped()
        };
        let index = shared.events.with_view(|view| view.steps.iter().position(is_untried)).flatten();
        if !self.is_resumed {
            return true;
        }
        let Some(ctx) = index.and_then(|index| shared.step_context(index)) else {
            return true;
        };

        let checkpoint = shared.checkpoint();
        let (Some(node), Some(boot)) =
            (&ctx.step.node, checkpoint.boot.stale_boot.or(checkpoint.boot.boot_at_start))
        else {
            return true;
        };

        let read =
            ctx.retry("reading the node", || ctx.cluster().fetch_node_annotation(node, REBOOT_REQUESTED));
        match tokio::time::timeout(RETRY_TIMEOUT, read).await {
            Ok(Ok(requested_in)) if requested_in.as_ref() == Some(&boot) => ctx.mark_request_sent().await,
            Ok(Ok(_)) => {}
            Ok(Err(failure)) if failure.kind == FailureKind::NotFound => {}
            Ok(Err(_)) | Err(_) => {
                ctx.warn(format!("could not read whether {node} has a pending reboot, so nothing was undone; repeat the abort")).await;
                return false;
            }
        }
        true
    }

    /// Adds the taints that the journal of a resumed roll lacks to its temporary changes, so that an abort
    /// removes them.
    ///
    /// A taint does not name its roll, so this needs the lock. Whatever fails here is reported as remaining.
    pub(super) async fn adopt_unrecorded_taints(&self) {
        let shared = &self.shared;
        let is_roll = shared.events.with_view(|view| view.roll.is_some()).unwrap_or_default();
        if !is_roll || !self.is_resumed || shared.renewer().is_none() {
            return;
        }

        let Ok(Ok(rows)) =
            tokio::time::timeout(READ_TIMEOUT, shared.backends.cluster.list_node_objects()).await
        else {
            return;
        };

        let own = rows.into_iter().filter(|row| is_tainted(row) && shared.plan.nodes.contains(&row.name));
        let mut nodes: Vec<NodeName> = own.map(|row| row.name).collect();
        let mut changes = shared.checkpoint().edits.pending_reverts;
        let position =
            changes.iter().position(|change| matches!(change, TemporaryChange::NodesMarked { .. }));
        if let Some(TemporaryChange::NodesMarked { nodes: recorded }) = position.map(|at| changes.remove(at))
        {
            nodes.retain(|node| !recorded.contains(node));
            if nodes.is_empty() {
                return;
            }
            nodes.extend(recorded);
        } else if nodes.is_empty() {
            return;
        }

        changes.push(TemporaryChange::NodesMarked { nodes });
        if shared.save(|checkpoint| checkpoint.edits.pending_reverts.clone_from(&changes)).is_ok() {
            shared.events.emit(RunChange::TemporaryChanges { changes }).await;
        }
    }
}
