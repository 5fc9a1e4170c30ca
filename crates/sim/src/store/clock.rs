//! The simulated cluster's wall clock. It starts at the real time and advances with Tokio's clock, so tests
//! with paused time control it.

use jiff::{Span, Timestamp};
use tokio::time::Instant;

/// A wall-clock time anchored to an instant of Tokio's clock.
#[derive(Debug, Clone, Copy)]
pub struct Clock {
    wall: Timestamp,
    started: Instant,
}

impl Default for Clock {
    fn default() -> Clock {
        Clock { wall: crate::entropy::now(), started: Instant::now() }
    }
}

impl Clock {
    /// Returns the current wall-clock time.
    pub fn timestamp(self) -> Timestamp {
        self.wall.checked_add(self.started.elapsed()).unwrap_or(Timestamp::MAX)
    }
}

/// Formats a time as RFC 3339 with second precision, as in `creationTimestamp`.
pub fn format_seconds(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}

/// Formats a time as RFC 3339 with microsecond precision, as in a lease's `renewTime`.
pub fn format_micros(time: Timestamp) -> String {
    time.strftime("%Y-%m-%dT%H:%M:%S.%6fZ").to_string()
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
    use std::time::Duration;

    #[test]
    fn formats_with_second_and_microsecond_precision() {
        let time: Timestamp = "2026-03-04T05:06:07.123456789Z".parse().unwrap();
        assert_eq!(format_seconds(time), "2026-03-04T05:06:07Z");
        assert_eq!(format_micros(time), "2026-03-04T05:06:07.123456Z");
        assert_eq!(format_seconds(add_seconds(time, -8)), "2026-03-04T05:05:59Z");
    }

    #[tokio::test(start_paused = true)]
    async fn advances_with_paused_tokio_clock() {
        let clock = Clock::default();
        let before = clock.timestamp();
        tokio::time::advance(Duration::from_secs(90)).await;
        assert_eq!(clock.timestamp().duration_since(before).as_secs(), 90);
    }
}
