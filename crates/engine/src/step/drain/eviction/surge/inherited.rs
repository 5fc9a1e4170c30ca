//! Restores the counts that a stopped run has raised for the nodes of this drain.
//!
//! That happens after the evictions, because the forecast has counted on the extra pods.

use super::restore::restore;
use crate::context::StepContext;
use crate::store::surge_records::{keep_stopped, own_journal, read_state};
use pitstop_domain::cluster::temporary_change::SurgeRecord;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Failure, LeftoverState, NodeName, NodeRow};
use std::collections::BTreeSet;

/// Notes that the node records a surge, so that the drains of other nodes need not look for one.
pub(crate) async fn note_recorded_surges(ctx: &StepContext, row: &NodeRow) -> Result<(), Failure> {
    for record in row.surges.iter().filter(|record| !record.is_of(&ctx.shared.run)) {
        // The extra pod is older than this drain, but it is the successor of the pod that leaves.
        let mut successors = None;
        if read_state(ctx.backends(), record).await == LeftoverState::Still {
            successors = record.application().map(|app| (app, BTreeSet::new()));
        }
        ctx.save(|checkpoint| {
            checkpoint.surge.surged_nodes.insert(row.name.clone());
            checkpoint.surge.successors.extend(successors);
        })?;
    }
    Ok(())
}

/// The records of other runs on the nodes of a drain.
#[derive(Default)]
pub(crate) struct InheritedSurges {
    /// Those whose run has stopped.
    records: Vec<(NodeName, SurgeRecord)>,
}

impl InheritedSurges {
    /// Finds them. This can take 15s, so it should run during the evictions.
    pub(crate) async fn find(ctx: &StepContext, nodes: &[NodeName]) -> Self {
        let recording = ctx.checkpoint().surge.surged_nodes;
        let mut found = Self::default();
        for node in nodes.iter().filter(|node| recording.contains(*node)) {
            let search = ctx.retry("reading the node", || async {
                let mut records = ctx.cluster().fetch_node_object(node).await?.surges;
                records.retain(|record| !record.is_of(&ctx.shared.run));
                keep_stopped(ctx.backends(), node, records, drop).await
            });
            match ctx.cancel.run_until_cancelled(Box::pin(search)).await {
                Some(Ok(records)) => found.records.extend(records.into_iter().map(|it| (node.clone(), it))),
                Some(Err(failure)) => {
                    ctx.warn(format!("not checked: the surges of earlier runs on {node} ({failure})")).await;
                }
                None => break,
            }
        }
        found
    }

    /// Restores their counts. One that stays raised does not fail the drain, but is among the run's leftovers.
    pub(crate) async fn restore(self, ctx: &StepContext) {
        for (node, record) in self.records {
            if ctx.cancel.is_cancelled() {
                return;
            }
            // Its run may have been resumed during the drain.
            let current = ctx.cluster().fetch_node_object(&node).await;
            if current.is_ok_and(|row| !row.surges.contains(&record)) {
                continue;
            }

            match Box::pin(restore_one(ctx, &record)).await {
                Ok(()) => ctx.shared.doubts.inherited.lock().retain(|change| *change != record.change),
                Err(failure) => {
                    ctx.warn(failure.to_line()).await;
                    ctx.shared.doubts.inherited.lock().push(record.change);
                }
            }
        }
    }
}

async fn restore_one(ctx: &StepContext, record: &SurgeRecord) -> Result<(), Failure> {
    let change = &record.change;
    let is_journaled = own_journal(ctx.backends(), record).is_some_and(|journal| {
        !journal.is_imported() && journal.checkpoint.edits.pending_reverts.contains(change)
    });
    let is_trusted = is_journaled || record.is_within_a_surge();
    // This run has raised the same count further, and could not restore that.
    let is_covered = ctx.checkpoint().edits.pending_reverts.iter().any(|own| own.has_same_target(change));

    if is_trusted && !is_covered {
        let message = restore(ctx, change).await?;
        let text = format!("after a stopped run of {}: {message}", record.holder);
        ctx.shared.events.note_about(ctx.index, NoteTopic::Surge, text).await;
        return Ok(());
    }

    let state = read_state(ctx.backends(), record).await;
    if is_covered || matches!(state, LeftoverState::Still | LeftoverState::Unknown(_)) {
        let failure = failure!(Denied, "{}, according to a record of {}", change.describe(), record.holder);
        return Err(failure.with_hint(format!("if that is right, run {}", change.revert_command())));
    }
    Ok(())
}
