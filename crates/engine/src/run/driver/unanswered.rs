//! Accounts for requests that have had no response, and can therefore take effect after a run has ended.

use super::leftovers::Leftovers;
use crate::setup::cancel::unless_cancelled;
use pitstop_domain::{Change, LeftoverState, RunState, RunView};

impl Leftovers<'_> {
    /// Returns the changes that can still take effect, including those that cannot be read.
    async fn read_unanswered(&self) -> Vec<Change> {
        let doubts = &self.shared.doubts;
        let plan = &self.shared.plan;
        let is_own = |change: &Change| match change {
            // A roll shares its doubts with its node runs.
            Change::TakeLock => plan.parent.is_none(),
            Change::Borrow(pod) if pod.is_host_pod() => plan.parent.is_none(),
            // The step that reverts a setting waits for its request.
            Change::Borrow(_) => false,
            _ => change.is_within(&plan.nodes),
        };

        let mut found = Vec::new();
        for change in doubts.outstanding().into_iter().filter(is_own) {
            match self.fetch_change_state(&change).await {
                LeftoverState::Still => doubts.confirm(&change),
                // Another user has changed the object, so the request fails its precondition.
                LeftoverState::Changed(_) => {}
                LeftoverState::PutBack | LeftoverState::Unknown(_) => found.push(change),
            }
        }
        found
    }

    /// Waits until each request without a response has taken effect or expired, so that an undo finds its
    /// change.
    ///
    /// Returns `false` if the run was interrupted. A failed read proves nothing, so the wait continues.
    pub(super) async fn await_unanswered(&self) -> bool {
        let shared = self.shared;
        let wait = async {
            let mut is_announced = false;
            while let Some(change) = self.read_unanswered().await.into_iter().next() {
                if !std::mem::replace(&mut is_announced, true) {
                    let step = shared.events.with_view(RunView::current).flatten().unwrap_or(0);
                    let text = format!(
                        "waiting up to a minute for a request that has had no response: {}",
                        change.describe()
                    );
                    shared.events.note(step, text).await;
                }
                tokio::time::sleep(shared.backends.settings.timing.poll).await;
            }
        };

        if shared.doubts.outstanding().is_empty() {
            return true;
        }
        unless_cancelled(&shared.stop, unless_cancelled(&shared.hand_over, wait)).await.flatten().is_some()
    }

    /// Returns the changes that a run which has stopped may still make.
    pub(super) async fn find_unanswered(&self, end: RunState) -> Vec<Change> {
        if end == RunState::Done || self.shared.plan.parent.is_some() {
            return Vec::new();
        }
        self.read_unanswered().await
    }
}
