//! Enforces maintenance windows. Outside a window, a step that makes changes starts only after a user
//! confirms it.

use super::Driver;
use pitstop_backend::clock::now;
use pitstop_domain::run::policy::Trigger;
use pitstop_domain::{Hold, NodeName, RunChange, RunView, WindowState};
use std::time::Duration;

/// Divisor for the safety margin that is added to duration estimates.
const MARGIN_DIVISOR: u32 = 4;

impl Driver {
    /// Evaluates the window at the start of the run.
    ///
    /// A drain that a user confirms outside the windows is exempt as a whole, because its steps are not
    /// confirmed individually.
    pub(super) async fn check_initial_window(&mut self) {
        let opening = self.refresh_window().await;
        self.is_window_overridden = self.control.is_confirmed_as_a_whole() && !opening.is_open();
    }

    /// Returns the current state of the window, emitting an event if it has changed.
    async fn refresh_window(&mut self) -> WindowState {
        let opening = self.shared.backends.settings.timing.windows.state_at(now());
        if opening != WindowState::Always && self.window.as_ref() != Some(&opening) {
            self.window = Some(opening.clone());
            self.shared.events.emit(RunChange::Window { opening: opening.clone() }).await;
        }
        opening
    }

    /// Returns whether the window can hold the run before step `index`.
    fn obeys_window(&self, index: usize) -> bool {
        let Some(step) = self.shared.plan.steps.get(index) else { return false };
        let is_committed = self.shared.events.with_view(RunView::is_committed).unwrap_or_default();
        !self.is_window_overridden && self.control.obeys_window(step.kind, is_committed)
    }

    /// Returns why the window prevents the step from starting automatically, if it does.
    pub(crate) async fn window_blocker(&mut self, index: usize) -> Option<Hold> {
        if !self.shared.plan.steps.get(index).is_some_and(|step| step.kind.is_mutating()) {
            return None;
        }
        let opening = self.refresh_window().await;
        if opening.is_open() { None } else { Some(Hold::WindowClosed(opening)) }
    }

    /// Turns off automatic mode if the run of `node` would not finish before the window closes, and returns
    /// whether it did.
    ///
    /// `duration` is the expected duration, and `estimate` describes it along with its basis.
    pub(crate) async fn hold_if_window_too_short(
        &mut self,
        index: usize,
        node: NodeName,
        (duration, estimate): (Duration, String),
    ) -> bool {
        if !self.obeys_window(index) {
            return false;
        }
        let WindowState::Open(closes) = self.refresh_window().await else { return false };
        let start = now();
        // Add a margin, because durations vary.
        if start.plus(duration + duration / MARGIN_DIVISOR) <= closes.at {
            return false;
        }
        let remaining = closes.at.since(start);
        self.hold(index, Hold::WindowTooShort { node, estimate, closes: closes.clock, remaining }).await;
        true
    }

    /// Turns off automatic mode if the window prevents the step from starting, and returns whether it did.
    pub(crate) async fn hold_outside_window(&mut self, index: usize) -> bool {
        if !self.obeys_window(index) {
            return false;
        }
        let Some(reason) = self.window_blocker(index).await else { return false };
        self.hold(index, reason).await;
        true
    }

    /// Turns off automatic mode before step `index`, and pauses a run whose steps are not confirmed
    /// individually.
    pub(super) async fn hold(&mut self, index: usize, hold: Hold) {
        self.control.apply(Trigger::Held);
        self.shared.events.emit(hold.at(index)).await;
    }
}
