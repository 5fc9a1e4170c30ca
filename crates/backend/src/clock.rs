//! A wall clock that follows the API server's, and also tokio's clock when a test pauses and advances it.

use pitstop_domain::Stamp;
use pitstop_domain::base::clock_offset::ClockOffset;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicI64, Ordering};
use tokio::time::Instant;

/// A smaller step back of the system time is ignored, because rounding looks the same.
const ROUNDING_MICROS: i64 = 1_000;

/// The readings of the clocks at the first call to `now`.
struct ClockOrigin {
    tokio: Instant,
    real: StdInstant,
    /// The system time in microseconds. It shifts if that clock is set or the machine is suspended.
    wall: AtomicI64,
}

impl ClockOrigin {
    /// Corrects the system time of the origin if the clocks contradict it, and returns it.
    ///
    /// The thread can be preempted between two readings, so they only give a range. A value within that range
    /// is kept, or time would run backward.
    fn wall(&self) -> i64 {
        let before = micros(self.real.elapsed());
        let wall = jiff::Timestamp::now().as_microsecond();
        let after = micros(self.real.elapsed());

        let earliest = wall.saturating_sub(after);
        let latest = wall.saturating_sub(before).saturating_add(ROUNDING_MICROS);
        self.wall.fetch_max(earliest, Ordering::Relaxed);
        self.wall.fetch_min(latest, Ordering::Relaxed).min(latest)
    }
}

#[expect(clippy::disallowed_types, reason = "measures the offset from tokio's clock")]
type StdInstant = std::time::Instant;

static ORIGIN: OnceLock<ClockOrigin> = OnceLock::new();

/// What [`now`] adds to the system time, in milliseconds.
static SERVER_OFFSET: AtomicI64 = AtomicI64::new(0);
static MEASURED_OFFSET: parking_lot::Mutex<ClockOffset> = parking_lot::Mutex::new(ClockOffset::UNKNOWN);

/// Returns the current time in milliseconds since the Unix epoch, by the clock of the API server that
/// [`crate::Cluster::set_clock`] has chosen, if any.
pub fn now() -> Stamp {
    crate::entropy::seeded_time()
        .unwrap_or_else(|| Stamp(local_now().0.saturating_add(SERVER_OFFSET.load(Ordering::Relaxed))))
}

/// Corrects [`now`] by the date of a response that has just arrived.
pub(crate) fn follow_server(date: Stamp) {
    let mut offset = MEASURED_OFFSET.lock();
    SERVER_OFFSET.store(offset.observe(date, local_now()), Ordering::Relaxed);
}

/// Lets the next response set the offset at once, because it comes from another cluster.
pub(crate) fn change_server() {
    *MEASURED_OFFSET.lock() = ClockOffset::UNKNOWN;
}

/// Returns the time by this machine's clock.
///
/// This is the system time, so it stays correct across a suspend. If tokio's clock is paused and advanced,
/// the difference is added so that timestamps move with the timers.
pub fn local_now() -> Stamp {
    if let Some(time) = crate::entropy::seeded_time() {
        return time;
    }
    let origin = ORIGIN.get_or_init(|| ClockOrigin {
        tokio: Instant::now(),
        real: StdInstant::now(),
        wall: i64::MIN.into(),
    });
    let elapsed = micros(Instant::now().saturating_duration_since(origin.tokio));
    Stamp(origin.wall().saturating_add(elapsed).div_euclid(1000))
}

fn micros(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_micros()).unwrap_or(i64::MAX)
}

/// Returns the time `duration` before now.
pub fn ago(duration: std::time::Duration) -> Stamp {
    Stamp(now().0.saturating_sub(millis(duration)))
}

fn millis(duration: std::time::Duration) -> i64 {
    i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)
}

/// Formats a timestamp as RFC 3339 in UTC with second precision, like `metav1.Time`.
pub fn rfc3339(stamp: Stamp) -> String {
    jiff::Timestamp::from_millisecond(stamp.0).map_or_else(
        |_| String::from("1970-01-01T00:00:00Z"),
        |time| time.strftime("%Y-%m-%dT%H:%M:%SZ").to_string(),
    )
}

/// Formats a timestamp as RFC 3339 in UTC with microsecond precision, like `metav1.MicroTime`.
pub fn rfc3339_micro(stamp: Stamp) -> String {
    jiff::Timestamp::from_millisecond(stamp.0).map_or_else(
        |_| String::from("1970-01-01T00:00:00.000000Z"),
        |time| time.strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string(),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn advances_with_paused_tokio_clock() {
        let before = now();
        tokio::time::advance(Duration::from_hours(1)).await;
        let elapsed = now().since(before);
        assert!((3599..=3601).contains(&elapsed.as_secs()), "{elapsed:?}");
    }

    #[tokio::test(start_paused = true)]
    async fn does_not_run_backward() {
        assert!((0..200_000).map(|_| now()).is_sorted());
    }

    #[test]
    fn follows_the_system_time_after_it_was_set() {
        let system = jiff::Timestamp::now().as_microsecond();
        let hour = micros(Duration::from_hours(1));
        for known in [system - hour, system + hour] {
            let origin = ClockOrigin { tokio: Instant::now(), real: StdInstant::now(), wall: known.into() };
            assert!((origin.wall() - system).abs() < hour / 60);
        }
    }

    #[test]
    fn rfc3339_round_trips() {
        let stamp = Stamp(1_790_000_000_123);
        assert_eq!(rfc3339(stamp), "2026-09-21T14:13:20Z");
        assert_eq!(rfc3339_micro(stamp), "2026-09-21T14:13:20.123000Z");
        assert_eq!(Stamp::parse(&rfc3339_micro(stamp)), Some(stamp));
        assert_eq!(Stamp::parse("yesterday"), None);
    }
}
