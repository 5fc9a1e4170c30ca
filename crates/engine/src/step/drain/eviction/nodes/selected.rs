//! Sets up and ends a drain that is limited to one pod.

use super::Drain;
use crate::context::StepContext;
use crate::setup::reservations::Reservations;
use crate::step::drain::eviction::ledger::Ledger;
use crate::step::drain::eviction::selection::Selection;
use pitstop_domain::{DrainOptions, Outcome};
use tokio::time::Instant;

impl<'a> Drain<'a> {
    pub(in crate::step::drain::eviction) fn for_selection(
        ctx: &'a StepContext,
        selection: Selection,
    ) -> Self {
        let options = DrainOptions { disable_eviction: selection.deletes(), ..ctx.shared.plan.drain.clone() };
        let mut drain = Self::new(ctx, vec![selection.target.node.clone()], options);
        drain.drains[0].only = Some(selection.target.pod.clone());
        // The remedy has reserved the PDB against the other drains of this process, and must not wait for
        // itself.
        drain.ledger = Ledger::new(Reservations::default());
        drain.selection = Some(selection);
        drain
    }

    /// Returns the result as soon as the pod is terminating or its PDB blocks it, because a remedy does its
    /// own waiting.
    pub(super) fn selection_outcome(&self) -> Option<Outcome> {
        let selection = self.selection.as_ref()?;
        let pod = &selection.target.pod;
        let drain = &self.drains[0];
        if drain.evicted_pods().next().is_some() {
            let verb = if selection.deletes() { "deleted" } else { "evicted" };
            return Some(Outcome::Done(format!("{pod} was {verb}")));
        }

        match drain.targets().next().and_then(|(_, entry)| entry.wait()) {
            None => Some(Outcome::not_needed(format!("a drain does not evict {pod}"))),
            Some(wait) if wait.budget.is_some() || Instant::now() >= selection.deadline => {
                Some(Outcome::not_needed(wait.reason.clone()))
            }
            Some(_) => None,
        }
    }
}
