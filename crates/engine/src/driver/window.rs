//! Enforces maintenance windows. Outside a window, a step that makes changes starts only after a user confirms it.

use super::Driver;
use pitstop_backend::clock::now;
use pitstop_domain::{Hold, NodeName, RunChange, WindowState};
use std::time::Duration;

/// Divisor for the safety margin that is added to duration estimates.
const MARGIN_DIVISOR: u32 = 4;

impl Driver {
    /// Evaluates the window at the start of the run.
    ///
    /// A drain that a user confirms outside the windows is exempt as a whole, because its steps are not confirmed
    /// individually.
    pub(super) async fn check_initial_window(&mut self) {
        let opening = self.refresh_window().await;
        let is_interactive = !self.shared.is_confirmed_by_flag();
        // A node run is confirmed as a whole when the roll starts it.
        let is_confirmed_once = !self.confirms_each_step() || self.shared.plan.parent.is_some();
        self.is_window_overridden = is_interactive && is_confirmed_once && !opening.is_open();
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

    /// Returns whether the run is subject to the windows and proceeds without prompts, in automatic mode or confirmed
    /// by a flag.
    fn is_unattended(&self) -> bool {
        let is_unprompted = self.is_automatic || self.shared.is_confirmed_by_flag();
        self.shared.plan.kind.rules().respects_windows && !self.is_window_overridden && is_unprompted
    }

    /// Returns why the window prevents the step from starting automatically, if it does.
    pub(crate) async fn window_blocker(&mut self, index: usize) -> Option<Hold> {
        if !self.shared.plan.steps.get(index).is_some_and(|step| step.kind.is_mutating()) {
            return None;
        }
        let opening = self.refresh_window().await;
        if opening.is_open() { None } else { Some(Hold::WindowClosed(opening)) }
    }

    /// Turns off automatic mode if the run of `node` would not finish before the window closes, and returns whether it did.
    ///
    /// `duration` is the expected duration, and `estimate` describes it along with its basis.
    pub(crate) async fn hold_if_window_too_short(
        &mut self,
        index: usize,
        node: NodeName,
        (duration, estimate): (Duration, String),
    ) -> bool {
        if self.is_undoing || !self.is_unattended() {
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
        // An undo cannot wait for the next window.
        if self.is_undoing || !self.is_unattended() || self.outlasts_window(index) {
            return false;
        }
        let Some(reason) = self.window_blocker(index).await else { return false };
        self.hold(index, reason).await;
        true
    }

    /// Turns off automatic mode before step `index`, and pauses a run whose steps are not confirmed individually.
    pub(super) async fn hold(&mut self, index: usize, hold: Hold) {
        self.is_automatic = false;
        self.is_paused |= !self.confirms_each_step();
        self.shared.events.emit(hold.at(index)).await;
    }
}
