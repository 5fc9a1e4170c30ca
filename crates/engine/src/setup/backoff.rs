//! The delay between two tries of a request.

use pitstop_backend::backoff::Backoff;
use std::time::Duration;

/// Returns the delay before a retry: 1, 2, 4, then 8 seconds, each with up to 25% of jitter.
pub(crate) fn backoff_delay(tries: u32) -> Duration {
    Backoff { initial: Duration::from_secs(1), max: Duration::from_secs(8), min_factor: 1.0 }.delay(tries)
}
