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
pub fn format_seconds(time: Timestamp) -> String {
    format_as("%Y-%m-%dT%H:%M:%SZ", time)
}

/// Formats a time as RFC 3339 with microsecond precision, as in a lease's `renewTime`.
pub fn format_micros(time: Timestamp) -> String {
    format_as("%Y-%m-%dT%H:%M:%S.%6fZ", time)
}

fn format_as(format: &str, time: Timestamp) -> String {
    strtime::format(format, time).unwrap_or_else(|_| time.to_string())
}

/// Adds `seconds`, which may be negative, to `time`. Returns `time` unchanged on overflow.
pub fn add_seconds(time: Timestamp, seconds: i64) -> Timestamp {
    Span::new().try_seconds(seconds).ok().and_then(|span| time.checked_add(span).ok()).unwrap_or(time)
}

/// Parses an RFC 3339 timestamp.
pub fn parse(text: &str) -> Option<Timestamp> {
    text.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_with_second_and_microsecond_precision() {
        let time: Timestamp = "2026-03-04T05:06:07.123456789Z".parse().unwrap();
        assert_eq!(format_seconds(time), "2026-03-04T05:06:07Z");
        assert_eq!(format_micros(time), "2026-03-04T05:06:07.123456Z");
        assert_eq!(format_seconds(add_seconds(time, -8)), "2026-03-04T05:05:59Z");
    }

    #[tokio::test(start_paused = true)]
    async fn advances_with_paused_tokio_clock() {
        let clock = Clock::new();
        let before = clock.timestamp();
        tokio::time::advance(Duration::from_secs(90)).await;
        assert_eq!(clock.timestamp().duration_since(before).as_secs(), 90);
    }
}
