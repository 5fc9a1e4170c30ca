//! Keeps the state of a runner's run, for its metrics and notifications.

use crate::domain::run::attention::{Alert, Attention, AttentionTracker};
use crate::domain::{Kind, RunEvent, RunView, Stamp};

#[derive(Debug, Default)]
pub struct Tracker {
    run: Option<RunView>,
    attention: AttentionTracker,
}

impl Tracker {
    /// Updates the state with the run's next event, and returns the alerts that it causes.
    pub fn apply(&mut self, event: &RunEvent) -> Vec<Alert> {
        // A roll that first selects its nodes is planned twice.
        match (RunView::from_first_event(event), &mut self.run) {
            (Some(run), _) => self.run = Some(run),
            (None, Some(run)) => run.apply(event),
            (None, None) => {}
        }
        self.run.as_ref().map(|run| self.attention.apply(run, event)).unwrap_or_default()
    }

    /// Returns the run, once its first event has arrived.
    pub fn run(&self) -> Option<&RunView> {
        self.run.as_ref()
    }

    /// Returns the run, unless it is a roll that has not selected any nodes.
    pub fn planned_run(&self) -> Option<&RunView> {
        self.run().filter(|run| run.roll.is_some() || run.kind != Kind::Roll)
    }

    pub fn attention(&self) -> Option<&Attention> {
        self.attention.attention()
    }

    pub fn last_progress(&self) -> Stamp {
        self.attention.last_progress()
    }
}
