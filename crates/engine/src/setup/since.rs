//! Measures the age of a piece of evidence.

use pitstop_backend::clock::local_now;
use pitstop_domain::Stamp;
use std::time::Duration;
use tokio::time::Instant;

/// A moment by two clocks. The monotonic one stands still while a laptop sleeps, and the other can be set back.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Since {
    monotonic: Instant,
    wall: Stamp,
}

impl Since {
    pub(crate) fn now() -> Self {
        Self { monotonic: Instant::now(), wall: local_now() }
    }

    pub(crate) fn age(self) -> Duration {
        self.monotonic.elapsed().max(local_now().since(self.wall))
    }
}
