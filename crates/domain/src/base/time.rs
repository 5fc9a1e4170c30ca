//! Timestamps, and the formatting and parsing of durations. This module never reads a clock.

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Milliseconds since the Unix epoch, UTC.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Stamp(pub i64);

impl Stamp {
    /// Parses an RFC 3339 timestamp, or returns `None` if it is invalid.
    pub fn parse(text: &str) -> Option<Stamp> {
        text.parse::<jiff::Timestamp>().ok().map(|time| Stamp(time.as_millisecond()))
    }

    /// Returns the time elapsed since `earlier`, or zero if it is in the future, as can happen with clock
    /// skew between hosts.
    pub fn since(self, earlier: Stamp) -> Duration {
        Duration::from_millis(u64::try_from(self.0.saturating_sub(earlier.0)).unwrap_or(0))
    }

    /// Formats the time of day in UTC, such as `03:12:44`.
    pub fn time_of_day(self) -> String {
        let secs = self.0.div_euclid(1000).rem_euclid(86_400);
        format!("{:02}:{:02}:{:02}", secs / 3600, secs / 60 % 60, secs % 60)
    }

    /// Formats the date in UTC, such as `24 Dec 2026`.
    pub fn format_date(self) -> String {
        let at = jiff::Timestamp::from_millisecond(self.0);
        at.map_or_else(|_| "-".to_owned(), |at| at.strftime("%-d %b %Y").to_string())
    }

    /// Adds a duration, saturating on overflow.
    #[must_use]
    pub fn plus(self, duration: Duration) -> Stamp {
        Stamp(self.0.saturating_add(i64::try_from(duration.as_millis()).unwrap_or(i64::MAX)))
    }
}

/// Formats a duration with at most two units, as kubectl does for ages: `850ms`, `42s`, `3m12s`, `5h2m`,
/// `12d`.
pub fn format_duration(duration: Duration) -> String {
    let secs = duration.as_secs();
    match secs {
        0 if duration.as_millis() == 0 => "0s".to_owned(),
        0 => format!("{}ms", duration.as_millis()),
        1..=119 => format!("{secs}s"),
        120..=599 if !secs.is_multiple_of(60) => format!("{}m{}s", secs / 60, secs % 60),
        120..=10_799 => format!("{}m", secs / 60),
        10_800..=28_799 if !(secs / 60).is_multiple_of(60) => format!("{}h{}m", secs / 3600, secs / 60 % 60),
        10_800..=172_799 => format!("{}h", secs / 3600),
        _ => format!("{}d", secs / 86_400),
    }
}

/// Formats an estimate rounded to one unit: `40s`, `7m`, `3h`, `2d`.
pub fn format_rounded(duration: Duration) -> String {
    let secs = duration.as_secs();
    match secs {
        0..=119 => format!("{secs}s"),
        120..=5400 => format!("{}m", (secs + 30) / 60),
        5401..=172_800 => format!("{}h", (secs + 1800) / 3600),
        _ => format!("{}d", secs / 86_400),
    }
}

/// Formats an age like `format_duration`, but shows `<1s` because clocks are not more precise than that.
pub fn format_age(duration: Duration) -> String {
    if duration.as_secs() == 0 { "<1s".to_owned() } else { format_duration(duration) }
}

/// Formats a running timer, which always shows its seconds: `4s`, `29m54s`, `1h1m42s`.
pub fn format_timer(duration: Duration) -> String {
    let secs = duration.as_secs();
    match secs {
        0..=119 => format!("{secs}s"),
        120..=3599 => format!("{}m{}s", secs / 60, secs % 60),
        _ => format!("{}h{}m{}s", secs / 3600, secs / 60 % 60, secs % 60),
    }
}

/// Parses a duration in the format of kubectl's flags (`0`, `90s`, `5m`, `1h30m`, `1.5h`, `250ms`), or with longer
/// units such as `d` for days.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    // kubectl accepts `.5h`, for which the library needs a leading zero.
    let zero = if text.starts_with('.') { "0" } else { "" };
    match humantime::parse_duration(&format!("{zero}{text}")) {
        // The library would take a mistyped `5m` for five months.
        Ok(duration) if !text.contains('M') => Ok(duration),
        _ => Err(format!("invalid duration {text:?}: use a format such as 90s, 5m or 1h30m")),
    }
}

/// Serializes a `Duration` as a number of seconds (`1800`, `0.5`). Serde's default representation is also
/// accepted as input.
pub mod seconds {
    use serde::{Deserialize, Deserializer, Serializer};
    use std::time::Duration;

    #[derive(Deserialize)]
    #[serde(untagged)]
    enum DurationWire {
        Seconds(f64),
        Parts { secs: u64, nanos: u32 },
    }

    /// Writes whole seconds as an integer and other durations as a float.
    pub fn serialize<S: Serializer>(duration: &Duration, serializer: S) -> Result<S::Ok, S::Error> {
        if duration.subsec_nanos() == 0 {
            serializer.serialize_u64(duration.as_secs())
        } else {
            // Parse the decimal form to get the nearest float: `1.235`, not `1.2349999999999999`.
            let exact = format!("{}.{:09}", duration.as_secs(), duration.subsec_nanos()).parse();
            serializer.serialize_f64(exact.unwrap_or(duration.as_secs_f64()))
        }
    }

    /// Reads a number of seconds, or an object with `secs` and `nanos`.
    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Duration, D::Error> {
        match DurationWire::deserialize(deserializer)? {
            DurationWire::Seconds(count) => {
                Duration::try_from_secs_f64(count).map_err(serde::de::Error::custom)
            }
            DurationWire::Parts { secs, nanos } => Ok(Duration::new(secs, nanos)),
        }
    }
}

/// Returns `duration` in whole milliseconds, saturating at `u64::MAX`.
pub fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Like [`seconds`], for a duration that may be absent.
pub mod optional_seconds {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::time::Duration;

    #[derive(Serialize, Deserialize)]
    struct Seconds(#[serde(with = "super::seconds")] Duration);

    pub fn serialize<S: Serializer>(duration: &Option<Duration>, serializer: S) -> Result<S::Ok, S::Error> {
        duration.map(Seconds).serialize(serializer)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<Duration>, D::Error> {
        Ok(Option::<Seconds>::deserialize(deserializer)?.map(|seconds| seconds.0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_duration_with_at_most_two_units() {
        let cases = [
            (0, "0s"),
            (42, "42s"),
            (119, "119s"),
            (192, "3m12s"),
            (600, "10m"),
            (10_920, "3h2m"),
            (18_120, "5h2m"),
            (86_400, "24h"),
            (1_036_800, "12d"),
        ];

        for (secs, text) in cases {
            assert_eq!(format_duration(Duration::from_secs(secs)), text, "{secs}");
        }
        assert_eq!(format_duration(Duration::from_millis(850)), "850ms");
    }

    #[test]
    fn since_saturates_at_zero() {
        assert_eq!(Stamp(5).since(Stamp(9)), Duration::ZERO);
    }

    #[test]
    fn parses_kubectl_durations() {
        let cases = [
            ("0", 0),
            ("90s", 90_000),
            ("5m", 300_000),
            ("1h30m", 5_400_000),
            ("250ms", 250),
            ("1.5h", 5_400_000),
            (".5h", 1_800_000),
            ("2d", 172_800_000),
        ];

        for (text, ms) in cases {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
        for text in ["", "5", "m", "5M", "-5s", "1.5.5h", "99999999999999999999s", "99999999999999999d"] {
            assert!(parse_duration(text).is_err(), "{text}");
        }
    }
}
