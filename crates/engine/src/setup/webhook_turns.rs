//! Lets the drains of a process evict one backend at a time from webhooks that need each other.
//!
//! Whether such a pod may leave depends on the other backends, so each eviction outdates every inspection that
//! began before its response.

use parking_lot::Mutex;
use std::sync::Arc;

/// The time between two such evictions.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Round(u64);

#[derive(Debug, Default)]
struct State {
    round: Round,
    is_taken: bool,
}

/// Clones share the same state.
#[derive(Debug, Clone, Default)]
pub(crate) struct WebhookTurns(Arc<Mutex<State>>);

impl WebhookTurns {
    pub(crate) fn round(&self) -> Round {
        self.0.lock().round
    }

    /// Returns the right to evict a pod whose inspection began in `round`, unless another eviction came first.
    pub(crate) fn try_take(&self, round: Round) -> Option<WebhookTurn> {
        let mut state = self.0.lock();
        if state.is_taken || state.round != round {
            return None;
        }
        state.is_taken = true;
        Some(WebhookTurn(self.clone()))
    }
}

/// Held until the eviction has a response. Dropping it begins the next round.
#[derive(Debug)]
pub(crate) struct WebhookTurn(WebhookTurns);

impl Drop for WebhookTurn {
    fn drop(&mut self) {
        let mut state = self.0.0.lock();
        *state = State { round: Round(state.round.0 + 1), is_taken: false };
    }
}
