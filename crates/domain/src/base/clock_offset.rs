//! How far the API server's clock is from this machine's.

use super::time::Stamp;
use std::time::Duration;

/// A `Date` header has whole seconds and takes time to arrive, so a smaller difference is ignored.
const TOLERANCE_MS: i64 = 5_000;
/// Time must not jump back and forth between API servers that disagree, or because of one late response.
const CONFIRMATION_TIME: Duration = Duration::from_secs(30);

#[derive(Debug, Clone, Copy)]
pub struct ClockOffset {
    /// What to add to the local time, in milliseconds. It is `None` before the first response.
    millis: Option<i64>,
    /// The local time since which all responses have contradicted it.
    doubted_since: Option<Stamp>,
}

impl ClockOffset {
    pub const UNKNOWN: Self = Self { millis: None, doubted_since: None };

    /// Takes note of a response with the date `server` that has arrived at `local`. Returns the offset in
    /// milliseconds.
    pub fn observe(&mut self, server: Stamp, local: Stamp) -> i64 {
        let measured = server.0.saturating_sub(local.0);
        let current = self.millis.unwrap_or(0);
        let agrees = measured.saturating_sub(current).saturating_abs() <= TOLERANCE_MS;

        let doubted_since = self.doubted_since.map_or(local, |since| since.min(local));
        let is_confirmed = self.millis.is_none() || local.since(doubted_since) >= CONFIRMATION_TIME;
        *self = match (agrees, is_confirmed) {
            (true, _) => Self { millis: Some(current), doubted_since: None },
            (false, true) => Self { millis: Some(measured), doubted_since: None },
            (false, false) => Self { millis: Some(current), doubted_since: Some(doubted_since) },
        };
        self.millis.unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the offset in seconds after responses at these local times, each with its difference.
    fn offset_after(responses: &[(i64, i64)]) -> i64 {
        let mut offset = ClockOffset::UNKNOWN;
        let mut millis = 0;
        for (at, difference) in responses {
            millis = offset.observe(Stamp((at + difference) * 1000), Stamp(at * 1000));
        }
        millis / 1000
    }

    #[test]
    fn first_response_sets_the_offset_unless_it_is_small() {
        assert_eq!(offset_after(&[(0, -120)]), -120);
        assert_eq!(offset_after(&[(0, 3)]), 0);
    }

    #[test]
    fn only_a_lasting_difference_changes_it() {
        assert_eq!(offset_after(&[(0, -120), (10, 0), (45, 0)]), 0);
        assert_eq!(offset_after(&[(0, 0), (10, 60), (20, 0), (45, 60)]), 0);
    }
}
