//! Continues a roll with `--if-needed` after it has selected its nodes.

use super::{Driver, RunStart};
use crate::store::{journal, simulations};
use futures::FutureExt as _;
use futures::future::BoxFuture;
use pitstop_domain::RunState;
use std::ops::ControlFlow;

impl Driver {
    /// Replaces a completed query with the roll of the selected nodes, and drives that to its end. Otherwise
    /// returns the driver and the state in which to finish.
    pub(super) fn continue_with_selection(
        self,
        end: RunState,
    ) -> BoxFuture<'static, ControlFlow<(), (Self, RunState)>> {
        async move {
            if end != RunState::Done || !self.shared.plan.awaits_selection() {
                return ControlFlow::Continue((self, end));
            }

            let next = self.shared.selection.lock().next.take();
            if next.is_some() && (self.cancel.is_cancelled() || self.shared.hand_over.is_cancelled()) {
                return ControlFlow::Continue((self, RunState::Interrupted));
            }

            // The query has left nothing to resume or undo.
            self.shared.discard_journal_copy().await;

            let Some((mut plan, permit)) = next else { return ControlFlow::Continue((self, end)) };
            let backends = self.shared.backends.clone();
            let id = self.shared.run.clone();
            let settings = &backends.settings;
            let path = journal::directory(&settings.state_dir).join(format!("{id}.jsonl"));
            // If this fails, so does the creation of the new journal, which the roll reports.
            if let Err(error) = std::fs::rename(&path, path.with_extension("query")) {
                tracing::warn!("could not rename {}: {error}", path.display());
            }
            simulations::annotate_plan(&settings.state_dir, &settings.context, &mut plan);

            let op = self.shared.events.op();
            let events_tx = self.shared.events.sender();
            let start = RunStart { backends, plan, permit, op, id, events_tx, roll: None };
            start.run(self.commands.into_channels(), self.control.mode(), self.cancel).boxed().await;
            ControlFlow::Break(())
        }
        .boxed()
    }
}
