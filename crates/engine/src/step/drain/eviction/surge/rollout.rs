//! Moves a workload whose count cannot be raised by restarting its rollout. Its controller then removes the old
//! pods, so the drain only holds them.

use super::restore::restore;
use super::task::{Attempt, Stage, TICK, Task, describe_maturing};
use super::wait::{Patience, ensure_in_effect};
use crate::step::edit::rollout;
use pitstop_domain::remedy::facts::Workload;
use pitstop_domain::run::progress::note::NoteTopic;
use pitstop_domain::{Failure, TemporaryChange};

/// How often a Deployment is read until its status shows that the old pods have left.
const STATUS_READS: u32 = 10;

pub(super) struct Restart<'t, 'a> {
    pub task: &'t mut Task<'a>,
    pub workload: Workload,
}

impl Restart<'_, '_> {
    /// Restarts the rollout, and rolls it back unless it replaces the pods.
    pub(super) async fn run(mut self) -> Result<Attempt, Failure> {
        let (ctx, app) = (self.task.ctx, self.task.app.clone());
        self.task.set(Stage::Waiting(format!("restarting {app}")));
        let change = rollout::start(ctx, &self.workload).await?;
        let note = format!("restarted {}; to roll that back: {}", self.workload.key, change.revert_command());
        ctx.shared.events.note_about(ctx.index, NoteTopic::Surge, note).await;

        let result = self.await_departure(&change).await;
        let is_replaced = result.is_ok() && self.await_status().await;
        if !is_replaced {
            self.task.set(Stage::Waiting(format!("undoing the restart of {app}")));
        }

        // This leaves a complete rollout as it is. If it fails, the end of the drain tries again and reports it.
        let _ = Box::pin(restore(ctx, &change)).await;
        result?;
        Ok(if is_replaced { Attempt::Restarted } else { Attempt::NotNeeded })
    }

    /// Waits until the old pods are terminating, or the drain has ended.
    async fn await_departure(&mut self, change: &TemporaryChange) -> Result<(), Failure> {
        let task = &mut *self.task;
        let desired = usize::try_from(self.workload.replicas.unwrap_or(0)).unwrap_or(0);
        let mut patience = Patience::new(task.ctx, &task.app, &self.workload);
        let mut remaining = desired;
        loop {
            let sighting = task.sighting();
            if sighting.to_evict.is_empty() {
                return Ok(());
            }
            ensure_in_effect(task.ctx, Some(change)).await?;

            // Each pod gets the whole time.
            if sighting.to_evict.len() < remaining {
                remaining = sighting.to_evict.len();
                patience = Patience::new(task.ctx, &task.app, &self.workload);
            }

            let is_lacking = sighting.ready_elsewhere.len() + sighting.to_evict.len() <= desired;
            if !is_lacking && sighting.is_maturing {
                task.set(Stage::Waiting(describe_maturing(&self.workload)));
                task.pause(TICK).await;
                continue;
            }

            let why = if is_lacking {
                sighting.replicas.describe_lack()
            } else {
                "it is Ready, and the rollout has yet to remove the old pod".to_owned()
            };
            patience.spend(&sighting.replicas, &why).await?;
            task.set(Stage::Waiting(format!("waiting for its successor: {why}")));
            task.pause(TICK).await;
        }
    }

    /// Returns whether the new pods are available. The status can lag behind the pods, and a rollback at that
    /// moment would replace them once more.
    async fn await_status(&self) -> bool {
        let ctx = self.task.ctx;
        for _ in 0..STATUS_READS {
            if let Ok(current) = rollout::fetch(ctx, &self.workload.key).await
                && current.has_replaced_pods()
            {
                return current.rollout.available >= current.replicas.unwrap_or(0);
            }
            if ctx.cancel.run_until_cancelled(tokio::time::sleep(TICK)).await.is_none() {
                break;
            }
        }
        false
    }
}
