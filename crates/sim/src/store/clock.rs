//! The simulated cluster's wall clock. It starts at the real time and advances with Tokio's clock, so tests with paused
//! time control it.

use std::time::Duration;

use jiff::{Span, Timestamp, fmt::strtime};
use tokio::time::Instant;

/// A wall-clock time anchored to an instant of Tokio's clock.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    wall: Timestamp,
    started: Instant,
}

impl Clock {
    pub(super) fn new() -> Clock {
        Clock { wall: Timestamp::now(), started: Instant::now() }
    }

    /// Returns the current wall-clock time.
    pub fn timestamp(self) -> Timestamp {
        let elapsed = Instant::now().saturating_duration_since(self.started);
        self.after(elapsed)
    }

    fn after(self, elapsed: Duration) -> Timestamp {
        self.wall.checked_add(elapsed).unwrap_or(Timestamp::MAX)
    }
}

/// Formats a time as RFC 3339 with second precision, as in `creationTimestamp`.
pub fn seconds(at: Timestamp) -> String {
    format_as("%Y-%m-%dT%H:%M:%SZ", at)
}

/// Formats a time as RFC 3339 with microsecond precision, as in a lease's `renewTime`.
pub fn micros(at: Timestamp) -> String {
    format_as("%Y-%m-%dT%H:%M:%S.%6fZ", at)
}

fn format_as(format: &str, at: Timestamp) -> String {
    strtime::format(format, at).unwrap_or_else(|_| at.to_string())
}

/// Adds `seconds`, which may be negative, to `time`. Returns `time` unchanged on overflow.
pub fn shifted(at: Timestamp, seconds: i64) -> Timestamp {
    Span::new().try_seconds(seconds).ok().and_then(|span| at.checked_add(span).ok()).unwrap_or(at)
}

/// Parses an RFC 3339 timestamp.
pub fn parse(text: &str) -> Option<Timestamp> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_the_two_forms() {
        let at: Timestamp = "2026-03-04T05:06:07.123456789Z".parse().unwrap();
        assert_eq!(seconds(at), "2026-03-04T05:06:07Z");
        assert_eq!(micros(at), "2026-03-04T05:06:07.123456Z");
        assert_eq!(seconds(shifted(at, -8)), "2026-03-04T05:05:59Z");
    }

    #[tokio::test(start_paused = true)]
    async fn follows_the_paused_clock() {
        let clock = Clock::new();
        let before = clock.timestamp();
        tokio::time::advance(Duration::from_secs(90)).await;
        assert_eq!(clock.timestamp().duration_since(before).as_secs(), 90);
    }
}
