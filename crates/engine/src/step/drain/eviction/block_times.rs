//! Measures for how long each PDB blocks a drain, and saves that to the checkpoint.

use crate::context::StepContext;
use pitstop_backend::clock::now;
use pitstop_domain::observe::block_log::{MIN_BLOCK, PdbBlock};
use pitstop_domain::run::progress::BudgetWait;
use pitstop_domain::{BudgetKey, NodeName, Stamp};
use std::collections::BTreeMap;
use std::time::Duration;

/// How often a block that continues is saved, so that a process which is killed loses little of it.
const SAVE_INTERVAL: Duration = Duration::from_mins(1);

/// The blocks in progress, each with its start and the time of its last save.
#[derive(Default)]
pub(super) struct BlockTimes(BTreeMap<(BudgetKey, NodeName), (Stamp, Stamp)>);

impl BlockTimes {
    /// Takes note of the pods that are waiting for a PDB now. A drain that ends passes none.
    pub(super) fn update(&mut self, ctx: &StepContext, waits: &[BudgetWait]) {
        let now = now();
        for wait in waits {
            self.0.entry((wait.budget.clone(), wait.node.clone())).or_insert((now, now));
        }

        let mut due = Vec::new();
        self.0.retain(|(budget, node), (since, saved)| {
            let continues = waits.iter().any(|wait| (&wait.budget, &wait.node) == (budget, node));
            if now.since(*since) >= MIN_BLOCK && (!continues || now.since(*saved) >= SAVE_INTERVAL) {
                *saved = now;
                due.push(PdbBlock { budget: budget.clone(), node: node.clone(), since: *since, until: now });
            }
            continues
        });

        if due.is_empty() {
            return;
        }

        // A journal that cannot be written stops the drain at its next eviction.
        if let Err(failure) =
            ctx.save(|checkpoint| due.into_iter().for_each(|block| checkpoint.drain.blocks.record(block)))
        {
            tracing::warn!("could not record a blocking PDB: {failure}");
        }
    }
}
