//! Ends the per-node phase of a roll that this process only wraps up.

use super::Roll;
use super::schedule::Scheduling;
use crate::store::journal::Record;
use pitstop_domain::RunState;
use pitstop_domain::run::policy::{Abandoned, RollPhase, WrapUp};
use pitstop_domain::run::roll::Wait;

impl Roll<'_> {
    /// Returns what becomes of the unfinished node run in `record`, or `None` if this process continues the
    /// roll.
    pub(super) fn wrap_up_decision(&self, record: &Record) -> Option<Abandoned> {
        Some(self.shared.wrap_up?.decide(record.view.as_ref()?, record.may_have_sent_request()))
    }

    /// Returns whether the run of a queued node is neither complete nor undone.
    fn has_open_node(&self) -> bool {
        let queue = self.shared.events.with_roll(|roll| Some(roll.queue.clone())).unwrap_or_default();
        queue.into_iter().any(|step| match self.load_node_record(step) {
            Ok(Some(record)) => {
                record.view.is_some() && !matches!(record.state(), RunState::Done | RunState::Aborted)
            }
            Ok(None) => false,
            // Nothing shows that this node is in service.
            Err(_) => true,
        })
    }

    /// Takes the place of the scheduler: waits for the nodes in progress, and then leaves the roll or has it
    /// undone.
    pub(super) async fn wrap_up(&mut self, wrap_up: WrapUp) -> Scheduling {
        if !self.runs.active.is_empty() {
            return self.wait_for(Wait::Nodes, None).await;
        }
        // Only a resume can verify a node that is still out of service, so its run must not end.
        if !wrap_up.ends_run || self.runs.has_failures || self.has_open_node() {
            self.runs.phase = RollPhase::HandingOver;
            return self.wait_for(Wait::Nodes, None).await;
        }

        // The next run would take what the last node has broken for the normal state.
        if !std::mem::replace(&mut self.runs.has_returned_nodes, true) {
            self.schedule_recheck().await;
        }
        Box::pin(self.recheck_warnings()).await?;

        if let Some(step) = self.first_queued() {
            Box::pin(self.hold_for_relapses()).await?;
            Box::pin(self.check_relapses(step)).await?;
            self.runs.phase = RollPhase::Aborting;
        }
        self.wait_for(Wait::Nodes, None).await
    }
}
