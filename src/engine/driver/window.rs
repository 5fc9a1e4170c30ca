//! Enforces maintenance windows. Outside a window, a step that makes changes starts only after a user confirms it.

use super::Driver;
use crate::backend::clock::now;
use crate::domain::guard::Confirmation;
use crate::domain::run::RunChange;
use crate::domain::time::brief;
use crate::domain::window::Opening;
use std::time::Duration;

/// Divisor for the safety margin that is added to duration estimates.
const MARGIN: u32 = 4;

impl Driver {
    /// Evaluates the window at the start of the run.
    ///
    /// A drain that a user confirms outside the windows is exempt as a whole, because its steps are not confirmed
    /// individually.
    pub(super) async fn look_at_window(&mut self) {
        let opening = self.opening().await;
        let is_by_person = !matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        // A node run is confirmed as a whole when the roll starts it.
        let is_whole = !self.asks() || self.shared.plan.parent.is_some();
        self.is_by_hand = is_by_person && is_whole && !opening.is_open();
    }

    /// Returns the current state of the window, emitting an event if it has changed.
    async fn opening(&mut self) -> Opening {
        let opening = self.shared.backends.settings.timing.windows.at(now());
        if opening != Opening::Always && self.window.as_ref() != Some(&opening) {
            self.window = Some(opening.clone());
            self.shared.events.emit(RunChange::Window { opening: opening.clone() }).await;
        }
        opening
    }

    /// Returns whether the run is subject to the windows and proceeds without prompts, in automatic mode or confirmed
    /// by a flag.
    fn is_alone(&self) -> bool {
        let is_by_flag = matches!(self.shared.permit.confirmation(), Confirmation::Flag { .. });
        self.shared.plan.kind.rules().heeds_windows && !self.is_by_hand && (self.is_automatic || is_by_flag)
    }

    /// Returns why the window prevents the step from starting automatically, if it does.
    pub(in crate::engine) async fn shut(&mut self, index: usize) -> Option<String> {
        if !self.shared.plan.steps.get(index).is_some_and(|step| step.kind.changes()) {
            return None;
        }
        let opening = self.opening().await;
        (!opening.is_open()).then(|| opening.words())
    }

    /// Turns off automatic mode if an operation would not finish before the window closes, and returns whether it did.
    ///
    /// `duration` is the expected duration, and `estimate` describes it along with its basis.
    pub(in crate::engine) async fn hold_for_end(
        &mut self,
        index: usize,
        what: &str,
        (span, takes): (Duration, String),
    ) -> bool {
        if self.is_undoing || !self.is_alone() {
            return false;
        }
        let Opening::Open(closes) = self.opening().await else { return false };
        let at = now();
        // Add a margin, because durations vary.
        if at.plus(span + span / MARGIN) <= closes.at {
            return false;
        }
        let left = brief(closes.at.since(at));
        let why = format!(
            "{what} would not end in the maintenance window: it takes {takes}, and the window closes at {} in {left}",
            closes.clock
        );
        self.is_automatic = false;
        self.is_paused |= !self.asks();
        self.shared.events.emit(RunChange::Held { step: index, why }).await;
        true
    }

    /// Turns off automatic mode if the window prevents the step from starting, and returns whether it did.
    pub(in crate::engine) async fn hold(&mut self, index: usize) -> bool {
        // An undo cannot wait for the next window.
        if self.is_undoing || !self.is_alone() {
            return false;
        }
        let Some(why) = self.shut(index).await else { return false };
        self.is_automatic = false;
        self.is_paused |= !self.asks();
        self.shared.events.emit(RunChange::Held { step: index, why }).await;
        true
    }
}
